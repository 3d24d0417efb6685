package node_test

import (
	"net"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// elsewhere is an address that no machine has (RFC 5737).
const elsewhere = "198.51.100.1"

func TestMembersThatBindEveryAddressMeetByTheFamilyThatTheyAdvertise(t *testing.T) {
	if l, err := net.Listen("tcp", "[::1]:0"); err != nil {
		t.Skip("this machine has no IPv6")
	} else {
		l.Close()
	}
	for bound, advertised := range map[string]string{"0.0.0.0:0": "::1", "[::]:0": "127.0.0.1"} {
		t.Run(bound, func(t *testing.T) {
			nodes := nodetest.Start(t, 2, func(_ int, cfg *node.Config) {
				*cfg = node.Config{Listen: bound, Gossip: bound, Advertise: advertised, Insecure: true}
			})
			o := echo()
			for _, g := range nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load}) {
				for _, key := range testKeys(20) {
					mustGet(t, g, key, key)
				}
			}
			if n := o.calls.Load(); n != 20 {
				t.Errorf("%d loads of 20 keys", n)
			}
		})
	}
}

func TestANodeThatOthersWouldNotFindIsRefused(t *testing.T) {
	for name, test := range map[string]struct {
		cfg  node.Config
		says string
	}{
		"a host's name for loopback": {
			node.Config{Listen: "localhost:0", Gossip: elsewhere + ":7946"}, " here, which other machines cannot reach: use the IP or 0.0.0.0",
		},
		"a host's name for loopback, gossip on every address": {
			node.Config{Listen: "localhost:0", Gossip: "0.0.0.0:0"}, " here, which other machines cannot reach: use the IP or 0.0.0.0",
		},
		"HTTP on loopback": {
			node.Config{Listen: "127.0.0.1:0", Gossip: elsewhere + ":7946"}, "Listen is 127.0.0.1:",
		},
		"HTTP on loopback, another address advertised": {
			node.Config{Listen: "127.0.0.1:0", Gossip: "0.0.0.0:0", Advertise: elsewhere}, "set Listen to " + elsewhere + ":",
		},
		"gossip on loopback, another address advertised": {
			node.Config{Listen: ":0", Gossip: "127.0.0.1:7946", Advertise: elsewhere},
			"Gossip is 127.0.0.1:7946, which other machines cannot reach: set Gossip to " + elsewhere + ":7946 or 0.0.0.0:7946",
		},
	} {
		for _, foreign := range []bool{false, true} {
			test.cfg.Insecure, test.cfg.AllowForeignHTTP = true, foreign
			n, err := node.New(test.cfg)
			if err == nil {
				n.Close()
				t.Errorf("%s, foreign HTTP addresses allowed %v: was accepted", name, foreign)
			} else if !strings.Contains(err.Error(), test.says) || strings.Contains(err.Error(), "foreign") {
				t.Errorf("%s: the error does not say %q, or has a bad hint: %v", name, test.says, err)
			}
		}
	}
}

// Debian resolves a machine's own name to 127.0.1.1. Allowing foreign HTTP addresses would not
// help, so the error must not suggest that.
func TestANameForAnotherLoopbackAddressIsNamedAsTheCause(t *testing.T) {
	_, err := node.New(node.Config{Listen: "localhost:0", Gossip: "127.0.0.2:0"})
	if err == nil || !strings.Contains(err.Error(), " here, which other machines cannot reach: use the IP") {
		t.Errorf("a name for another IP of loopback than that of gossip: %v", err)
	}
}

func TestANodeMayBeReachedThroughWhatForwardsToIt(t *testing.T) {
	for name, cfg := range map[string]node.Config{
		"a proxy":                 {Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Advertise: elsewhere + ":80"},
		"translated addresses":    {Listen: "0.0.0.0:0", Gossip: "0.0.0.0:0", Advertise: elsewhere, Insecure: true},
		"HTTP open, not gossip":   {Listen: "0.0.0.0:0", Gossip: "127.0.0.1:0", Insecure: true},
		"gossip open, not HTTP":   {Listen: "127.0.0.1:0", Gossip: "0.0.0.0:0", Insecure: true},
		"a name, all on one host": {Listen: "localhost:0", Gossip: "127.0.0.1:0"},
	} {
		n, err := node.New(cfg)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		n.Close()
	}
}

func TestANodeWarnsOfWhatMayNotArrive(t *testing.T) {
	for says, cfg := range map[string]node.Config{
		"only members on this machine can join": {Gossip: "0.0.0.0:0", Insecure: true},
		"set Listen to 127.0.0.2:":              {Advertise: "127.0.0.2"},
		"set Gossip to 127.0.0.2:":              {Gossip: "127.0.0.1:0", Advertise: "127.0.0.2"},
		"":                                      {Gossip: "127.0.0.1:0", Advertise: "127.0.0.1"},
	} {
		var logs logBuffer
		cfg.Listen, cfg.Logger = "127.0.0.1:0", zerolog.New(&logs).Level(zerolog.WarnLevel)
		n, err := node.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		n.Close()
		if says == "" && logs.String() != "" || !strings.Contains(logs.String(), says) {
			t.Errorf("it says %q, want %q", logs.String(), says)
		}
	}
}
