package node_test

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestOwnershipOnlyMembersThatHaveAGroupOwnItsKeys(t *testing.T) {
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

func TestOwnershipMemberThatMakesAGroupLateTakesItsKeysOverAndLosesNone(t *testing.T) {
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

func TestLeaveHandsOverToAMemberThatHasJustMadeTheGroup(t *testing.T) {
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

func TestRemoveAppliesARemovalOnceThoughAMemberMakesTheGroupMeanwhile(t *testing.T) {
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
			if _, held := groups[i].Held(key); held != want {
				t.Errorf("member %d holds it: %v, want %v", i, held, want)
			}
		}
	})
}

// The former owner has not heard of the new one yet, when somebody who has writes the key. The
// members broadcast, because otherwise a former owner without strays is not told of the write.
func TestGetOnAFormerOwnerFindsWhatWasSetWhileAnotherMemberJoined(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2, broadcasting)
		nodes = append(nodes, s.restart("third", nodes[1].Self().GossipAddr))
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		waitFor(t, "all know each other", func() bool { return len(nodes[0].Members()) == 3 && len(nodes[1].Members()) == 3 })
		key := ownedInOrder([]*node.Node{nodes[2], nodes[0], nodes[1]}, "scores")
		seeGone(nodes[0], nodes[2])
		mustSet(t, groups[1], key, "new")
		mustGet(t, groups[0], key, "new")
	})
}

func TestOwnershipSetUnderARingThatIsOutOfDateWaitsForItsOwner(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		key := ownedBy(nodes[2], "scores", 1)[0]
		seeRing(nodes[0], nodes[1])
		time.AfterFunc(time.Second, func() { seeAll(nodes[0]) })
		mustSet(t, groups[0], key, "set")
		if _, has := groups[2].Held(key); !has {
			t.Error("the owner does not have it")
		}
	})
}

// Here each member takes itself for the owner of all keys for a while.
func TestOwnershipOnlyOneMemberDecidesThoughTheirRingsDiffer(t *testing.T) {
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
func TestOwnershipNewOwnerWaitsForTheLastDecisionOfTheOldOne(t *testing.T) {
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

func TestOwnershipMemberThatSeesAnotherRingDoesNotStopTheOthers(t *testing.T) {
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
func TestWriteThatWasGivenUpWhileItWaitedIsNotMade(t *testing.T) {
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
func TestWriteReachesAMemberThatTakesItselfForAReplicaInAnotherZone(t *testing.T) {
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
