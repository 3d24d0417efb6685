package node_test

import (
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestOnlyMembersThatHaveAGroupOwnItsKeys(t *testing.T) {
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

func TestAMemberThatMakesAGroupLateTakesItsKeysOverAndLosesNone(t *testing.T) {
	skipIfShort(t)
	simulate(t, func(t *testing.T, s simulation) {
		nodes, keys := s.start(8), testKeys(60)
		cfg := node.GroupConfig{HotTTL: 100 * time.Millisecond}
		groups := nodetest.Group(t, nodes[:1], "scores", cfg)
		for round := 1; round <= 3; round++ {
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

func TestALeavingMemberHandsOverToOneThatHasJustMadeTheGroup(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, keys := s.start(2), testKeys(20)
		first := nodetest.Group(t, nodes[:1], "scores", node.GroupConfig{})[0]
		for _, key := range keys {
			mustSet(t, first, key, "v")
		}
		time.Sleep(time.Minute) // by now, the first member seldom asks the second one
		second := nodetest.Group(t, nodes[1:], "scores", node.GroupConfig{})[0]
		if err := nodes[0].Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, key := range keys {
			mustGet(t, second, key, "v")
		}
	})
}

func TestARemovalTakesEffectOnceThoughAMemberMakesTheGroupMeanwhile(t *testing.T) {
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

// Nobody replaces a member of a static list, and the lists may differ for ever.
func TestSetAndRemoveReachAllThoughStaticListsDiffer(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, _ := s.fixedPeers(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		seeRing(nodes[0], nodes[1])
		began := time.Now()
		for _, key := range testKeys(30) {
			mustSet(t, groups[0], key, "v")
		}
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
