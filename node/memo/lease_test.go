package memo_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

// In these tests, the lessee owns a page, and the owner its row.
const (
	lessee = iota
	owner
	third
)

// writeBackTime is longer than a lessee keeps a value to itself.
const writeBackTime = 3 * time.Second

// leaf is a page that shows one row.
type leaf struct{ Row, Side int }

// book has pages that show one row each.
type book struct {
	*cluster
	rows    []*memo.Cache[int, int]
	pages   []*memo.Cache[leaf, int]
	loadsAt [3]atomic.Int64 // of rows, by member
}

func withBook(t *testing.T, rows node.GroupConfig, test func(t *testing.T, b *book)) {
	t.Helper()
	inCluster(t, node.GroupConfig{Replicas: 2}, func(t *testing.T, c *cluster) {
		b := &book{cluster: c}
		b.rows = caches(c, "rows", func(i int) memo.Config[int, int] {
			return memo.Config[int, int]{GroupConfig: rows, Load: func(ctx context.Context, id int) (int, error) {
				b.loadsAt[i].Add(1)
				return c.db.row(ctx, id)
			}}
		})
		b.pages = caches(c, "pages", func(i int) memo.Config[leaf, int] {
			return memo.Config[leaf, int]{Load: func(ctx context.Context, key leaf) (int, error) {
				return b.rows[i].Get(ctx, key.Row)
			}}
		})
		test(t, b)
	})
}

// rowsOf returns so many rows that a member owns.
func (b *book) rowsOf(member, count int) (ids []int) {
	for id := 1; len(ids) < count; id++ {
		if b.owns(member, "rows", textOf(id)) {
			ids = append(ids, id)
		}
	}
	return ids
}

// pageOf returns a page of a row that a member owns.
func (b *book) pageOf(member, row int) leaf {
	for side := 1; ; side++ {
		if b.owns(member, "pages", fmt.Sprintf("?Row=%d&Side=%d", row, side)) {
			return leaf{row, side}
		}
	}
}

func (b *book) wantPage(member int, key leaf, want int) {
	b.t.Helper()
	if got, err := b.pages[member].Get(b.t.Context(), key); got != want || err != nil {
		b.t.Errorf("member %d has %d, %v for the page %v, want %d", member, got, err, key, want)
	}
}

func (b *book) wantRow(member, id, want int) {
	b.t.Helper()
	if got, err := b.rows[member].Get(b.t.Context(), id); got != want || err != nil {
		b.t.Errorf("member %d has %d, %v for row %d, want %d", member, got, err, id, want)
	}
}

func (b *book) update(id, value int) {
	b.t.Helper()
	b.db.rows.Store(id, value)
	b.check(b.rows[third].Remove(b.t.Context(), id))
}

// wantLoads checks the loads of rows on each member since the last check.
func (b *book) wantLoads(want ...int64) {
	b.t.Helper()
	got := []int64{b.loadsAt[0].Swap(0), b.loadsAt[1].Swap(0), b.loadsAt[2].Swap(0)}
	if !slices.Equal(got, want) {
		b.t.Errorf("the members have loaded %v rows, want %v", got, want)
	}
}

// lease gives the lessee the lease of a row, and returns that row's page.
func (b *book) lease(row int) leaf {
	b.t.Helper()
	page := b.pageOf(lessee, row)
	b.wantPage(lessee, page, 1)
	b.wantLoads(1, 0, 0)
	return page
}

func TestALesseeReloadsAPartWithoutARequest(t *testing.T) {
	withBook(t, defaults, func(t *testing.T, b *book) {
		page := b.lease(b.rowsOf(owner, 1)[0])
		before := b.requestsOf("rows")
		for value := 2; value < 10; value++ {
			b.update(page.Row, value)
			b.wantPage(value%3, page, value)
			b.wantLoads(1, 0, 0)
		}
		if sent := b.requestsOf("rows") - before; sent > 0 {
			t.Errorf("%d requests for rows", sent)
		}
	})
}

