package integration_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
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

// withoutHandoff has the second node set keys to themselves in the group "scores". Then
// the first one gets the group, and no entries. It returns its group, and the keys that it owns.
func withoutHandoff(t *testing.T, nodes []*node.Node, cfg node.GroupConfig) (*node.Group, []string) {
	t.Helper()
	former, keys := newGroup(t, nodes[1], "scores", cfg), testKeys(20)
	for _, key := range keys {
		mustSet(t, former, key, key)
	}
	handoffOf(nodes[1]).Stop()
	g := newGroup(t, nodes[0], "scores", cfg)
	return g, slices.DeleteFunc(keys, func(key string) bool { return nodes[0].Owners("scores", key, 1)[0].Name != nodes[0].Self().Name })
}

// A peer may get no processor for a moment. Its keys must not be taken for absent.
func TestGetWithoutAnOriginWaitsForASlowPeer(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.stoppablePeers(3)
		slow, loaded := stoppers[1], nodetest.Group(t, nodes, "loaded", node.GroupConfig{Load: echo().load})
		g, keys := withoutHandoff(t, nodes, node.GroupConfig{})
		pauseSlow := func() {
			slow.stop()
			time.AfterFunc(time.Second, slow.resume)
		}
		pauseSlow()
		mustGet(t, g, keys[0], keys[0])
		time.Sleep(5 * time.Second)
		pauseSlow()
		peekAt(loaded[0], nodes[1].Self().Name, "Tom")
		if !passesOver(nodes[0], nodes[1]) {
			t.Fatal("a peer that gave no reply in time is not suspected of being stopped")
		}
		mustGet(t, g, keys[1], keys[1])
	})
}

func TestGetWithoutOriginFindsConcurrentSet(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.stoppablePeers(3)
		g, keys := withoutHandoff(t, nodes, node.GroupConfig{})
		slow, key := stoppers[1], keys[0]
		slow.stop()
		got := make(chan string)
		go func() {
			v, err := g.Get(t.Context(), key)
			got <- fmt.Sprint(v.String(), err)
		}()
		settle() // until the peer is asked
		set := make(chan error)
		go func() { set <- g.Set(t.Context(), key, node.Value{Data: []byte("new")}) }()
		time.Sleep(300 * time.Millisecond)
		slow.resume()
		if v := <-got; v != "new<nil>" && v != key+"<nil>" {
			t.Errorf("Get = %q while the value is replaced", v)
		}
		if err := <-set; err != nil {
			t.Error(err)
		}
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

func TestAGetThatRunsOutOfTimeDuringALeaveReportsNoAbsence(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		keys := ownedBy(nodes[2], "scores", 10)
		mustSetAll(t, groups[0], keys, "630")
		s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: 20 * time.Millisecond} })
		var leaving sync.WaitGroup
		defer leaving.Wait()
		leaving.Go(func() { nodes[2].Leave(t.Context()) })
		for i := range 400 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			_, err := groups[0].Get(ctx, keys[i%len(keys)])
			cancel()
			if errors.Is(err, node.ErrNotFound) {
				t.Fatalf("Get %d: %v", i, err)
			}
		}
	})
}

func TestMissAsksNoReplicaOnceTheHandoffHasEnded(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, cfg := s.start(2), node.GroupConfig{Replicas: 2}
		mustSetAll(t, nodetest.Group(t, nodes, "sessions", cfg)[0], testKeys(100), "v")
		added := s.node("")
		g := newGroup(t, added, "sessions", cfg)
		began := time.Now()
		join(t, added, nodes[0])
		nodetest.WaitAgreed(t, append(nodes, added)...)
		waitFor(t, "the view is settled", func() bool { return len(peersOf(added).View().Agreed) == 1 })
		absent := ownedBy(added, "sessions", 200)[199]
		before := requests(g)
		mustMiss(t, g, absent)
		if cost, took := requests(g)-before, time.Since(began); cost > 0 || took > 5*time.Second {
			t.Errorf("%v after the join, a miss takes %d requests", took, cost)
		}
	})
}
