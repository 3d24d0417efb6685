package integration_test

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestGetLoadsOncePerCluster(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		o := &origin{answer: func(ctx context.Context, key string) (node.Value, error) {
			return node.Value{Data: []byte(key)}, sleep(ctx, 50*time.Millisecond)
		}}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load})
		var all sync.WaitGroup
		for _, g := range groups {
			for range 64 {
				all.Go(func() { wantGet(t, g, "Tom", "Tom") })
			}
		}
		all.Wait()
		if n := o.calls.Load(); n != 1 {
			t.Errorf("%d loads, want 1", n)
		}
		var gets uint64
		for _, g := range groups {
			for _, n := range g.Stats().Gets {
				gets += n
			}
		}
		if gets != 3*64 {
			t.Errorf("%d Gets were counted, want each of %d once", gets, 3*64)
		}
	})
}

func TestFetchSkipsMemberWithoutGroup(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		o := echo()
		groups := nodetest.Group(t, nodes[:1], "scores", node.GroupConfig{Load: o.load})
		mustEcho(t, groups[0], testKeys(50))
	})
}

// It neither hangs nor is forwarded twice.
func TestFetchTerminatesIfRingsDiffer(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		o := &origin{answer: func(ctx context.Context, key string) (node.Value, error) {
			return node.Value{Data: []byte(key)}, sleep(ctx, time.Millisecond)
		}}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		// Each node takes the other one for the owner of all keys.
		seeRing(nodes[0], nodes[1])
		seeRing(nodes[1], nodes[0])
		keys := testKeys(100)
		began := time.Now()
		var all sync.WaitGroup
		for _, g := range groups {
			for range 8 {
				all.Go(func() {
					for _, key := range keys {
						wantGet(t, g, key, key)
					}
				})
			}
		}
		if all.Wait(); time.Since(began) > 2*time.Second {
			t.Errorf("the Gets have taken %v: they waited for the rings to agree again and again", time.Since(began))
		}
		if n := o.calls.Load(); n > int64(2*len(keys)) {
			t.Errorf("%d loads of %d keys on 2 nodes that each load for the other", n, len(keys))
		}

		// If the keys are got one by one, it is known which requests are made: node 1 refuses, is
		// asked again in place of the owner, peeks at node 0, and then loads.
		asked, peeked, loads := sent(groups[0]), sent(groups[1]), o.calls.Load()
		for i := range keys {
			key := "other:" + strconv.Itoa(i)
			mustGet(t, groups[0], key, key)
		}
		want := uint64(len(keys))
		if n := sent(groups[0])["ok"] - asked["ok"]; n != want {
			t.Errorf("node 0 asked %d times for %d keys", n, want)
		}
		if n := sent(groups[1])["not-cached"] - peeked["not-cached"]; n != want {
			t.Errorf("node 1 peeked %d times for %d keys", n, want)
		}
		asked["ok"] += want
		asked["not-cached"] += want
		peeked["not-cached"] += want
		if now := [2]map[string]uint64{sent(groups[0]), sent(groups[1])}; !maps.Equal(now[0], asked) || !maps.Equal(now[1], peeked) {
			t.Errorf("more was sent than that: %v, want %v and %v", now, asked, peeked)
		}
		if n := o.calls.Load() - loads; n != int64(want) {
			t.Errorf("%d loads of %d keys", n, want)
		}
	})
}

// The caller that began the fetch gives up. The others still get the value, and it is loaded once.
func TestFetchContinuesForRemainingCallers(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		var loads atomic.Int32
		asked, release := make(chan struct{}), make(chan struct{})
		groups := nodetest.Group(t, nodes, "g", node.GroupConfig{HotTTL: -1, Load: func(ctx context.Context, _ string) (node.Value, error) {
			loads.Add(1)
			close(asked)
			select {
			case <-release:
				return node.Value{Data: []byte("v")}, nil
			case <-ctx.Done():
				return node.Value{}, ctx.Err()
			}
		}})
		key := ownedBy(nodes[1], "g", 1)[0]
		leader, leave := context.WithCancel(t.Context())
		var all sync.WaitGroup
		all.Go(func() {
			if _, err := groups[0].Get(leader, key); !errors.Is(err, context.Canceled) {
				t.Errorf("the one that left got %v", err)
			}
			close(release)
		})
		<-asked
		for range 10 {
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				if v, err := groups[0].Get(ctx, key); err != nil || string(v.Data) != "v" {
					t.Errorf("one that stayed got %q, %v", v.Data, err)
				}
			})
		}
		leave()
		all.Wait()
		if n := loads.Load(); n != 1 {
			t.Errorf("%d loads", n)
		}
	})
}

// The key is written so often that each reply of its owner is outdated when it arrives.
func TestGetSucceedsUnderConstantWritesOnSlowNetwork(t *testing.T) {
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
					invalidateLocally(groups[0], key)
				case <-over:
					return
				}
			}
		})
		mustGet(t, groups[0], key, key)
	})
}
