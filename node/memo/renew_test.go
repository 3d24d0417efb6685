package memo_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

func TestPagesAreFreshUnderConstantUpdates(t *testing.T) {
	brief := node.GroupConfig{TTL: 30 * time.Millisecond, StaleFor: time.Second}
	for _, cfg := range testenv.First(2, []node.GroupConfig{{}, brief, {Replicas: 2}, {HotTTL: -1}}) {
		inCluster(t, node.GroupConfig{Replicas: 2}, func(t *testing.T, c *cluster) {
			s := c.shop(cfg, cfg)
			c.db.delay.Store(int64(5 * time.Millisecond))
			c.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: time.Millisecond} })
			var finished, gets atomic.Int64
			var callers sync.WaitGroup
			updates := int64(testenv.Size(20, 100))
			for i := range 12 {
				callers.Go(func() {
					for least := finished.Load(); least < updates; least = finished.Load() {
						page, err := s.pages[i%3].Get(t.Context(), span{0, 3})
						if sum, _ := strconv.ParseInt(page, 10, 64); err != nil || sum < least+2 {
							t.Errorf("%+v: got %q, %v after update %d", cfg, page, err, least)
							return
						}
						gets.Add(1)
						time.Sleep(time.Millisecond)
					}
				})
			}
			for n := range int(updates) {
				s.update(1, n+1)
				finished.Add(1)
				time.Sleep(time.Duration(n%20) * time.Millisecond)
			}
			callers.Wait()
			if gets.Load() < updates || s.pageLoads.Load() > 3*updates {
				t.Errorf("%+v: %d Gets have caused %d loads", cfg, gets.Load(), s.pageLoads.Load())
			}
		})
	}
}

func TestRefreshOlderThanRemovalIsNotServed(t *testing.T) {
	inCluster(t, defaults, func(_ *testing.T, c *cluster) {
		s := c.shop(node.GroupConfig{TTL: time.Minute, StaleFor: time.Hour}, defaults)
		s.wantPage(span{0, 1}, "1")
		time.Sleep(2 * time.Minute)
		c.db.delay.Store(int64(time.Second))
		s.wantPage(span{0, 1}, "1") // of the stale row
		time.Sleep(time.Second / 2)
		s.update(0, 2)
		s.wantPage(span{0, 1}, "2")
		time.Sleep(time.Second)
		s.wantPage(span{0, 1}, "2")
	})
}

func TestStaleValueIsServedUnlessRemoved(t *testing.T) {
	for _, cfg := range []node.GroupConfig{{StaleFor: time.Hour}, {StaleIfError: time.Hour}} {
		inCluster(t, defaults, func(t *testing.T, c *cluster) {
			cfg.TTL, cfg.Errors = 10*time.Second, []error{errDown}
			s := c.shop(cfg, cfg)
			s.wantPage(span{0, 5}, "5")
			c.db.isDown.Store(true)
			time.Sleep(20 * time.Second)
			s.wantPage(span{0, 5}, "5")
			s.update(3, 2)
			for _, pages := range s.pages {
				if page, err := pages.Get(t.Context(), span{0, 5}); !errors.Is(err, errDown) {
					t.Errorf("got %q, %v, want the error of the database", page, err)
				}
			}
			c.db.isDown.Store(false)
			s.wantPage(span{0, 5}, "6")
		})
	}
}

func TestValueFromLaggingOriginExpiresAfterLag(t *testing.T) {
	inCluster(t, node.GroupConfig{OriginLag: time.Second}, func(t *testing.T, c *cluster) {
		s := c.shop(node.GroupConfig{OriginLag: time.Second}, defaults)
		s.wantPage(span{0, 2}, "2")
		c.check(s.rows[0].Remove(t.Context(), 1))
		s.wantPage(span{0, 2}, "2")
		time.Sleep(time.Second)
		c.db.rows.Store(1, 5)
		s.wantPage(span{0, 2}, "6")
	})
}

// peerRequests returns how many requests for the tags a node has sent.
func (c *cluster) peerRequests(i int) (sum uint64) {
	tags, _ := c.nodes[i].Group(memo.TagsGroup)
	for _, r := range tags.Stats().PeerRequests {
		sum += r.Count
	}
	return sum
}

