package node_test

import (
	"context"
	"errors"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// removeAt starts three nodes that have all got a key that the third one owns. It calls forget,
// changes the value at the origin, and removes the key through the first node.
func removeAt(t *testing.T, s simulation, forget func(first, second, third *node.Node)) ([]*node.Node, []*node.Group, string) {
	t.Helper()
	nodes := s.start(3)
	var state atomic.Int64
	groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: func(context.Context, string) (node.Value, error) {
		return node.Value{Data: []byte(strconv.FormatInt(state.Load(), 10))}, nil
	}})
	key := ownedBy(nodes[2], "scores", 1)[0]
	for _, g := range groups {
		mustGet(t, g, key, "0")
	}
	forget(nodes[0], nodes[1], nodes[2])
	state.Store(1)
	if err := groups[0].Remove(t.Context(), key); err != nil {
		t.Fatal(err)
	}
	return nodes, groups, key
}

func TestAWriteIsPassedOnToMembersThatHaveJustCome(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3, broadcasting)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedInOrder(nodes, "scores")
		mustSet(t, groups[0], key, "old")
		for range 50 {
			mustGet(t, groups[2], key, "old")
		}
		if _, held := groups[2].Held(key); !held {
			t.Fatal("it has no copy: the test shows nothing")
		}
		seeGone(nodes[0], nodes[2])
		mustSet(t, groups[0], key, "new")
		mustGet(t, groups[2], key, "new")
	})
}

func TestAMemberThatSeemsDeadIsToldOfWrites(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		_, groups, key := removeAt(t, s, func(first, second, third *node.Node) {
			seeFailed(first, third)
			seeFailed(second, third)
		})
		mustGet(t, groups[2], key, "1")
	})
}

func TestAMemberThatAWriteHasMissedGetsTheLog(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		_, groups, key := removeAt(t, s, forgottenByAll)
		waitFor(t, "the third one gets the write", func() bool {
			v, err := groups[2].Get(t.Context(), key)
			return err == nil && v.String() == "1"
		})
	})
}

func TestWhatWasAbsentBeforeAWriteIsNotBelievedAfterIt(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3, broadcasting)
		var there atomic.Bool
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{NegativeTTL: time.Hour, Load: func(context.Context, string) (node.Value, error) {
			if !there.Load() {
				return node.Value{}, node.ErrNotFound
			}
			return node.Value{Data: []byte("there")}, nil
		}})
		key := ownedBy(nodes[2], "scores", 1)[0]
		if _, err := groups[2].Get(t.Context(), key); !errors.Is(err, node.ErrNotFound) {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
		there.Store(true)
		groups[1].InvalidateHere(key) // the owner misses this write
		mustGet(t, groups[1], key, "there")
	})
}

func TestAMemberThatAPurgeHasMissedHearsOfItByGossip(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		o := numbered()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		key := ownedBy(nodes[2], "scores", 1)[0]
		mustGet(t, groups[2], key, "1")
		for _, n := range nodes[:2] {
			seeGone(n, nodes[2])
		}
		if err := groups[0].Purge(t.Context()); err != nil {
			t.Fatal(err)
		}
		waitFor(t, "the third one hears of the purge", func() bool {
			v, err := groups[2].Get(t.Context(), key)
			return err == nil && v.String() == "2"
		})
	})
}

func TestASetIsKeptWhileItIsOpenWhetherOthersKnowTheNode(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		n := s.start(1)[0]
		g := nodetest.Group(t, []*node.Node{n}, "scores", node.GroupConfig{})[0]
		for _, key := range testKeys(20) {
			n.Cluster().Ask()
			mustSet(t, g, key, "v")
			mustGet(t, g, key, "v")
		}
	})
}

func TestALoadIsKeptWhileItIsOpenWhetherOthersKnowTheNode(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		o := echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		keys := ownedBy(nodes[0], "scores", 20)
		for i, key := range keys {
			nodes[0].Cluster().Ask()
			mustGet(t, groups[i%2], key, key)
			mustGet(t, groups[1-i%2], key, key)
		}
		if n := o.calls.Load(); n != int64(len(keys)) {
			t.Errorf("%d loads of %d keys", n, len(keys))
		}
	})
}

func TestNothingThatIsSetIsLostWhileTheFirstOthersCome(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(1)
		g := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2})[0]
		second := s.node("")
		nodetest.Group(t, []*node.Node{second}, "scores", node.GroupConfig{Replicas: 2})
		came := make(chan struct{})
		go func() {
			defer close(came)
			if err := second.Join(t.Context(), nodes[0].Self().GossipAddr); err != nil {
				t.Error(err)
			}
		}()
		var keys []string
		for here := false; !here; {
			select {
			case <-came:
				here = true
			case <-time.After(time.Millisecond):
				key := "key:" + strconv.Itoa(len(keys))
				mustSet(t, g, key, key)
				keys = append(keys, key)
			}
		}
		for _, key := range keys {
			mustGet(t, g, key, key)
		}
	})
}

func TestAPurgeThatIsHeardOfLateLeavesWhatWasSetSince(t *testing.T) {
	for name, ahead := range map[string]time.Duration{"": 0, "though a clock is ahead": time.Minute} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				// If a clock is ahead, only the replies to a broadcast tell the third node in time.
				nodes := s.start(3, func(_ int, cfg *node.Config) { cfg.Machine().SeemsOld = ahead > 0 })
				groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
				key := ownedBy(nodes[2], "scores", 1)[0]
				mustSet(t, groups[2], key, "old")
				synctest.Wait()                                   // the members confirm the new group
				s.delayRequestsTo(nodes[2], 100*time.Millisecond) // so that their logs come late too
				for _, n := range nodes[:2] {
					seeGone(n, nodes[2])
				}
				nodes[0].Clock().Observe(uint64(time.Now().Add(ahead).UnixNano()))
				if err := groups[0].Purge(t.Context()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Microsecond)
				mustSet(t, groups[2], key, "new")
				time.Sleep(2 * time.Second) // the third node learns of the purge by gossip
				mustGet(t, groups[2], key, "new")
			})
		})
	}
}

