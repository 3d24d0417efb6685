package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestOwnershipRequiresGroup(t *testing.T) {
	testenv.Long(t)
	simulate(t, func(t *testing.T, s simulation) {
		nodes, o, keys := s.start(7), echo(), testKeys(100)
		plain := nodetest.Group(t, nodes[:2], "sessions", node.GroupConfig{HotTTL: -1})
		loading := nodetest.Group(t, nodes[:2], "rows", node.GroupConfig{Load: o.load, HotTTL: -1})
		time.Sleep(2 * time.Minute) // nobody asks previous owners any more
		for _, key := range keys {
			mustSet(t, plain[0], key, "1")
			mustUpdate(t, plain[1], key, count(1))
		}
		wantMany(t, loading[0], keys)
		for i, key := range keys {
			mustGet(t, plain[i%2], key, "2")
			mustGet(t, loading[1], key, key)
			if owners := nodes[0].Owners("sessions", key, 7); len(owners) != 2 {
				t.Fatalf("the owners are %v", owners)
			}
		}
		if loads := int(o.calls.Load()); loads != len(keys) || held(plain) != len(keys) {
			t.Errorf("%d loads and %d entries for %d keys", loads, held(plain), len(keys))
		}
	})
}

func TestOwnershipLateGroupTakesOverWithoutLoss(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, keys := s.start(testenv.Size(4, 8)), testKeys(60)
		cfg := node.GroupConfig{HotTTL: 100 * time.Millisecond}
		groups := nodetest.Group(t, nodes[:1], "scores", cfg)
		for round := 1; round <= testenv.Size(2, 3); round++ {
			for i, key := range keys {
				g := groups[(i+1)%len(groups)]
				if i%2 == 0 && round > 1 {
					mustGet(t, g, key, strconv.Itoa(round-1))
				}
				if got := mustUpdate(t, g, key, count(1)); string(got.Data) != strconv.Itoa(round) {
					t.Fatalf("increment %d of %s returns %s", round, key, got.Data)
				}
			}
			time.Sleep(2 * time.Minute)
			groups = append(groups, nodetest.Group(t, nodes[round:round+1], "scores", cfg)...)
		}
		last := groups[len(groups)-1]
		waitFor(t, "the last one has got keys without asking", func() bool { return last.Stats().Owned.Entries > 0 })
	})
}

func TestLeaveHandsOffToNewlyCreatedGroup(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, keys := s.start(2), testKeys(20)
		first := nodetest.Group(t, nodes[:1], "scores", node.GroupConfig{})[0]
		mustSetAll(t, first, keys, "v")
		time.Sleep(time.Minute) // by now, the first member seldom asks the second one
		second := nodetest.Group(t, nodes[1:], "scores", node.GroupConfig{})[0]
		mustLeave(t, nodes[0])
		mustGetAll(t, second, keys, "v")
	})
}

func TestRemoveAppliesOnceDuringGroupCreation(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		g := nodetest.Group(t, nodes[:1], "scores", node.GroupConfig{})[0]
		mustSet(t, g, "k", "7")
		s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: 50 * time.Millisecond} })
		var calls sync.WaitGroup
		calls.Go(func() {
			if err := g.RemovePrefix(t.Context(), "k"); err != nil {
				t.Error(err)
			}
		})
		time.Sleep(75 * time.Millisecond) // the other member has answered that it lacks the group
		nodetest.Group(t, nodes[1:], "scores", node.GroupConfig{})
		created := mustUpdate(t, g, "k", count(1))
		calls.Wait()
		mustGet(t, g, "k", string(created.Data))
	})
}

// After a partition, the owner and the writer see each other sooner than the owner and the reader.
func TestWriteWaitsUntilAReturningOwnerKnowsTheWritersSide(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		writer, reader, owner := nodes[0], nodes[1], nodes[2]
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 3})
		keys := ownedBy(owner, "scores", 50)
		key := keys[slices.IndexFunc(keys, func(key string) bool {
			return owner.Owners("scores", key, 2)[1].Name == reader.Self().Name
		})]
		time.Sleep(time.Minute)
		seeFailed(writer, owner)
		seeFailed(reader, owner)
		seeFailed(owner, reader)
		time.Sleep(2 * time.Minute) // failed members are sent no writes any more
		mustSet(t, groups[0], key, "old")

		seeAll(writer)
		var gossip sync.WaitGroup
		defer gossip.Wait()
		gossip.Go(func() {
			time.Sleep(time.Second)
			seeAll(owner)
		})
		mustSet(t, groups[0], key, "new")
		mustGet(t, groups[1], key, "new")
	})
}

