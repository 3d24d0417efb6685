package memo_test

import (
	"context"
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/inspect"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

var replicated = node.GroupConfig{Replicas: 2}

// gets returns how many Gets of a group a node has answered.
func gets(n *node.Node, group string) (count uint64) {
	g, _ := n.Group(group)
	for from := range keystate.NumSources { // Stats leaves out the Gets of tags
		count += inspect.Of(g).Store.Meter.Gets(from)
	}
	return count
}

// requests returns how many requests all nodes have sent for some groups.
func (c *cluster) requests(groups ...string) (count uint64) {
	for _, n := range c.nodes {
		for _, name := range groups {
			g, _ := n.Group(name)
			for _, r := range g.Stats().PeerRequests {
				count += r.Count
			}
		}
	}
	return count
}

// owns reports whether a node owns a key of a group.
func (c *cluster) owns(i int, group, key string) bool {
	return c.nodes[0].Owners(group, key, 1)[0].Name == c.nodes[i].Self().Name
}

func (c *cluster) delay(d time.Duration) {
	c.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: d} })
}

func TestAHitReadsNoTagAndCountsOnce(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		s, key := c.shop(defaults, defaults), span{0, 500}
		for range 3 {
			s.wantPage(key, "500")
		}
		// The last pauses are longer than a lease, and the updates are of other rows.
		for i, pause := range []time.Duration{0, time.Millisecond, 100 * time.Millisecond, 5 * time.Second, time.Minute} {
			s.update(900+i, 2)
			time.Sleep(pause)
			tags, pages := gets(c.nodes[0], memo.TagsGroup), gets(c.nodes[0], "pages")
			must(s.pages[0].Get(t.Context(), key))(t)
			tags, pages = gets(c.nodes[0], memo.TagsGroup)-tags, gets(c.nodes[0], "pages")-pages
			if tags != 0 || pages != 1 {
				t.Errorf("after %v, a hit makes %d Gets of tags and %d of pages", pause, tags, pages)
			}
		}
	})
}

func TestFrequentHitsKeepTheirLeases(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		s, key := c.shop(defaults, defaults), span{0, 50}
		for range 3 {
			s.wantPage(key, "50")
		}
		c.delay(time.Millisecond)
		for i := range 1000 {
			time.Sleep(10 * time.Millisecond)
			began := time.Now()
			must(s.pages[0].Get(t.Context(), key))(t)
			if took := time.Since(began); took > 0 {
				t.Fatalf("hit %d has waited for %v", i, took)
			}
		}
	})
}

func TestAHitEndsWithTheLeaseOfATag(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		s, reader, id := c.shop(defaults, defaults), 1, 0
		if c.owns(reader, memo.TagsGroup, "cache rows") {
			reader++
		}
		for !c.owns(reader, "rows", fmt.Sprint(id)) {
			id++ // the reader owns the value, so only the lease of the cache's tag can end
		}
		for range 3 {
			must(s.rows[reader].Get(t.Context(), id))(t)
		}
		c.net.Cut(func(from, to netip.Addr) bool { return from == addressOf(reader) || to == addressOf(reader) })
		c.db.rows.Store(id, 2)
		c.check(s.rows[0].Purge(t.Context()))
		if got, err := s.rows[reader].Get(t.Context(), id); err == nil && got != 2 {
			t.Errorf("got %d after the lease", got)
		}
	})
}

func TestARemovalOfManyTagsEndsHits(t *testing.T) {
	for _, prefix := range []string{"", "key rows@"} {
		inCluster(t, replicated, func(t *testing.T, c *cluster) {
			s := c.shop(defaults, defaults)
			for range 3 {
				s.wantPage(span{0, 9}, "9")
			}
			c.db.rows.Store(1, 2)
			tags, _ := c.nodes[0].Group(memo.TagsGroup)
			if prefix == "" {
				c.check(tags.Purge(t.Context()))
			} else {
				c.check(tags.RemovePrefix(t.Context(), prefix))
			}
			s.wantPage(span{0, 9}, "10")
		})
	}
}

func TestAnUpdateCostsFewRequests(t *testing.T) {
	longUnderRace(t)
	inCluster(t, replicated, func(t *testing.T, c *cluster) {
		const rows, perPage = 300, 10
		s, groups := c.shop(defaults, defaults), []string{memo.TagsGroup, "rows", "sums", "pages"}
		pageOf := func(id int) span { return span{id / perPage * perPage, id/perPage*perPage + perPage} }
		for id := range rows {
			s.wantPage(pageOf(id), fmt.Sprint(perPage))
		}
		s.wantLoads(rows, rows/perPage, rows/perPage)
		time.Sleep(time.Second) // until the new tags have their replicas
		before := c.requests(groups...)
		for id := range rows {
			s.update(id, 2)
			s.wantPage(pageOf(id), fmt.Sprint(perPage+id%perPage+1))
		}
		s.wantLoads(rows, rows, rows)
		if each := float64(c.requests(groups...)-before) / rows; each > 8 {
			t.Errorf("%.1f requests for an update, want about 7, depending on the ring", each)
		}
	})
}

