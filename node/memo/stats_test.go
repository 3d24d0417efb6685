package memo_test

import (
	"context"
	"maps"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/inspect"
	"github.com/p2pcache/p2pcache/node/memo"
)

// statsOf returns the statistics of a group on each node.
func (c *cluster) statsOf(name string) (all []node.GroupStats) {
	for _, n := range c.nodes {
		g, _ := n.Group(name)
		all = append(all, g.Stats())
	}
	return all
}

// wantMisses checks the misses of all nodes, and that all other Gets count as hits.
func (c *cluster) wantMisses(name string, want map[node.MissCause]uint64) {
	c.t.Helper()
	got := make(map[node.MissCause]uint64)
	var byCause, bySource uint64
	for _, s := range c.statsOf(name) {
		for cause, n := range s.Misses {
			got[cause] += n
			byCause += n
		}
		bySource += s.Gets[node.SourceOrigin] + s.PeerLoads + s.FailedGets[node.FailureOrigin]
	}
	maps.DeleteFunc(got, func(_ node.MissCause, n uint64) bool { return n == 0 })
	if !maps.Equal(got, want) || byCause != bySource {
		c.t.Errorf("the misses are %v, want %v; by their sources, there are %d", got, want, bySource)
	}
}

// evict drops a key from the stores of all nodes.
func (c *cluster) evict(group, key string) {
	for _, n := range c.nodes {
		g, _ := n.Group(group)
		inspect.Of(g).Store.Raw.Remove(key)
	}
}

func TestEachGetCountsOnceAndEachMissHasItsCause(t *testing.T) {
	const keys = 30
	readers := map[string]func(context.Context, *memo.Cache[int, int], []int){
		"Get": func(ctx context.Context, rows *memo.Cache[int, int], ids []int) {
			for _, id := range ids {
				_, _ = rows.Get(ctx, id)
			}
		},
		"GetMany": func(ctx context.Context, rows *memo.Cache[int, int], ids []int) { _, _ = rows.GetMany(ctx, ids) },
	}
	for name, read := range readers {
		t.Run(name, func(t *testing.T) {
			inCluster(t, defaults, func(t *testing.T, c *cluster) {
				rows := c.shop(node.GroupConfig{TTL: time.Minute}, defaults).rows
				want := make(map[node.MissCause]uint64)
				wantCause := func(cause node.MissCause, ids []int) {
					t.Helper()
					read(t.Context(), rows[0], ids)
					want[cause] += keys
					c.wantMisses("rows", want)
				}
				ids := sequence(0, keys)
				wantCause(node.MissFirstUse, ids)
				read(t.Context(), rows[0], ids)
				for _, id := range ids {
					c.evict("rows", textOf(id))
				}
				wantCause(node.MissEviction, ids)
				c.check(rows[1].Remove(t.Context(), ids...))
				wantCause(node.MissInvalidation, ids)
				group, _ := c.nodes[1].Group("rows")
				c.check(group.Purge(t.Context()))
				wantCause(node.MissInvalidation, ids)
				c.evict(memo.TagsGroup, "cache rows")
				wantCause(node.MissLostTag, ids)
				time.Sleep(time.Minute)
				wantCause(node.MissExpiry, ids)
				wantCause(node.MissUncached, sequence(missingFrom, keys))
				c.db.isDown.Store(true)
				wantCause(node.MissError, sequence(keys, keys))
				var gets uint64
				for _, n := range c.statsOf("rows")[0].Gets {
					gets += n
				}
				if gets != 8*keys { // the last ones have failed
					t.Errorf("%d Gets were counted, want %d", gets, 8*keys)
				}
			})
		})
	}
}

func TestAMemberThatHasNotSeenAValueEstimatesTheCause(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		rows := c.shop(node.GroupConfig{TTL: time.Minute}, defaults).rows
		must(rows[0].Get(t.Context(), 1))(t)
		c.evict("rows", "1")
		must(rows[1].Get(t.Context(), 1))(t)
		time.Sleep(time.Minute)
		must(rows[2].Get(t.Context(), 1))(t)
		c.wantMisses("rows", map[node.MissCause]uint64{node.MissFirstUse: 1, node.MissEviction: 1, node.MissExpiry: 1})
	})
}
