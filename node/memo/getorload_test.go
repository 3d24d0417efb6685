package memo_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// rowCaches has a cache of rows on each member, whose callers bring their functions.
type rowCaches struct {
	*cluster
	cfg memo.Config[int, int]
	on  []*memo.Cache[int, int]
}

var (
	oneReplica  = memo.Config[int, int]{}
	twoReplicas = memo.Config[int, int]{GroupConfig: node.GroupConfig{Replicas: 2}}
	onlyLocal   = memo.Config[int, int]{Local: true}
)

func withRowCaches(t *testing.T, cfg memo.Config[int, int], test func(*testing.T, rowCaches)) {
	t.Helper()
	inCluster(t, node.GroupConfig{Replicas: 2}, func(t *testing.T, c *cluster) {
		c.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: 100 * time.Microsecond} })
		test(t, rowCaches{c, cfg, caches(c, "rows", func(int) memo.Config[int, int] { return cfg })})
	})
}

// withSharedCaches runs a test where the owner grants leases in its replies, and where it cannot.
func withSharedCaches(t *testing.T, edit func(*memo.Config[int, int]), test func(*testing.T, rowCaches)) {
	t.Helper()
	for _, cfg := range []memo.Config[int, int]{oneReplica, twoReplicas} {
		if edit != nil {
			edit(&cfg)
		}
		t.Run(fmt.Sprint("replicas ", max(cfg.Replicas, 1)), func(t *testing.T) { withRowCaches(t, cfg, test) })
	}
}

func (r rowCaches) get(ctx context.Context, member, id int) (int, error) {
	return r.on[member].GetOrLoad(ctx, id, func(ctx context.Context) (int, error) { return r.db.row(ctx, id) })
}

func (r rowCaches) want(member, id, want int) {
	r.t.Helper()
	if got, err := r.get(r.t.Context(), member, id); got != want || err != nil {
		r.t.Errorf("row %d on member %d is %d, %v, want %d", id, member, got, err, want)
	}
}

func (r rowCaches) wantQueries(want int64) {
	r.t.Helper()
	if got := r.db.queries.Swap(0); got != want {
		r.t.Errorf("%d queries, want %d", got, want)
	}
}

// stampede has ten callers on each of some members get a row, one millisecond apart.
func (r rowCaches) stampede(id, want int, members ...int) {
	var callers sync.WaitGroup
	for i := range 10 * len(members) {
		callers.Go(func() { r.want(members[i%len(members)], id, want) })
		time.Sleep(time.Duration(id%2) * time.Millisecond)
	}
	callers.Wait()
}

// hang starts a call whose function makes a query, and ends as then says.
func (r rowCaches) hang(ctx context.Context, member, id int, then func(context.Context) error) (ended <-chan any) {
	began, result := make(chan struct{}), make(chan any, 1)
	go func() {
		defer func() {
			if cause := recover(); cause != nil {
				result <- cause
			}
		}()
		value, err := r.on[member].GetOrLoad(ctx, id, func(ctx context.Context) (int, error) {
			value, _ := r.db.row(ctx, id)
			close(began)
			return value, then(ctx)
		})
		result <- fmt.Sprint(value, " ", err)
	}()
	<-began
	return result
}

func until(released <-chan struct{}) func(context.Context) error {
	return func(context.Context) error { <-released; return nil }
}

func TestGetOrLoadMakesOneQueryForAStampede(t *testing.T) {
	withSharedCaches(t, nil, func(t *testing.T, r rowCaches) {
		for id, delay := range []time.Duration{0, 0, time.Millisecond, 5 * time.Millisecond, 30 * time.Millisecond, time.Second, 3 * time.Second} {
			r.db.delay.Store(int64(delay))
			r.stampede(id, 1, 0, 1, 2)
			r.wantQueries(1)
			r.db.rows.Store(id, 2)
			r.check(r.on[id%3].Remove(t.Context(), id))
			r.stampede(id, 2, 2, 1, 0)
			r.wantQueries(1)
		}
	})
}

