package memo_test

import (
	"context"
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
			isOwner := func(i int) bool { return c.nodes[i].Owners(key, key, 1)[0] == c.nodes[i].Self() }
			for i, reports := range c.reports(key, isOwner) {
				if _, err := reports.Get(t.Context(), key); (err != nil) != isOwner(i) {
					t.Errorf("%s, on member %d: %v", key, i, err)
				}
			}
		}
	})
}
