package integration_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestFetchTriesStoppedPeerOnceAndLoadsOnce(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stopped := s.fixedPeers(4)
		o := echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		keys := ownedBy(nodes[3], "scores", 100)
		stopped.stop()
		for _, g := range groups[:3] {
			mustEcho(t, g, keys)
			if n := sent(g)["no-reply"]; n == 0 || n > 4 {
				t.Errorf("%d requests of a node had no reply, want one or two and some probes", n)
			}
		}
		if n := o.calls.Load(); n != int64(len(keys)) {
			t.Errorf("%d loads of %d keys whose owner is stopped", n, len(keys))
		}
		stopped.resume()
		// The first node must not hold the key: it does if it owns the key next.
		key := keys[slices.IndexFunc(keys, func(key string) bool {
			return nodes[0].Owners("scores", key, 2)[1].Name != nodes[0].Self().Name
		})]
		waitFor(t, "the owner is asked again", func() bool {
			before := groups[3].Stats().Served
			mustGet(t, groups[0], key, key)
			return groups[3].Stats().Served > before
		})
	})
}

func TestFetchIsAnsweredByReplicasForAStoppedOwner(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stopped := s.fixedPeers(3)
		o := echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1, Replicas: 2})
		var keys []string // keys whose copy is on the second node; the first one asks for them
		for _, key := range ownedBy(nodes[2], "scores", 100) {
			if nodes[0].Owners("scores", key, 2)[1].Name == nodes[1].Self().Name {
				keys = append(keys, key)
			}
		}
		mustEcho(t, groups[0], keys)
		waitFor(t, "the copies are written", func() bool { return groups[1].Stats().Owned.Entries == len(keys) })
		before := o.calls.Load()
		stopped.stop()
		mustEcho(t, groups[0], keys)
		if n := o.calls.Load() - before; n != 0 {
			t.Errorf("%d loads of keys of which there are copies", n)
		}
		if n := sent(groups[0])["no-reply"]; n > 2 {
			t.Errorf("%d requests to the stopped owner were waited for to the end", n)
		}
	})
}

func TestFetchOnIsolatedNodeDoesNotOwnPeerKeys(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.stoppablePeers(4)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load})
		for _, s := range stoppers[1:3] {
			s.stop()
		}
		// When the keys of nodes[1] are loaded, nodes[2] is not yet known to fail.
		for i := range 2 {
			mustEcho(t, groups[0], ownedBy(nodes[i+1], "scores", 30))
		}
		before := groups[0].Stats().Owned.Entries
		for _, n := range nodes[1:3] {
			mustEcho(t, groups[0], ownedBy(n, "scores", 90)[30:])
		}
		if s := groups[0].Stats(); s.Owned.Entries != before || s.Hot.Entries == 0 {
			t.Errorf("with most peers out of reach, it keeps %d more entries as its own, and %d for a moment", s.Owned.Entries-before, s.Hot.Entries)
		}
	})
}

func TestFetchHedgesWithFewExtraRequests(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.stoppablePeers(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load, HotTTL: -1, Replicas: 2})
		keys := testKeys(1000)
		mustEcho(t, groups[0], keys)
		waitFor(t, "the copies are written", func() bool { return held(groups) == 2*len(keys) })
		hops := func() (sum uint64) {
			for _, n := range sent(groups[0]) {
				sum += n
			}
			return sum
		}
		before, hopsBefore := groups[0].Stats(), hops()
		for i := range 20 * len(keys) {
			if i%1000 == 0 { // a short pause, like that of a garbage collection
				stoppers[2].stop()
				time.AfterFunc(20*time.Millisecond, stoppers[2].resume)
			}
			mustGet(t, groups[0], keys[i%len(keys)], keys[i%len(keys)])
		}
		after := groups[0].Stats()
		fetched := after.Gets[node.SourcePeer] - before.Gets[node.SourcePeer]
		if more := hops() - hopsBefore - fetched; more > fetched/50+64 {
			t.Errorf("%d requests beside %d Gets from peers", more, fetched)
		}
	})
}