func TestAnotherCallerLoadsIfTheFirstGivesUpOrPanics(t *testing.T) {
	withSharedCaches(t, nil, func(t *testing.T, r rowCaches) {
		for id := range 12 {
			ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			want := "1 context deadline exceeded"
			if id >= 6 {
				want = "broken"
			}
			ended := r.hang(ctx, id%3, id, func(ctx context.Context) error {
				if <-ctx.Done(); id >= 6 {
					panic("broken")
				}
				return ctx.Err()
			})
			began := time.Now()
			r.db.delay.Store(int64(50 * time.Millisecond))
			r.stampede(id, 1, 0, 1, 2)
			if took := time.Since(began); took > 400*time.Millisecond {
				t.Errorf("the others waited for %v", took)
			}
			if got := <-ended; got != want {
				t.Errorf("the first caller got %v, want %v", got, want)
			}
			r.wantQueries(2)
			cancel()
		}
	})
}

func TestAnotherCallerLoadsIfTheFirstOnesMemberDies(t *testing.T) {
	withSharedCaches(t, nil, func(t *testing.T, r rowCaches) {
		id := 0
		for r.nodes[0].Owners("rows", textOf(id), 1)[0].Name == r.nodes[2].Self().Name {
			id++
		}
		released := make(chan struct{})
		ended := r.hang(t.Context(), 2, id, until(released))
		var closing sync.WaitGroup
		closing.Go(func() {
			time.Sleep(100 * time.Millisecond)
			r.nodes[2].Close()
		})
		began := time.Now()
		r.stampede(id, 1, 0, 1)
		if took := time.Since(began); took > 3*time.Second { // the tags may need a new owner
			t.Errorf("the others waited for %v", took)
		}
		r.wantQueries(2)
		close(released)
		<-ended
		closing.Wait()
	})
}

func TestAnInvalidationDuringGetOrLoadIsNotLost(t *testing.T) {
	withSharedCaches(t, nil, func(t *testing.T, r rowCaches) {
		for id := range 6 {
			released := make(chan struct{})
			ended := r.hang(t.Context(), id%3, id, until(released))
			r.db.rows.Store(id, 2)
			r.check(r.on[0].Remove(t.Context(), id))
			if id < 3 { // later callers do not wait for the outdated load
				r.stampede(id, 2, 0, 1, 2)
			}
			close(released)
			if got := <-ended; got != "1 <nil>" && got != "2 <nil>" {
				t.Errorf("the first caller got %v", got)
			}
			r.stampede(id, 2, 0, 1, 2)
			r.wantQueries(2)
		}
	})
}

func TestTheFunctionRunsOnceWithinItsCallAndHasItsContext(t *testing.T) {
	type key struct{}
	for _, cfg := range []memo.Config[int, int]{oneReplica, twoReplicas, onlyLocal} {
		withRowCaches(t, cfg, func(t *testing.T, r rowCaches) {
			var callers sync.WaitGroup
			for i := range 60 {
				callers.Go(func() {
					ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), key{}, i), time.Duration(i)*time.Millisecond)
					defer cancel()
					calls, hasReturned := 0, false // the race detector watches these
					r.on[i%3].GetOrLoad(ctx, i%2, func(ctx context.Context) (int, error) {
						<-ctx.Done()
						if calls++; calls > 1 || hasReturned || ctx.Value(key{}) != i {
							t.Errorf("call %d of caller %d has %v, after its return: %v", calls, i, ctx.Value(key{}), hasReturned)
						}
						return 0, ctx.Err()
					})
					hasReturned = true
				})
			}
			callers.Wait()
			r.want(0, 0, 1)
		})
	}
}

