package memo_test

import (
	"context"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

func TestMembersOfOneTypeShareTheirLoads(t *testing.T) {
	const keys = 30
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		group, ids := node.GroupConfig{TTL: time.Minute}, sequence(0, keys)
		newWide := func(i int) *memo.Cache[int, string] {
			return must(memo.New(c.tags[i], "rows", memo.Config[int, string]{
				GroupConfig: group,
				Load: func(ctx context.Context, id int) (string, error) {
					n, err := c.db.row(ctx, id)
					return textOf(n), err
				},
			}))(t)
		}
		old := must(memo.New(c.tags[0], "rows", ints{GroupConfig: group, Load: c.db.row}))(t)
		wide := []*memo.Cache[int, string]{newWide(1), newWide(2)}
		time.Sleep(5 * time.Second)
		readAll := func(want int, mostLoads int64) {
			t.Helper()
			for _, id := range ids {
				if old != nil && must(old.Get(t.Context(), id))(t) != want {
					t.Errorf("the old member lacks value %d of row %d", want, id)
				}
			}
			for _, cache := range wide {
				for id, got := range must(cache.GetMany(t.Context(), ids))(t) {
					if got != textOf(want) {
						t.Errorf("row %d is %q, want %d", id, got, want)
					}
				}
			}
			if got := c.db.queries.Swap(0); got > mostLoads {
				t.Errorf("%d loads for value %d, want at most %d", got, want, mostLoads)
			}
		}
		readAll(1, 2*keys)
		time.Sleep(30 * time.Second)
		readAll(1, 0)

		for _, id := range ids {
			c.db.rows.Store(id, 2)
		}
		c.check(old.Remove(t.Context(), ids...))
		readAll(2, 2*keys)
		for i, s := range c.statsOf("rows") {
			if s.OriginErrors > 0 {
				t.Errorf("member %d counts %d errors of the origin", i, s.OriginErrors)
			}
		}

		c.check(old.Close())
		old = nil
		wide = append(wide, newWide(0))
		time.Sleep(2 * time.Minute)
		readAll(2, keys)
	})
}

func TestMembersMayDifferInLocal(t *testing.T) {
	const keys = 30
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		rows := caches(c, "rows", func(i int) ints { return ints{Local: i == 0, Load: c.db.row} })
		ids := sequence(0, keys)
		for value, remover := range rows {
			for _, id := range ids {
				c.db.rows.Store(id, value)
			}
			c.check(remover.Remove(t.Context(), ids...))
			for _, cache := range rows {
				for id, got := range must(cache.GetMany(t.Context(), ids))(t) {
					if got != value {
						t.Errorf("row %d is %d, want %d", id, got, value)
					}
				}
			}
			if got := c.db.queries.Swap(0); got != 2*keys {
				t.Errorf("%d loads of %d keys, want one on the Local member and one for the others", got, keys)
			}
		}
		if s := c.statsOf("rows")[0]; s.Served != 0 || s.Owned.Entries != keys {
			t.Errorf("the Local member has served %d Gets of others, and holds %d entries", s.Served, s.Owned.Entries)
		}
	})
}

func TestCachesCreatedAfterStartSurviveDeploy(t *testing.T) {
	tagsConfig, ids := node.GroupConfig{Replicas: 2}, sequence(0, 200)
	for _, setUp := range testenv.First(2, []time.Duration{0, time.Second, 10 * time.Millisecond, 40 * time.Second}) {
		inCluster(t, tagsConfig, func(t *testing.T, c *cluster) {
			config := memo.Config[int, int]{Load: c.db.row}
			rows := caches(c, "rows", func(int) memo.Config[int, int] { return config })
			c.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: time.Millisecond} })
			must(rows[0].GetMany(t.Context(), ids))(t)
			for i, old := range c.nodes {
				cfg := node.Config{Seeds: []string{old.Self().GossipAddr}}
				c.configure(len(c.nodes)+i, &cfg)
				n := must(node.Start(t.Context(), cfg))(t)
				defer n.Close()
				must(rows[i].GetMany(t.Context(), ids))(t)
				time.Sleep(setUp)
				tags := must(memo.NewTags(n, tagsConfig))(t)
				time.Sleep(setUp)
				rows[i] = must(memo.New(tags, "rows", config))(t)
				must(rows[i].GetMany(t.Context(), ids[:100]))(t)
				c.check(old.Leave(t.Context()))
			}
			must(rows[0].GetMany(t.Context(), ids))(t)
			if loads := c.db.queries.Load(); loads != int64(len(ids)) {
				t.Errorf("with %v between the steps: %d loads of %d rows", setUp, loads, len(ids))
			}
		})
	}
}
