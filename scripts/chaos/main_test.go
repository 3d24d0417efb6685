//go:build linux

package main_test

import (
	"strings"
	"testing"

	main "github.com/p2pcache/p2pcache/scripts/chaos"
)

func TestAnInvalidCommandLineHasExitCode2(t *testing.T) {
	for _, args := range [][]string{{"nothing"}, {"--rate", "x"}, {"--colour"}, {"--binary", "/nowhere/p2pcache"}, {"--nodes", "2"}, {"traffic", "x"}} {
		var out strings.Builder
		if code := main.Run(&out, args...); code != 2 {
			t.Errorf("%q: exit code %d, want 2", args, code)
		}
	}
}

func TestEveryScenarioIsListed(t *testing.T) {
	var out strings.Builder
	if code := main.Run(&out, "--list"); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	for _, name := range []string{
		"kill9", "kill9-replicas", "stop3", "stop3-replicas", "stop30", "stop30-replicas", "rolling", "rolling-replicas", "rolling-kept", "rolling-refused", "rolling-dns", "rolling-memcached",
		"join", "join-replicas", "scalein", "scalein-replicas", "partition10", "partition60", "oneway", "gossip5", "gossip30", "noudp", "unreachable",
		"unreachable-silent", "unreachable-gossip", "unreachable-http", "readdress", "blackout", "seed", "restart", "herd", "hotkey", "remove-loading",
		"remove-flapping", "remove-lost", "hostile", "strangers", "memory", "authority", "herd-peers", "handover", "random",
		"order", "order-replicas", "lock", "lock-replicas", "pause-all", "starve", "sick", "broken-origin", "restart-all", "autoscale",
	} {
		if !strings.Contains(out.String(), "\n"+name+" ") && !strings.HasPrefix(out.String(), name+" ") {
			t.Errorf("%s is not listed", name)
		}
	}
}
