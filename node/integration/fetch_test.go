package integration_test

import (
	"context"
	"errors"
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

// One member learns of each view late, so the members disagree about the owners for a while.
func TestFetchLoadsOnceWhileViewsDiffer(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, o := s.start(3), echo()
		cfg := node.GroupConfig{Load: o.load, HotTTL: -1}
		groups := nodetest.Group(t, nodes[:2], "scores", cfg)
		s.delayRequestsTo(nodes[1], 20*time.Millisecond)
		var keys atomic.Int64
		stop := every(2*time.Millisecond, func() {
			key := strconv.FormatInt(keys.Add(1), 10)
			inParallel(groups, func(g *node.Group) { wantGet(t, g, key, key) })
		})
		time.Sleep(50 * time.Millisecond)
		newGroup(t, nodes[2], "scores", cfg)
		time.Sleep(200 * time.Millisecond)
		stop()
		if n := o.calls.Load(); n > keys.Load()+1 { // one may begin just as its key moves
			t.Errorf("%d loads of %d keys", n, keys.Load())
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
		nodes := s.start(2)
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
