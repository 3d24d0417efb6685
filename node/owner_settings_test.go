package node_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// groupsWith makes the group "scores" on each node, with a configuration of its own.
func groupsWith(t *testing.T, nodes []*node.Node, cfgs ...node.GroupConfig) (groups []*node.Group) {
	t.Helper()
	for i, cfg := range cfgs {
		groups = append(groups, nodetest.Group(t, nodes[i:i+1], "scores", cfg)...)
	}
	time.Sleep(aWhile)
	return groups
}

// wantHeldByOwnReplicas checks that each member holds just the keys that its own replicas say.
func wantHeldByOwnReplicas(t *testing.T, nodes []*node.Node, groups []*node.Group, keys []string) {
	t.Helper()
	for i, n := range nodes {
		replicas := n.GroupSettings()[0].Replicas
		for _, key := range keys {
			held, _ := groups[i].Held(key)
			if want := slices.Contains(n.Owners("scores", key, replicas), n.Self()); (held.From == node.SourceLocal) != want {
				t.Fatalf("%s with %d replicas holds %q: %v", n.Self().Name, replicas, key, !want)
			}
		}
	}
}

func TestReplicasMayDifferBetweenMembersAndNothingOldIsServed(t *testing.T) {
	for _, replicas := range [][]int{{1, 2, 2}, {2, 1, 1}, {1, 3, 1, 2}} {
		t.Run(fmt.Sprint(replicas), func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				o, nodes, keys := echo(), s.start(len(replicas)), testKeys(60)
				var cfgs []node.GroupConfig
				for _, r := range replicas {
					cfgs = append(cfgs, node.GroupConfig{Load: o.load, Replicas: r})
				}
				groups := groupsWith(t, nodes, cfgs...)
				wantMany(t, groups[0], keys)
				synctest.Wait()
				wantHeldByOwnReplicas(t, nodes, groups, keys)
				for _, key := range keys {
					mustSet(t, groups[0], key, "new")
					for _, g := range groups {
						mustGet(t, g, key, "new")
					}
				}
				wantHeldByOwnReplicas(t, nodes, groups, keys)
			})
		})
	}
}

func TestReplicasAreChangedByARollingRestart(t *testing.T) {
	for _, change := range testenv.First(1, []struct{ from, to int }{{2, 1}, {1, 2}, {3, 1}, {1, 3}}) {
		t.Run(fmt.Sprint(change), func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				nodes, keys := s.start(testenv.Size(3, 4)), testKeys(60)
				groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: change.from})
				for _, key := range keys {
					mustSet(t, groups[0], key, "0")
				}
				for i, old := range nodes {
					if err := old.Leave(t.Context()); err != nil {
						t.Fatal(err)
					}
					nodes[i] = s.node(old.Self().Name)
					groups[i] = nodetest.Group(t, nodes[i:i+1], "scores", node.GroupConfig{Replicas: change.to})[0]
					join(t, nodes[i], nodes[(i+1)%len(nodes)])
					time.Sleep(tenure.ProbationTime + aWhile)
					wantHeldByOwnReplicas(t, nodes, groups, keys)
					for n, key := range keys { // the other half is never written again
						want := "0"
						if n%2 == 0 {
							want = fmt.Sprint(i + 1)
							mustSet(t, groups[i], key, want)
						}
						for _, g := range groups {
							mustGet(t, g, key, want)
						}
					}
				}
			})
		})
	}
}

func TestReplicasOfAGroupThatIsMadeAgainAreToldToTheOthers(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, keys := s.start(3), testKeys(30)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		for _, replicas := range []int{3, 1, 2} {
			groups[0].Close()
			groups[0] = groupsWith(t, nodes, node.GroupConfig{Replicas: replicas})[0]
			for _, key := range keys {
				mustSet(t, groups[1], key, fmt.Sprint(replicas))
				mustGet(t, groups[0], key, fmt.Sprint(replicas))
			}
			wantHeldByOwnReplicas(t, nodes, groups, keys)
		}
	})
}

// slowTerm is the term of the members that startSlow makes slow. The usual one is a second.
const slowTerm = 4 * time.Second

// startSlow is startStoppable for three members, some of which have slowTerm.
func (s simulation) startSlow(slow ...int) (nodes []*node.Node, groups []*node.Group, stoppers []*stopper) {
	profile := node.GossipProfile{ProbeInterval: slowTerm / 4, SuspicionMult: 4}
	s.t.Cleanup(func() { time.Sleep(8 * profile.ProbeInterval) }) // see Node.Close
	nodes = s.start(3, func(i int, cfg *node.Config) {
		l := stoppable(s.listen())
		if cfg.Listener, stoppers = l, append(stoppers, l); slices.Contains(slow, i) {
			cfg.GossipProfile = profile
		}
	})
	for _, l := range stoppers {
		s.t.Cleanup(l.resume)
	}
	groups = nodetest.Group(s.t, nodes, "scores", node.GroupConfig{})
	time.Sleep(aWhile)
	return nodes, groups, stoppers
}

