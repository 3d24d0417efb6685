package node_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/gap"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// isInGap reports whether a node does not even trust what it gets now.
func isInGap(n *node.Node) bool { return n.Gap().TrustedFrom() == gap.Untrusted }

func TestANodeThatWasCutOffServesNothingThatWasRemovedMeanwhile(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, groups, key := removeAt(t, s, forgottenByAll)
		for _, n := range nodes[:2] {
			nodes[2].Peers().Forget(n.Self().Name, true)
		}
		mustGet(t, groups[2], key, "0") // it did not get the write, as intended
		for _, n := range nodes {
			n.Peers().Restore()
		}
		mustGet(t, groups[2], key, "1")
		for _, n := range nodes[:2] {
			if isInGap(n) {
				t.Error("the larger side is in a gap as well")
			}
		}
	})
}

// forgottenByAll makes two nodes forget a third one, so that it gets no writes. It first waits, so
// that this is later than all that happened before.
func forgottenByAll(first, second *node.Node, third string) {
	time.Sleep(time.Millisecond)
	first.Peers().Forget(third, false)
	second.Peers().Forget(third, false)
}

func TestNodesThatWerePausedConfirmNothing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, groups, key := removeAt(t, s, forgottenByAll)
		for _, n := range nodes {
			n.Gap().Pause(time.Hour)
		}
		mustGet(t, groups[2], key, "1")
	})
}

func TestAGetAtANodeThatWritesMayMissJoinsNoEarlierLoad(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		began, release := make(chan struct{}, 2), make(chan struct{})
		var calls atomic.Int64
		o := numbered()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1, Load: func(ctx context.Context, key string) (node.Value, error) {
			v, err := o.load(ctx, key)
			if calls.Add(1) == 1 {
				began <- struct{}{}
				<-release
			}
			return v, err
		}})
		key := ownedBy(nodes[2], "scores", 1)[0]
		nodes[2].Gap().Pause(time.Hour)
		go groups[2].Get(t.Context(), key)
		<-began
		forgottenByAll(nodes[0], nodes[1], nodes[2].Self().Name)
		if err := groups[0].Remove(t.Context(), key); err != nil {
			t.Fatal(err)
		}
		go close(release)
		mustGet(t, groups[2], key, "2")
	})
}

func TestANodeThatNotAllKnowIsInAGapUntilTheyDo(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		o := numbered()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		listen := startDeaf(t, s, "scores", nodes[0].Self().GossipAddr)
		waitFor(t, "the deaf one is a member", func() bool { return len(nodes[0].Members()) == 3 && len(nodes[1].Members()) == 3 })

		third := s.restart("third", nodes[0].Self().GossipAddr)
		if !third.IsJoining() {
			t.Error("a node that has just come keeps what it gets, and not all know it")
		}
		waitFor(t, "it keeps what it gets", func() bool { return !third.IsJoining() })
		if !isInGap(third) {
			t.Error("it trusts what it keeps")
		}
		g, err := third.NewGroup("scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		if err != nil {
			t.Fatal(err)
		}
		key := ownedBy(third, "scores", 1)[0]
		mustGet(t, g, key, "1")
		mustGet(t, g, key, "1") // the others confirm it
		for _, n := range nodes {
			n.Peers().Forget("third", false)
		}
		time.Sleep(time.Millisecond) // so that the write is newer by everybody's clock
		if err := groups[0].Remove(t.Context(), key); err != nil {
			t.Fatal(err)
		}
		mustGet(t, g, key, "2") // although it did not get the write

		listen()
		waitFor(t, "the gap is over", func() bool { return !isInGap(third) })
	})
}

// startDeaf starts a member with an empty group. The others know it, but it knows no other member
// until listen is called.
func startDeaf(t testing.TB, s simulation, group, seed string) (listen func()) {
	t.Helper()
	serves := s.node("")
	if _, err := serves.NewGroup(group, node.GroupConfig{}); err != nil {
		t.Fatal(err)
	}
	deaf := make(chan struct{})
	listen = sync.OnceFunc(func() { close(deaf) })
	c, err := membership.Start(membership.Config{
		Name: "deaf", HTTPAddr: serves.Self().HTTPAddr, Bind: "127.0.0.1:0", OnSnapshot: func(membership.Snapshot) { <-deaf },
		Network: s.net.Host(loopback),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listen(); c.Close() })
	if err := c.Join(t.Context(), seed); err != nil {
		t.Fatal(err)
	}
	return listen
}

