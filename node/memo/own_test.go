package memo_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// localRows returns a Local cache of rows on the first member.
func (c *cluster) localRows(group node.GroupConfig) *memo.Cache[int, int] {
	return must(memo.New(c.tags[0], "rows", ints{GroupConfig: group, Local: true, Load: c.db.row}))(c.t)
}

func (c *cluster) localStats() node.GroupStats {
	g, _ := c.nodes[0].Group("rows")
	return g.Stats()
}

// wantRow gets row 1, and checks its value, the time that this took, and the queries since the last
// check.
func (c *cluster) wantRow(rows *memo.Cache[int, int], want int, took time.Duration, queries int64) {
	c.t.Helper()
	began := time.Now()
	got, err := rows.Get(c.t.Context(), 1)
	if got != want || err != nil || time.Since(began).Round(100*time.Millisecond) != took {
		c.t.Errorf("got %d, %v after %v, want %d after %v", got, err, time.Since(began), want, took)
	}
	time.Sleep(time.Millisecond)
	if got := c.db.queries.Swap(0); got != queries {
		c.t.Errorf("%d queries, want %d", got, queries)
	}
}

func TestRemovalsReachLocalAndSharedCachesInEachOther(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		rows := caches(c, "rows", func(int) ints { return ints{Local: true, Load: c.db.row} })
		lists := caches(c, "lists", func(i int) ints { return ints{Load: rows[i].Get} })
		pages := caches(c, "pages", func(i int) ints { return ints{Local: true, Load: lists[i].Get} })
		group, _ := c.nodes[2].Group("rows")
		for value, remove := range []func() error{
			func() error { return rows[0].Remove(t.Context(), 1) },
			func() error { return rows[1].Purge(t.Context()) },
			func() error { return group.Remove(t.Context(), "1") },
			func() error { return group.Purge(t.Context()) },
		} {
			c.db.rows.Store(1, value)
			c.check(remove())
			for i := range 6 {
				if got := must(pages[i%3].Get(t.Context(), 1))(t); got != value {
					t.Errorf("member %d has %d, want %d", i%3, got, value)
				}
			}
			if got := c.db.queries.Swap(0); got != 1 {
				t.Errorf("%d queries for value %d, want that only the list's owner loads the row", got, value)
			}
		}
	})
}

func TestALocalValueIsServedStaleUnlessItWasRemoved(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		rows := c.localRows(node.GroupConfig{TTL: time.Minute, StaleFor: time.Minute, StaleIfError: time.Hour, SoftTimeout: 2 * time.Second})
		c.db.delay.Store(int64(time.Second))
		c.wantRow(rows, 1, time.Second, 1)

		c.db.rows.Store(1, 2)
		time.Sleep(90 * time.Second)
		c.wantRow(rows, 1, 0, 1) // stale-while-revalidate
		time.Sleep(time.Second)
		c.wantRow(rows, 2, 0, 0)

		c.db.isDown.Store(true)
		time.Sleep(3 * time.Minute)
		c.wantRow(rows, 2, time.Second, 1) // stale-if-error
		c.wantRow(rows, 2, 0, 0)           // the pause after a failure
		time.Sleep(time.Second)
		c.wantRow(rows, 2, 0, 1) // nobody waits for the retry

		time.Sleep(time.Minute)
		c.db.delay.Store(int64(5 * time.Second))
		c.wantRow(rows, 2, 2*time.Second, 1) // SoftTimeout
		if got := c.localStats().Gets[node.SourceStale]; got != 5 {
			t.Errorf("%d Gets count as stale, want 5", got)
		}

		c.check(rows.Remove(t.Context(), 1))
		if got, err := rows.Get(t.Context(), 1); !errors.Is(err, errDown) {
			t.Errorf("got %d, %v after the removal, want the error of the database", got, err)
		}
	})
}

func TestLocalRefreshAheadRenewsHotAndDropsMissing(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		rows := c.localRows(node.GroupConfig{TTL: 100 * time.Second, StaleFor: time.Hour})
		c.wantRow(rows, 1, 0, 1)
		c.db.rows.Store(1, 2)
		time.Sleep(95 * time.Second)
		c.wantRow(rows, 1, 0, 0)
		c.wantRow(rows, 1, 0, 1)
		c.wantRow(rows, 2, 0, 0)

		c.db.rows.Store(missingFrom, 1)
		must(rows.Get(t.Context(), missingFrom))(t)
		c.db.rows.Delete(missingFrom)
		time.Sleep(101 * time.Second)
		must(rows.Get(t.Context(), missingFrom))(t)
		time.Sleep(time.Millisecond)
		if _, err := rows.Get(t.Context(), missingFrom); !errors.Is(err, node.ErrNotFound) {
			t.Errorf("got %v after the refresh has not found the row", err)
		}
	})
}