// Nobody replaces a member of a static list, and the lists may differ for ever.
func TestSetAndRemoveReachAllThoughStaticListsDiffer(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, _ := s.fixedPeers(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		seeRing(nodes[0], nodes[1])
		began := time.Now()
		mustSetAll(t, groups[0], testKeys(30), "v")
		if time.Since(began) > time.Second {
			t.Errorf("the Sets took %v", time.Since(began))
		}
		seeRing(nodes[0], nodes...)
		for _, key := range testKeys(30) {
			mustGet(t, groups[2], key, "v")
			if err := groups[0].Remove(t.Context(), key); err != nil {
				t.Error(err)
			}
		}
		if n := held(groups); n > 0 {
			t.Errorf("%d entries are left", n)
		}
	})
}

func TestReplicasOfAValueAllExistThoughAnOwnerLacksTheGroup(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(4)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2, HotTTL: -1})
		key := ownedInOrder(nodes, "scores")
		if err := groups[0].Close(); err != nil {
			t.Fatal(err)
		}
		mustSet(t, groups[3], key, "v")
		for i, want := range []bool{false, true, true, false} {
			if _, held := hook.Of(groups[i]).Held(key); held != want {
				t.Errorf("member %d holds it: %v, want %v", i, held, want)
			}
		}
	})
}

// The former owner has not heard of the new one yet, when somebody who has writes the key. The
// members broadcast, because otherwise a former owner without strays is not told of the write.
func TestGetOnFormerOwnerFindsSetMadeDuringJoin(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3, broadcasting)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		key := ownedInOrder([]*node.Node{nodes[2], nodes[0], nodes[1]}, "scores")
		seeGone(nodes[0], nodes[2])
		mustSet(t, groups[1], key, "new")
		mustGet(t, groups[0], key, "new")
	})
}

func TestOwnershipSetWithOutdatedRingWaitsForOwner(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		key := ownedBy(nodes[2], "scores", 1)[0]
		seeRing(nodes[0], nodes[1])
		time.AfterFunc(time.Second, func() { seeAll(nodes[0]) })
		mustSet(t, groups[0], key, "set")
		if _, has := hook.Of(groups[2]).Held(key); !has {
			t.Error("the owner does not have it")
		}
	})
}

// Here each member takes itself for the owner of all keys for a while.
func TestOwnershipIsExclusiveIfRingsDiffer(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		increment(t, groups, "Tom", 3)
		for i, n := range nodes {
			seeRing(n, n)
			time.AfterFunc(time.Second+time.Duration(i)*100*time.Millisecond, func() { seeAll(n) })
		}
		began := time.Now()
		increment(t, groups, "Tom", 300)
		if took := time.Since(began); took < time.Second {
			t.Errorf("some member decided after %v, while each saw another ring", took)
		}
		for _, g := range groups {
			mustGet(t, g, "Tom", "303")
		}
	})
}

// Here the ring changes while the result of an increment is on its way to the next owner, which
// holds the number from before.
func TestOwnershipNewOwnerWaitsForLastWriteOfOld(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2})
		key := ownedBy(nodes[0], "scores", 1)[0]
		next := slices.IndexFunc(nodes, func(n *node.Node) bool { return n.Self().Name == nodes[0].Owners("scores", key, 2)[1].Name })
		increment(t, groups, key, 5)

		to := netip.MustParseAddrPort(nodes[next].Self().HTTPAddr).Port()
		s.net.Shape(func(p simnet.Path) simnet.Link {
			if p.Port == to {
				return simnet.Link{Delay: 200 * time.Millisecond}
			}
			return simnet.Link{}
		})
		var first sync.WaitGroup
		first.Go(func() { mustUpdate(t, groups[0], key, count(1)) })
		time.Sleep(10 * time.Millisecond)
		for _, n := range nodes {
			seeRing(n, nodes[next])
		}
		if got := mustUpdate(t, groups[next], key, count(1)); string(got.Data) != "7" {
			t.Errorf("after 6 increments, the next one returned %s", got.Data)
		}
		first.Wait()
	})
}