func TestColdValueFetchesTagsOncePerOwner(t *testing.T) {
	inCluster(t, node.GroupConfig{HotTTL: -1}, func(t *testing.T, c *cluster) {
		s := c.shop(defaults, defaults)
		must(s.pages[0].Get(t.Context(), span{0, 50}))(t)
		before := c.peerRequests(1)
		must(s.pages[1].Get(t.Context(), span{0, 50}))(t)
		if got := c.peerRequests(1) - before; got != 2 {
			t.Errorf("%d requests, want 2", got)
		}
	})
}

func TestACheckThatFailsDeletesNothing(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		s := c.shop(defaults, defaults)
		s.wantPage(span{0, 5}, "5")
		tags, _ := c.nodes[0].Group(memo.TagsGroup)
		c.check(tags.Close())
		if _, err := s.pages[0].Get(t.Context(), span{0, 5}); !errors.Is(err, node.ErrClosed) {
			t.Errorf("got %v without tags", err)
		}
		if pages, _ := c.nodes[0].Group("pages"); pages.Stats().Writes > 0 {
			t.Error("the page was deleted")
		}
	})
}

func TestLoadsDoNotMultiplyWhileMembersDisagreeAboutATag(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		// The third node is alone with other tags, which its cache uses in place of the cluster's.
		other := must(node.New(node.Config{Logger: c.nodes[2].Logger()}))(t)
		defer other.Close()
		rows := caches(c, "rows", func(int) memo.Config[int, int] { return memo.Config[int, int]{Load: c.db.row} })
		memo.UseGroupOf(c.tags[2], must(memo.NewTags(other, defaults))(t))
		const keys = 10
		for range 100 {
			for id := range 3 * keys {
				must(rows[id%3].Get(t.Context(), id/3))(t)
			}
			time.Sleep(10 * time.Millisecond)
		}
		const warning = "members disagree about whether a tag"
		if got := c.db.queries.Load(); got > 10*keys || c.log.has(warning) {
			t.Errorf("%d loads for 3,000 Gets of %d keys, or a warning that a slow removal could cause", got, keys)
		}
		time.Sleep(2 * time.Second)
		for id := range 2 * keys {
			must(rows[2].Get(t.Context(), keys+id/2))(t)
		}
		if !c.log.has(warning) {
			t.Error("there is no warning")
		}
		for id := range keys {
			c.db.rows.Store(id, 2)
			c.check(errors.Join(rows[0].Remove(t.Context(), id), rows[2].Remove(t.Context(), id)))
			for _, cache := range rows {
				if got := must(cache.Get(t.Context(), id))(t); got != 2 {
					t.Errorf("row %d is %d after its removal", id, got)
				}
			}
		}
	})
}

func TestValueOfOwnerThatMissedRemovalIsNotServed(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		other := must(node.New(node.Config{}))(t)
		defer other.Close()
		rows := caches(c, "rows", func(int) ints { return ints{Local: true, Load: c.db.row} })
		pages := caches(c, "pages", func(i int) ints {
			return ints{Load: func(ctx context.Context, _ int) (int, error) { return rows[i].Get(ctx, 1) }}
		})
		memo.UseGroupOf(c.tags[2], must(memo.NewTags(other, defaults))(t))
		must(rows[0].Get(t.Context(), 1))(t)
		must(rows[2].Get(t.Context(), 1))(t)
		c.db.rows.Store(1, 2)
		c.check(rows[0].Remove(t.Context(), 1))
		time.Sleep(time.Millisecond)
		for id := range 30 {
			if got := must(pages[0].Get(t.Context(), id))(t); got != 2 {
				t.Errorf("page %d has the row %d after its removal", id, got)
			}
		}
	})
}

func TestGetsSucceedRightAfterMemberDies(t *testing.T) {
	inCluster(t, node.GroupConfig{Replicas: 2}, func(t *testing.T, c *cluster) {
		s := c.shop(node.GroupConfig{Replicas: 2}, node.GroupConfig{Replicas: 2})
		for id := range 10 {
			s.wantPage(span{id, id + 1}, "1")
			s.update(id, 2)
		}
		c.net.Cut(func(from, to netip.Addr) bool { return from == addressOf(2) || to == addressOf(2) })
		c.check(c.nodes[2].Close())
		s.pages = s.pages[:2]
		var callers sync.WaitGroup
		for id := range 10 {
			callers.Go(func() { s.wantPage(span{id, id + 1}, "2") })
		}
		callers.Wait()
	})
}