func TestLocalLoadsHaveTheLimitsOfOtherLoads(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		const cycle, panics, hangs, slow = -1, -2, -3, 0
		var running gauge
		var cache *memo.Cache[int, int]
		cache = must(memo.New(c.tags[0], "rows", ints{
			GroupConfig: node.GroupConfig{LoadTimeout: 10 * time.Second, MaxLoads: 2},
			Local:       true,
			Load: func(ctx context.Context, id int) (int, error) {
				switch id {
				case cycle:
					return cache.Get(ctx, id)
				case panics:
					panic("a bug")
				case hangs:
					time.Sleep(15 * time.Second)
				}
				running.add(1)
				defer running.add(-1)
				time.Sleep(time.Second)
				return id, nil
			},
		}))(t)
		outer := must(memo.New(c.tags[0], "outer", ints{Local: true, GroupConfig: node.GroupConfig{LoadTimeout: time.Minute}, Load: cache.Get}))(t)
		for _, reader := range []*memo.Cache[int, int]{cache, outer} {
			for id, want := range map[int]string{cycle: node.ErrCycle.Error(), panics: "a bug", hangs: context.DeadlineExceeded.Error()} {
				began := time.Now()
				_, err := reader.Get(t.Context(), id)
				if !strings.Contains(fmt.Sprint(err), want) || time.Since(began) > 11*time.Second {
					t.Errorf("got %v after %v, want %q", err, time.Since(began), want)
				}
			}
			time.Sleep(10 * time.Second)
			c.check(cache.Purge(t.Context()))
		}

		impatient, cancel := context.WithTimeout(t.Context(), time.Second/2)
		defer cancel()
		var readers sync.WaitGroup
		readers.Go(func() { _, _ = cache.Get(impatient, slow) })
		time.Sleep(time.Millisecond)
		for id := range 10 {
			readers.Go(func() {
				if got, err := cache.Get(t.Context(), id); got != id || err != nil {
					t.Errorf("got %d, %v for %d", got, err, id)
				}
			})
		}
		readers.Wait()
		if got := running.add(0); got != 2 {
			t.Errorf("%d loads ran at a time, want MaxLoads", got)
		}
	})
}

func TestLocalCacheHonorsMaxBytesAndKeepsStats(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		const maxBytes, keys = 32 << 10, 200
		rows := c.localRows(node.GroupConfig{MaxBytes: maxBytes, TTL: time.Minute})
		c.wantRow(rows, 1, 0, 1)
		c.wantRow(rows, 1, 0, 0)
		c.check(rows.Remove(t.Context(), 1))
		c.wantRow(rows, 1, 0, 1)
		time.Sleep(time.Minute)
		c.wantRow(rows, 1, 0, 1)
		s := c.localStats()
		misses := [...]uint64{s.Misses[node.MissFirstUse], s.Misses[node.MissInvalidation], s.Misses[node.MissExpiry]}
		if misses != [...]uint64{1, 1, 1} || s.Gets[node.SourceLocal] != 1 || s.Gets[node.SourceOrigin] != 3 || s.OriginLoads != 3 {
			t.Errorf("the misses are %v, the Gets %v, and the loads %d", s.Misses, s.Gets, s.OriginLoads)
		}
		for id := 2; id <= keys; id++ {
			must(rows.Get(t.Context(), id))(t)
		}
		s = c.localStats()
		if s.Owned.Bytes > maxBytes || s.Owned.Bytes < maxBytes*9/10 || s.Owned.Entries+int(s.Evictions) != keys {
			t.Errorf("it holds %+v after %d evictions", s.Owned, s.Evictions)
		}
		group, _ := c.nodes[0].Group("rows")
		c.check(group.Resize(maxBytes / 2))
		if s := c.localStats(); s.Owned.Bytes > maxBytes/2 {
			t.Errorf("it holds %+v after it was halved", s.Owned)
		}
	})
}

func TestALocalCacheNeedsNoEncodingAndFindsEqualTimes(t *testing.T) {
	loads := 0
	days := must(memo.New(alone(t), "days", memo.Config[time.Time, func() int]{
		Local: true,
		Load: func(_ context.Context, day time.Time) (func() int, error) {
			loads++
			return day.Hour, nil
		},
	}))(t)
	for range 3 {
		day := time.Date(2026, 5, 1, 9, 0, 0, 0, time.FixedZone("", 5*3600+1800)) // no two are ==
		if hour := must(days.Get(t.Context(), day))(t); hour() != 9 || loads != 1 {
			t.Errorf("got %d after %d loads", hour(), loads)
		}
	}
}