func TestColdKeysShareRequests(t *testing.T) {
	longUnderRace(t)
	inCluster(t, replicated, func(t *testing.T, c *cluster) {
		const perCall = 1000
		keys := testenv.Size(4000, 20_000)
		rows := caches(c, "rows", func(int) memo.Config[int, int] {
			return memo.Config[int, int]{LoadMany: func(_ context.Context, ids []int) (map[int]int, error) {
				found := make(map[int]int)
				for _, id := range ids {
					found[id] = id
				}
				return found, nil
			}}
		})
		c.delay(time.Millisecond)
		before := c.requests(memo.TagsGroup, "rows")
		for from := 0; from < keys; from += perCall {
			ids := make([]int, perCall)
			for i := range ids {
				ids[i] = from + i
			}
			if found := must(rows[0].GetMany(t.Context(), ids))(t); len(found) != perCall {
				t.Fatalf("found %d of %d", len(found), perCall)
			}
		}
		time.Sleep(time.Second)
		sent := c.requests(memo.TagsGroup, "rows") - before
		t.Logf("%d requests for %d keys", sent, keys)
		if want := uint64(4 * keys / perCall); sent > want {
			t.Errorf("%d requests, want %d at most", sent, want)
		}
	})
}

func TestTheTagOfAKeyGetsItsReplicaWhenItIsReadAgain(t *testing.T) {
	inCluster(t, replicated, func(t *testing.T, c *cluster) {
		rows, _ := c.shelf(memo.Config[int, int]{Load: c.db.row})
		ids := sequence(0, 100)
		for reads := 1; reads <= 2; reads++ {
			must(rows[0].GetMany(t.Context(), ids))(t)
			time.Sleep(time.Second)
			for _, id := range ids {
				if got := c.holdersOf("key rows@" + textOf(id)); got != reads {
					t.Fatalf("after %d reads, %d members hold the tag of row %d", reads, got, id)
				}
			}
		}
	})
}

// holdersOf counts the members that have a tag as its owner or replica.
func (c *cluster) holdersOf(tag string) (count int) {
	for _, holder := range c.nodes[0].Owners(memo.TagsGroup, tag, 2) {
		if held, ok := hook.Of(c.tagsAt(holder.Name)).Held(tag); ok && node.Source(held.From) == node.SourceLocal {
			count++
		}
	}
	return count
}

// The rows are cached before any list needs them, so their tags have no replicas at first.
func TestACrashCostsNoValueOfAnotherMember(t *testing.T) {
	for _, replicas := range []int{1, 2} {
		inCluster(t, replicated, func(t *testing.T, c *cluster) {
			s := c.shop(node.GroupConfig{Replicas: replicas}, node.GroupConfig{Replicas: 2})
			must(s.rows[2].GetMany(t.Context(), sequence(0, 60)))(t)
			for from := range 30 {
				must(s.sums[from%3].Get(t.Context(), span{from, from + 1}))(t)
			}
			s.wantLoads(60, 30, 0)
			lost := slices.DeleteFunc(sequence(0, 60), func(id int) bool { return replicas > 1 || !c.owns(2, "rows", textOf(id)) })
			time.Sleep(time.Second)
			c.check(c.nodes[2].Close())
			nodetest.WaitAgreed(t, c.nodes[:2]...)

			for from := range 30 {
				must(s.sums[1].Get(t.Context(), span{from, from + 1}))(t)
			}
			must(s.rows[1].GetMany(t.Context(), sequence(0, 60)))(t)
			s.wantLoads(int64(len(lost)), 0, 0)
		})
	}
}

func TestAnEarlierStampAtAReplicaCausesNoLoad(t *testing.T) {
	inCluster(t, replicated, func(t *testing.T, c *cluster) {
		s := c.shop(node.GroupConfig{TTL: time.Minute}, defaults)
		holders := c.nodes[0].Owners(memo.TagsGroup, "key rows@1", 2)
		replica := slices.IndexFunc(c.nodes, func(n *node.Node) bool { return n.Self().Name == holders[1].Name })
		for range 2 {
			for range 3 {
				must(s.rows[replica].Get(t.Context(), 1))(t)
			}
			s.wantLoads(1, 0, 0)
			time.Sleep(2 * time.Minute)
			inspect.Of(c.tagsAt(holders[0].Name)).Store.Raw.Remove("key rows@1") // as a sweep does
		}
	})
}