func TestAPurgeIsFinalThoughAClockIsAhead(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		synctest.Wait() // the members confirm the new group, which tells them each other's clocks
		ahead := uint64(time.Now().Add(clockAhead).UnixNano())
		nodes[2].Clock().Observe(ahead)
		key := ownedBy(nodes[2], "scores", 1)[0]
		mustSet(t, groups[2], key, "old")
		if nodes[0].Clock().Now() > ahead {
			t.Fatal("the first node has seen the clock that is ahead: the test shows nothing")
		}
		if err := groups[0].Purge(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, g := range groups {
			if v, err := g.Get(t.Context(), key); !errors.Is(err, node.ErrNotFound) {
				t.Errorf("Get = %q, %v after a purge", v, err)
			}
		}
	})
}

// A node that has just met others has no view of them until it is clear whether it will be on the
// ring itself.
func TestANodeThatHasMetOthersAsksThemWhoeverReachesIt(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		o := echo()
		keys := testKeys(100)
		loaded := nodetest.Group(t, nodes, "loaded", node.GroupConfig{Load: o.load, HotTTL: -1})
		for _, key := range keys {
			mustGet(t, loaded[0], key, key)
		}
		cfg := node.Config{Name: "stray", Gossip: "127.0.0.1:0", Advertise: "10.9.9.9:80", Insecure: true}
		s.over(0, &cfg)
		stray, err := node.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer stray.Close()
		strays := nodetest.Group(t, []*node.Node{stray}, "loaded", node.GroupConfig{Load: o.load})[0]
		moment, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if err := stray.Join(moment, nodes[0].Self().GossipAddr); err != nil {
			t.Error(err)
		}
		for _, key := range keys {
			mustGet(t, strays, key, key)
			time.Sleep(10 * time.Millisecond)
		}
		if n := o.calls.Load(); n > int64(len(keys)) {
			t.Errorf("%d loads of %d keys", n, len(keys))
		}
	})
}

// The key is written so often that each reply of its owner is outdated when it arrives.
func TestAGetOverASlowNetworkIsAnsweredThoughTheKeyIsWrittenAllTheTime(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2, broadcasting)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load, LoadTimeout: 4 * time.Second, HotTTL: -1})
		key := ownedBy(nodes[1], "scores", 1)[0]
		mustGet(t, groups[0], key, key)
		owner := netip.MustParseAddrPort(nodes[1].Self().HTTPAddr)
		s.net.Shape(func(p simnet.Path) simnet.Link {
			if p.Port == owner.Port() {
				return simnet.Link{Delay: 300 * time.Millisecond}
			}
			return simnet.Link{}
		})
		var writer sync.WaitGroup
		over := make(chan struct{})
		defer writer.Wait()
		defer close(over)
		writer.Go(func() {
			for tick := time.Tick(100 * time.Millisecond); ; {
				select {
				case <-tick:
					groups[0].InvalidateHere(key)
				case <-over:
					return
				}
			}
		})
		mustGet(t, groups[0], key, key)
	})
}

func TestAValueHasAllReplicasThoughAnOwnerLacksTheGroup(t *testing.T) {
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

// The former owner has not heard of the new one yet, when somebody who has writes the key.
func TestAFormerOwnerFindsWhatWasSetWhileAnotherMemberJoined(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		nodes = append(nodes, s.restart("third", nodes[1].Self().GossipAddr))
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		waitFor(t, "all know each other", func() bool { return len(nodes[0].Members()) == 3 && len(nodes[1].Members()) == 3 })
		key := ownedInOrder([]*node.Node{nodes[2], nodes[0], nodes[1]}, "scores")
		seeGone(nodes[0], nodes[2])
		mustSet(t, groups[1], key, "new")
		mustGet(t, groups[0], key, "new")
	})
}

func TestASlowSetGivesNoValueToAMemberThatStartsAfterItsRemoval(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, cfg := s.start(4), node.GroupConfig{Replicas: 4}
		groups := nodetest.Group(t, nodes, "scores", cfg)
		time.Sleep(time.Minute) // members forward no writes any more
		if err := nodes[3].Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		nodetest.WaitAgreed(t, nodes[:3]...)
		key := ownedBy(nodes[0], "scores", 1)[0]
		mustSet(t, groups[0], key, "first")
		remover := 1 // it must not be the second holder, whose connection to the owner is slow
		if nodes[0].Owners("scores", key, 2)[1].Name == nodes[1].Self().Name {
			remover = 2
		}
		time.Sleep(time.Millisecond) // no other message is on its way
		s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: 400 * time.Millisecond} })
		var set sync.WaitGroup
		set.Go(func() { mustSet(t, groups[0], key, "removed") })
		synctest.Wait() // only the Set's first message is slow
		s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{} })
		if err := groups[remover].RemovePrefix(t.Context(), key); err != nil {
			t.Fatal(err)
		}
		back := s.node(nodes[3].Self().Name)
		g := nodetest.Group(t, []*node.Node{back}, "scores", cfg)[0]
		if err := back.Join(t.Context(), nodes[2].Self().GossipAddr); err != nil {
			t.Fatal(err)
		}
		set.Wait()
		mustMiss(t, g, key)
	})
}