func TestNewRefusesWhatALocalCacheCannotHonor(t *testing.T) {
	group := node.GroupConfig{
		MaxValueBytes: 1, IgnoreOverhead: true, Replicas: 2, HotTTL: time.Second, HandOverFirst: true, OriginID: "db", ExposeErrors: true,
	}
	err := errorOf(alone(t), "a", ints{GroupConfig: group, Local: true, Strict: true, Codec: node.JSON[int]()})
	const want = "remove Codec, ExposeErrors, HandOverFirst, HotTTL, IgnoreOverhead, MaxValueBytes, OriginID, Replicas"
	if !strings.HasSuffix(fmt.Sprint(err), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestAClientInvalidatesALocalCacheButCannotReadIt(t *testing.T) {
	n := nodetest.Start(t, 1)[0]
	var db database
	rows := must(memo.New(must(memo.NewTags(n, defaults))(t), "rows", ints{Local: true, Load: db.row}))(t)
	client := must(node.NewClient(node.ClientConfig{Server: n.Self().HTTPAddr}))(t)
	defer client.Close()
	must(rows.Get(t.Context(), 1))(t)
	db.rows.Store(1, 2)
	must(0, client.Remove(t.Context(), "rows", "1"))(t)
	if got := must(rows.Get(t.Context(), 1))(t); got != 2 {
		t.Errorf("got %d after the removal", got)
	}
	if _, err := client.Get(t.Context(), "rows", "1"); !strings.Contains(fmt.Sprint(err), "with Local set") {
		t.Errorf("a client's Get fails with %v", err)
	}
	group, _ := n.Group("rows")
	if got, err := group.GetMany(t.Context(), []string{"1", "2"}); len(got) > 0 || err == nil {
		t.Errorf("the group's GetMany returns %v, %v", got, err)
	}
	must(0, rows.Close())(t)
	if _, err := rows.Get(t.Context(), 1); !errors.Is(err, node.ErrClosed) {
		t.Errorf("got %v after Close", err)
	}
}

// inBothKinds runs a test with a shared cache and with a Local one, which must behave alike.
func inBothKinds(t *testing.T, cfg func(*cluster) ints, test func(t *testing.T, c *cluster, rows *memo.Cache[int, int])) {
	t.Helper()
	for _, local := range []bool{false, true} {
		t.Run(fmt.Sprint("Local: ", local), func(t *testing.T) {
			inCluster(t, defaults, func(t *testing.T, c *cluster) {
				config := cfg(c)
				config.Local = local
				test(t, c, caches(c, "rows", func(int) ints { return config })[0])
			})
		})
	}
}

func TestValueRemovedDuringFailedLoadIsNotServed(t *testing.T) {
	config := func(c *cluster) ints {
		return ints{GroupConfig: node.GroupConfig{TTL: time.Minute, StaleIfError: time.Hour}, Load: c.db.row}
	}
	inBothKinds(t, config, func(t *testing.T, c *cluster, rows *memo.Cache[int, int]) {
		c.wantRow(rows, 1, 0, 1)
		time.Sleep(2 * time.Minute)
		c.db.isDown.Store(true)
		c.db.delay.Store(int64(time.Second))
		time.AfterFunc(time.Second/2, func() { _ = rows.Remove(t.Context(), 1) })
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if got, err := rows.Get(ctx, 1); err == nil || c.db.queries.Load() > 3 {
			t.Errorf("got %d, %v after %d queries", got, err, c.db.queries.Load())
		}
	})
}

func TestAFailedLoadCanForbidTheStaleValue(t *testing.T) {
	config := func(c *cluster) ints {
		group := node.GroupConfig{TTL: time.Minute, StaleFor: time.Hour, StaleIfError: time.Hour}
		return ints{GroupConfig: group, Load: func(ctx context.Context, id int) (int, error) {
			n, err := c.db.row(ctx, id)
			if err != nil {
				node.SetStale(ctx, node.Stale{})
			}
			return n, err
		}}
	}
	inBothKinds(t, config, func(t *testing.T, c *cluster, rows *memo.Cache[int, int]) {
		c.wantRow(rows, 1, 0, 1)
		time.Sleep(2 * time.Minute)
		c.db.isDown.Store(true)
		c.db.delay.Store(int64(time.Millisecond / 2)) // the refresh then overlaps the Get
		c.wantRow(rows, 1, 0, 1)
		if got, err := rows.Get(t.Context(), 1); err == nil {
			t.Errorf("got %d after the refresh has forbidden it", got)
		}
	})
}

// The error of a preempted refresh is not the origin's, so SetStale must not apply to it.
func TestPreemptedRefreshKeepsTheLocalStaleValue(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		var preempted atomic.Int64
		load := func(ctx context.Context, id int) (int, error) {
			select {
			case <-time.After(time.Second):
				return id, nil
			case <-ctx.Done():
				preempted.Add(1)
				node.SetStale(ctx, node.Stale{})
				return 0, ctx.Err()
			}
		}
		group := node.GroupConfig{MaxLoads: 1, TTL: time.Minute, StaleFor: time.Hour, StaleIfError: time.Hour}
		config := ints{GroupConfig: group, Local: true, Load: load}
		rows := caches(c, "rows", func(int) ints { return config })[0]
		timeToGet := func(id int) time.Duration {
			began := time.Now()
			if got, err := rows.Get(t.Context(), id); got != id || err != nil {
				t.Fatalf("Get(%d) = %d, %v", id, got, err)
			}
			return time.Since(began)
		}
		timeToGet(1)
		time.Sleep(2 * time.Minute)
		timeToGet(1)
		time.Sleep(time.Millisecond) // the refresh takes the only slot

		timeToGet(2)
		if n := preempted.Load(); n != 1 {
			t.Fatalf("%d loads were preempted, want 1", n)
		}
		if took := timeToGet(1); took > 0 {
			t.Errorf("a Get waited %v for a load, instead of returning the stale value", took)
		}
	})
}