// mustNotServe fails if a member answers with a value at once.
func mustNotServe(t *testing.T, g *node.Group, key, value string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if v, err := g.Get(ctx, key); err == nil && v.String() == value {
		t.Errorf("%q is still %q", key, value)
	}
}

func TestCopyIsLeasedForAsLongAsItsOwnerSays(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, groups, stoppers := s.startSlow(1)
		key := ownedBy(nodes[0], "scores", 1)[0]
		mustSet(t, groups[0], key, "old")
		mustBorrow(t, groups[1], key, "old")
		stoppers[0].stop()
		stoppers[1].stop()
		mustSet(t, groups[0], key, "new")
		mustNotServe(t, groups[1], key, "old")
	})
}

func TestOwnershipNextOwnerWaitsForTheLongerLeasesOfAMemberThatHasCrashed(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, groups, _ := s.startSlow(0, 2)
		key := ownedInOrder(nodes, "scores")
		mustSet(t, groups[0], key, "old")
		mustBorrow(t, groups[2], key, "old")
		seeAll(nodes[2]) // so it does not hear of the crash
		nodes[0].Close()
		seeFailed(nodes[1], nodes[0])
		mustSet(t, groups[1], key, "new")
		mustNotServe(t, groups[2], key, "old")
	})
}

// A member does not notice a pause that is shorter than its own term.
func TestOwnershipSilentMemberIsWaitedForByItsOwnTerm(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, groups, stoppers := s.startSlow(0)
		key, began := ownedInOrder(nodes, "scores"), time.Now()
		stoppers[0].stop()
		seeFailed(nodes[1], nodes[0])
		if mustSet(t, groups[1], key, "new"); time.Since(began) < 2*slowTerm {
			t.Errorf("the member was left out after %v", time.Since(began))
		}
		began = time.Now()
		if waitFor(t, "the term is short again", func() bool { return nodes[1].Tenure().Term() == time.Second }); time.Since(began) > time.Second {
			t.Errorf("its term has counted for %v after it was left out", time.Since(began))
		}
	})
}

func TestOwnershipChangeDropsAnEntryThatTheNewOwnerDeclines(t *testing.T) {
	testenv.Long(t)
	for name, test := range map[string]struct {
		small    node.GroupConfig
		keyBytes int
	}{
		"value":  {node.GroupConfig{MaxValueBytes: 100}, 0},
		"memory": {node.GroupConfig{MaxBytes: 16 << 10}, 0},
		"key":    {node.GroupConfig{MaxKeyBytes: 50}, 100},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				nodes := s.start(2)
				large := groupsWith(t, nodes, node.GroupConfig{})[0]
				for _, key := range testKeys(12) {
					mustSet(t, large, key+strings.Repeat("k", test.keyBytes), strings.Repeat("v", 20<<10))
				}
				groupsWith(t, nodes[1:], test.small)
				time.Sleep(3 * time.Minute)
				before := requests(large)
				time.Sleep(time.Minute)
				if entries, more := large.Stats().Owned.Entries, requests(large)-before; entries == 12 || more > 0 {
					t.Errorf("%d of 12 entries are left, and %d more requests were sent", entries, more)
				}
			})
		})
	}
}

func TestRemoveWorksThroughMembersThatAllowOnlyShorterKeys(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := groupsWith(t, nodes, node.GroupConfig{Replicas: 2}, node.GroupConfig{Replicas: 2, MaxKeyBytes: 3})
		own, other := ownedBy(nodes[0], "scores", 1)[0], ownedBy(nodes[1], "scores", 1)[0]
		mustSet(t, groups[0], own, "value")
		if err := groups[0].RemovePrefix(t.Context(), own); err != nil {
			t.Error(err)
		}
		if err := groups[0].Remove(t.Context(), own, other); err != nil {
			t.Error(err)
		}
	})
}

func TestGetOfAMissingKeyIsNotDelayedByAStoppedMemberThatDoesNotHoldIt(t *testing.T) {
	testenv.Long(t)
	for name, cfg := range map[string]node.GroupConfig{
		"no origin": {}, "replicas": {Replicas: 2}, "origin": {Load: nothing}, "origin and replicas": {Load: nothing, Replicas: 2},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				nodes, stoppers := s.startStoppable(4)
				groups := groupsWith(t, nodes, cfg, cfg, cfg, cfg)
				keys := slices.DeleteFunc(testKeys(120), func(key string) bool {
					return slices.Contains(nodes[0].Owners("scores", key, max(cfg.Replicas, 1)), nodes[3].Self())
				})
				wantQuick := func(keys []string) {
					for _, key := range keys {
						began := time.Now()
						mustMiss(t, groups[0], key)
						if mustUpdate(t, groups[0], key, node.Update{Op: node.Add}); time.Since(began) > 0 {
							t.Fatalf("a Get and an Add of %q took %v", key, time.Since(began))
						}
					}
				}
				stoppers[3].stop()
				wantQuick(keys[:len(keys)/2])
				for _, n := range nodes[:3] {
					seeFailed(n, nodes[3])
				}
				wantQuick(keys[len(keys)/2:])
			})
		})
	}
}
