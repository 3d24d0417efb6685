package integration_test

import (
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// cutOff starts three members, and returns the first one once it has lost its quorum.
func (c *site) cutOff() *resident {
	r := c.cluster(3)[0]
	c.isolate(r)
	waitFor(c.t, "it has no quorum", func() bool { return r.Stats().NoQuorum })
	return r
}

func TestReadingThroughCachesNothingAndKeepsWithinMaxLoads(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		r := c.cutOff()
		c.peak.Store(0)
		for number := range int64(2) {
			c.number.Store(number + 1)
			inParallel(c.keys, func(key string) { wantGet(t, r.rows, key, strconv.FormatInt(number+1, 10)) })
		}
		c.number.Store(3)
		values, err := r.rows.GetMany(t.Context(), c.keys)
		for _, key := range c.keys {
			if values[key].String() != "3" {
				t.Fatalf("GetMany has %q for %s, and returns %v", values[key], key, err)
			}
		}
		if peak := c.peak.Load(); peak > siteMaxLoads {
			t.Errorf("%d loads at a time, want at most %d", peak, siteMaxLoads)
		}
	})
}

// The majority may have acknowledged an invalidation since the load began.
func TestReadingThroughSharesNoLoadWithALaterCaller(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		r := c.cutOff()
		before := c.loads.Load()
		key := c.keys[0]
		var first sync.WaitGroup
		first.Go(func() { wantGet(t, r.rows, key, "0") })
		defer first.Wait()
		time.Sleep(time.Millisecond)
		c.number.Store(1)
		inParallel([]bool{false, false, true, true}, func(many bool) {
			if !many {
				wantGet(t, r.rows, key, "1")
			} else if values, err := r.rows.GetMany(t.Context(), []string{key}); values[key].String() != "1" {
				t.Errorf("GetMany = %q, %v", values, err)
			}
		})
		if loads := c.loads.Load() - before; loads != 2 {
			t.Errorf("%d loads, want the later callers to share one", loads)
		}
	})
}

func TestGetsWithoutAnOriginFailWithoutAQuorum(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		r, ctx := c.cutOff(), t.Context()
		unreplicated := newGroup(t, r.Node, "unreplicated", node.GroupConfig{})
		for _, g := range []*node.Group{r.sessions, unreplicated} {
			for _, key := range c.keys {
				wantNoQuorum(t, "Get", second(g.Get(ctx, key)))
				wantNoQuorum(t, "GetItem", second(g.GetItem(ctx, key)))
				wantNoQuorum(t, "Typed.Get", second(node.NewTyped(g, node.JSON[int]()).Get(ctx, key)))
			}
			wantNoQuorum(t, "GetMany", second(g.GetMany(ctx, c.keys)))
		}
	})
}

// The others exclude a member that they cannot reach, but it can still ask them.
func TestMemberOutsideTheViewGetsKeysFromTheirOwners(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stopped := s.fixedPeers(3)
		o, keys := numbered(), testKeys(20)
		rows := nodetest.Group(t, nodes, "rows", node.GroupConfig{Load: o.load})
		sessions := nodetest.Group(t, nodes, "sessions", node.GroupConfig{})
		stopped.stop()
		waitFor(t, "it is excluded", func() bool { return len(nodes[0].Owners("rows", "Tom", 3)) == 2 })
		time.Sleep(5 * time.Second)
		for _, value := range []string{"old", "new"} {
			mustSetAll(t, sessions[0], keys, value)
			mustGetAll(t, sessions[2], keys, value)
		}
		for _, want := range []string{"1", "2"} {
			mustRemove(t, rows[0], "Tom")
			for _, g := range []*node.Group{rows[2], rows[2], rows[0]} {
				mustGet(t, g, "Tom", want)
			}
		}
	})
}