func TestTagsThatDoNotFitAreLoggedAndCostAGetOneLoad(t *testing.T) {
	inCluster(t, node.GroupConfig{MaxBytes: 4 << 10}, func(t *testing.T, c *cluster) {
		s, key := c.shop(defaults, defaults), span{0, 200}
		c.db.delay.Store(int64(time.Millisecond))
		s.wantPage(key, "200")
		if got := s.pageLoads.Swap(0); got > 10 {
			t.Errorf("%d loads for 30 callers", got)
		}
		const gets = 6
		for i := range gets {
			must(s.pages[i%3].Get(t.Context(), key))(t)
			time.Sleep(5 * time.Second)
		}
		if got := s.pageLoads.Load(); got > gets || !c.log.has("tags are being evicted") {
			t.Errorf("%d loads for %d Gets, or no warning", got, gets)
		}
	})
}

func TestAHotValueIsRefreshedAhead(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		s := c.shop(node.GroupConfig{TTL: 10 * time.Second, RefreshAhead: 0.3}, defaults)
		c.db.delay.Store(int64(100 * time.Millisecond))
		must(s.rows[0].Get(t.Context(), 1))(t)
		for i := range 3000 {
			began := time.Now()
			if must(s.rows[i%3].Get(t.Context(), 1))(t); time.Since(began) > 50*time.Millisecond {
				t.Fatalf("Get %d has waited for a load", i)
			}
			time.Sleep(10 * time.Millisecond)
		}
		if got := c.db.queries.Load(); got < 3 || got > 6 {
			t.Errorf("%d loads in three TTLs", got)
		}
	})
}

func TestAValueThatCannotBeDecodedIsReplaced(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		var isBroken atomic.Bool
		codec := node.JSON[int]()
		codec.Marshal = func(n int) ([]byte, error) {
			if isBroken.Load() {
				return []byte("broken"), nil
			}
			return json.Marshal(n)
		}
		rows := caches(c, "rows", func(int) memo.Config[int, int] { return memo.Config[int, int]{Load: c.db.row, Codec: codec} })
		isBroken.Store(true)
		if n, err := rows[0].Get(t.Context(), 1); n != 1 || err != nil {
			t.Errorf("got %d, %v, want what the loader has returned", n, err)
		}
		isBroken.Store(false)
		c.check(rows[1].Remove(t.Context(), 1))
		c.check(rows[2].Close())
		plain := must(c.nodes[2].NewGroup("rows", defaults))(t)
		time.Sleep(5 * time.Second)
		id := 2
		for c.nodes[0].Owners("rows", textOf(id), 1)[0].Name == c.nodes[2].Self().Name {
			id++
		}
		c.check(plain.Set(t.Context(), textOf(id), node.Value{Data: []byte("of a plain group")}))
		c.check(plain.Close())
		time.Sleep(5 * time.Second)
		if got := must(rows[0].GetMany(t.Context(), []int{1, id}))(t); got[1] != 1 || got[id] != 1 {
			t.Errorf("got %v", got)
		}
	})
}

// During a removal, the owner of a tag may have the new stamp while its replica has the old one.
func TestValueLoadedDuringRemovalIsNotServed(t *testing.T) {
	inCluster(t, node.GroupConfig{Replicas: 2}, func(t *testing.T, c *cluster) {
		s := c.shop(defaults, defaults)
		for id := range testenv.Size(24, 120) {
			from, to, key := id%3, (id%3+1+id/3%2)%3, span{id, id + 1}
			s.wantPage(key, "1")
			time.Sleep(10 * time.Millisecond) // so that the replicas have the tags
			c.held.Store(link{addressOf(from), addressOf(to)})
			c.db.rows.Store(id, 2)
			var calls sync.WaitGroup
			calls.Go(func() { s.rows[from].Remove(t.Context(), id) })
			time.Sleep(20 * time.Millisecond)
			calls.Go(func() { s.pages[3-from-to].Get(t.Context(), key) })
			time.Sleep(80 * time.Millisecond)
			c.held.Store(link{})
			calls.Wait()
			s.wantPage(key, "2")
		}
	})
}

func TestALoadThatFailsAfterARemovalRunsOnceMore(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		var isAllowed atomic.Bool
		users := caches(c, "users", func(int) memo.Config[int, bool] {
			return memo.Config[int, bool]{Load: func(context.Context, int) (bool, error) {
				allowed := isAllowed.Load()
				if time.Sleep(time.Second); !allowed {
					return false, errors.New("banned")
				}
				return true, nil
			}}
		})
		go users[0].Get(t.Context(), 1)
		time.Sleep(time.Second / 2)
		isAllowed.Store(true)
		c.check(users[1].Remove(t.Context(), 1))
		must(users[2].Get(t.Context(), 1))(t)
	})
}
