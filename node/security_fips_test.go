package node_test

import (
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
)

func TestFIPSOnlyRefusesWhatItCannotProtect(t *testing.T) {
	testenv.FIPSOnly(t, func() {
		for want, cfg := range map[string]node.Config{
			"fips140=only": {Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Secret: []byte("a secret that is long enough")},
			"FIPS 140":     {Listen: "127.0.0.1:0", Secret: []byte("short")},
		} {
			for _, err := range []error{cfg.Check(), second(node.New(cfg))} {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want an error with %q", err, want)
				}
			}
		}
	})
}
