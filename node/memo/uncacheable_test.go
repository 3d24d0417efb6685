package memo_test

import (
	"context"
	"errors"
	"math"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

type report struct {
	Row     int
	Average float64
	Text    string
	Cause   error
}

// obstacles keep a report from being cached.
var obstacles = map[string]func(context.Context, *report) error{
	"no encoding": func(_ context.Context, r *report) error { r.Average = math.NaN(); return nil },
	"no decoding": func(_ context.Context, r *report) error { r.Cause = errDown; return nil },
	"large value": func(_ context.Context, r *report) error { r.Text = strings.Repeat("x", 2000); return nil },
	longKey:       func(context.Context, *report) error { return nil },
	"many tags": func(ctx context.Context, _ *report) error {
		var tags []string
		for id := range memo.MaxTags {
			tags = append(tags, textOf(id))
		}
		return memo.Depend(ctx, tags...)
	},
}

const longKey = "a key that is longer than the limit"

// reports returns caches whose keys name obstacles, which apply while the row 1 is positive.
func (c *cluster) reports(name string, isStrict func(member int) bool) []*memo.Cache[string, report] {
	return caches(c, name, func(i int) memo.Config[string, report] {
		return memo.Config[string, report]{
			GroupConfig: node.GroupConfig{MaxKeyBytes: 12, MaxValueBytes: 1000}, Strict: isStrict != nil && isStrict(i),
			Codec: node.JSON[report](), // the default one would keep what it cannot encode on each member
			Load: func(ctx context.Context, key string) (r report, err error) {
				r.Row, err = c.db.row(ctx, 1)
				if r.Row > 0 {
					err = obstacles[key](ctx, &r)
				}
				return r, err
			},
		}
	})
}

func TestUncacheableValueIsStillReturned(t *testing.T) {
	for key := range obstacles {
		t.Run(key, func(t *testing.T) {
			inCluster(t, defaults, func(t *testing.T, c *cluster) {
				reports := c.reports("reports", nil)
				pages := caches(c, "pages", func(i int) memo.Config[int, int] {
					return memo.Config[int, int]{Load: func(ctx context.Context, _ int) (int, error) {
						found, err := reports[i].GetMany(ctx, []string{key})
						return found[key].Row, err
					}}
				})
				loadsOfSixGets := func(row int) int64 {
					c.db.rows.Store(1, row)
					for i := range reports {
						got, page := must(reports[i].Get(t.Context(), key))(t), must(pages[i].Get(t.Context(), 0))(t)
						if got.Row != row || page != row {
							t.Errorf("the report has row %d, and the page %d, want %d", got.Row, page, row)
						}
					}
					return c.db.queries.Swap(0)
				}
				if first, next := loadsOfSixGets(1), loadsOfSixGets(2); first > 9 || next != 6 {
					t.Errorf("%d loads at first, and then %d", first, next)
				}
				group, _ := c.nodes[0].Group("reports")
				if lines, misses := c.log.count("cannot cache a value"), group.Stats().Misses; lines < 1 || lines > 3 || misses[node.MissUncached] == 0 {
					t.Errorf("%d warnings of three members, and the misses %v", lines, misses)
				}

				c.check(reports[0].Remove(t.Context(), key))
				loadsOfSixGets(-1)
				if loads := loadsOfSixGets(-1); loads != 0 && key != longKey {
					t.Errorf("%d loads after the value has become cacheable", loads)
				}
				c.db.rows.Store(1, 1)
				if _, err := c.reports("strict", func(int) bool { return true })[0].Get(t.Context(), key); err == nil {
					t.Error("a Strict cache has returned the value")
				}
			})
		})
	}
}

func TestConcurrentGetsShareUncacheableLoads(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		reports := c.reports("reports", nil)
		c.db.delay.Store(int64(time.Second))
		for key := range obstacles {
			var callers sync.WaitGroup
			for i := range 60 {
				callers.Go(func() {
					if got, err := reports[i%3].Get(t.Context(), key); got.Row != 1 || err != nil {
						t.Errorf("%s: row %d, %v", key, got.Row, err)
					}
				})
			}
			callers.Wait()
			if loads := c.db.queries.Swap(0); loads > 5 {
				t.Errorf("%s: %d loads", key, loads)
			}
		}
	})
}

