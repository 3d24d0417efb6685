package memo_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/memo"
)

// lateRows are rows whose loaders call Depend after the query. between runs once, before that.
type lateRows struct {
	caches  []*memo.Cache[int, int]
	between func()
}

func rowTag(id int) string { return fmt.Sprint("row/", id) }

func (c *cluster) lateRows() *lateRows {
	r := new(lateRows)
	r.caches = caches(c, "rows", func(int) memo.Config[int, int] {
		return memo.Config[int, int]{Load: func(ctx context.Context, id int) (int, error) {
			row, err := c.db.row(ctx, id)
			if between := r.between; between != nil {
				r.between = nil
				between()
			}
			if err != nil {
				return 0, err
			}
			return row, memo.DependEach(ctx, map[string][]string{textOf(id): {rowTag(id)}})
		}}
	})
	c.delay(time.Millisecond)
	return r
}

// The ids vary the owners of the value and of its tag. Odd ones have had a value before.
func TestALateDependCoversEarlierReads(t *testing.T) {
	for name, invalidate := range map[string]func(c *cluster, id int) error{
		"a tag": func(c *cluster, id int) error { return c.tags[id%3].Remove(c.t.Context(), rowTag(id)) },
		"a prefix": func(c *cluster, id int) error {
			tags, _ := c.nodes[id%3].Group(memo.TagsGroup)
			return tags.RemovePrefix(c.t.Context(), "tag row/")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, replicated, func(t *testing.T, c *cluster) {
				r := c.lateRows()
				for id := range 24 {
					if id%2 == 1 {
						must(r.caches[0].Get(t.Context(), id))(t)
						c.check(r.caches[0].Remove(t.Context(), id))
					}
					r.between = func() {
						c.db.rows.Store(id, 2)
						if err := invalidate(c, id); err != nil {
							t.Error(err)
						}
					}
					must(r.caches[0].Get(t.Context(), id))(t)
					for i, rows := range r.caches {
						if got := must(rows.Get(t.Context(), id))(t); got != 2 {
							t.Errorf("member %d has row %d from before the invalidation", i, id)
						}
					}
				}
			})
		})
	}
}

// Depend is called in each phase of the invalidation.
func TestALateDependCoversAnInvalidationThatIsUnderWay(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		r, id := c.lateRows(), 0
		c.delay(10 * time.Millisecond)
		tags, _ := c.nodes[0].Group(memo.TagsGroup)
		for wait := time.Millisecond; wait < 50*time.Millisecond; wait += 3 * time.Millisecond {
			for id++; !c.owns(1, "rows", textOf(id)) || !c.owns(1, memo.TagsGroup, "tag "+rowTag(id)); {
				id++
			}
			removed := make(chan error)
			r.between = func() {
				c.db.rows.Store(id, 2)
				go func() { removed <- tags.RemovePrefix(t.Context(), "tag row/") }()
				time.Sleep(wait)
			}
			must(r.caches[1].Get(t.Context(), id))(t)
			c.check(<-removed)
			if got := must(r.caches[1].Get(t.Context(), id))(t); got != 2 {
				t.Errorf("with Depend after %v, the row is from before the invalidation", wait)
			}
			time.Sleep(time.Second)
		}
	})
}

func TestALateDependDistrustsATagWhoseOwnerHasLeft(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		r, id := c.lateRows(), 0
		for !c.owns(0, "rows", textOf(id)) || !c.owns(2, memo.TagsGroup, "tag "+rowTag(id)) {
			id++
		}
		r.between = func() {
			c.db.rows.Store(id, 2)
			if err := c.tags[1].Remove(t.Context(), rowTag(id)); err != nil {
				t.Error(err)
			}
			if err := c.tags[2].Leave(); err != nil {
				t.Error(err)
			}
		}
		must(r.caches[0].Get(t.Context(), id))(t)
		if got := must(r.caches[0].Get(t.Context(), id))(t); got != 2 {
			t.Error("the row is from before the invalidation")
		}
	})
}

func TestALateDependCostsNoQuery(t *testing.T) {
	inCluster(t, replicated, func(t *testing.T, c *cluster) {
		const rows = 24
		r := c.lateRows()
		for round := range 3 {
			for id := range rows {
				c.check(c.tags[id%3].Remove(t.Context(), rowTag(id)))
				for i := range 2 * len(r.caches) {
					must(r.caches[i%3].Get(t.Context(), id))(t)
				}
			}
			if got := c.db.queries.Swap(0); got != rows {
				t.Errorf("round %d: %d queries for %d rows", round, got, rows)
			}
		}
	})
}
