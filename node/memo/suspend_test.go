package memo_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/uptime"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

func TestATTLIncludesASuspend(t *testing.T) {
	const ttl = 5 * time.Second
	for name, isLocal := range map[string]bool{"shared": false, "local": true} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, defaults, func(t *testing.T, c *cluster) {
				var loads atomic.Int64
				rows := caches(c, "rows", func(int) memo.Config[int, int] {
					return memo.Config[int, int]{
						GroupConfig: node.GroupConfig{TTL: ttl}, Local: isLocal,
						Load: func(context.Context, int) (int, error) { return int(loads.Add(1)), nil },
					}
				})
				pages := caches(c, "pages", func(i int) memo.Config[int, int] {
					return memo.Config[int, int]{Local: isLocal, Load: rows[i].Get}
				})
				want := func(load int) {
					t.Helper()
					for range 3 { // the later Gets are hits
						row, page := must(rows[0].Get(t.Context(), 1))(t), must(pages[0].Get(t.Context(), 1))(t)
						if row != load || page != load {
							t.Fatalf("got the row of load %d and the page of load %d, want %d", row, page, load)
						}
					}
				}
				want(1)
				uptime.SimulateSuspend(ttl / 10)
				want(1)
				uptime.SimulateSuspend(time.Hour)
				want(2)
				time.Sleep(ttl) // an earlier suspend does not extend what a page inherits
				want(3)
			})
		})
	}
}

func TestADeadlineCountsOnlyLaterSuspends(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		rows := must(memo.New(c.tags[0], "rows", memo.Config[int, int]{Load: func(ctx context.Context, id int) (int, error) {
			return id, memo.Depend(ctx, "feed")
		}}))(t)
		uptime.SimulateSuspend(time.Hour)
		c.tags[0].Require("feed", time.Now().Add(time.Minute))
		must(rows.Get(t.Context(), 1))(t)
		uptime.SimulateSuspend(time.Hour)
		if _, err := rows.Get(t.Context(), 1); !errors.Is(err, memo.ErrBehind) {
			t.Errorf("got %v", err)
		}
	})
}
