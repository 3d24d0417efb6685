package integration_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestGetManyReportsSameTTLAsOtherReads(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load, TTL: time.Minute, StaleFor: time.Hour, HotTTL: -1})
		keys := ownedBy(nodes[1], "scores", 1)
		mustGet(t, groups[1], keys[0], keys[0])
		pauseFor(10 * time.Second)
		for i, g := range groups {
			one, err := g.Get(t.Context(), keys[0])
			many, errMany := g.GetMany(t.Context(), keys)
			for _, ttl := range []time.Duration{one.TTL, many[keys[0]].TTL} {
				if err != nil || errMany != nil || ttl.Round(time.Second) != 50*time.Second {
					t.Errorf("node %d: a TTL of %v, want 50s: %v, %v", i, ttl, err, errMany)
				}
			}
		}
	})
}

func TestGetManyAndGetsShareTheirFlights(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		o := &origin{answer: func(ctx context.Context, key string) (node.Value, error) {
			return node.Value{Data: []byte(key)}, sleep(ctx, 20*time.Millisecond)
		}}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		keys := testKeys(100)
		var all sync.WaitGroup
		for _, g := range groups {
			for range 4 {
				all.Go(func() {
					if found, err := g.GetMany(t.Context(), append(keys, keys[0])); err != nil || len(found) != len(keys) {
						t.Errorf("found %d of %d: %v", len(found), len(keys), err)
					}
				})
				all.Go(func() { wantGet(t, g, keys[50], keys[50]) })
			}
		}
		all.Wait()
		if n := o.calls.Load(); n != int64(len(keys)) {
			t.Errorf("%d loads of %d keys", n, len(keys))
		}
	})
}

func TestGetManyReturnsPartialResultAtDeadline(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: func(ctx context.Context, key string) (node.Value, error) {
			if key == "slow" {
				<-ctx.Done()
				return node.Value{}, ctx.Err()
			}
			return node.Value{Data: []byte(key)}, nil
		}})
		keys := testKeys(50)
		for _, g := range groups {
			if _, err := g.GetMany(t.Context(), keys); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer cancel()
			_, err := g.GetMany(ctx, append(keys, "slow"))
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("got %v, want the deadline's error", err)
			}
		}
	})
}

func TestGetManyBeyondLoadLimit(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		for _, g := range nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load, MaxLoads: 2}) {
			var keys []string
			for i := range 5000 {
				keys = append(keys, fmt.Sprint(g.Name(), requests(g), "/", i))
			}
			if found, err := g.GetMany(t.Context(), keys); err != nil || len(found) != len(keys) {
				t.Errorf("found %d of %d: %v", len(found), len(keys), err)
			}
		}
	})
}

func TestGetManyMovesTheClockPastTheVersionsThatItGets(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load})
		pauseFor(time.Minute) // until the owner no longer peeks at the other member
		ahead := uint64(time.Now().Add(clockAhead).UnixNano())
		clockOf(nodes[1]).Observe(ahead)
		if _, err := groups[0].GetMany(t.Context(), ownedBy(nodes[1], "scores", 2)); err != nil {
			t.Fatal(err)
		}
		if now := clockOf(nodes[0]).Now(); now <= ahead {
			t.Errorf("the clock is %v behind a value that it got", time.Duration(ahead-now))
		}
	})
}

func TestGetManyReturnsValuesAndPerKeyErrors(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		boom := errors.New("boom")
		o := &origin{answer: func(_ context.Context, key string) (node.Value, error) {
			switch key {
			case "absent":
				return node.Value{}, node.ErrNotFound
			case "broken":
				return node.Value{}, boom
			}
			return node.Value{Data: []byte(key)}, nil
		}}
		for _, g := range nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load}) {
			found, err := g.GetMany(t.Context(), append(testKeys(300), "absent", "broken"))
			var failed *node.OriginError
			if !errors.As(err, &failed) {
				t.Errorf("got %v, want the origin's error", err)
			}
			if len(found) != 300 || found["user:000299"].String() != "user:000299" {
				t.Errorf("found %d values, want 300", len(found))
			}
		}
	})
}

