package memo_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

func TestAValueWithAStalePartIsCachedBriefly(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		s := c.shop(node.GroupConfig{TTL: time.Second, StaleIfError: time.Hour}, defaults)
		key := span{0, 1}
		s.wantPage(key, "1")
		c.db.isDown.Store(true)
		time.Sleep(2 * time.Second)
		s.pageLoads.Store(0)
		for range 200 {
			s.wantPage(key, "1")
			time.Sleep(50 * time.Millisecond)
		}
		if loads := s.pageLoads.Load(); loads > 40 {
			t.Errorf("the page was loaded %d times in 10 s", loads)
		}
		c.db.rows.Store(0, 2)
		c.db.isDown.Store(false)
		time.Sleep(2 * time.Second)
		s.wantPage(key, "2")
	})
}

func TestJitteredRowsReloadListFewTimesPerTTL(t *testing.T) {
	const ttl, rounds, rowsOfList = 10 * time.Second, 8, 100
	for _, jitter := range testenv.First(1, []time.Duration{ttl / 4, 0, ttl / 100, ttl}) {
		inCluster(t, defaults, func(t *testing.T, c *cluster) {
			group := node.GroupConfig{TTL: ttl, Jitter: jitter}
			rows := caches(c, "rows", func(int) memo.Config[int, time.Time] {
				return memo.Config[int, time.Time]{GroupConfig: group, Load: func(context.Context, int) (time.Time, error) { return time.Now(), nil }}
			})
			lists := caches(c, "lists", func(i int) memo.Config[int, map[int]time.Time] {
				return memo.Config[int, map[int]time.Time]{GroupConfig: group, Load: func(ctx context.Context, _ int) (map[int]time.Time, error) {
					c.db.queries.Add(1)
					return rows[i].GetMany(ctx, sequence(0, rowsOfList))
				}}
			})
			for id := range rowsOfList { // so they also expire at different times without jitter
				must(rows[0].Get(t.Context(), id))(t)
				time.Sleep(ttl / rowsOfList)
			}
			for i := range 200 * rounds {
				for id, loaded := range must(lists[i%3].Get(t.Context(), 0))(t) {
					if time.Since(loaded) > ttl {
						t.Fatalf("jitter %v: row %d is %v old", jitter, id, time.Since(loaded))
					}
				}
				time.Sleep(ttl / 200)
			}
			if loads := c.db.queries.Load(); loads > 11*rounds {
				t.Errorf("jitter %v: the list was loaded %d times in %d TTLs", jitter, loads, rounds)
			}
		})
	}
}

func TestPartsAreServedStaleIfEarlyReloadFails(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		s := c.shop(node.GroupConfig{TTL: time.Minute, Jitter: 10 * time.Second, StaleIfError: time.Hour}, defaults)
		must(s.rows[0].GetMany(t.Context(), sequence(0, 30)))(t)
		c.db.isDown.Store(true)
		for range 90 {
			time.Sleep(time.Second)
			s.wantPage(span{0, 30}, "30")
		}
	})
}

func TestSetTTLReplacesTheCachesTTLButNotThatOfAPart(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		rows := c.shop(node.GroupConfig{TTL: time.Minute}, defaults).rows
		loadedAt := caches(c, "times", func(i int) memo.Config[time.Duration, time.Time] {
			return memo.Config[time.Duration, time.Time]{
				GroupConfig: node.GroupConfig{TTL: 10 * time.Second},
				Load: func(ctx context.Context, ttl time.Duration) (time.Time, error) {
					memo.SetTTL(ctx, ttl)
					_, err := rows[i].Get(ctx, int(ttl%997))
					return time.Now(), err
				},
			}
		})[0]
		for ttl, want := range map[time.Duration]time.Duration{
			-1: 0, 0: 10 * time.Second, time.Second: time.Second, 30 * time.Second: 30 * time.Second, time.Hour: time.Minute,
		} {
			c.check(rows[0].Purge(t.Context()))
			first := must(loadedAt.Get(t.Context(), ttl))(t)
			time.Sleep(want * 8 / 10)
			early := must(loadedAt.Get(t.Context(), ttl))(t)
			time.Sleep(want*2/10 + time.Millisecond)
			if late := must(loadedAt.Get(t.Context(), ttl))(t); !early.Equal(first) || late.Equal(first) {
				t.Errorf("a value with the TTL %v does not live for %v", ttl, want)
			}
		}
	})
}

func TestDependTagsAValueAndItsDependents(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		rows := caches(c, "rows", func(int) memo.Config[int, int] {
			return memo.Config[int, int]{Load: func(ctx context.Context, id int) (int, error) {
				if err := memo.Depend(ctx, "author/"+textOf(id), "all"); err != nil {
					return 0, err
				}
				return c.db.row(ctx, id)
			}}
		})
		pages := caches(c, "pages", func(i int) memo.Config[int, int] { return memo.Config[int, int]{Load: rows[i].Get} })
		for value, tag := range []string{"author/7", "all", "author/7"} {
			c.db.rows.Store(7, value)
			c.check(c.tags[value].Remove(t.Context(), tag))
			time.Sleep(time.Millisecond) // within one latency, a new tag's owner cannot tell what came first
			for _, cache := range pages {
				if got := must(cache.Get(t.Context(), 7))(t); got != value {
					t.Errorf("after the removal of %q: got %d, want %d", tag, got, value)
				}
			}
		}
		if queries := c.db.queries.Load(); queries != 3 {
			t.Errorf("there were %d queries, want 3", queries)
		}
		if err := memo.Depend(t.Context(), "all"); !errors.Is(err, memo.ErrNoLoad) {
			t.Errorf("outside of a Load: got %v", err)
		}
	})
}
