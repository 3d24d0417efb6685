package node_test

import (
	"net"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node"
)

func TestInvalidConfigIsRejected(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	spare, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer spare.Close()
	for name, test := range map[string]struct {
		cfg  node.Config
		says string
	}{
		"two listeners":           {node.Config{Listen: "127.0.0.1:0", Listener: spare}, "must not both be set"},
		"a heavy weight":          {node.Config{Weight: 101}, "between 1 and 100"},
		"a negative weight":       {node.Config{Weight: -1}, "between 1 and 100"},
		"a negative time":         {node.Config{DrainTimeout: -1}, "positive"},
		"a port in use":           {node.Config{Listen: taken.Addr().String()}, "address already in use"},
		"no port for gossip":      {node.Config{Gossip: "127.0.0.1:0"}, "Advertise"},
		"a name to advertise":     {node.Config{Listen: "127.0.0.1:0", Advertise: "localhost"}, "IP"},
		"no host to advertise":    {node.Config{Advertise: ":80"}, "host:port"},
		"no port to advertise":    {node.Config{Advertise: "127.0.0.1:0"}, "65535"},
		"an open port":            {node.Config{Listen: "0.0.0.0:0", Advertise: "127.0.0.1"}, "Secret"},
		"open gossip":             {node.Config{Listen: "127.0.0.1:0", Gossip: "0.0.0.0:0"}, "Secret"},
		"a gossip name":           {node.Config{Listen: "127.0.0.1:0", Gossip: "localhost:0"}, "IP"},
		"no gossip port":          {node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1"}, "127.0.0.1"},
		"a name that is too long": {node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Name: strings.Repeat("n", 600)}, "name is 600 bytes"},
	} {
		t.Run(name, func(t *testing.T) {
			n, err := node.New(test.cfg)
			if err == nil {
				n.Close()
				t.Fatal("was accepted")
			}
			if !strings.Contains(err.Error(), test.says) || !strings.HasPrefix(err.Error(), "node: ") {
				t.Errorf("the error does not say %q: %v", test.says, err)
			}
		})
	}
}

// Packages hashring and membership limit the weight independently. The limits must be the same.
func TestTheLargestWeightIsGossiped(t *testing.T) {
	n, err := node.New(node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Weight: node.MaxWeight})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if got := n.Self().Weight; got != node.MaxWeight {
		t.Errorf("it weighs %d, want %d", got, node.MaxWeight)
	}
}

func TestABasePathIsWrittenAsItIsSent(t *testing.T) {
	for path, ok := range map[string]bool{
		"/": true, "/cache/": true, "cache/": false, "/cache": false, "//": false, "/a b/": false, "/a%2Fb/": false, "/a?b/": false, "/#/": false,
	} {
		if err := (node.Config{BasePath: path}).Check(); (err == nil) != ok {
			t.Errorf("%q: %v", path, err)
		}
		if _, err := node.NewClient(node.ClientConfig{Server: "127.0.0.1:1", BasePath: path}); (err == nil) != ok {
			t.Errorf("a client with %q: %v", path, err)
		}
	}
}

// TestCheckRefusesWhatNewRefuses compares the two. They differ in that New opens ports, and Check
// does not.
func TestCheckRefusesWhatNewRefuses(t *testing.T) {
	long, secret := strings.Repeat("n", 256), []byte("a secret of sixteen bytes or more")
	for name, cfg := range map[string]node.Config{
		"nothing":                  {},
		"loopback":                 {Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0"},
		"localhost":                {Listen: "localhost:0", Gossip: "127.0.0.1:0"},
		"every address":            {Listen: "0.0.0.0:0", Gossip: "0.0.0.0:0", Advertise: elsewhere, Secret: secret},
		"a proxy":                  {Listen: "127.0.0.1:0", Advertise: elsewhere + ":80"},
		"open":                     {Listen: ":0", Advertise: elsewhere},
		"open for clients":         {Listen: "127.0.0.1:0", ClientListen: ":0"},
		"no port":                  {Listen: "127.0.0.1"},
		"a port that is none":      {Listen: "127.0.0.1:70000"},
		"HTTP on loopback":         {Listen: "127.0.0.1:0", Gossip: "0.0.0.0:0", Advertise: elsewhere, Secret: secret},
		"gossip by name":           {Listen: "127.0.0.1:0", Gossip: "localhost:0"},
		"gossip without HTTP":      {Gossip: "127.0.0.1:0"},
		"gossip on another IP":     {Listen: "127.0.0.1:0", Gossip: "127.0.0.2:0"},
		"a long name":              {Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Name: long},
		"a long name, no gossip":   {Listen: "127.0.0.1:0", Name: long},
		"a name of two lines":      {Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Name: "a\nb"},
		"a long label":             {Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Cluster: long},
		"a long zone":              {Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Zone: long[:65]},
		"a heavy weight":           {Weight: 101},
		"many members":             {Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", MaxMembers: node.MaxMembers + 1},
		"a secret that is empty":   {Secret: secret, AcceptSecrets: [][]byte{nil}},
		"no certificate":           {TLSFiles: node.TLSFiles{CA: "/absent"}},
		"certificates that are no": {TLSFiles: node.TLSFiles{Cert: "/absent", Key: "/absent"}},
		"an address to advertise":  {Listen: "127.0.0.1:0", Advertise: "here"},
		"no host to advertise":     {Listen: "127.0.0.1:0", Advertise: ":80"},
		"all to advertise":         {Listen: "127.0.0.1:0", Advertise: "0.0.0.0"},
	} {
		checked := cfg.Check()
		n, started := node.New(cfg)
		if started == nil {
			n.Close()
		}
		if (checked == nil) != (started == nil) {
			t.Errorf("%s: Check: %v; New: %v", name, checked, started)
		}
	}
}

func TestCheckSkipsMachineDependentSettings(t *testing.T) {
	for _, cfg := range []node.Config{
		{Listen: "0.0.0.0:9999", Gossip: "0.0.0.0:7946", Insecure: true},
		{Listen: "[::]:9999", Gossip: "0.0.0.0:7946", Insecure: true},
		{Listen: "node1.invalid:9999", Gossip: "0.0.0.0:7946", Insecure: true},
		{Listen: "node1.invalid:9999", Gossip: elsewhere + ":7946", Insecure: true},
		{Listen: elsewhere + ":9999", Gossip: elsewhere + ":7946", Insecure: true},
	} {
		if err := cfg.Check(); err != nil {
			t.Errorf("%s, gossip %s: %v", cfg.Listen, cfg.Gossip, err)
		}
	}
	if err := (node.Config{Listen: "node1.invalid:9999", Advertise: "here"}).Check(); err == nil {
		t.Error("an address to advertise that is none: no error")
	}
}

func TestMessagesNameFieldsAsTheProgramDoes(t *testing.T) {
	for _, test := range []struct {
		names                 map[string]string
		weight, secret, bytes string
	}{
		{nil, "Weight must be between", "set Config.Secret, or allow this with Config.Insecure", "MaxBytes must be at least"},
		{map[string]string{"Weight": "-w", "Secret": "-s", "MaxBytes": "size"}, "-w must be between", "set -s, or allow this with Config.Insecure", "size must be at least"},
	} {
		for want, err := range map[string]error{
			test.weight: node.Config{Weight: -1, FieldNames: test.names}.Check(),
			test.secret: node.Config{Listen: "0.0.0.0:0", FieldNames: test.names}.Check(),
			test.bytes:  node.CheckGroup("g", node.GroupConfig{MaxBytes: 1, FieldNames: test.names}),
		} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("error %v, want %q", err, want)
			}
		}
	}
}