func TestGetManyOfTheSameKeysAndOfNone(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		o := echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		keys := testKeys(20)
		for _, g := range groups {
			if found, err := g.GetMany(t.Context(), nil); err != nil || found == nil || len(found) != 0 {
				t.Errorf("of no keys came %v, %v", found, err)
			}
			for range 3 { // later calls reuse memory of the first one
				found, err := g.GetMany(t.Context(), slices.Concat(keys, keys, keys[:7]))
				if err != nil || len(found) != len(keys) {
					t.Errorf("found %d of %d: %v", len(found), len(keys), err)
				}
				for key, v := range found {
					if v.String() != key {
						t.Errorf("%q came as %q", key, v)
					}
				}
			}
		}
		if n := o.calls.Load(); n != int64(len(keys)) {
			t.Errorf("%d loads of %d keys", n, len(keys))
		}
	})
}

func TestGetManyOfTenThousandKeys(t *testing.T) {
	testenv.Long(t)
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		o := echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		keys := testKeys(10_000)
		for _, g := range groups {
			found, err := g.GetMany(t.Context(), keys)
			if err != nil || len(found) != len(keys) {
				t.Fatalf("found %d of %d: %v", len(found), len(keys), err)
			}
			for key, v := range found {
				if v.String() != key {
					t.Fatalf("%q came as %q", key, v)
				}
			}
		}
		if n := o.calls.Load(); n != int64(len(keys)) {
			t.Errorf("%d loads of %d keys", n, len(keys))
		}
	})
}

func TestGetManyLetsEachKeyFailAlone(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{
			HotTTL: -1, MaxKeyBytes: 100, MaxValueBytes: 1000,
			Load: func(_ context.Context, key string) (node.Value, error) {
				switch {
				case strings.HasPrefix(key, "panics"):
					panic(key)
				case strings.HasPrefix(key, "large"):
					return node.Value{Data: make([]byte, 1001)}, nil
				case strings.HasPrefix(key, "absent"):
					return node.Value{}, node.ErrNotFound
				}
				return node.Value{Data: []byte(key)}, nil
			},
		})
		keys := testKeys(100)
		all := slices.Clone(keys)
		for i := range 10 {
			all = append(all, fmt.Sprint("panics", i), fmt.Sprint("large", i), fmt.Sprint("absent", i), strings.Repeat("k", 101+i))
		}
		for i, g := range groups {
			found, err := g.GetMany(t.Context(), all)
			if got := slices.Sorted(maps.Keys(found)); !slices.Equal(got, slices.Sorted(slices.Values(keys))) {
				t.Errorf("node %d: found %d of %d", i, len(got), len(keys))
			}
			joined, ok := err.(interface{ Unwrap() []error })
			if !ok {
				t.Fatalf("node %d: %v", i, err)
			}
			var origin, large int
			for _, err := range joined.Unwrap() {
				var failed *node.OriginError
				switch {
				case errors.As(err, &failed):
					origin++
				case errors.Is(err, node.ErrTooLarge):
					large++
				}
			}
			if origin != 10 || large != 20 || len(joined.Unwrap()) != 30 {
				t.Errorf("node %d: of %d errors %d are the origin's and %d of what is too large: %v", i, len(joined.Unwrap()), origin, large, err)
			}
		}
	})
}