func TestAnOwnerTakesALeasedValueWithoutALoad(t *testing.T) {
	for _, delay := range []time.Duration{0, writeBackTime} {
		withBook(t, defaults, func(t *testing.T, b *book) {
			page := b.lease(b.rowsOf(owner, 1)[0])
			time.Sleep(delay)
			b.wantRow(third, page.Row, 1)
			b.wantPage(third, b.pageOf(owner, page.Row), 1)
			b.wantLoads(0, 0, 0)
		})
	}
}

func TestASharedPartIsLoadedOnceForAllOwnersAndCallers(t *testing.T) {
	withBook(t, defaults, func(t *testing.T, b *book) {
		const spread = 8 * time.Millisecond
		b.delay(time.Millisecond)
		b.db.delay.Store(int64(spread / 2))
		row := b.rowsOf(owner, 1)[0]
		pages := []leaf{b.pageOf(0, row), b.pageOf(1, row), b.pageOf(2, row)}
		for value := range 100 {
			b.update(row, value)
			var callers sync.WaitGroup
			for range 1 + rand.N(4) {
				callers.Go(func() {
					time.Sleep(rand.N(spread))
					if n := rand.N(4); n < len(pages) {
						b.wantPage(rand.N(3), pages[n], value)
					} else {
						b.wantRow(rand.N(3), row, value)
					}
				})
			}
			callers.Wait()
			if loads := b.db.queries.Swap(0); loads != 1 {
				t.Fatalf("%d loads after update %d", loads, value)
			}
			time.Sleep(rand.N(writeBackTime))
		}
	})
}

// shelf has lists, each of which gets the rows of its span with one GetMany.
func (c *cluster) shelf(cfg memo.Config[int, int]) (rows []*memo.Cache[int, int], lists []*memo.Cache[span, int]) {
	rows = caches(c, "rows", func(int) memo.Config[int, int] { return cfg })
	lists = caches(c, "lists", func(i int) memo.Config[span, int] {
		return memo.Config[span, int]{Load: func(ctx context.Context, key span) (int, error) {
			found, err := rows[i].GetMany(ctx, sequence(key.From, key.To-key.From))
			return len(found), err
		}}
	})
	return rows, lists
}

// inBatches returns a LoadMany that counts its calls.
func (db *database) inBatches(calls *atomic.Int64) func(context.Context, []int) (map[int]int, error) {
	return func(_ context.Context, ids []int) (map[int]int, error) {
		calls.Add(1)
		db.queries.Add(int64(len(ids)))
		time.Sleep(time.Duration(db.delay.Load()))
		found := make(map[int]int)
		for _, id := range ids {
			found[id] = 1
		}
		return found, nil
	}
}

// The loads are slow enough for the owners to review them.
func TestOverlappingListsLoadEachRowAndListOnce(t *testing.T) {
	for _, isBatched := range []bool{false, true} {
		inCluster(t, defaults, func(t *testing.T, c *cluster) {
			const count, stride, length = 20, 3, 12
			cfg := memo.Config[int, int]{Load: c.db.row}
			if isBatched {
				cfg = memo.Config[int, int]{LoadMany: c.db.inBatches(new(atomic.Int64))}
			}
			_, lists := c.shelf(cfg)
			pages := caches(c, "pages", func(i int) memo.Config[leaf, int] {
				return memo.Config[leaf, int]{Load: func(ctx context.Context, key leaf) (int, error) {
					return lists[i].Get(ctx, span{key.Row, key.Row + length})
				}}
			})
			c.delay(time.Millisecond)
			c.db.delay.Store(int64(100 * time.Millisecond))
			var callers sync.WaitGroup
			for i := range 3 * count {
				callers.Go(func() {
					time.Sleep(rand.N(50 * time.Millisecond))
					if got, err := pages[i%3].Get(t.Context(), leaf{i / 3 * stride, i}); got != length || err != nil {
						t.Errorf("page %d has %d rows, %v", i, got, err)
					}
				})
			}
			callers.Wait()
			var listLoads uint64
			for _, s := range c.statsOf("lists") {
				listLoads += s.OriginLoads
			}
			if rows := c.db.queries.Load(); rows != (count-1)*stride+length || listLoads != count {
				t.Errorf("%d rows and %d lists were loaded; with LoadMany: %v", rows, listLoads, isBatched)
			}
		})
	}
}