func TestGetWithoutALoaderReturnsWhatIsCached(t *testing.T) {
	withSharedCaches(t, nil, func(t *testing.T, r rowCaches) {
		wantGets := func(want map[int]int) {
			t.Helper()
			for _, cache := range r.on {
				if got, err := cache.GetMany(t.Context(), sequence(0, 6)); !maps.Equal(got, want) || err != nil {
					t.Errorf("GetMany = %v, %v, want %v", got, err, want)
				}
				if got, err := cache.Get(t.Context(), 0); got != want[0] || errors.Is(err, node.ErrNotFound) != (got == 0) {
					t.Errorf("Get = %v, %v, want %v", got, err, want[0])
				}
			}
		}
		wantGets(nil)
		for id := range 3 {
			r.want(id, id, 1)
		}
		wantGets(map[int]int{0: 1, 1: 1, 2: 1})
		r.check(r.on[1].Remove(t.Context(), 0))
		wantGets(map[int]int{1: 1, 2: 1})
		r.check(r.on[1].Purge(t.Context()))
		wantGets(nil)
		var loads, failures uint64
		for _, n := range r.nodes {
			g, _ := n.Group("rows")
			loads, failures = loads+g.Stats().OriginLoads, failures+g.Stats().OriginErrors
		}
		if loads != 3 || failures != 0 {
			t.Errorf("the statistics have %d loads and %d failures, want 3 and 0", loads, failures)
		}
	})
}

func TestNestedCallsOfGetOrLoadInheritTags(t *testing.T) {
	withSharedCaches(t, nil, func(t *testing.T, r rowCaches) {
		sums := caches(r.cluster, "sums", func(int) memo.Config[string, int] { return memo.Config[string, int]{} })
		var sumLoads atomic.Int64
		wantSum := func(want int, queries, loads int64) {
			t.Helper()
			for i := range sums {
				got, err := sums[i].GetOrLoad(t.Context(), "all", func(ctx context.Context) (sum int, err error) {
					sumLoads.Add(1)
					err = memo.Depend(ctx, "all rows")
					for id := range 6 {
						row, failed := r.get(ctx, i, id)
						sum, err = sum+row, errors.Join(err, failed)
					}
					return sum, err
				})
				if got != want || err != nil {
					t.Errorf("the sum is %d, %v, want %d", got, err, want)
				}
			}
			r.wantQueries(queries)
			if got := sumLoads.Swap(0); got != loads {
				t.Errorf("%d loads of the sum, want %d", got, loads)
			}
		}
		wantSum(6, 6, 1)
		r.db.rows.Store(4, 11)
		r.check(r.on[2].Remove(t.Context(), 4))
		wantSum(16, 1, 1)
		r.check(r.tags[1].Remove(t.Context(), "all rows"))
		wantSum(16, 0, 1)
	})
}

func TestGetOrLoadHonorsTTLs(t *testing.T) {
	withSharedCaches(t, func(cfg *memo.Config[int, int]) { cfg.TTL = 10 * time.Second }, func(t *testing.T, r rowCaches) {
		r.on[0].GetOrLoad(t.Context(), 1, func(ctx context.Context) (int, error) {
			memo.SetTTL(ctx, time.Second)
			return 7, nil
		})
		r.want(1, 1, 7)
		r.want(1, 2, 1)
		time.Sleep(2 * time.Second)
		r.wantQueries(1)
		r.stampede(1, 1, 0, 1, 2)
		r.stampede(2, 1, 0, 1, 2)
		r.wantQueries(1)
		time.Sleep(9 * time.Second)
		r.stampede(2, 1, 0, 1, 2)
		r.wantQueries(1)
	})
}

func TestARoutineErrorComesBackAsItselfAndIsCached(t *testing.T) {
	edit := func(cfg *memo.Config[int, int]) { cfg.NotFound, cfg.NegativeTTL = sql.ErrNoRows, time.Minute }
	withSharedCaches(t, edit, func(t *testing.T, r rowCaches) {
		loads := 0
		for _, cache := range r.on {
			_, err := cache.GetOrLoad(t.Context(), 1, func(context.Context) (int, error) {
				loads++
				return 0, fmt.Errorf("row 1: %w", sql.ErrNoRows)
			})
			if err != sql.ErrNoRows || loads != 1 {
				t.Errorf("GetOrLoad fails with %v after %d loads", err, loads)
			}
			if found, err := cache.GetMany(t.Context(), []int{1}); len(found) > 0 || err != nil {
				t.Errorf("GetMany = %v, %v", found, err)
			}
		}
		r.check(r.on[0].Remove(t.Context(), 1))
		r.want(1, 1, 1)
	})
}

