package integration_test

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// getWithin is a Get by a caller that waits for so long.
func getWithin(t *testing.T, g *node.Group, key string, patience time.Duration) error {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	return second(g.Get(ctx, key))
}

// slow returns an origin whose values are their keys, and take some time.
func slow(takes time.Duration) *origin {
	return &origin{answer: func(ctx context.Context, key string) (node.Value, error) {
		return node.Value{Data: []byte(key)}, sleep(ctx, takes)
	}}
}

func TestLoadIsCachedAfterAllCallersLeave(t *testing.T) {
	for _, many := range []bool{false, true} {
		simulate(t, func(t *testing.T, s simulation) {
			o, rows, keys := slow(time.Second), &table{takes: time.Second}, testKeys(20)
			cfg := node.GroupConfig{Load: o.load}
			if many {
				cfg = node.GroupConfig{LoadMany: rows.loadMany}
			}
			g := nodetest.Group(t, s.start(3), "scores", cfg)[0]
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			if _, err := g.GetMany(ctx, keys[10:]); err == nil {
				t.Fatal("the caller has not left")
			}
			for _, key := range keys[:10] {
				if getWithin(t, g, key, 50*time.Millisecond) == nil {
					t.Fatal("the caller has not left")
				}
			}
			time.Sleep(2 * time.Second)
			for _, key := range keys {
				if err := getWithin(t, g, key, 50*time.Millisecond); err != nil {
					t.Errorf("LoadMany %v: %s: %v", many, key, err)
				}
			}
		})
	}
}

func TestAbandonedLoadYieldsItsSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, node.GroupConfig{MaxLoads: 2, Load: slow(time.Second).load})
		getWithin(t, g, "older", time.Millisecond)
		getWithin(t, g, "newer", time.Millisecond)
		if err := getWithin(t, g, "wanted", time.Second+1); err != nil {
			t.Error(err)
		}
		_, older := hook.Of(g).Held("older")
		if _, newer := hook.Of(g).Held("newer"); !older || newer || g.Stats().OriginErrors != 0 {
			t.Errorf("held are the older load: %v, the newer one: %v; %d errors", older, newer, g.Stats().OriginErrors)
		}
	})
}

func TestAWaitingLoadIsDroppedWhenItsLastCallerLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := slow(time.Second)
		g := single(t, node.GroupConfig{MaxLoads: 1, Load: o.load})
		var all sync.WaitGroup
		all.Go(func() { wantGet(t, g, "first", "first") })
		synctest.Wait()
		all.Go(func() { getWithin(t, g, "left", time.Millisecond) })
		all.Go(func() { getWithin(t, g, "shared", time.Millisecond) })
		all.Go(func() { wantGet(t, g, "shared", "shared") })
		all.Wait()
		if time.Sleep(time.Minute); o.calls.Load() != 2 {
			t.Errorf("%d loads, want 2", o.calls.Load())
		}
	})
}

// The cancellation of a refresh is no answer of the origin, so SetStale must not apply to it.
func TestPreemptedRefreshDropsTheStaleValueOnlyIfTheOriginHasAnswered(t *testing.T) {
	errRefused := errors.New("refused")
	for failure, want := range map[error]string{context.Canceled: "written", errRefused: "stale"} {
		synctest.Test(t, func(t *testing.T) {
			o := slow(time.Second)
			load := func(ctx context.Context, key string) (node.Value, error) {
				node.SetStale(ctx, node.Stale{})
				v, err := o.load(ctx, key)
				if err != nil {
					return v, failure
				}
				return v, nil
			}
			g := single(t, node.GroupConfig{MaxLoads: 1, TTL: time.Minute, StaleFor: time.Hour, Load: load})
			if err := g.Set(t.Context(), "stale", node.Value{Data: []byte("written")}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Minute)
			wantGet(t, g, "stale", "written")
			synctest.Wait()

			wantGet(t, g, "other", "other")
			if calls := o.calls.Load(); calls != 2 {
				t.Fatalf("%d loads, want the refresh and the other key", calls)
			}
			wantGet(t, g, "stale", want)
		})
	}
}

// Each call begins a load, because a write has detached the last one while it asked the replica.
func TestLoadsThatWereDetachedDuringTheirSearchDoNotFillTheQueue(t *testing.T) {
	for _, many := range []bool{false, true} {
		simulate(t, func(t *testing.T, s simulation) {
			o := slow(time.Second)
			cfg := node.GroupConfig{Load: o.load, MaxLoads: 1, Replicas: 2}
			if many {
				cfg.LoadMany = func(ctx context.Context, keys []string) (map[string]node.Value, error) {
					v, err := o.load(ctx, keys[0])
					return map[string]node.Value{keys[0]: v}, err
				}
			}
			replica := s.start(1)[0]
			newGroup(t, replica, "scores", cfg)
			handoffOf(replica).Stop()
			owner := s.restart("", replica.Self().GossipAddr)
			g := newGroup(t, owner, "scores", cfg)
			keys := ownedBy(owner, "scores", 1)
			s.delayRequestsTo(replica, 100*time.Millisecond)

			var all sync.WaitGroup
			for range 20 {
				all.Go(func() {
					if found, err := g.GetMany(t.Context(), keys); err != nil || len(found) != 1 {
						t.Errorf("LoadMany: %v: found %d keys, %v", many, len(found), err)
					}
				})
				time.Sleep(time.Millisecond)
				invalidateLocally(g, keys[0])
			}
			all.Wait()
			if loads := o.calls.Load(); loads > 3 {
				t.Errorf("LoadMany: %v: %d loads for one key", many, loads)
			}
		})
	}
}