func TestARecallKeepsItsKeysInOneBatch(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		var calls atomic.Int64
		rows, lists := c.shelf(memo.Config[int, int]{LoadMany: c.db.inBatches(&calls)})
		must(lists[0].Get(t.Context(), span{0, 90}))(t)
		for _, cache := range rows {
			c.check(cache.Purge(t.Context()))
			calls.Store(0)
			must(cache.GetMany(t.Context(), sequence(0, 90)))(t)
			if n := calls.Load(); n > 3 {
				t.Errorf("%d calls of LoadMany for the keys of 3 owners", n)
			}
		}
	})
}

func TestMoreLoadsThanAMemberHasSlotsGoToTheirOwners(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		const count, loadTime = 90, 10 * time.Millisecond
		_, lists := c.shelf(memo.Config[int, int]{GroupConfig: node.GroupConfig{MaxLoads: 2}, Load: c.db.row})
		c.db.delay.Store(int64(loadTime))
		began := time.Now()
		must(lists[0].Get(t.Context(), span{0, count}))(t)
		if took := time.Since(began); took >= count/2*loadTime {
			t.Errorf("it took %v, as long as on one member", took)
		}
	})
}

func TestAnOutdatedKeyCostsTheOthersOfItsGetManyNoLoad(t *testing.T) {
	for changed := 100; changed < 104; changed++ { // some have another owner than the caller
		inCluster(t, defaults, func(t *testing.T, c *cluster) {
			rows, _ := c.shelf(memo.Config[int, int]{Load: c.db.row})
			must(rows[1].GetMany(t.Context(), sequence(0, 90)))(t)
			time.Sleep(time.Second)
			must(rows[0].Get(t.Context(), changed))(t)
			must(rows[0].Get(t.Context(), changed))(t)
			c.check(rows[2].Remove(t.Context(), changed))
			c.db.queries.Store(0)
			must(rows[0].GetMany(t.Context(), append(sequence(0, 90), changed)))(t)
			if loads := c.db.queries.Load(); loads != 1 {
				t.Errorf("%d loads after the invalidation of row %d", loads, changed)
			}
		})
	}
}

func TestAClosedCacheServesNoLeasedValue(t *testing.T) {
	withBook(t, defaults, func(t *testing.T, b *book) {
		page := b.lease(b.rowsOf(owner, 1)[0])
		b.check(b.rows[lessee].Close())
		if _, err := b.rows[lessee].Get(t.Context(), page.Row); !errors.Is(err, node.ErrClosed) {
			t.Errorf("got %v, want ErrClosed", err)
		}
	})
}

func TestAGetOfACachesGroupTakesNoLease(t *testing.T) {
	withBook(t, defaults, func(t *testing.T, b *book) {
		group, _ := b.nodes[lessee].Group("rows")
		raw := must(memo.New(b.tags[lessee], "raw", memo.Config[int, []byte]{
			Local: true,
			Load: func(ctx context.Context, id int) ([]byte, error) {
				v, err := group.Get(ctx, textOf(id))
				return v.Data, err
			},
		}))(t)
		must(raw.Get(t.Context(), b.rowsOf(owner, 1)[0]))(t)
		b.wantLoads(0, 1, 0)
	})
}