func TestOwnershipDivergentRingBlocksNoOthers(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(4)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		keys := ownedBy(nodes[0], "scores", 5)
		synctest.Wait() // the members confirm the new group
		seeRing(nodes[3], nodes[3])
		for _, n := range nodes[:3] { // their rings change as well
			seeRing(n, nodes[0], nodes[1])
			seeAll(n)
		}
		for _, key := range keys {
			increment(t, groups[:3], key, 30)
			mustGet(t, groups[1], key, "30")
		}
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second) // later, it counts as cut off
		defer cancel()
		var unreachable *node.UnreachableError
		if _, err := groups[3].Update(ctx, keys[0], count(1)); !errors.As(err, &unreachable) {
			t.Errorf("the member with the other ring: got %v", err)
		}
	})
}

// Here the owner cannot order the key, because a member sees another ring.
func TestWriteAbandonedWhileQueuedIsNotApplied(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(4)
		seeRing(nodes[3], nodes[3]) // first, or it would confirm the group
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedBy(nodes[1], "scores", 1)[0]
		for _, g := range groups[:2] {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			if err := g.Set(ctx, key, node.Value{Data: []byte("given up")}); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("got %v", err)
			}
		}
		seeAll(nodes[3])
		time.Sleep(time.Second)
		mustUpdate(t, groups[2], key, node.Update{Op: node.Add})
	})
}

// On the ring of all, the zone of the first member makes the last one its replica. The last one has
// no reason to ask the first one, so it never learns that this lacks the group.
func TestWriteReachesPresumedReplicaInOtherZone(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(4, func(i int, cfg *node.Config) { cfg.Zone = []string{"a", "", "", "b"}[i] })
		var members []hashring.Member
		for _, n := range nodes {
			members = append(members, hashring.Member{Name: n.Self().Name})
		}
		ring, keys := hashring.New(members...), testKeys(1000)
		key := keys[slices.IndexFunc(keys, func(key string) bool {
			return slices.EqualFunc(ring.Owners(nil, hashring.Hash("scores", key), 4), members, func(i int, m hashring.Member) bool {
				return i == ring.Index(m.Name)
			})
		})]
		cfg := node.GroupConfig{Replicas: 2, HotTTL: -1}
		groups := nodetest.Group(t, []*node.Node{nodes[1], nodes[3]}, "scores", cfg)
		for range 2 { // the first one finds out who has the group
			mustSet(t, groups[0], key, "old")
		}
		nodetest.Group(t, nodes[2:3], "scores", cfg)
		time.Sleep(time.Minute)
		mustSet(t, groups[0], key, "new")
		wantGet(t, groups[1], key, "new")
	})
}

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
		replicas := hook.Of(n).GroupSettings()[0].Replicas
		for _, key := range keys {
			held, _ := hook.Of(groups[i]).Held(key)
			if want := slices.Contains(n.Owners("scores", key, replicas), n.Self()); (node.Source(held.From) == node.SourceLocal) != want {
				t.Fatalf("%s with %d replicas holds %q: %v", n.Self().Name, replicas, key, !want)
			}
		}
	}
}

func TestReplicasMayDifferWithoutStaleReads(t *testing.T) {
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
				mustSetAll(t, groups[0], keys, "0")
				for i, old := range nodes {
					mustLeave(t, old)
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

func TestReplicasOfRecreatedGroupAreAnnounced(t *testing.T) {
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

func TestCopyLeaseIsSetByOwner(t *testing.T) {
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

func TestOwnershipWaitsForLongerLeasesOfCrashedOwner(t *testing.T) {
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
func TestOwnershipWaitUsesUnresponsiveMembersTerm(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, groups, stoppers := s.startSlow(0)
		key, began := ownedInOrder(nodes, "scores"), time.Now()
		stoppers[0].stop()
		seeFailed(nodes[1], nodes[0])
		if mustSet(t, groups[1], key, "new"); time.Since(began) < 2*slowTerm {
			t.Errorf("the member was left out after %v", time.Since(began))
		}
		began = time.Now()
		if waitFor(t, "the term is short again", func() bool { return tenureOf(nodes[1]).Term() == time.Second }); time.Since(began) > time.Second {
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

func TestGetMissIsNotDelayedByStoppedNonHolder(t *testing.T) {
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