func TestClosingAGroupDoesNotWaitForLoadsWithoutCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, began := single(t, node.GroupConfig{LoadTimeout: time.Hour, Load: slow(time.Hour).load}), time.Now()
		getWithin(t, g, "before", time.Second)
		go getWithin(t, g, "during", time.Second)
		synctest.Wait()
		if err := g.Close(); err != nil || time.Since(began) != 2*time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

// overload asks for new keys at a fixed rate, by callers that wait for a second. It returns the
// answers in each second, and how long the refusals have taken.
func overload(t *testing.T, g *node.Group, perSecond, seconds int) (answers []int, refusals []time.Duration) {
	var mu sync.Mutex
	var all sync.WaitGroup
	began := time.Now()
	answers = make([]int, seconds+2)
	for i := range perSecond * seconds {
		time.Sleep(time.Second / time.Duration(perSecond))
		all.Go(func() {
			asked := time.Now()
			err := getWithin(t, g, strconv.Itoa(i), time.Second)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				answers[time.Since(began)/time.Second]++
			} else if errors.Is(err, node.ErrOverloaded) {
				refusals = append(refusals, time.Since(asked))
			}
		})
	}
	all.Wait()
	slices.Sort(refusals)
	return answers[:seconds], refusals
}

func TestOverloadServesWaitingCallers(t *testing.T) {
	for _, c := range testenv.First(1, []struct {
		slots int
		takes time.Duration
	}{{4, 20 * time.Millisecond}, {20, 100 * time.Millisecond}, {30, 150 * time.Millisecond}}) { // 200 a second
		synctest.Test(t, func(t *testing.T) {
			g := single(t, node.GroupConfig{MaxLoads: c.slots, Load: slow(c.takes).load})
			answers, refusals := overload(t, g, 1000, 6)
			if slices.Min(answers) < 160 || len(refusals) < 4000 || refusals[len(refusals)/2] > 110*time.Millisecond {
				t.Errorf("%+v: answers in each second: %v; %d refusals", c, answers, len(refusals))
			}
			time.Sleep(2 * time.Second)
			wantMany(t, g, testKeys(1000))
		})
	}
}

func TestOverloadCompletesLoadsSlowerThanCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, node.GroupConfig{MaxLoads: 20, Load: slow(2 * time.Second).load})
		if overload(t, g, 100, 10); g.Stats().Owned.Entries < 15 {
			t.Errorf("%d values were loaded", g.Stats().Owned.Entries)
		}
	})
}

// The origin goes on with a load that is cancelled, and has no room for more than MaxLoads of them.
func TestInOverloadCancelledLoadsDoNotPileUpAtTheOrigin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := slow(3 * time.Second)
		overload(t, single(t, node.GroupConfig{MaxLoads: 100, Load: o.load}), 100, 12)
		if calls := o.calls.Load(); calls > 500 {
			t.Errorf("%d loads have begun in 12 s, want little more than 400", calls)
		}
	})
}

func TestInOverloadFewerLoadsRunAfterLoadsHaveTimedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := slow(time.Hour)
		g := single(t, node.GroupConfig{MaxLoads: 100, LoadTimeout: 3 * time.Second, Load: o.load})
		if overload(t, g, 100, 12); o.calls.Load() > 250 {
			t.Errorf("%d loads have begun in 12 s, want far fewer than 400", o.calls.Load())
		}
	})
}

func TestHungLoadsReleaseTheirSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, node.GroupConfig{MaxLoads: 20, Load: func(ctx context.Context, key string) (node.Value, error) {
			if crc32.ChecksumIEEE([]byte(key))%10 < 3 {
				return node.Value{}, sleep(ctx, time.Hour)
			}
			return node.Value{}, sleep(ctx, 10*time.Millisecond)
		}})
		if answers, _ := overload(t, g, 100, 9); slices.Min(answers[4:]) < 20 {
			t.Errorf("answers in each second: %v", answers)
		}
	})
}

// The queue is long all the time, and one caller of many keys leaves it.
func TestAWarmUpIsNoOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, node.GroupConfig{MaxLoads: 16, Load: slow(200 * time.Millisecond).load})
		var all sync.WaitGroup
		for keys := range slices.Chunk(testKeys(1000), 10) {
			all.Go(func() {
				for _, key := range keys {
					wantGet(t, g, key, key)
				}
			})
		}
		time.Sleep(3 * time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		g.GetMany(ctx, strings.Split("abcdefghijklmnop", ""))
		all.Wait()
	})
}