func TestInexactLeasedValueKeepsStaleWindow(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		const notUTF8 = "\xff"
		names := caches(c, "names", func(int) memo.Config[int, string] {
			return memo.Config[int, string]{
				GroupConfig: node.GroupConfig{TTL: 10 * time.Second, StaleIfError: time.Hour},
				Load: func(ctx context.Context, id int) (string, error) {
					_, err := c.db.row(ctx, id)
					return notUTF8, err
				},
			}
		})
		pages := must(memo.New(c.tags[0], "pages", memo.Config[int, string]{Local: true, Load: names[0].Get}))(t)
		for _, isDown := range []bool{false, true} {
			c.db.isDown.Store(isDown)
			for id := range 5 {
				if got, err := pages.Get(t.Context(), id); got != notUTF8 || err != nil {
					t.Errorf("page %d is %q, %v", id, got, err)
				}
			}
			time.Sleep(time.Minute)
		}
	})
}

func TestADeadLesseeDelaysAGetNoLongerThanADeadOwner(t *testing.T) {
	// The keys of a silent owner wait for its exclusion.
	for dead, limit := range []time.Duration{lessee: 3 * time.Second, owner: 5 * time.Second} {
		withBook(t, defaults, func(t *testing.T, b *book) {
			row := b.rowsOf(owner, 1)[0]
			b.lease(row)
			b.wantRow(third, 0, 1) // so that they have the tag of the cache
			b.wantRow(owner, 0, 1)
			b.net.Cut(func(from, to netip.Addr) bool { return from == addressOf(dead) || to == addressOf(dead) })
			defer b.net.Cut(nil)
			began := time.Now()
			b.wantRow(third, row, 1)
			if took := time.Since(began); took > limit {
				t.Errorf("a Get took %v without member %d", took, dead)
			}
		})
	}
}

func TestALesseeThatLeavesHandsOffItsValues(t *testing.T) {
	withBook(t, defaults, func(t *testing.T, b *book) {
		rows := append(b.rowsOf(owner, 5), b.rowsOf(lessee, 5)...)
		for _, row := range rows {
			b.lease(row)
		}
		b.check(b.nodes[lessee].Leave(t.Context()))
		for _, row := range rows {
			b.wantRow(third, row, 1)
		}
		b.wantLoads(0, 0, 0)
	})
}

func TestALeasedValueSurvivesTheLeaveOfItsOwner(t *testing.T) {
	withBook(t, defaults, func(t *testing.T, b *book) {
		rows := b.rowsOf(owner, 10)
		for _, row := range rows {
			b.lease(row)
		}
		b.check(b.nodes[owner].Leave(t.Context()))
		for _, row := range rows {
			b.wantRow(third, row, 1)
		}
		b.wantLoads(0, 0, 0)
	})
}

func TestLeasedAndOwnedLoadsShareMaxLoads(t *testing.T) {
	withBook(t, node.GroupConfig{MaxLoads: 2}, func(t *testing.T, b *book) {
		const loadTime = 10 * time.Millisecond
		b.db.delay.Store(int64(loadTime))
		var callers sync.WaitGroup
		began := time.Now()
		for _, row := range b.rowsOf(owner, 2) {
			callers.Go(func() { b.wantPage(lessee, b.pageOf(lessee, row), 1) })
		}
		for _, row := range b.rowsOf(lessee, 4) {
			callers.Go(func() { b.wantRow(third, row, 1) })
		}
		callers.Wait()
		b.wantLoads(6, 0, 0)
		if took := time.Since(began); took < 3*loadTime {
			t.Errorf("6 loads of %v took %v with 2 slots", loadTime, took)
		}
	})
}

func TestALeasedValueIsServedStaleIfItsLoadFails(t *testing.T) {
	withBook(t, node.GroupConfig{TTL: 10 * time.Second, StaleIfError: time.Hour}, func(t *testing.T, b *book) {
		rows := b.rowsOf(owner, 2)
		kept, removed := b.lease(rows[0]), b.lease(rows[1])
		time.Sleep(time.Minute)
		b.db.isDown.Store(true)
		b.update(removed.Row, 2)
		b.wantPage(lessee, kept, 1)
		b.wantRow(third, kept.Row, 1)
		if got, err := b.pages[lessee].Get(t.Context(), removed); err == nil {
			t.Errorf("the page of a removed row has %d", got)
		}
	})
}

