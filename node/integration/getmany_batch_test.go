package integration_test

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

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestGetManyEndsWhenItsNodeOrAnOwnerCloses(t *testing.T) {
	for name, closes := range map[string]int{"its own": 0, "an owner": 2} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				nodes := s.start(3)
				groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1, Load: func(ctx context.Context, key string) (node.Value, error) {
					return node.Value{Data: []byte(key)}, sleep(ctx, 5*time.Millisecond)
				}})
				var callers sync.WaitGroup
				for i := range 8 {
					callers.Go(func() {
						for round := range 20 {
							keys := testKeys(50 + i*10)
							for j := range keys {
								keys[j] += fmt.Sprint("/", round)
							}
							found, err := groups[0].GetMany(t.Context(), keys)
							for key, v := range found {
								if v.String() != key {
									t.Errorf("%q came as %q", key, v)
								}
							}
							if closes != 0 && (err != nil || len(found) != len(keys)) {
								t.Errorf("found %d of %d: %v", len(found), len(keys), err)
							}
							if err != nil && !errors.Is(err, node.ErrClosed) {
								t.Errorf("%v, want ErrClosed", err)
							}
						}
					})
				}
				pauseFor(12 * time.Millisecond)
				nodes[closes].Close()
				callers.Wait()
			})
		})
	}
}

// Callers give up at different moments while others wait for flights of theirs. The memory of those
// flights must not be reused.
func TestGetManyAbandonedCallsShareNoMemory(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1, Load: func(ctx context.Context, key string) (node.Value, error) {
			return node.Value{Data: []byte(key), TTL: 3 * time.Millisecond}, sleep(ctx, 2*time.Millisecond)
		}})
		keys := testKeys(200)
		var callers sync.WaitGroup
		for i := range 24 {
			callers.Go(func() {
				g := groups[i%len(groups)]
				for round := range testenv.Size(7, 30) {
					ctx, cancel := t.Context(), context.CancelFunc(func() {})
					leaves := (i+round)%3 == 0
					if leaves {
						ctx, cancel = context.WithTimeout(ctx, time.Duration(round%7)*500*time.Microsecond)
					}
					at := (i * round) % 100
					found, err := g.GetMany(ctx, keys[at:at+100])
					cancel()
					for key, v := range found {
						if v.String() != key {
							t.Errorf("%q came as %q", key, v)
						}
					}
					switch {
					case !leaves && (err != nil || len(found) != 100):
						t.Errorf("found %d of 100: %v", len(found), err)
					case err != nil && !errors.Is(err, context.DeadlineExceeded):
						t.Errorf("%v, want the deadline's error", err)
					}
				}
			})
		}
		callers.Wait()
	})
}

// Without a lease on copies, what other callers began to fetch earlier must be fetched again.
func TestGetManyFetchesAgainWithOneRequest(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		// With a lag, even small values share their fetches.
		cfg := node.GroupConfig{Load: echo().load, HotTTL: -1, OriginLag: time.Millisecond}
		groups := nodetest.Group(t, nodes, "scores", cfg)
		keys := ownedBy(nodes[1], "scores", 20)
		wantMany(t, groups[0], keys)
		const roundTrip = 100 * time.Millisecond
		s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: roundTrip / 2} })
		var other sync.WaitGroup
		other.Go(func() { wantMany(t, groups[0], keys) })
		defer other.Wait()
		time.Sleep(roundTrip / 10)
		began := time.Now()
		wantMany(t, groups[0], keys)
		if took := time.Since(began); took > 2*roundTrip {
			t.Errorf("it took %v for %d keys, and a request takes %v", took, len(keys), roundTrip)
		}
	})
}

// The near cache is off.
func TestGetManyOfSmallValuesWaitsForNoOtherFetch(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load, HotTTL: -1})
		keys := ownedBy(nodes[1], "scores", 20)
		wantMany(t, groups[0], keys)
		const roundTrip = 10 * time.Millisecond
		s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: roundTrip / 2} })
		var other sync.WaitGroup
		other.Go(func() { wantMany(t, groups[0], keys) })
		defer other.Wait()
		time.Sleep(roundTrip / 10)
		began := time.Now()
		wantMany(t, groups[0], keys)
		if took := time.Since(began); took > roundTrip*3/2 {
			t.Errorf("it took %v, and a request takes %v", took, roundTrip)
		}
	})
}

func TestGetManyFailsOverFromStoppedOwner(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stopped := s.fixedPeers(3)
		o := echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		keys := testKeys(300)
		if _, err := groups[0].GetMany(t.Context(), keys); err != nil {
			t.Fatal(err)
		}
		stopped.stop()
		defer stopped.resume()
		// The first two rounds wait for the exclusion, each for up to half of LoadTimeout.
		for round, most := range []time.Duration{5 * time.Second, 5 * time.Second, time.Second} {
			began := time.Now()
			found, err := groups[0].GetMany(t.Context(), keys)
			if err != nil || len(found) != len(keys) {
				t.Errorf("found %d of %d: %v", len(found), len(keys), err)
			}
			if time.Since(began) > most {
				t.Errorf("round %d took %v, more than %v", round, time.Since(began), most)
			}
		}
		if n := o.calls.Load(); n > 2*int64(len(keys)) {
			t.Errorf("%d loads of %d keys", n, len(keys))
		}
	})
}

func TestGetManyAsksEachOwnerOnce(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(4)
		o := echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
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

func TestGetManyBatchesKeysThatOverflowReply(t *testing.T) {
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
	for name, c := range testenv.Only(map[string]struct {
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
	}, "small values", "5 MiB", "one load for all") {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				nodes := s.start(2)
				g := nodetest.Group(t, nodes, "scores", c.cfg)[0]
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

func TestGetManyFailsOverFromDeadOwner(t *testing.T) {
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