func TestALargeGetManyDoesNotOverloadItself(t *testing.T) {
	for name, cfg := range map[string]node.GroupConfig{
		"Load":     {MaxLoads: 8, Load: slow(600 * time.Millisecond).load},
		"LoadMany": {MaxLoads: 2, MaxLoadKeys: 10, LoadMany: (&table{takes: 600 * time.Millisecond}).loadMany},
	} {
		for _, size := range []int{1, 2} {
			t.Run(fmt.Sprint(name, " on ", size), func(t *testing.T) {
				simulate(t, func(t *testing.T, s simulation) {
					cfg.LoadTimeout = time.Second
					wantMany(t, nodetest.Group(t, s.start(size), "scores", cfg)[0], testKeys(testenv.Size(400, 2500)))
				})
			})
		}
	}
}

func TestRefreshesGiveWayToGets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, node.GroupConfig{MaxLoads: 4, TTL: time.Minute, StaleFor: time.Hour, Load: slow(time.Second).load})
		stale := testKeys(20)
		wantMany(t, g, stale)
		time.Sleep(2 * time.Minute)
		wantMany(t, g, stale)
		time.Sleep(time.Millisecond)
		began := time.Now()
		if wantMany(t, g, []string{"a", "b", "c", "d"}); time.Since(began) != time.Second {
			t.Errorf("loads of a second have taken %v", time.Since(began))
		}
	})
}

// Each load loses its slot to the next one, and is asked for again before it returns.
func TestLoaderIgnoringContextIsStillCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, node.GroupConfig{MaxLoads: 1, Load: func(context.Context, string) (node.Value, error) {
			time.Sleep(time.Second)
			return node.Value{}, nil
		}})
		for i := range 25 {
			getWithin(t, g, strconv.Itoa(i%2), 99*time.Millisecond)
		}
		if time.Sleep(time.Second); g.Stats().Owned.Entries != 2 || g.Stats().OriginLoads != 2 {
			t.Errorf("%d loads have brought %d of 2 values", g.Stats().OriginLoads, g.Stats().Owned.Entries)
		}
	})
}

func TestAGetManyWhoseCallerHasLeftBeginsNoMoreLoads(t *testing.T) {
	for _, many := range []bool{false, true} {
		simulate(t, func(t *testing.T, s simulation) {
			cfg := node.GroupConfig{Load: slow(time.Second).load}
			if many {
				cfg = node.GroupConfig{MaxLoadKeys: 1, LoadMany: (&table{takes: time.Second}).loadMany}
			}
			groups := nodetest.Group(t, s.start(2), "scores", cfg)
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(500*time.Millisecond, cancel)
			groups[0].GetMany(ctx, testKeys(400))
			if time.Sleep(2 * time.Second); held(groups) <= 64 || held(groups) > 2*64 {
				t.Errorf("LoadMany %v: %d values were loaded, want up to 64 on each member", many, held(groups))
			}
		})
	}
}

// The error of LoadMany does not say which keys are absent. So all are loaded again one by one.
func TestSequentialLoadsMayOutlastRequestTimeout(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		g := nodetest.Group(t, nodes, "scores", node.GroupConfig{
			MaxLoads: 2, LoadTimeout: time.Second,
			LoadMany: func(ctx context.Context, keys []string) (map[string]node.Value, error) {
				if len(keys) > 1 {
					return nil, node.ErrNotFound
				}
				return map[string]node.Value{keys[0]: {Data: []byte(keys[0])}}, sleep(ctx, 100*time.Millisecond)
			},
		})[0]
		wantMany(t, g, ownedBy(nodes[1], "scores", 60))
	})
}

// The Loader of each key gets its eight children, down to 512 leaves.
func TestNestedGetManysDoNotOverloadThemselves(t *testing.T) {
	testenv.Long(t)
	for _, size := range []int{1, 3} {
		simulate(t, func(t *testing.T, s simulation) {
			groups := make([]*node.Group, size)
			for i, n := range s.start(size) {
				load := func(ctx context.Context, key string) (node.Value, error) {
					var children []string
					for child := 0; child < 8 && len(key) < 4; child++ {
						children = append(children, key+strconv.Itoa(child))
					}
					time.Sleep(5 * time.Millisecond)
					return node.Value{Data: []byte(key)}, second(groups[i].GetMany(ctx, children))
				}
				groups[i] = newGroup(t, n, "scores", node.GroupConfig{MaxLoads: 8, Load: load})
			}
			time.Sleep(time.Minute)
			wantGet(t, groups[0], "/", "/")
		})
	}
}

func TestAWarmUpByConcurrentGetManysIsNoOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, node.GroupConfig{MaxLoads: 8, Load: slow(30 * time.Millisecond).load})
		var all sync.WaitGroup
		for keys := range slices.Chunk(testKeys(640), 20) {
			all.Go(func() { wantMany(t, g, keys) })
		}
		all.Wait()
	})
}
