package integration_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// zonedBytes is the memory of a member of weight 1. It holds about 100 values of zoned.set.
const zonedBytes = 480 << 10

// zoned is a cluster whose members have zones, and a group without an origin.
type zoned struct {
	simulation
	replicas int
	nodes    []*node.Node
	groups   []*node.Group
	keys     []string  // that were set
	log      logBuffer // of the first member
}

// add starts a member for each letter, which is its zone. A capital letter has twice the weight and
// the memory.
func (z *zoned) add(zones string) {
	z.t.Helper()
	for _, letter := range strings.Split(zones, "") {
		cfg := node.Config{Name: fmt.Sprint("member", len(z.nodes)), Zone: strings.ToLower(letter), Weight: 1, Gossip: "127.0.0.1:0"}
		if letter != cfg.Zone {
			cfg.Weight = 2
		}
		if len(z.nodes) == 0 {
			cfg.Logger = zerolog.New(&z.log)
		}
		z.over(0, &cfg)
		n := newNode(z.t, cfg)
		group := node.GroupConfig{Replicas: z.replicas, MaxBytes: int64(cfg.Weight) * zonedBytes, HotTTL: -1}
		z.groups = append(z.groups, nodetest.Group(z.t, []*node.Node{n}, "scores", group)...)
		if z.nodes = append(z.nodes, n); len(z.nodes) > 1 {
			join(z.t, n, z.nodes[0])
		}
	}
	z.awaitComplete()
}

// crash closes a member without a hand-over.
func (z *zoned) crash(i int) {
	z.nodes[i].Close()
	z.nodes, z.groups = slices.Delete(z.nodes, i, i+1), slices.Delete(z.groups, i, i+1)
	z.awaitComplete()
}

func (z *zoned) awaitComplete() {
	z.t.Helper()
	isBusy := func(n *node.Node) bool {
		s := n.Stats()
		return s.Members != len(z.nodes) || s.Incomplete != ""
	}
	for began := time.Now(); slices.ContainsFunc(z.nodes, isBusy); time.Sleep(250 * time.Millisecond) {
		if time.Since(began) > 2*time.Minute {
			z.t.Fatal("the members have not become complete")
		}
	}
}

// set sets some new keys.
func (z *zoned) set(count int) {
	z.t.Helper()
	value := strings.Repeat("v", 4000)
	for range count {
		key := fmt.Sprint("key:", len(z.keys))
		mustSet(z.t, z.groups[0], key, value)
		z.keys = append(z.keys, key)
	}
}

func (z *zoned) wantAtOwners(keys []string) {
	z.t.Helper()
	for i, n := range z.nodes {
		wantOwnedHeld(z.t, n, z.groups[i], keys)
	}
}

func TestAMemberInASmallZoneCostsNoValues(t *testing.T) {
	type step struct {
		join string
		sets int // after the join
	}
	for name, c := range testenv.Only(map[string]struct {
		replicas int
		steps    []step
	}{
		"8+1, then 8+2": {2, []step{{"aaaaaaaa", 280}, {"b", 300}, {"b", 30}}},
		"three zones":   {2, []step{{"aaaaa", 170}, {"b", 150}, {"c", 30}}},
		"three holders": {3, []step{{"aaaaaa", 140}, {"b", 80}}},
		"weights":       {2, []step{{"AAA", 230}, {"b", 170}}},
	}, "three zones") {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				z := &zoned{simulation: s, replicas: c.replicas}
				for _, step := range c.steps {
					z.add(step.join)
					z.wantAtOwners(z.keys)
					z.set(step.sets)
					z.wantAtOwners(z.keys)
				}
			})
		})
	}
}

func TestShrinkingZoneKeepsOwnedEntries(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		z := &zoned{simulation: s, replicas: 2}
		z.add("aaabb")
		z.set(140)
		z.crash(4)
		z.set(80)
		z.wantAtOwners(z.keys)
	})
}

func TestAFullClusterKeepsReplicasOfTheNewestValues(t *testing.T) {
	testenv.Long(t)
	for _, zones := range []string{"abab", "ababc", "aaab"} {
		t.Run(zones, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				z := &zoned{simulation: s, replicas: 2}
				z.add(zones)
				z.set(150 * len(zones))
				newest := z.keys[len(z.keys)-20:]
				for _, key := range newest {
					holders := 0
					for _, g := range z.groups {
						if _, held := hook.Of(g).Held(key); held {
							holders++
						}
					}
					if holders != 2 {
						t.Errorf("%d members hold %q", holders, key)
					}
				}
			})
		})
	}
}

func (z *zoned) wantWarning(lines int, want ...hook.SmallZone) {
	z.t.Helper()
	if got := hook.Of(z.groups[0].Stats()).SmallZones; !slices.Equal(got, want) {
		z.t.Errorf("the small zones are %v, want %v", got, want)
	}
	if log := z.log.String(); strings.Count(log, "has too few members") != lines {
		z.t.Errorf("want %d warnings in\n%s", lines, log)
	}
}

func TestASmallZoneIsReportedOnce(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		z := &zoned{simulation: s, replicas: 2}
		z.add("aab")
		time.Sleep(62 * time.Second)
		z.wantWarning(1, hook.SmallZone{Zone: "b", Load: 2})
		if log := z.log.String(); !strings.Contains(log, `"subject":"b"`) || !strings.Contains(log, "(groups: scores)") {
			t.Errorf("want the group and the zone in\n%s", log)
		}
		z.add("a")
		time.Sleep(62 * time.Second)
		z.wantWarning(1, hook.SmallZone{Zone: "b", Load: 3})
		z.add("b")
		z.wantWarning(1)
	})
}

func TestARollingStartOfNearlyEvenZonesIsNotReported(t *testing.T) {
	testenv.Long(t)
	simulate(t, func(t *testing.T, s simulation) {
		z := &zoned{simulation: s, replicas: 2}
		for _, zones := range []string{"aab", "b", "c"} {
			z.add(zones)
			time.Sleep(40 * time.Second)
			z.wantWarning(0)
		}
		time.Sleep(30 * time.Second)
		z.wantWarning(0)
	})
}