func TestAGapEndsInTimeThoughAPeersClockIsAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, err := node.New(node.Config{})
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		n.Clock().Observe(uint64(time.Now().Add(time.Hour).UnixNano()))
		n.Gap().Suspect(5 * time.Second)
		time.Sleep(4 * time.Second)
		if !isInGap(n) {
			t.Error("the gap is over after 4 of 5 s")
		}
		time.Sleep(2 * time.Second)
		if isInGap(n) {
			t.Error("the gap goes on after 6 of 5 s")
		}
	})
}

func TestTheLastMemberRevalidatesOnlyWhileTheOthersMayBeAlive(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		key := ownedBy(nodes[0], "scores", 1)[0]
		mustSet(t, groups[0], key, "v")
		nodes[1].Close()
		nodetest.WaitAgreed(t, nodes[0])
		nodes[0].Gap().Suspect(time.Hour)
		if nodes[0].Gap().Trusts(0) {
			t.Fatal("it trusts everything though the other one may have written")
		}
		nodes[0].Peers().ExpireFailed()
		mustGet(t, groups[0], key, "v")
		asked := requests(groups[0])
		mustSet(t, groups[0], key, "w")
		if n := requests(groups[0]); n != asked {
			t.Errorf("%d requests to a member that is dead", n-asked)
		}
	})
}

func TestAReplicaConfirmsNothingFromBeforeASetWhoseValueHasExpired(t *testing.T) {
	nodes := nodetest.Start(t, 3)
	groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2, HotTTL: -1})
	key := ownedBy(nodes[2], "scores", 1)[0]
	mustSet(t, groups[2], key, "old")
	forgottenByAll(nodes[0], nodes[1], nodes[2].Self().Name)
	if err := groups[0].Set(t.Context(), key, node.Value{Data: []byte("new"), TTL: time.Millisecond}); err != nil {
		t.Fatal(err)
	}
	for _, g := range groups[:2] {
		waitFor(t, "the new value expires", func() bool { _, held := g.Held(key); return !held })
	}
	nodes[2].Gap().Pause(time.Hour)
	if v, err := groups[2].Get(t.Context(), key); !errors.Is(err, node.ErrNotFound) {
		t.Errorf("Get = %q, %v after another value was set", v, err)
	}
}

// Seeds may be down when a node starts. It then serves alone, until it finds them.
func TestANodeThatWasUsedAloneServesNothingOldAfterJoining(t *testing.T) {
	for _, members := range []int{1, 2, 3} {
		t.Run(fmt.Sprint(members), func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				nodes := s.start(members)
				groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
				time.Sleep(time.Second)
				keys := testKeys(100)
				late, alone := s.usedAlone("late", groups[0], keys)
				if err := late.Join(t.Context(), nodes[0].Self().GossipAddr); err != nil {
					t.Error(err)
				}
				for range 20 {
					for _, key := range keys {
						mustGet(t, alone, key, "new")
					}
					time.Sleep(500 * time.Millisecond)
				}
			})
		})
	}
}

func TestMembersThatWereUsedAloneForAMomentTrustWhatTheyAreGiven(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		o, keys := echo(), testKeys(300)
		nodes, groups, cfg := s.loaded(3, o, keys)
		before := o.calls.Load()
		for i := range nodes {
			if err := nodes[i].Leave(t.Context()); err != nil {
				t.Error(err)
			}
			nodes[i] = s.node(nodes[i].Self().Name)
			groups[i] = nodetest.Group(t, nodes[i:i+1], "scores", cfg)[0]
			mustSet(t, groups[i], "another key", "alone")
			if err := nodes[i].Join(t.Context(), nodes[(i+1)%len(nodes)].Self().GossipAddr); err != nil {
				t.Error(err)
			}
			nodetest.WaitAgreed(t, nodes...)
			time.Sleep(time.Second)
		}
		wantLoads(t, o, before, 0, groups[0], keys)
	})
}
