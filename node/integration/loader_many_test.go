package integration_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// table is an origin in which many keys can be looked up at once. Each value is its key. Keys that
// begin with "absent" are not there.
type table struct {
	takes time.Duration // a call

	mu    sync.Mutex
	calls [][]string     // guarded by mu; the keys of each call
	loads map[string]int // guarded by mu; how often each key was looked up
}

func (t *table) loadMany(ctx context.Context, keys []string) (map[string]node.Value, error) {
	t.mu.Lock()
	if t.loads == nil {
		t.loads = make(map[string]int)
	}
	t.calls = append(t.calls, slices.Clone(keys))
	for _, key := range keys {
		t.loads[key]++
	}
	t.mu.Unlock()
	found := make(map[string]node.Value)
	for _, key := range keys {
		if !strings.HasPrefix(key, "absent") {
			found[key] = node.Value{Data: []byte(key)}
		}
	}
	return found, sleep(ctx, t.takes)
}

// reset forgets the calls so far.
func (t *table) reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.calls, t.loads = nil, nil
}

// want checks how many calls there were at most, and that each of the keys was loaded once.
func (t *table) want(test testing.TB, calls int, keys []string) {
	test.Helper()
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.calls) > calls {
		test.Errorf("%d calls, want %d at most", len(t.calls), calls)
	}
	if got := slices.Sorted(maps.Keys(t.loads)); !slices.Equal(got, slices.Sorted(slices.Values(keys))) {
		test.Errorf("%d keys were loaded, want %d", len(got), len(keys))
	}
	for key, n := range t.loads {
		if n != 1 {
			test.Errorf("%q was loaded %d times", key, n)
		}
	}
}

func TestEachOwnerLoadsTheKeysOfAGetManyWithOneCall(t *testing.T) {
	for name, change := range map[string]func(i int, key string) string{
		"all keys there": func(_ int, key string) string { return key },
		"some missing": func(i int, key string) string {
			if i%3 == 0 {
				return "absent" + key
			}
			return key
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				o := &table{takes: 10 * time.Millisecond}
				groups := nodetest.Group(t, s.start(3), "users", node.GroupConfig{LoadMany: o.loadMany})
				keys := testKeys(300)
				for i, key := range keys {
					keys[i] = change(i, key)
				}
				for _, g := range groups {
					o.reset()
					wantMany(t, g, keys)
					o.want(t, 3, keys)
					keys = slices.DeleteFunc(keys, func(key string) bool { return !strings.HasPrefix(key, "absent") })
				}
			})
		})
	}
}

func TestKeysThatOthersAskForAreLoadedOnce(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		o := &table{takes: 10 * time.Millisecond}
		groups := nodetest.Group(t, s.start(3), "users", node.GroupConfig{LoadMany: o.loadMany, NegativeTTL: time.Minute})
		keys := testKeys(300)
		keys[17] = "absent"
		var all sync.WaitGroup
		for i, g := range groups {
			all.Go(func() { wantMany(t, g, keys) })
			all.Go(func() { wantMany(t, g, keys[i*50:]) })
			all.Go(func() { wantGet(t, g, keys[i], keys[i]) })
		}
		all.Wait()
		o.want(t, len(keys), keys)
	})
}

// Each of two callers begins to load keys that the other one needs as well.
func TestTwoBatchesDoNotWaitForEachOther(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		o := &table{takes: 10 * time.Millisecond}
		groups := nodetest.Group(t, s.start(3), "users", node.GroupConfig{LoadMany: o.loadMany})
		for round := range testenv.Size(15, 100) {
			var all sync.WaitGroup
			keys := testKeys(40)
			for i := range keys {
				keys[i] += strings.Repeat("'", round)
			}
			backwards := slices.Clone(keys)
			slices.Reverse(backwards)
			began := time.Now()
			for i, g := range groups {
				all.Go(func() { wantMany(t, g, append(keys[i*10:], "a")) })
				all.Go(func() { wantMany(t, g, backwards[i*10:]) })
			}
			all.Wait()
			if took := time.Since(began); took > time.Second {
				t.Fatalf("it took %v", took)
			}
		}
	})
}