func TestALeasedLoadTimesOut(t *testing.T) {
	withBook(t, node.GroupConfig{LoadTimeout: time.Second}, func(t *testing.T, b *book) {
		page := b.lease(b.rowsOf(owner, 1)[0])
		b.update(page.Row, 2)
		b.db.delay.Store(int64(5 * time.Second))
		began := time.Now()
		_, err := b.pages[lessee].Get(t.Context(), page)
		if took := time.Since(began); !errors.Is(err, context.DeadlineExceeded) || took > 2*time.Second {
			t.Errorf("got %v after %v", err, took)
		}
	})
}

// The first key is loaded by its owner, and the others under leases on the same member.
func TestACycleThroughLeasedKeysFails(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		var ring []*memo.Cache[int, int]
		ring = caches(c, "ring", func(i int) memo.Config[int, int] {
			return memo.Config[int, int]{Load: func(ctx context.Context, id int) (int, error) {
				return ring[i].Get(ctx, (id+1)%10)
			}}
		})
		if _, err := ring[0].Get(t.Context(), 0); !errors.Is(err, node.ErrCycle) {
			t.Errorf("got %v, want ErrCycle", err)
		}
	})
}

func TestNestedLoadSeesNoValueOfItsCaller(t *testing.T) {
	type tenantKey struct{}
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		rows := caches(c, "rows", func(int) memo.Config[int, bool] {
			return memo.Config[int, bool]{Load: func(ctx context.Context, _ int) (bool, error) {
				return ctx.Value(tenantKey{}) != nil, nil
			}}
		})
		pages := caches(c, "pages", func(i int) memo.Config[int, bool] {
			return memo.Config[int, bool]{Load: func(ctx context.Context, id int) (bool, error) {
				return rows[i].Get(context.WithValue(ctx, tenantKey{}, "red"), id)
			}}
		})
		for id := range 20 {
			if must(pages[0].Get(t.Context(), id))(t) {
				t.Errorf("the load of row %d has seen the tenant", id)
			}
		}
	})
}

func TestALoaderMayReuseTheMemoryOfALeasedValue(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		buffer := make([]int, 1)
		rows := caches(c, "rows", func(int) memo.Config[int, []int] {
			return memo.Config[int, []int]{Load: func(_ context.Context, id int) ([]int, error) {
				buffer[0] = id
				return buffer, nil
			}}
		})
		pages := caches(c, "pages", func(i int) memo.Config[int, []int] {
			return memo.Config[int, []int]{Load: func(ctx context.Context, id int) ([]int, error) { return rows[i].Get(ctx, id) }}
		})
		for _, cache := range append(pages, rows...) {
			for id := range 10 {
				if got := must(cache.Get(t.Context(), id))(t); got[0] != id {
					t.Errorf("key %d has %v", id, got)
				}
			}
		}
	})
}

func TestAnInvalidationSparesBorrowersTheFetchOfItsStamp(t *testing.T) {
	inCluster(t, defaults, func(t *testing.T, c *cluster) {
		rows, _ := c.shelf(memo.Config[int, int]{Load: c.db.row})
		const updates = 200
		for value := range updates {
			c.db.rows.Store(0, value)
			c.check(rows[0].Remove(t.Context(), 0))
			for i, cache := range rows {
				if got := must(cache.Get(t.Context(), 0))(t); got != value {
					t.Fatalf("member %d has %d after the update to %d", i, got, value)
				}
			}
		}
		var fetches uint64
		for _, s := range c.statsOf(memo.TagsGroup) {
			fetches += s.Served
		}
		if fetches > updates/2 { // some writes only revoke
			t.Errorf("%d stamps were fetched for %d updates", fetches, updates)
		}
	})
}
