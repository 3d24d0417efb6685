package memo_test

import (
	"context"
	"errors"
	"maps"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

type txKey struct{}

func inTx(ctx context.Context) bool { return ctx.Value(txKey{}) != nil }

func beginTx(ctx context.Context) context.Context { return context.WithValue(ctx, txKey{}, true) }

func (c *cluster) bypassTransactions() {
	for _, tags := range c.tags {
		tags.SetBypass(inTx)
	}
}

func TestATransactionSeesItsOwnRowsAndSharesNone(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		c.bypassTransactions()
		rows := caches(c, "rows", func(int) memo.Config[int, bool] {
			return memo.Config[int, bool]{Load: func(ctx context.Context, _ int) (bool, error) {
				return inTx(ctx), memo.Depend(ctx, "rows")
			}}
		})
		for id := range 30 {
			for range 2 { // before and after the committed row is cached
				if !must(rows[0].Get(beginTx(t.Context()), id))(t) {
					t.Fatalf("the transaction does not see its row %d", id)
				}
				for i, cache := range rows {
					if must(cache.Get(t.Context(), id))(t) {
						t.Fatalf("member %d has the uncommitted row %d", i, id)
					}
				}
			}
		}
		c.wantMisses("rows", map[node.MissCause]uint64{node.MissBypass: 60, node.MissFirstUse: 30})
	})
}

func TestABypassingGetManyFindsAndFailsLikeACachedOne(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		c.bypassTransactions()
		rows := caches(c, "rows", func(int) memo.Config[int, int] {
			return memo.Config[int, int]{
				GroupConfig: node.GroupConfig{MaxLoadKeys: 2},
				LoadMany: func(_ context.Context, ids []int) (map[int]int, error) {
					if len(ids) > 2 {
						t.Errorf("a call has the keys %v", ids)
					}
					found := make(map[int]int)
					for _, id := range ids {
						switch id {
						case 0:
							return found, node.ErrNotFound
						case 9:
							return nil, errDown
						}
						found[id] = -id
					}
					return found, nil
				},
			}
		})[0]
		tx := beginTx(t.Context())
		got, err := rows.GetMany(tx, []int{0, 1, 2, 2, 3, 9})
		if want := map[int]int{1: -1, 2: -2, 3: -3}; !maps.Equal(got, want) || !errors.Is(err, errDown) {
			t.Errorf("got %v, %v, want %v and the error of key 9", got, err, want)
		}
		if _, err := rows.Get(tx, 0); !errors.Is(err, node.ErrNotFound) {
			t.Errorf("a missing key: got %v", err)
		}
		c.check(rows.Close())
		if _, err := rows.Get(tx, 1); !errors.Is(err, node.ErrClosed) {
			t.Errorf("a closed cache: got %v", err)
		}
	})
}

func TestAValueWhosePartBypassesTheCacheIsNotCached(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		c.bypassTransactions()
		s := c.shop(defaults, defaults)
		doubles := caches(c, "doubles", func(i int) memo.Config[int, int] {
			return memo.Config[int, int]{Load: func(ctx context.Context, id int) (int, error) {
				row, err := s.rows[i].Get(beginTx(ctx), id)
				return 2 * row, err
			}}
		})
		for value := range 6 {
			s.update(1, value)
			if got := must(doubles[value%3].Get(t.Context(), 1))(t); got != 2*value {
				t.Errorf("got %d for the row %d", got, value)
			}
		}
		if queries := c.db.queries.Load(); queries > 12 || !c.log.has("bypassed the cache") {
			t.Errorf("6 Gets have made %d queries, want two each and a warning", queries)
		}
	})
}
