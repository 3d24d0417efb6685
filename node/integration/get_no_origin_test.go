package integration_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/transport"
)

func TestGetWithoutAnOriginLoadsNothingAhead(t *testing.T) {
	for name, stale := range map[string]time.Duration{"": 0, "stale": time.Second} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := single(t, node.GroupConfig{TTL: 10 * time.Second, StaleFor: stale})
				mustSet(t, g, "Tom", "v")
				began := time.Now()
				for time.Since(began) < 10*time.Second+stale-20*time.Millisecond {
					mustGet(t, g, "Tom", "v")
					time.Sleep(10 * time.Millisecond)
				}
			})
		})
	}
}

func TestGetWithoutOriginFallsBackToHeldValue(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		first := stoppable(s.listen())
		nodes := s.start(2, func(i int, cfg *node.Config) {
			if i == 0 {
				cfg.Listen, cfg.Listener = "", first
			}
		})
		t.Cleanup(first.resume)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{NegativeTTL: time.Hour})
		key := ownedBy(nodes[1], "scores", 1)[0]
		mustSet(t, groups[1], key, "v")
		first.stop()
		s.wake(nodes[1], time.Hour)
		mustGet(t, groups[1], key, "v")
		first.resume()
		mustGet(t, groups[1], key, "v")
	})
}

// A peer may get no processor for a moment. Its keys must not be taken for absent.
func TestGetWithoutAnOriginWaitsForASlowPeer(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, slow := s.fixedPeers(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		loaded := nodetest.Group(t, nodes, "loaded", node.GroupConfig{Load: echo().load})
		keys := ownedBy(nodes[1], "scores", 2)
		for _, key := range keys {
			mustSet(t, groups[1], key, key)
		}
		seeRing(nodes[0], nodes[0])
		pauseSlow := func() {
			slow.stop()
			time.AfterFunc(time.Second, slow.resume)
		}
		pauseSlow()
		mustGet(t, groups[0], keys[0], keys[0])
		pauseSlow()
		peekAt(loaded[0], nodes[1].Self().Name, "Tom")
		if !passesOver(nodes[0], nodes[1]) {
			t.Fatal("a peer that gave no reply in time is not suspected of being stopped")
		}
		mustGet(t, groups[0], keys[1], keys[1])
	})
}

// If gossip is lost, a member can be taken for dead that still answers requests.
func TestGetWithoutOriginAsksOnlyPeerDespiteSuspicion(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		key := ownedBy(nodes[1], "scores", 1)[0]
		mustSet(t, groups[0], key, "v")
		seeFailed(nodes[0], nodes[1])
		mustGet(t, groups[0], key, "v")
	})
}

func TestGetWithoutOriginFindsConcurrentSet(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, slow := s.fixedPeers(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		key := ownedBy(nodes[1], "scores", 1)[0]
		mustSet(t, groups[1], key, "old")
		seeRing(nodes[0], nodes[0])
		slow.stop()
		got := make(chan string)
		go func() {
			v, err := groups[0].Get(t.Context(), key)
			got <- fmt.Sprint(v.String(), err)
		}()
		synctest.Wait() // until the peer is asked
		set := make(chan error)
		go func() { set <- groups[0].Set(t.Context(), key, node.Value{Data: []byte("new")}) }()
		time.Sleep(300 * time.Millisecond) // the Set does not wait longer for the peer to agree
		slow.resume()
		if v := <-got; v != "new<nil>" {
			t.Errorf("Get = %q while the value is replaced", v)
		}
		if err := <-set; err != nil {
			t.Error(err)
		}
	})
}

func TestGetIsConfirmedByALeavingMemberThatHoldsTheKey(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2, HotTTL: -1})
		mustSet(t, groups[0], "Tom", "v")
		if err := gossipOf(nodes[1]).Drain(t.Context()); err != nil {
			t.Fatal(err)
		}
		waitFor(t, "it is off the ring", func() bool { return len(nodes[0].Owners("scores", "Tom", 2)) == 1 })
		s.wake(nodes[0], time.Hour)
		mustGet(t, groups[0], "Tom", "v")
	})
}

func TestGetWithoutOriginFindsHandoffDuringPeek(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, slow := s.fixedPeers(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key, version := ownedBy(nodes[0], "scores", 1)[0], clockOf(nodes[1]).NowWrite()
		owner := nodes[0].Self().HTTPAddr
		s.send(owner, transport.Request{Op: transport.Remove, Key: key, Version: version}) // it is told of the Set
		slow.stop()
		time.AfterFunc(100*time.Millisecond, func() {
			s.send(owner, transport.Request{Op: transport.Set, Key: key, Version: version})
			slow.resume()
		})
		mustGet(t, groups[0], key, "sent")
	})
}

// A peer that has just answered again may still count as one that does not.
func TestGetWithoutOriginAsksRecentlyUnresponsivePeer(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, owner := s.fixedPeers(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		key := ownedBy(nodes[1], "scores", 1)[0]
		mustSet(t, groups[1], key, key)
		hasKey := func(many bool) bool {
			owner.stop()
			for !countsAsDown(nodes[0], nodes[1]) {
				if v, err := groups[0].Get(t.Context(), key); err == nil {
					t.Fatalf("a peer that is stopped has answered %q", v.Data)
				}
			}
			owner.resume()
			time.Sleep(3 * time.Second)
			if !many {
				_, err := groups[0].Get(t.Context(), key)
				return err == nil
			}
			values, err := groups[0].GetMany(t.Context(), []string{key})
			return err == nil && len(values) == 1
		}
		for _, many := range []bool{true, false} {
			if !hasKey(many) {
				t.Errorf("the key is not found; with GetMany: %v", many)
			}
		}
	})
}

// A member that a removal has missed hears of it from the others, when a key is asked for or soon
// after the gap. It must remember that when these are gone.
func TestGetWithoutOriginDoesNotResurrectRemovedKey(t *testing.T) {
	for name, hear := range map[string]func(*testing.T, *node.Group, string){
		"asked for": mustMiss,
		"swept":     func(*testing.T, *node.Group, string) { pauseFor(15 * time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				nodes := s.start(3)
				groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{LoadTimeout: time.Second})
				key := ownedBy(nodes[2], "scores", 1)[0]
				mustSet(t, groups[2], key, "v")
				forgottenByAll(nodes[0], nodes[1], nodes[2])
				mustRemove(t, groups[0], key)
				s.wake(nodes[2], time.Hour)
				seeAll(nodes[0])
				seeAll(nodes[1])
				hear(t, groups[2], key)
				for _, n := range nodes[:2] {
					n.Close()
				}
				mustMiss(t, groups[2], key)
			})
		})
	}
}