func TestOnlyTheKeysOfADeadOwnerAreLoadedAgain(t *testing.T) {
	for name, noticed := range map[string]bool{"before anybody has noticed": false, "when the ring has changed": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				o := &table{takes: 10 * time.Millisecond}
				nodes := s.start(3)
				groups := nodetest.Group(t, nodes, "users", node.GroupConfig{LoadMany: o.loadMany, HotTTL: -1})
				keys := testKeys(300)
				var lost []string
				for _, key := range keys {
					if nodes[2].Owners("users", key, 1)[0].Name == nodes[2].Self().Name {
						lost = append(lost, key)
					}
				}
				wantMany(t, groups[0], keys)
				o.reset()
				nodes[2].Close()
				if noticed {
					nodetest.WaitAgreed(t, nodes[:2]...)
				}
				wantMany(t, groups[0], keys)
				o.want(t, 2, lost)
			})
		})
	}
}

// Loads that have yet to begin must not use the memory of the GetMany that began them: it belongs
// to other callers by then.
func TestCallerMayCancelDuringFailoverLoad(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stopped := s.fixedPeers(3)
		var leave context.CancelFunc
		groups := nodetest.Group(t, nodes, "users", node.GroupConfig{HotTTL: -1, MaxLoadKeys: 2, LoadMany: func(context.Context, []string) (map[string]node.Value, error) {
			leave()
			return nil, nil
		}})
		stopped.stop()
		keys := ownedBy(nodes[2], "users", 1000)
		for range 10 {
			ctx, cancel := context.WithCancel(t.Context())
			leave = cancel
			if _, err := groups[0].GetMany(ctx, keys); !errors.Is(err, context.Canceled) {
				t.Errorf("got %v, want that the caller has left", err)
			}
			cancel()
			settle()
		}
	})
}

func TestAGetCallsLoadManyWithOneKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &table{}
		g := single(t, node.GroupConfig{LoadMany: o.loadMany})
		mustGet(t, g, "Tom", "Tom")
		if _, err := g.Get(t.Context(), "absent"); !errors.Is(err, node.ErrNotFound) {
			t.Errorf("got %v, want ErrNotFound", err)
		}
		o.want(t, 2, []string{"Tom", "absent"})
	})
}

func TestWithBothLoadersAGetCallsLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, many := echo(), &table{}
		g := single(t, node.GroupConfig{Load: one.load, LoadMany: many.loadMany})
		mustGet(t, g, "Tom", "Tom")
		wantMany(t, g, []string{"Tom", "Jack", "Sam"})
		if n := one.calls.Load(); n != 1 {
			t.Errorf("%d calls of Load", n)
		}
		many.want(t, 1, []string{"Jack", "Sam"})
	})
}

func TestLoadManyGetsNoMoreThanMaxLoadKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &table{takes: time.Second}
		g := single(t, node.GroupConfig{LoadMany: o.loadMany, MaxLoadKeys: 7})
		keys := testKeys(100)
		began := time.Now()
		wantMany(t, g, keys)
		o.want(t, 15, keys)
		if most := slices.MaxFunc(o.calls, func(a, b []string) int { return len(a) - len(b) }); len(most) != 7 {
			t.Errorf("one call has %d keys, want 7", len(most))
		}
		if took := time.Since(began); took != time.Second {
			t.Errorf("the calls took %v, want that they run at once", took)
		}
	})
}