func TestAPrivateValueIsNotKept(t *testing.T) {
	config := func(c *cluster) ints {
		return ints{Load: func(ctx context.Context, id int) (int, error) {
			node.SetPrivate(ctx)
			return c.db.row(ctx, id)
		}}
	}
	inBothKinds(t, config, func(_ *testing.T, c *cluster, rows *memo.Cache[int, int]) {
		c.wantRow(rows, 1, 0, 1)
		c.wantRow(rows, 1, 0, 1)
	})
}

func TestOverlappingGetManysLoadEachLocalKeyOnce(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		const keys = 200
		rows, up, down := c.localRows(defaults), sequence(0, keys), sequence(0, keys)
		slices.Reverse(down)
		c.db.delay.Store(int64(10 * time.Millisecond))
		var readers sync.WaitGroup
		for _, ids := range [][]int{up, down} {
			readers.Go(func() { _, _ = rows.GetMany(t.Context(), ids) })
		}
		readers.Wait()
		if got := c.db.queries.Load(); got != keys {
			t.Errorf("%d loads of %d keys", got, keys)
		}
	})
}

func TestALocalCacheDoesNotMeasureWhatALockGuards(t *testing.T) {
	type registry struct {
		mu   sync.Mutex
		text string
	}
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		live, loads := &registry{text: strings.Repeat("x", 1<<20)}, 0
		live.mu.Lock()
		defer live.mu.Unlock()
		cache := must(memo.New(c.tags[0], "registries", memo.Config[int, *registry]{
			GroupConfig: node.GroupConfig{MaxBytes: 1 << 20},
			Local:       true,
			Load: func(context.Context, int) (*registry, error) {
				loads++
				return live, nil
			},
		}))(t)
		for range 2 {
			must(cache.Get(t.Context(), 1))(t)
		}
		if loads != 1 || !c.log.has("set Config.Size") {
			t.Errorf("%d loads, so the value counts as too large, or there is no warning", loads)
		}
	})
}

func TestAScanAndExpiredValuesDisplaceNoLocalValueInUse(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		const room, hot = 300, 200
		rows := c.localRows(node.GroupConfig{MaxBytes: room * 900, TTL: time.Minute})
		loadsOf := func(first, count int) int64 {
			for _, id := range sequence(first, count) {
				_, _ = rows.Get(t.Context(), -id)
			}
			return c.db.queries.Swap(0)
		}
		loadsOf(0, hot)
		loadsOf(0, hot)
		loadsOf(hot, 4*room)
		if got := loadsOf(0, hot); got > 0 {
			t.Errorf("a scan has displaced %d of %d values in use", got, hot)
		}
		time.Sleep(time.Minute)
		loadsOf(10*room, hot)
		if got := loadsOf(10*room, hot); got > hot/4 {
			t.Errorf("expired values have displaced %d of %d new ones", got, hot)
		}
	})
}
