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

// The last member has a wrong password. Its rows are Local in one case, so that only the lists that
// it owns can be loaded elsewhere.
func TestDatabaseFailureOnOneMemberSparesOthers(t *testing.T) {
	for _, isLocal := range testenv.First(1, []bool{false, true}) {
		inCluster(t, node.GroupConfig{Replicas: 2}, func(t *testing.T, c *cluster) {
			const broken, rowsOfList = 2, 20
			rows := caches(c, "rows", func(i int) memo.Config[int, int] {
				return memo.Config[int, int]{Local: isLocal, Load: func(ctx context.Context, id int) (int, error) {
					if i == broken {
						return 0, errors.New("the database refuses this password")
					}
					memo.SetTTL(ctx, 5*time.Second)
					return c.db.row(ctx, id)
				}}
			})
			lists := caches(c, "lists", func(i int) memo.Config[int, int] {
				return memo.Config[int, int]{Load: func(ctx context.Context, first int) (sum int, err error) {
					found, err := rows[i].GetMany(ctx, sequence(first, rowsOfList))
					for _, n := range found {
						sum += n
					}
					return sum, err
				}}
			})
			wantSums := func(want func(first int) int) {
				t.Helper()
				for first := 500; first < 900; first += rowsOfList {
					if got, err := lists[first/rowsOfList%broken].Get(t.Context(), first); got != want(first) || err != nil {
						t.Errorf("the list from %d has the sum %d, %v, want %d", first, got, err, want(first))
					}
				}
			}
			for first := range 30 {
				_, _ = lists[0].Get(t.Context(), first*10)
				time.Sleep(20 * time.Millisecond)
			}
			wantSums(func(int) int { return rowsOfList })

			for first := 500; first < 900; first += rowsOfList {
				c.db.rows.Store(first, first)
				c.check(rows[0].Remove(t.Context(), first))
			}
			wantSums(func(first int) int { return first + rowsOfList - 1 })

			for first := 500; first < 900; first += rowsOfList {
				c.db.rows.Delete(first)
			}
			time.Sleep(6 * time.Second)
			wantSums(func(int) int { return rowsOfList })
		})
	}
}