func TestAnErrorFailsOnlyTheKeysOfItsCall(t *testing.T) {
	boom := errors.New("boom")
	for name, fail := range map[string]func() error{
		"error": func() error { return boom },
		"panic": func() error { panic("boom") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := single(t, node.GroupConfig{MaxLoadKeys: 10, LoadMany: func(_ context.Context, keys []string) (map[string]node.Value, error) {
					found := make(map[string]node.Value)
					for _, key := range keys {
						found[key] = node.Value{Data: []byte(key)}
					}
					if slices.Contains(keys, "user:000013") {
						return found, fail()
					}
					return found, nil
				}})
				found, err := g.GetMany(t.Context(), testKeys(30))
				joined, ok := err.(interface{ Unwrap() []error })
				if !ok || len(joined.Unwrap()) != 10 || len(found) != 20 {
					t.Fatalf("found %d, want 20 and 10 errors: %v", len(found), err)
				}
				var failed *node.OriginError
				if !errors.As(err, &failed) || name == "error" && !errors.Is(err, boom) {
					t.Errorf("got %v, want the origin's error", err)
				}
			})
		})
	}
}

func TestCallersLeaveALoadManyThatIgnoresItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		g := single(t, node.GroupConfig{LoadTimeout: time.Second, LoadMany: func(context.Context, []string) (map[string]node.Value, error) {
			<-release
			return nil, nil
		}})
		began := time.Now()
		if _, err := g.GetMany(t.Context(), testKeys(1000)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want that the time is up", err)
		}
		if took := time.Since(began); took > 1010*time.Millisecond {
			t.Errorf("it took %v, want the second that a load may take", took)
		}
		close(release)
	})
}

func TestAClientsGetManyCausesOneCallForEachOwner(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		o := &table{}
		nodes := s.start(3)
		nodetest.Group(t, nodes, "users", node.GroupConfig{LoadMany: o.loadMany})
		keys := testKeys(300)
		c := s.client(node.ClientConfig{Server: nodes[0].Self().HTTPAddr})
		found, err := c.GetMany(t.Context(), "users", keys)
		if err != nil || len(found) != len(keys) {
			t.Errorf("found %d of %d: %v", len(found), len(keys), err)
		}
		o.want(t, 3, keys)
	})
}

func TestLoadManyErrorFailsOnlyNamedKeys(t *testing.T) {
	errLocked := errors.New("the row is locked")
	for name, fail := range map[string]func(values map[string]node.Value, absent []string) (map[string]node.Value, error){
		"KeyErrors": func(values map[string]node.Value, _ []string) (map[string]node.Value, error) {
			return values, fmt.Errorf("query: %w", node.KeyErrors{"locked": errLocked})
		},
		"ErrNotFound beside the values": func(values map[string]node.Value, _ []string) (map[string]node.Value, error) {
			return values, node.ErrNotFound
		},
		"ErrNotFound instead of them": func(values map[string]node.Value, absent []string) (map[string]node.Value, error) {
			if len(absent) > 0 {
				return nil, fmt.Errorf("%s: %w", absent[0], node.ErrNotFound)
			}
			return values, nil
		},
	} {
		simulate(t, func(t *testing.T, s simulation) {
			g := nodetest.Group(t, s.start(3), "scores", node.GroupConfig{
				NegativeTTL: time.Hour, Errors: []error{errLocked},
				LoadMany: func(ctx context.Context, keys []string) (map[string]node.Value, error) {
					values, _ := new(table).loadMany(ctx, keys)
					return fail(values, slices.DeleteFunc(keys, func(key string) bool { return values[key].Data != nil }))
				},
			})[0]
			keys := append(testKeys(30), "locked", "absent 1", "absent 2", "absent 3", "absent 4", "absent 5")
			found, err := g.GetMany(t.Context(), keys)
			if locked := name == "KeyErrors"; errors.Is(err, errLocked) != locked || !locked && (err != nil || len(found) != 31) || len(found) < 30 {
				t.Errorf("%s: %d values, error %v", name, len(found), err)
			}
			wantMany(t, g, keys[:30])
			mustMiss(t, g, "absent 1")
		})
	}
}

func TestKeyErrorsNameAFewKeys(t *testing.T) {
	err := node.KeyErrors{"d": io.EOF, "c": io.EOF, "b\n": io.EOF, "a": io.EOF, "e": io.EOF}
	if want := `key "a": EOF; key "b\n": EOF; key "c": EOF; and 2 more`; err.Error() != want {
		t.Errorf("%s, want %s", err, want)
	}
}