func TestALeaveKeepsTagsThatHaveNoReplica(t *testing.T) {
	inCluster(t, replicated, func(t *testing.T, c *cluster) {
		s := c.shop(defaults, defaults)
		must(s.rows[0].GetMany(t.Context(), sequence(0, 60)))(t)
		c.check(c.nodes[2].Leave(t.Context()))
		nodetest.WaitAgreed(t, c.nodes[:2]...)
		must(s.rows[1].GetMany(t.Context(), sequence(0, 60)))(t)
		s.wantLoads(60, 0, 0)
	})
}

func TestAColdGetCostsOneRequest(t *testing.T) {
	inCluster(t, replicated, func(t *testing.T, c *cluster) {
		const keys = 300
		rows := caches(c, "rows", func(int) memo.Config[int, int] { return memo.Config[int, int]{Load: c.db.row, Version: "2"} })
		before := c.requests(memo.TagsGroup, "rows@2")
		for id := range keys {
			must(rows[0].Get(t.Context(), id))(t)
		}
		time.Sleep(time.Second)
		if sent := c.requests(memo.TagsGroup, "rows@2") - before; sent > keys {
			t.Errorf("%d requests for %d keys, a third of which are local", sent, keys)
		}
	})
}

func (c *cluster) tagsAt(name string) *node.Group {
	for _, n := range c.nodes {
		if g, ok := n.Group(memo.TagsGroup); ok && n.Self().Name == name {
			return g
		}
	}
	c.t.Fatalf("no node is called %s", name)
	return nil
}

// This needs real threads: watches must begin while the stores change.
func TestNoHitFollowsARemovalOnRealThreads(t *testing.T) {
	var db atomic.Int64
	var rows []*memo.Cache[int, int64]
	for _, n := range nodetest.Start(t, 3) {
		tags := must(memo.NewTags(n, replicated))(t)
		rows = append(rows, must(memo.New(tags, "rows", memo.Config[int, int64]{
			Load: func(context.Context, int) (int64, error) { return db.Load(), nil },
		}))(t))
	}
	ctx, stop := context.WithTimeout(t.Context(), time.Second)
	var removed atomic.Int64
	var readers sync.WaitGroup
	defer readers.Wait()
	defer stop()
	for _, r := range rows {
		readers.Go(func() {
			for ctx.Err() == nil {
				want := removed.Load()
				if got, err := r.Get(t.Context(), 1); err == nil && got < want {
					t.Errorf("got %d after update %d", got, want)
					stop()
				}
				runtime.Gosched()
			}
		})
	}
	for i := 0; ctx.Err() == nil; i++ {
		update := db.Add(1)
		must(0, rows[i%len(rows)].Remove(t.Context(), 1))(t)
		removed.Store(update)
	}
}

func TestTagsWithATTLCauseAWarning(t *testing.T) {
	inCluster(t, node.GroupConfig{TTL: time.Hour}, func(t *testing.T, c *cluster) {
		if !c.log.has("the tags group has a TTL") {
			t.Error("there is no warning")
		}
	})
}

func TestWatchedHitsKeepTheirValueInAFullCache(t *testing.T) {
	var loads atomic.Int64
	rows := must(memo.New(alone(t), "rows", memo.Config[int, string]{
		GroupConfig: node.GroupConfig{MaxBytes: 1 << 20},
		Load: func(context.Context, int) (string, error) {
			loads.Add(1)
			return strings.Repeat("v", 10<<10), nil
		},
	}))(t)
	const cold = 1000 // ten times what fits
	for id := range cold {
		must(rows.Get(t.Context(), -1))(t)
		must(rows.Get(t.Context(), id))(t)
	}
	if got := loads.Load(); got != cold+1 {
		t.Errorf("%d loads, want %d", got, cold+1)
	}
}

func TestWatchedHitsAreRefreshedAhead(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		s := c.shop(node.GroupConfig{TTL: 10 * time.Second}, defaults)
		for _, rows := range s.rows {
			must(rows.Get(t.Context(), 1))(t)
		}
		c.db.delay.Store(int64(100 * time.Millisecond))
		for i := range 2500 {
			time.Sleep(10 * time.Millisecond)
			began := time.Now()
			must(s.rows[i%3].Get(t.Context(), 1))(t)
			if took := time.Since(began); took >= 50*time.Millisecond {
				t.Fatalf("Get %d has waited %v for a load", i, took)
			}
		}
		s.wantLoads(3, 0, 0)
	})
}
