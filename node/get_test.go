package node_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestGetKeepsAValueForItsTTL(t *testing.T) {
	loadedWith := func(ttl time.Duration) func(context.Context, string) (node.Value, error) {
		return func(context.Context, string) (node.Value, error) { return node.Value{Data: []byte("v"), TTL: ttl}, nil }
	}
	for _, test := range []struct {
		name      string
		cfg       node.GroupConfig
		loaded    time.Duration
		wait      time.Duration
		wantLoads int64
	}{
		{"no expiry", node.GroupConfig{}, 0, 24 * time.Hour, 1},
		{"the group's TTL, not yet over", node.GroupConfig{TTL: time.Minute}, 0, time.Minute - 1, 1},
		{"the group's TTL, over", node.GroupConfig{TTL: time.Minute}, 0, time.Minute, 2},
		{"the value's TTL wins", node.GroupConfig{TTL: time.Minute}, time.Second, time.Second, 2},
		{"jitter shortens by at most itself", node.GroupConfig{TTL: time.Minute, Jitter: time.Second}, 0, 59 * time.Second, 1},
		{"jitter never lengthens", node.GroupConfig{TTL: time.Minute, Jitter: time.Second}, 0, time.Minute, 2},
		{"jitter leaves half of a life", node.GroupConfig{TTL: time.Second, Jitter: time.Hour}, 0, time.Second / 2, 1},
		{"a negative TTL is not kept", node.GroupConfig{}, -1, 0, 2},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := &origin{answer: loadedWith(test.loaded)}
				test.cfg.Load = o.load
				g := single(t, test.cfg)
				mustGet(t, g, "Tom", "v")
				time.Sleep(test.wait)
				mustGet(t, g, "Tom", "v")
				if n := o.calls.Load(); n != test.wantLoads {
					t.Errorf("%d loads, want %d", n, test.wantLoads)
				}
			})
		})
	}
}

func TestGetTellsTheTimeLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, node.GroupConfig{TTL: time.Minute, StaleFor: time.Hour, Load: numbered().load})
		mustGet(t, g, "Tom", "1")
		time.Sleep(20 * time.Second)
		if v, err := g.Get(t.Context(), "Tom"); err != nil || v.TTL != 40*time.Second {
			t.Errorf("TTL is %v, %v; want 40s", v.TTL, err)
		}
	})
}

func TestGetLetsAnAbsentKeyHaveItsOwnTTL(t *testing.T) {
	for ttl, want := range map[time.Duration]int{0: 5, time.Minute: 1, -1: 10} { // loads in ten seconds
		synctest.Test(t, func(t *testing.T) {
			loads := 0
			g := single(t, node.GroupConfig{NegativeTTL: 2 * time.Second, Load: func(context.Context, string) (node.Value, error) {
				loads++
				return node.Value{TTL: ttl}, node.ErrNotFound
			}})
			for range 10 {
				if _, err := g.Get(t.Context(), "k"); !errors.Is(err, node.ErrNotFound) {
					t.Errorf("error %v, want %v", err, node.ErrNotFound)
				}
				time.Sleep(time.Second)
			}
			if loads != want {
				t.Errorf("TTL %v: %d loads in 10 s, want %d", ttl, loads, want)
			}
		})
	}
}

func TestGetRemembersAnAbsentKeyForNegativeTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &origin{answer: func(context.Context, string) (node.Value, error) {
			return node.Value{}, fmt.Errorf("select: %w", node.ErrNotFound)
		}}
		g := single(t, node.GroupConfig{NegativeTTL: time.Second, Load: o.load})
		get := func() {
			t.Helper()
			if _, err := g.Get(t.Context(), "Nobody"); !errors.Is(err, node.ErrNotFound) {
				t.Errorf("got %v, want ErrNotFound", err)
			}
		}
		for range 1000 {
			get()
		}
		if n := o.calls.Load(); n != 1 {
			t.Errorf("%d loads within NegativeTTL, want 1", n)
		}
		time.Sleep(time.Second)
		get()
		if err := g.Remove(t.Context(), "Nobody"); err != nil {
			t.Fatal(err)
		}
		get()
		if n := o.calls.Load(); n != 3 {
			t.Errorf("%d loads after expiry and removal, want 3", n)
		}
		if s := g.Stats(); s.OriginErrors != 0 {
			t.Errorf("not found was counted as %d errors", s.OriginErrors)
		}
	})
}

