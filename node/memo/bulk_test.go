package memo_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

// versioned makes a cache in which each value is the version at the time of its load.
func versioned(c *cluster, name string, group node.GroupConfig, version, loads *atomic.Int64) []*memo.Cache[int, int64] {
	return caches(c, name, func(int) memo.Config[int, int64] {
		return memo.Config[int, int64]{GroupConfig: group, LoadMany: func(_ context.Context, ids []int) (map[int]int64, error) {
			loads.Add(int64(len(ids)))
			found := make(map[int]int64)
			for _, id := range ids {
				found[id] = version.Load()
			}
			return found, nil
		}}
	})
}

func (c *cluster) requestsOf(group string) (requests uint64) {
	for _, s := range c.statsOf(group) {
		for _, r := range s.PeerRequests {
			requests += r.Count
		}
	}
	return requests
}

func TestABulkRemovalTakesFewRequestsAndSparesOtherCaches(t *testing.T) {
	inCluster(t, node.GroupConfig{Replicas: 2}, func(t *testing.T, c *cluster) {
		var version, loads, otherLoads atomic.Int64
		rows, others := versioned(c, "rows", defaults, &version, &loads), versioned(c, "rows2", defaults, &version, &otherLoads)
		watched := sequence(119_000, 1000)
		must(rows[1].GetMany(t.Context(), watched))(t)
		must(others[1].GetMany(t.Context(), watched))(t)
		time.Sleep(time.Second)
		version.Store(1)
		before := c.requestsOf(memo.TagsGroup)
		c.check(rows[0].Remove(t.Context(), sequence(0, 120_000)...))
		if requests := c.requestsOf(memo.TagsGroup) - before; requests > 50 {
			t.Errorf("the removal took %d requests", requests)
		}
		for id, got := range must(rows[1].GetMany(t.Context(), watched))(t) {
			if got != 1 {
				t.Fatalf("row %d is stale", id)
			}
		}
		if must(others[1].GetMany(t.Context(), watched))(t); otherLoads.Load() != 1000 {
			t.Errorf("the other cache has loaded %d values", otherLoads.Load())
		}
	})
}

func TestNestedBatchesTakeLinearMemory(t *testing.T) {
	testenv.Long(t)
	const keys = 2000
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		var version, loads, calls, cardLoads atomic.Int64
		rows := versioned(c, "rows", defaults, &version, &loads)
		cards := caches(c, "cards", func(i int) memo.Config[int, int64] {
			return memo.Config[int, int64]{LoadMany: func(ctx context.Context, ids []int) (map[int]int64, error) {
				calls.Add(1)
				cardLoads.Add(int64(len(ids)))
				return rows[i].GetMany(ctx, ids)
			}}
		})[0]
		must(cards.GetMany(t.Context(), sequence(0, keys)))(t)
		var bytes int64
		for _, s := range c.statsOf("cards") {
			bytes += s.Owned.Bytes
		}
		if bytes > 1000*keys || calls.Load() > keys/20 {
			t.Errorf("%d cards take %d bytes and %d calls", keys, bytes, calls.Load())
		}
		cardLoads.Store(0)
		must(cards.GetMany(t.Context(), sequence(keys, keys)))(t)
		version.Store(1)
		c.check(rows[0].Remove(t.Context(), 7))
		if got := must(cards.GetMany(t.Context(), sequence(0, keys)))(t)[7]; got != 1 || cardLoads.Load() > keys+32 {
			t.Errorf("the card has version %d, after %d loads of %d new cards and one changed row", got, cardLoads.Load(), keys)
		}
	})
}

func TestSweepsKeepTheTagsOfLocalValues(t *testing.T) {
	testenv.Long(t)
	inCluster(t, node.GroupConfig{MaxBytes: 256 << 10, Replicas: 2}, func(t *testing.T, c *cluster) {
		var version, loads atomic.Int64
		rows := c.localRows(defaults)
		quotes := versioned(c, "quotes", node.GroupConfig{MaxBytes: 32 << 10}, &version, &loads)
		must(rows.GetMany(t.Context(), sequence(0, 200)))(t)
		for batch := range 80 {
			must(quotes[batch%3].GetMany(t.Context(), sequence(100*batch, 100)))(t)
			time.Sleep(50 * time.Millisecond)
		}
		must(rows.GetMany(t.Context(), sequence(0, 200)))(t)
		if got := c.db.queries.Load(); got != 200 {
			t.Errorf("200 rows were loaded %d times", got)
		}
	})
}

func TestUnusedTagsDoNotEvictThoseInUse(t *testing.T) {
	testenv.Long(t)
	for name, quotesGroup := range map[string]node.GroupConfig{
		"expired": {TTL: 200 * time.Millisecond},
		"evicted": {MaxBytes: 32 << 10},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, node.GroupConfig{MaxBytes: 256 << 10, Replicas: 2}, func(t *testing.T, c *cluster) {
				var version, loads, quoteLoads atomic.Int64
				catalog, quotes := versioned(c, "catalog", defaults, &version, &loads), versioned(c, "quotes", quotesGroup, &version, &quoteLoads)
				must(catalog[0].GetMany(t.Context(), sequence(0, 500)))(t)
				for batch := range 150 {
					for i := range 4 {
						must(quotes[i%3].GetMany(t.Context(), sequence(100*batch, 100)))(t)
					}
					time.Sleep(50 * time.Millisecond)
				}
				if must(catalog[0].GetMany(t.Context(), sequence(0, 500)))(t); loads.Load() != 500 {
					t.Errorf("500 products were loaded %d times", loads.Load())
				}
			})
		})
	}
}
