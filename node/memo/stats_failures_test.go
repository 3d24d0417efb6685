package memo_test

import (
	"context"
	"errors"
	"maps"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

type failures = map[node.FailureCause]uint64

// wantGets checks the Gets of a group on the first node.
func (c *cluster) wantGets(group string, answered uint64, failed failures) {
	c.t.Helper()
	g, _ := c.nodes[0].Group(group)
	s := g.Stats()
	var sum uint64
	for _, n := range s.Gets {
		sum += n
	}
	if sum != answered || !maps.Equal(s.FailedGets, failed) {
		c.t.Errorf("%s has the Gets %v and the failed ones %v, want %d and %v", group, s.Gets, s.FailedGets, answered, failed)
	}
}

func TestFailedGetsBehindADeadlineAreNoHits(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		load := func(ctx context.Context, id int) (int, error) { return id, memo.Depend(ctx, "feed") }
		shared := caches(c, "shared", func(int) memo.Config[int, int] { return memo.Config[int, int]{Load: load} })[0]
		local := must(memo.New(c.tags[0], "local", memo.Config[int, int]{Load: load, Local: true}))(t)
		ids := sequence(0, 10)
		readAll := func() {
			for _, cache := range []*memo.Cache[int, int]{shared, local} {
				for _, id := range ids {
					cache.Get(t.Context(), id)
				}
				cache.GetMany(t.Context(), ids)
				cache.GetMany(t.Context(), ids)
			}
		}
		readAll()
		c.tags[0].Require("feed", time.Now())
		readAll()
		c.check(c.tags[0].Remove(t.Context(), "feed")) // so that the next Gets load their values
		readAll()
		c.wantGets("shared", 30, failures{node.FailureBehind: 60})
		c.wantGets("local", 30, failures{node.FailureBehind: 60})
	})
}

// They do not count undecodable values.
func TestFailedGetsCountBadKeysAndBypassedLoads(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		codec := node.JSON[int]()
		codec.Unmarshal = func([]byte) (int, error) { return 0, errors.New("undecodable") }
		cache := must(memo.New(c.tags[0], "rows", memo.Config[float64, int]{
			Codec: codec,
			Load: func(_ context.Context, key float64) (int, error) {
				if key < 0 {
					return 0, errors.New("boom")
				}
				return 1, nil
			},
		}))(t)
		readAll := func() {
			keys := []float64{1, -1, math.NaN()}
			for _, key := range keys {
				cache.Get(t.Context(), key)
			}
			cache.GetMany(t.Context(), keys)
		}
		readAll()
		readAll()
		c.wantGets("rows", 4, failures{node.FailureOrigin: 4, node.FailureOther: 4})
		c.tags[0].SetBypass(func(context.Context) bool { return true })
		readAll()
		c.wantGets("rows", 6, failures{node.FailureOrigin: 6, node.FailureOther: 6})
	})
}

func TestTagsAreLeftOutOfHitRatiosAndHotKeys(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		must(c.shop(defaults, defaults).rows[0].Get(t.Context(), 1))(t)
		rows, _ := c.nodes[0].Group("rows")
		c.check(rows.Set(t.Context(), "!0000000000000001!1", node.Value{Data: []byte("as shared during a deploy")}))
		c.wantGets(memo.TagsGroup, 0, nil)
		var listed []string
		for i, n := range c.nodes {
			if loads := c.statsOf(memo.TagsGroup)[i].OriginLoads; loads > 0 {
				t.Errorf("the tags have %d loads", loads)
			}
			hot, _ := hook.Of(n).MostRequested(10)
			for _, k := range hot {
				listed = append(listed, k.Group+" "+k.Key)
			}
			for _, k := range hook.Of(n).Largest(10) {
				listed = append(listed, k.Group+" "+k.Key)
			}
		}
		for _, key := range listed {
			if key != "rows 1" {
				t.Errorf("%q is listed", key)
			}
		}
		if len(listed) < 2 {
			t.Errorf("only %q are listed", listed)
		}
	})
}

func TestPurgeOfACacheIsLoggedOnce(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		c.check(c.shop(defaults, defaults).rows[0].Purge(t.Context()))
		sums, _ := c.nodes[0].Group("sums")
		c.check(sums.Purge(t.Context()))
		c.check(sums.RemovePrefix(t.Context(), "1"))
		synctest.Wait()
		for _, text := range []string{
			`"group":"rows","message":"group purge complete"`, `"group":"sums","message":"group purge complete"`, "prefix invalidation",
		} {
			if got := c.log.count(text); got != 1 {
				t.Errorf("the log has %s %d times", text, got)
			}
		}
	})
}