func TestGetWorksWithTTLsOfAnyLength(t *testing.T) {
	for _, ttl := range []time.Duration{1, time.Nanosecond * 1000, time.Hour, math.MaxInt64} {
		for _, staleFor := range []time.Duration{0, 1, math.MaxInt64} {
			synctest.Test(t, func(t *testing.T) {
				o := numbered()
				g := single(t, node.GroupConfig{TTL: ttl, StaleFor: staleFor, Jitter: math.MaxInt64, Load: o.load})
				for range 3 {
					mustGet(t, g, "Tom", "1")
				}
			})
		}
	}
}

// Without an origin, nobody else is asked after a peek. So peeks must go on, even after many in
// vain.
func TestGetWithoutAnOriginFindsWhatAPreviousOwnerHolds(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(5)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		keys := ownedBy(nodes[0], "scores", 200)
		for _, key := range keys {
			mustSet(t, groups[0], key, key)
		}
		// The previous owner becomes the last holder, so that only the previous ring leads to it.
		previous := nodes[0].Self().Name
		seeHeavy(nodes[1], nodes[1:]...)
		isElsewhere := func(key string) bool {
			owners := nodes[1].Owners("scores", key, len(nodes))
			return owners[0].Name != nodes[1].Self().Name || owners[len(nodes)-1].Name != previous
		}
		if keys = slices.DeleteFunc(keys, isElsewhere); len(keys) == 0 {
			t.Fatal("no key has moved: the test shows nothing")
		}
		for _, key := range slices.DeleteFunc(testKeys(1000), isElsewhere) {
			if _, err := groups[1].Get(t.Context(), key); !errors.Is(err, node.ErrNotFound) {
				t.Fatalf("got %v for a key that nobody has, want ErrNotFound", err)
			}
		}
		for _, key := range keys {
			mustGet(t, groups[1], key, key)
		}
	})
}

// A member needs minutes to hand over gigabytes, and those of early releases do not say when they
// are done.
func TestGetAsksPreviousOwnersAsLongAsTheyMayHandOver(t *testing.T) {
	for size, asked := range map[int64]bool{64 << 20: false, 4 << 30: true} {
		simulate(t, func(t *testing.T, s simulation) {
			nodes := s.start(2, broadcasting)
			o := echo()
			groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, MaxBytes: size})
			key := ownedBy(nodes[1], "scores", 1)[0]
			nodes[0].Handoff().Stop()
			seeRing(nodes[0], nodes[0])
			mustGet(t, groups[0], key, key)
			seeAll(nodes[0])
			pauseFor(time.Minute)
			mustGet(t, groups[1], key, key)
			if n := o.calls.Load(); (n == 1) != asked {
				t.Errorf("%d loads with groups of %d bytes", n, size)
			}
		})
	}
}

func TestGetOnAJoiningNodeAsksThePreviousOwnersBeforeTheOrigin(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		o, keys := echo(), testKeys(300)
		nodes, groups, cfg := s.loaded(2, o, keys)
		third := s.node("")
		groups = append(groups, nodetest.Group(t, []*node.Node{third}, "scores", cfg)...)
		if err := third.Join(t.Context(), nodes[0].Self().GossipAddr); err != nil {
			t.Fatal(err)
		}
		nodetest.WaitAgreed(t, nodes[0], nodes[1], third)
		for _, key := range keys {
			mustGet(t, groups[0], key, key)
		}
		if n := o.calls.Load(); n > int64(len(keys)+len(keys)/200) {
			t.Errorf("%d loads of %d keys: the joining node did not take over warm", n, len(keys))
		}
		if n := groups[2].Stats().Owned.Entries; n == 0 {
			t.Error("the joining node holds nothing")
		}
	})
}

func TestGetWithoutALoaderFindsWhatWasSet(t *testing.T) {
	g := single(t, node.GroupConfig{})
	if _, err := g.Get(t.Context(), "Tom"); !errors.Is(err, node.ErrNotFound) {
		t.Errorf("got %v, want ErrNotFound", err)
	}
	if err := g.Set(t.Context(), "Tom", node.Value{Data: []byte("630")}); err != nil {
		t.Fatal(err)
	}
	mustGet(t, g, "Tom", "630")
	if err := g.Set(t.Context(), "Tom", node.Value{TTL: -1}); err == nil {
		t.Error("a negative TTL was accepted")
	}
}
