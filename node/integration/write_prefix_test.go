package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestRemovePrefixTakesEffectEverywhere(t *testing.T) {
	nodes := nodetest.Start(t, 3)
	o := echo()
	groups := nodetest.Group(t, nodes, "users", node.GroupConfig{Load: o.load})
	var keys []string
	for i := range 50 {
		keys = append(keys, fmt.Sprintf("user:%d:name", i))
	}
	load := func() int64 {
		before := o.calls.Load()
		for _, g := range groups {
			mustEcho(t, g, keys)
		}
		return o.calls.Load() - before
	}
	load()
	for prefix, want := range map[string]int64{"user:1": 11, "user:1:": 1, "user:": 50, "user:12:name": 1, "nobody": 0} {
		if err := groups[1].RemovePrefix(t.Context(), prefix); err != nil {
			t.Fatal(err)
		}
		if got := load(); got != want {
			t.Errorf("after the removal of %q, %d keys were loaded again, want %d", prefix, got, want)
		}
	}
}

// The joiner has not paused its writes, and reports a later version than that of the invalidation.
func TestRemovePrefixTakesEffectOnceDuringAJoin(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, joiner := s.start(3), s.node("joiner")
		newGroup(t, joiner, "sessions", node.GroupConfig{})
		g := nodetest.Group(t, nodes, "sessions", node.GroupConfig{})[0]
		keys := ownedBy(nodes[0], "sessions", 20)
		mustSetAll(t, g, keys, "old")
		delays := map[string]time.Duration{nodes[2].Self().HTTPAddr: 300 * time.Millisecond, joiner.Self().HTTPAddr: 10 * time.Millisecond}
		s.net.Shape(func(p simnet.Path) simnet.Link {
			return simnet.Link{Delay: delays[netip.AddrPortFrom(loopback, p.Port).String()]}
		})
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		var calls sync.WaitGroup
		calls.Go(func() { _ = joiner.Join(ctx, nodes[0].Self().GossipAddr) }) // the slow member may be late
		for _, key := range keys {
			calls.Go(func() {
				for second(g.Get(ctx, key)) == nil && ctx.Err() == nil {
					time.Sleep(time.Millisecond)
				}
				if err := g.Set(ctx, key, node.Value{Data: []byte("new")}); err != nil {
					t.Error(err)
				}
			})
		}
		if err := g.RemovePrefix(ctx, "key:"); err != nil {
			t.Error(err)
		}
		calls.Wait()
		mustGetAll(t, g, keys, "new")
	})
}

// TestRemovePrefixLeavesNoStaleValue removes a prefix again and again while others read and the
// store is full, so that the scans take a while.
func TestRemovePrefixLeavesNoStaleValue(t *testing.T) {
	nodes := nodetest.Start(t, 3)
	var current atomic.Int64 // the state of all keys at the origin
	groups := nodetest.Group(t, nodes, "states", node.GroupConfig{Load: func(context.Context, string) (node.Value, error) {
		return node.Value{Data: fmt.Append(nil, current.Load())}, nil
	}})
	for i := range 1000 {
		if err := groups[0].Set(t.Context(), fmt.Sprint("other", i), node.Value{Data: []byte("x")}); err != nil {
			t.Fatal(err)
		}
	}
	for round := int64(1); round <= 50; round++ {
		current.Store(round)
		if err := groups[round%3].RemovePrefix(t.Context(), "hot"); err != nil {
			t.Fatal(err)
		}
		for i, g := range groups {
			v, err := g.Get(t.Context(), fmt.Sprint("hot", round%5))
			if err != nil || string(v.Data) != fmt.Sprint(round) {
				t.Fatalf("node %d has %q in round %d, %v", i, v.Data, round, err)
			}
		}
	}
	mustGet(t, groups[1], "other7", "x")
}

// After too many removals it waits, and removes nothing else.
func TestRemovePrefixThrottlesWithoutWidening(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		groups := nodetest.Group(t, s.start(2), "sessions", node.GroupConfig{})
		keys := testKeys(20)
		mustSetAll(t, groups[0], keys, "kept")
		remove := func(i int, within time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), within)
			defer cancel()
			return groups[0].RemovePrefix(ctx, fmt.Sprintf("%04000d", i))
		}
		const most = 2100 // of this length
		var err error
		for i := 0; i < most && err == nil; i++ {
			err = remove(i, time.Second)
		}
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("without room and time: %v", err)
		}
		if err := remove(most, 2*time.Minute); err != nil {
			t.Fatalf("with time to wait: %v", err)
		}
		mustGetAll(t, groups[1], keys, "kept")
	})
}

func TestRemovePrefixWorksForClients(t *testing.T) {
	nodes := nodetest.Start(t, 2)
	groups := nodetest.Group(t, nodes, "users", node.GroupConfig{})
	mustSetAll(t, groups[0], []string{"a/1", "a+b", "b"}, "v")
	c := newClient(t, node.ClientConfig{Server: nodes[1].Self().HTTPAddr})
	for _, prefix := range []string{"a/", "a+"} {
		if err := c.RemovePrefix(t.Context(), "users", prefix); err != nil {
			t.Fatal(err)
		}
	}
	found, err := groups[1].GetMany(t.Context(), []string{"a/1", "a+b", "b"})
	if err != nil || len(found) != 1 || found["b"].Data == nil {
		t.Errorf("%v are left, %v", found, err)
	}
	if err := c.RemovePrefix(t.Context(), "users", strings.Repeat("x", 1<<20)); err == nil {
		t.Error("a prefix that is longer than all keys was taken")
	}
}