func TestCallersShareTheErrorOfAFunction(t *testing.T) {
	withSharedCaches(t, nil, func(t *testing.T, r rowCaches) {
		r.db.isDown.Store(true)
		r.db.delay.Store(int64(10 * time.Millisecond))
		var callers sync.WaitGroup
		var unchanged atomic.Int64
		for i := range 9 {
			callers.Go(func() {
				partial, err := r.on[i%3].GetOrLoad(t.Context(), 1, func(ctx context.Context) (int, error) {
					_, err := r.db.row(ctx, 1)
					return 7, err
				})
				if !errors.Is(err, errDown) {
					t.Errorf("GetOrLoad fails with %v", err)
				}
				if err == errDown && partial == 7 { // the caller that has loaded
					unchanged.Add(1)
				}
			})
		}
		callers.Wait()
		if r.wantQueries(1); unchanged.Load() != 1 {
			t.Errorf("%d callers got the error itself", unchanged.Load())
		}
		r.db.isDown.Store(false)
		r.want(0, 1, 1)
	})
}

func TestOneCallerReloadsAStaleValue(t *testing.T) {
	for _, cfg := range []memo.Config[int, int]{oneReplica, twoReplicas, onlyLocal} {
		cfg.TTL, cfg.StaleFor = time.Second, time.Hour
		withRowCaches(t, cfg, func(t *testing.T, r rowCaches) {
			for id := range 4 {
				members := []int{0, 1, 2}
				if cfg.Local {
					members = []int{id % 3}
				}
				r.db.delay.Store(0)
				r.want(id%3, id, 1)
				time.Sleep(5 * time.Second)
				r.db.rows.Store(id, 2)
				r.db.delay.Store(int64(500 * time.Millisecond))
				var callers sync.WaitGroup
				var reloaded atomic.Int64
				for i := range 30 {
					callers.Go(func() {
						began := time.Now()
						got, err := r.get(t.Context(), members[i%len(members)], id)
						if got == 2 {
							reloaded.Add(1)
						} else if got != 1 || time.Since(began) > 100*time.Millisecond {
							t.Errorf("a caller got %d, %v after %v", got, err, time.Since(began))
						}
					})
				}
				if callers.Wait(); reloaded.Load() != 1 {
					t.Errorf("%d callers have waited for the new value", reloaded.Load())
				}
				time.Sleep(10 * time.Millisecond)
				r.stampede(id, 2, members...)
				r.wantQueries(2)
			}
		})
	}
}

func TestAStaleValueReplacesTheErrorOfAFunction(t *testing.T) {
	for _, cfg := range []memo.Config[int, int]{oneReplica, twoReplicas, onlyLocal} {
		cfg.TTL, cfg.StaleIfError = time.Second, time.Minute
		withRowCaches(t, cfg, func(t *testing.T, r rowCaches) {
			for id := range 9 {
				r.want(id/3, id%3, 1)
			}
			time.Sleep(5 * time.Second)
			if _, err := r.on[0].Get(t.Context(), 0); !errors.Is(err, node.ErrNotFound) {
				t.Errorf("Get of an expired value: %v", err)
			}
			r.db.isDown.Store(true)
			for id := range 3 {
				r.stampede(id, 1, 0, 1, 2)
			}
			time.Sleep(time.Minute)
			if _, err := r.get(t.Context(), 0, 0); !errors.Is(err, errDown) {
				t.Errorf("after StaleIfError: %v", err)
			}
		})
	}
}