func TestCallerLoadsValueOverStrictOwnersLimits(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		for _, key := range []string{"many tags", "large value"} {
			owner := c.nodes[0].Owners(key, key, 1)[0].Name // once all members have the cache
			isOwner := func(i int) bool { return c.nodes[i].Self().Name == owner }
			for i, reports := range c.reports(key, isOwner) {
				if _, err := reports.Get(t.Context(), key); (err != nil) != isOwner(i) {
					t.Errorf("%s, on member %d: %v", key, i, err)
				}
			}
		}
	})
}

func TestStrictReportsAValueForWhichMaxBytesHasNoRoom(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		const fits, tooLarge = 20 << 10, 52 << 10
		text := func(_ context.Context, bytes int) (string, error) {
			c.db.queries.Add(1)
			return strings.Repeat("x", bytes), nil
		}
		texts := func(ctx context.Context, keys []int) (map[int]string, error) {
			found := map[int]string{}
			for _, key := range keys {
				found[key], _ = text(ctx, key)
			}
			return found, nil
		}
		for name, cfg := range map[string]memo.Config[int, string]{"one": {Load: text}, "many": {LoadMany: texts}, "local": {Load: text, Local: true}} {
			cfg.MaxBytes, cfg.Strict = 64<<10, true
			lists := caches(c, name, func(int) memo.Config[int, string] { return cfg })
			pages := caches(c, name+"-pages", func(i int) memo.Config[int, string] {
				return memo.Config[int, string]{Local: true, Load: lists[i].Get}
			})
			for i := range 6 {
				_, err := lists[i%3].Get(t.Context(), tooLarge)
				_, nestedErr := pages[i%3].Get(t.Context(), tooLarge+1)
				found, manyErr := lists[i%3].GetMany(t.Context(), []int{fits, tooLarge})
				if !errors.Is(err, node.ErrTooLarge) || !errors.Is(manyErr, node.ErrTooLarge) || len(found) != 1 {
					t.Errorf("%s, round %d: Get: %v; GetMany: %v, and %d values", name, i, err, manyErr, len(found))
				}
				if nestedErr == nil || !strings.Contains(nestedErr.Error(), "raise MaxBytes") {
					t.Errorf("%s, round %d: a nested Get has returned %v", name, i, nestedErr)
				}
			}
			c.db.queries.Store(0)
			for _, list := range lists {
				must(list.Get(t.Context(), fits))(t)
			}
			if loads := c.db.queries.Load(); loads > 0 {
				t.Errorf("%s: %d loads of a value that fits", name, loads)
			}
		}
	})
}

func TestStrictReportsAValueThatIsBuiltFromAnUncacheableOne(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		reports := c.reports("reports", nil)
		for name, isLocal := range map[string]bool{"shared": false, "local": true} {
			pages := caches(c, name, func(i int) memo.Config[string, int] {
				return memo.Config[string, int]{Strict: true, Local: isLocal, Load: func(ctx context.Context, key string) (int, error) {
					if key == "" {
						memo.SetTTL(ctx, -1)
						return 0, nil
					}
					r, err := reports[i].Get(ctx, key)
					return r.Row, err
				}}
			})
			for i, page := range pages {
				must(page.Get(t.Context(), ""))(t) // the loader has asked for that
				for key := range obstacles {
					if _, err := page.Get(t.Context(), key); err == nil || !strings.Contains(err.Error(), "cannot cache") {
						t.Errorf("%s, %s, on member %d: %v", name, key, i, err)
					}
				}
			}
		}
	})
}