func TestFetchHandsOffValuesToRecoveredPeer(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stopped := s.fixedPeers(3)
		o := echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		all := ownedBy(nodes[2], "scores", 5000)
		keys, others := all[:100], all[100:]
		stopped.stop()
		mustEcho(t, groups[0], keys)
		stopped.resume()
		waitFor(t, "the owner holds what was loaded in its place", func() bool {
			for _, g := range groups[:2] { // a request to the owner starts the hand-over
				mustGet(t, g, others[0], others[0])
				others = others[1:]
			}
			return !slices.ContainsFunc(keys, func(key string) bool {
				_, held := hook.Of(groups[2]).Held(key)
				return !held
			})
		})
		mustEcho(t, groups[2], keys)
		// The owner may still find requests whose senders have given up, and load for them.
		if n := o.calls.Load(); n > int64(5000-len(others))+10 {
			t.Errorf("%d loads of %d keys", n, 5000-len(others))
		}
	})
}

func TestFetchStillAsksAPeerThatIsSlow(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, peer := s.fixedPeers(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load})
		key := ownedBy(nodes[1], "scores", 1)[0]
		mustGet(t, groups[1], key, key)
		name := nodes[1].Self().Name
		peek := func() bool { return peekAt(groups[0], name, key) }
		if !peek() {
			t.Fatal("the peer does not hold its key")
		}
		peer.stop()
		if peek() {
			t.Fatal("it answers while it is stopped")
		}
		peer.resume()
		waitFor(t, "it has been checked", func() bool { return !passesOver(nodes[0], nodes[1]) })
		if countsAsDown(nodes[0], nodes[1]) || !peek() {
			t.Error("a peer that was slow once is not asked any more")
		}
		peer.stop()
		peek()
		waitFor(t, "a peer that does not answer is asked no more", func() bool { return countsAsDown(nodes[0], nodes[1]) })
	})
}

// Its keys are loaded once, and no Get fails.
func TestFetchFailsOverFromDeadOwner(t *testing.T) {
	for _, replicas := range []int{1, 2} {
		t.Run(fmt.Sprintf("replicas=%d", replicas), func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				nodes := s.start(4)
				o := echo()
				groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, Replicas: replicas, HotTTL: -1})
				keys := ownedBy(nodes[3], "scores", 100)
				mustEcho(t, groups[0], keys)
				waitFor(t, "the replicas are written", func() bool { return held(groups) == replicas*len(keys) })
				before := o.calls.Load()
				nodes[3].Close() // it does not leave, so the others find it dead
				for range 3 {
					for _, g := range groups[:3] {
						mustEcho(t, g, keys)
					}
				}
				want := int64(len(keys))
				if replicas > 1 {
					want = 0
				}
				if n := o.calls.Load() - before; n != want {
					t.Errorf("%d loads of %d keys whose owner died, want %d", n, len(keys), want)
				}
				nodetest.WaitAgreed(t, nodes[:3]...)
			})
		})
	}
}

func TestFetchExpiresValueLoadedForLiveOwner(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(2)
		var state atomic.Value
		state.Store("old")
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: func(context.Context, string) (node.Value, error) {
			return node.Value{Data: []byte(state.Load().(string))}, nil
		}})
		key := ownedBy(nodes[0], "scores", 1)[0]
		synctest.Wait()
		seeAll(nodes[1]) // its view stays, whatever its checks find
		stoppers[0].stop()
		mustGet(t, groups[1], key, "old")
		state.Store("new")
		mustRemove(t, groups[0], key)
		mustGet(t, groups[1], key, "old") // it cannot reach the owner
		time.Sleep(node.DefaultHotTTL + time.Second/3)
		synctest.Wait() // a Get that overlaps a sweep may serve the stray that the sweep drops
		mustGet(t, groups[1], key, "new")
	})
}