func TestMaxLoadsLimitsTheFunctionsOfAMember(t *testing.T) {
	withSharedCaches(t, func(cfg *memo.Config[int, int]) { cfg.MaxLoads = 2 }, func(t *testing.T, r rowCaches) {
		var callers sync.WaitGroup
		var running atomic.Int64
		for id := range 12 {
			callers.Go(func() {
				_, err := r.on[0].GetOrLoad(t.Context(), id, func(context.Context) (int, error) {
					defer running.Add(-1)
					if running.Add(1) > 2 {
						t.Error("three functions are running")
					}
					time.Sleep(10 * time.Millisecond)
					return 1, nil
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		callers.Wait()
	})
}

func TestValuesOfGetOrLoadSurviveALeaveAndWithReplicasACrash(t *testing.T) {
	withSharedCaches(t, nil, func(t *testing.T, r rowCaches) {
		for id := range 30 {
			r.want(id%3, id, 1)
		}
		r.wantQueries(30)
		if r.cfg.Replicas == 2 {
			time.Sleep(10 * time.Millisecond)
			r.check(r.nodes[2].Close())
		} else {
			r.check(r.tags[2].Leave())
		}
		nodetest.WaitAgreed(t, r.nodes[:2]...)
		for id := range 30 {
			r.want(id%2, id, 1)
		}
		r.wantQueries(0)
	})
}

func TestGetOrLoadReadsThroughWithoutAQuorum(t *testing.T) {
	withRowCaches(t, oneReplica, func(t *testing.T, r rowCaches) {
		r.want(0, 1, 1)
		r.net.Shape(func(p simnet.Path) simnet.Link {
			return simnet.Link{Cut: (p.From == addressOf(0)) != (p.To == addressOf(0))}
		})
		time.Sleep(10 * time.Second)
		for value := 2; value < 4; value++ {
			r.db.rows.Store(1, value)
			r.stampede(1, value, 0)
		}
	})
}

func TestBypassedAndPrivateResultsStayWithTheirCallers(t *testing.T) {
	type inTx struct{}
	withSharedCaches(t, nil, func(t *testing.T, r rowCaches) {
		r.tags[0].SetBypass(func(ctx context.Context) bool { return ctx.Value(inTx{}) != nil })
		r.want(0, 9, 1)
		got, err := r.on[0].GetOrLoad(context.WithValue(t.Context(), inTx{}, true), 9, func(context.Context) (int, error) { return 5, nil })
		if got != 5 || err != nil {
			t.Errorf("in a transaction: %d, %v", got, err)
		}
		r.want(0, 9, 1)
		for id := range 3 {
			ended := r.hang(t.Context(), id, id, func(ctx context.Context) error {
				node.SetPrivate(ctx)
				time.Sleep(100 * time.Millisecond)
				return nil
			})
			r.db.rows.Store(id, 2)
			r.stampede(id, 2, 0, 1, 2)
			if got := <-ended; got != "1 <nil>" {
				t.Errorf("the first caller got %v", got)
			}
		}
	})
}

func TestGetManyOrLoadLoadsEachKeyOnce(t *testing.T) {
	withSharedCaches(t, nil, func(t *testing.T, r rowCaches) {
		var batches atomic.Int64
		getMany := func(member int, ids []int) {
			found, err := r.on[member].GetManyOrLoad(t.Context(), ids, func(ctx context.Context, ids []int) (map[int]int, error) {
				batches.Add(1)
				time.Sleep(40 * time.Millisecond)
				found := make(map[int]int)
				for _, id := range ids {
					if _, err := r.db.row(ctx, id); err == nil {
						found[id] = id
					}
				}
				return found, nil
			})
			want := slices.DeleteFunc(slices.Clone(ids), func(id int) bool { return id >= missingFrom })
			if got := slices.Sorted(maps.Values(found)); !slices.Equal(got, slices.Compact(want)) || err != nil {
				t.Errorf("GetManyOrLoad = %v, %v, want %v", got, err, want)
			}
		}
		getMany(0, append(sequence(0, 30), 29, missingFrom))
		if r.wantQueries(31); batches.Load() > 3 {
			t.Errorf("%d batches for three owners", batches.Load())
		}
		r.check(r.on[0].Remove(t.Context(), sequence(0, 10)...))
		var callers sync.WaitGroup
		for i := range 9 {
			callers.Go(func() { getMany(i%3, sequence(5*i, 20)) })
		}
		callers.Wait()
		r.wantQueries(10 + 30)
	})
}

func TestGetOrLoadPrefersItsFunctionToThatOfTheConfig(t *testing.T) {
	edit := func(cfg *memo.Config[int, int]) { cfg.Load = func(context.Context, int) (int, error) { return 7, nil } }
	withSharedCaches(t, edit, func(t *testing.T, r rowCaches) {
		for id := range 9 {
			r.want(id%3, id, 1)
		}
		r.check(r.on[0].Purge(t.Context()))
		for id := range 9 {
			if got, err := r.on[id/3].Get(t.Context(), id); got != 7 || err != nil {
				t.Errorf("Get = %d, %v", got, err)
			}
		}
	})
}

func TestAHitOfGetOrLoadAllocatesNothing(t *testing.T) {
	tags := must(memo.NewTags(nodetest.Start(t, 1)[0], defaults))(t)
	cache := must(memo.New(tags, "rows", oneReplica))(t)
	id, ctx := 17, t.Context()
	get := func() {
		if got, err := cache.GetOrLoad(ctx, id, func(context.Context) (int, error) { return id, nil }); got != id || err != nil {
			t.Fatal(got, err)
		}
	}
	get()
	if allocs := testing.AllocsPerRun(100, get); allocs > 0 {
		t.Errorf("%v allocations", allocs)
	}
}

func TestAFunctionMayGetALaterKeyOfItsOwnBatch(t *testing.T) {
	withSharedCaches(t, func(cfg *memo.Config[int, int]) { cfg.MaxLoadKeys = 4 }, func(t *testing.T, r rowCaches) {
		began, ids := time.Now(), sequence(0, 12)
		found, err := r.on[0].GetManyOrLoad(t.Context(), ids, func(ctx context.Context, own []int) (map[int]int, error) {
			time.Sleep(time.Millisecond)
			values := make(map[int]int)
			for _, id := range own {
				values[id] = id
			}
			_, err := r.on[0].GetMany(ctx, slices.DeleteFunc(slices.Clone(ids), func(id int) bool { return id <= slices.Max(own) }))
			return values, err
		})
		if took := time.Since(began); len(found) != len(ids) || err != nil || took > time.Second/2 {
			t.Errorf("GetManyOrLoad = %v, %v after %v", found, err, took)
		}
	})
}

func TestABatchWithTooManyTagsIsSplitAndCached(t *testing.T) {
	withRowCaches(t, onlyLocal, func(t *testing.T, r rowCaches) {
		load := func(ctx context.Context, ids []int) (values map[int]int, err error) {
			r.db.queries.Add(1)
			values = make(map[int]int)
			for _, id := range ids {
				var tags []string
				for i := range memo.MaxTags/2 + 1 {
					tags = append(tags, fmt.Sprint(id, "/", i))
				}
				values[id], err = id, errors.Join(err, memo.Depend(ctx, tags...))
			}
			return values, err
		}
		for range 2 {
			must(r.on[0].GetManyOrLoad(t.Context(), []int{1, 2}, load))(t)
		}
		r.wantQueries(3)
	})
}

func TestTheFunctionEndsWithItsLoad(t *testing.T) {
	cfg := memo.Config[int, int]{GroupConfig: node.GroupConfig{LoadTimeout: time.Second, MaxLoadTime: time.Minute}}
	withRowCaches(t, cfg, func(t *testing.T, r rowCaches) {
		untilCancelled := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
		began := time.Now()
		if got := <-r.hang(t.Context(), 0, 1, untilCancelled); time.Since(began) > 2*time.Second {
			t.Errorf("without progress, the call ends with %v after %v", got, time.Since(began))
		}
		ended := r.hang(t.Context(), 0, 2, untilCancelled)
		r.check(r.nodes[0].Close())
		if got := <-ended; got != fmt.Sprint("0 ", node.ErrClosed) {
			t.Errorf("after Close, the call ends with %v", got)
		}
	})
}