func TestGetManyAfterARemoveReturnsNothingOld(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		keys := testKeys(40)
		states := make(map[string]*atomic.Int64, len(keys))
		for _, key := range keys {
			states[key] = new(atomic.Int64)
		}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: func(ctx context.Context, key string) (node.Value, error) {
			data := []byte(fmt.Sprint(states[key].Load()))
			return node.Value{Data: data}, sleep(ctx, time.Millisecond)
		}})
		var stop atomic.Bool
		var readers sync.WaitGroup
		removed := make(map[string]*atomic.Int64, len(keys))
		for _, key := range keys {
			removed[key] = new(atomic.Int64)
		}
		for _, g := range groups {
			for range 2 {
				readers.Go(func() {
					for !stop.Load() {
						least := make(map[string]int64, len(keys))
						for key, state := range removed {
							least[key] = state.Load()
						}
						found, err := g.GetMany(t.Context(), keys)
						if err != nil || len(found) != len(keys) {
							t.Errorf("found %d of %d: %v", len(found), len(keys), err)
						}
						for key, v := range found {
							var got int64
							if _, err := fmt.Sscan(v.String(), &got); err != nil || got < least[key] {
								t.Errorf("%q is %q, and was removed since %d", key, v, least[key])
							}
						}
						pauseFor(time.Millisecond)
					}
				})
			}
		}
		for i := range 300 {
			key := keys[i%7]
			now := states[key].Add(1)
			mustRemove(t, groups[i%3], key)
			removed[key].Store(now)
			pauseFor(time.Millisecond)
		}
		stop.Store(true)
		readers.Wait()
	})
}

// With a deadline, the other values of the same owner are still returned.
func TestGetManySlowKeyDoesNotBlockOthers(t *testing.T) {
	for _, many := range []bool{false, true} {
		simulate(t, func(t *testing.T, s simulation) {
			nodes := s.start(2)
			keys := ownedBy(nodes[1], "scores", 20)
			takes := map[string]time.Duration{keys[0]: time.Hour, keys[1]: 950 * time.Millisecond}
			load := func(ctx context.Context, key string) (node.Value, error) {
				return node.Value{}, sleep(ctx, max(takes[key], 50*time.Millisecond))
			}
			cfg := node.GroupConfig{MaxLoads: 4, Load: load}
			if many {
				cfg = node.GroupConfig{MaxLoadKeys: 1, LoadMany: func(ctx context.Context, keys []string) (map[string]node.Value, error) {
					v, err := load(ctx, keys[0])
					return map[string]node.Value{keys[0]: v}, err
				}}
			}
			g := nodetest.Group(t, nodes, "scores", cfg)[0]
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if found, err := g.GetMany(ctx, keys); len(found) != len(keys)-1 || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("LoadMany %v: %d of %d values: %.200v", many, len(found), len(keys), err)
			}
		})
	}
}

func wantLacks(t *testing.T, g *node.Group, keys, want []string) {
	t.Helper()
	if got := g.Lacks(t.Context(), keys); !slices.Equal(got, want) {
		t.Errorf("it lacks %q, want %q", got, want)
	}
}

func TestLacksAsksEachOwnerOnceAndLoadsNothing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, _ := s.fixedPeers(3)
		o, keys := echo(), testKeys(512)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1, TTL: time.Minute, StaleIfError: time.Hour})
		wantMany(t, groups[1], keys[:200])
		before, served := requests(groups[0]), groups[1].Stats().Served
		wantLacks(t, groups[0], keys, keys[200:])
		if n := requests(groups[0]) - before; n != 2 || o.calls.Load() != 200 || groups[1].Stats().Served != served {
			t.Errorf("%d requests, %d loads, %d served", n, o.calls.Load()-200, groups[1].Stats().Served-served)
		}
		wantLacks(t, groups[0], nil, nil)
		pauseFor(time.Minute) // from now on, the values only stand in
		wantLacks(t, groups[0], keys, keys)
	})
}

func TestLacksReportsTheKeysOfAStoppedOwnerAfterASecond(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, owner := s.fixedPeers(3)
		g := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load, HotTTL: -1})[0]
		keys := append(ownedBy(nodes[2], "scores", 3), ownedBy(nodes[1], "scores", 3)...)
		wantMany(t, g, keys)
		owner.stop()
		began := time.Now()
		if wantLacks(t, g, keys, keys[:3]); time.Since(began) > time.Second {
			t.Errorf("it took %v", time.Since(began))
		}
	})
}
