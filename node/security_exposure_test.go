package node_test

import (
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node"
)

func TestNobodyTakesASecretOfNULBytes(t *testing.T) {
	nothing, good := make([]byte, 32), []byte("a secret of sixteen bytes or more")
	for name, cfg := range map[string]node.Config{
		"Secret": {Secret: nothing}, "one byte": {Secret: nothing[:1]}, "AcceptSecrets": {Secret: good, AcceptSecrets: [][]byte{nothing}},
	} {
		if n, err := node.New(cfg); err == nil || !strings.Contains(err.Error(), "only NUL bytes") {
			t.Errorf("%s: node %v, error %v; want that there are only NUL bytes", name, n, err)
		}
		if c, err := node.NewClient(node.ClientConfig{Server: "127.0.0.1:1", Secret: cfg.Secret, AcceptSecrets: cfg.AcceptSecrets}); err == nil {
			t.Errorf("%s: a client %v, want an error", name, c)
		}
	}
	n, err := node.New(node.Config{Secret: good})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if n.SetSecrets(nothing) == nil || n.SetSecrets(good, nothing) == nil {
		t.Error("SetSecrets: no error")
	}
}

func TestWhatOtherMachinesReachNeedsASecret(t *testing.T) {
	for _, addr := range []string{":0", "0.0.0.0:0", "[::]:0"} {
		for field, cfg := range map[string]node.Config{
			"Listen":       {Listen: addr},
			"Gossip":       {Listen: "127.0.0.1:0", Gossip: addr},
			"ClientListen": {Listen: "127.0.0.1:0", ClientListen: addr},
		} {
			if n, err := node.New(cfg); err == nil {
				n.Close()
				t.Errorf("%s at %s: no error", field, addr)
			}
		}
	}
	protected := node.Config{Listen: "127.0.0.1:0", ClientListen: "0.0.0.0:0", Secret: []byte("a secret of sixteen bytes or more")}
	n, err := node.New(protected)
	if err != nil {
		t.Fatal(err)
	}
	n.Close()
}
