package node_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestGetManyAsksEachOwnerOnce(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(4)
		o := echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		endWarming()
		keys := testKeys(500)
		for range 2 { // the store is empty at first, and then has the keys
			before := requests(groups[0])
			found, err := groups[0].GetMany(t.Context(), keys)
			if err != nil || len(found) != len(keys) {
				t.Fatalf("found %d of %d: %v", len(found), len(keys), err)
			}
			for _, key := range keys {
				if found[key].String() != key {
					t.Fatalf("%q came as %q", key, found[key])
				}
			}
			if n := requests(groups[0]) - before; n != 3 {
				t.Errorf("%d requests to the 3 other owners", n)
			}
		}
		if n := o.calls.Load(); n != int64(len(keys)) {
			t.Errorf("%d loads of %d keys", n, len(keys))
		}
		var gets uint64
		for _, n := range groups[0].Stats().Gets {
			gets += n
		}
		if gets != 2*uint64(len(keys)) {
			t.Errorf("%d Gets were counted, want each of %d once", gets, 2*len(keys))
		}
	})
}

func TestEachWayToAHitTellsTheSameTTL(t *testing.T) {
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

func TestKeysThatAReplyHasNoRoomForAreAskedForTogether(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		keys, value := ownedBy(nodes[1], "scores", 40), strings.Repeat("v", 1<<20-1)
		for _, key := range keys {
			mustSet(t, groups[1], key, value)
		}
		before := requests(groups[0])
		found, err := groups[0].GetMany(t.Context(), keys)
		if err != nil || len(found) != len(keys) {
			t.Fatalf("found %d of %d: %v", len(found), len(keys), err)
		}
		if n := requests(groups[0]) - before; n != 3 {
			t.Errorf("%d requests for 40 MiB, of which a reply can have 16", n)
		}
	})
}

// slowValues returns a Loader that takes a moment. Its values begin with their keys.
func slowValues(length int) node.Loader {
	return func(ctx context.Context, key string) (node.Value, error) {
		data := make([]byte, length)
		copy(data, key+"=")
		return node.Value{Data: data}, sleep(ctx, 20*time.Millisecond)
	}
}

func wantSlowValues(t *testing.T, g *node.Group, keys []string) {
	t.Helper()
	found, err := g.GetMany(t.Context(), keys)
	for _, key := range keys {
		if err != nil || !strings.HasPrefix(found[key].String(), key+"=") {
			t.Errorf("%q came as %.20q: %v", key, found[key], err)
		}
	}
}

func TestGetManySplitsLargeValuesIntoSeveralRequests(t *testing.T) {
	const keysEach = 21
	large := slowValues(256 << 10)
	largeTogether := func(ctx context.Context, keys []string) (map[string]node.Value, error) {
		values := map[string]node.Value{}
		for _, key := range keys {
			values[key], _ = large(ctx, key)
		}
		return values, ctx.Err()
	}
	for name, c := range map[string]struct {
		cfg      node.GroupConfig
		callers  int
		requests uint64
	}{
		"small values":     {node.GroupConfig{Load: slowValues(100)}, 1, 1},
		"2 MiB":            {node.GroupConfig{Load: slowValues(100 << 10)}, 1, 2},
		"5 MiB":            {node.GroupConfig{Load: large}, 1, 4},
		"several callers":  {node.GroupConfig{Load: large}, 3, 4 + 1 + 1},
		"few loads":        {node.GroupConfig{Load: large, MaxLoads: 8}, 1, 1},
		"one load for all": {node.GroupConfig{LoadMany: largeTogether}, 1, 1},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				nodes := s.start(2)
				g := nodetest.Group(t, nodes, "scores", c.cfg)[0]
				endWarming()
				keys := ownedBy(nodes[1], "scores", 1+2*c.callers*keysEach)
				wantSlowValues(t, g, keys[:1]) // tells the group how long values are
				for round := range slices.Chunk(keys[1:], c.callers*keysEach) {
					before := requests(g)
					var all sync.WaitGroup
					for some := range slices.Chunk(round, keysEach) {
						all.Go(func() { wantSlowValues(t, g, some) })
					}
					all.Wait()
					if n := requests(g) - before; n != c.requests {
						t.Errorf("%d requests, want %d", n, c.requests)
					}
				}
			})
		})
	}
}

func TestGetManyAndGetsShareTheirFlights(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		o := &origin{answer: func(ctx context.Context, key string) (node.Value, error) {
			return node.Value{Data: []byte(key)}, sleep(ctx, 20*time.Millisecond)
		}}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		endWarming()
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

func TestGetManyReturnsWhatItHasAtItsDeadline(t *testing.T) {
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

func TestGetManyOfMoreThanMayBeLoadedAtOnce(t *testing.T) {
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

func TestGetManyGoesOnWithoutAnOwnerThatIsGone(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		o := echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load})
		nodes[2].Close()
		keys := testKeys(300)
		if found, err := groups[0].GetMany(t.Context(), keys); err != nil || len(found) != len(keys) {
			t.Errorf("found %d of %d: %v", len(found), len(keys), err)
		}
		if n := o.calls.Load(); n != int64(len(keys)) {
			t.Errorf("%d loads of %d keys", n, len(keys))
		}
	})
}

func TestGetManyOfValuesThatFillMoreThanAReply(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		o := &origin{answer: func(_ context.Context, key string) (node.Value, error) {
			return node.Value{Data: make([]byte, 1<<20)}, nil
		}}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, MaxBytes: 256 << 20, HotTTL: -1})
		keys := ownedBy(nodes[1], "scores", 24)
		found, err := groups[0].GetMany(t.Context(), keys)
		if err != nil || len(found) != len(keys) {
			t.Errorf("found %d of %d: %v", len(found), len(keys), err)
		}
		if n := o.calls.Load(); n != int64(len(keys)) {
			t.Errorf("%s loads of %d keys", strconv.FormatInt(n, 10), len(keys))
		}
	})
}

// requests returns the number of requests that were sent to peers.
func requests(g *node.Group) (sum uint64) {
	for _, n := range sent(g) {
		sum += n
	}
	return sum
}
