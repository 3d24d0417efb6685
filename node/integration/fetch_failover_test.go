package integration_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestKeysOfAStoppedOwnerAreLoadedOnceAndHandedBack(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stopped := s.fixedPeers(4)
		o := echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1, LoadTimeout: 20 * time.Second})
		keys := ownedBy(nodes[3], "scores", 100)
		stopped.stop()
		inParallel(groups[:3], func(g *node.Group) {
			for _, key := range keys {
				wantGet(t, g, key, key)
			}
		})
		stopped.resume()
		waitFor(t, "the owner holds its keys", func() bool { return groups[3].Stats().Owned.Entries == len(keys) })
		mustEcho(t, groups[3], keys)
		if n := o.calls.Load(); n != int64(len(keys)) {
			t.Errorf("%d loads of %d keys whose owner was stopped", n, len(keys))
		}
	})
}

func TestGetsWaitForTheExclusionOfADeadOwnerAndLoadOnce(t *testing.T) {
	for _, isSilent := range []bool{false, true} {
		onSite(t, func(t *testing.T, c *site) {
			all, o := c.cluster(3), echo()
			groups := nodetest.Group(t, nodesOf(all), "scores", node.GroupConfig{Load: o.load})
			keys := ownedBy(all[2].Node, "scores", 20)
			if isSilent {
				c.isolate(all[2])
			}
			began := time.Now()
			crash(all[2])
			inParallel(groups[:2], func(g *node.Group) {
				var many sync.WaitGroup
				many.Go(func() { wantMany(t, g, keys[10:]) })
				inParallel(keys[:10], func(key string) { wantGet(t, g, key, key) })
				many.Wait()
			})
			mustEcho(t, groups[0], keys)
			if n := o.calls.Load(); n != int64(len(keys)) {
				t.Errorf("silent: %v; %d loads of %d keys after %v", isSilent, n, len(keys), time.Since(began))
			}
		})
	}
}

func TestGetWithAShortDeadlineReadsADeadOwnersKeyThrough(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		all, o := c.cluster(3), numbered()
		g := nodetest.Group(t, nodesOf(all), "scores", node.GroupConfig{Load: o.load})[0]
		key := ownedBy(all[2].Node, "scores", 1)[0]
		crash(all[2])
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		if v, err := g.Get(ctx, key); err != nil || v.String() != "1" {
			t.Errorf("Get = %q, %v", v, err)
		}
		if values, err := g.GetMany(ctx, []string{key}); err != nil || values[key].String() != "2" {
			t.Errorf("GetMany = %q, %v", values, err)
		}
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
