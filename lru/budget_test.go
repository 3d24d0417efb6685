package lru_test

import (
	"sync"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/lru"
)

// Many stores at once need much of the budget each, or a new chunk.
func TestConcurrentStoresStayWithinTheBudget(t *testing.T) {
	const budget = 4 << 20
	for _, size := range []int{budget * 49 / 100, budget / 64, 300} {
		for _, kind := range []lru.Kind{lru.Owned, lru.Hot} {
			c := newCache(t, lru.Config{MaxBytes: budget, HotShare: 0.5})
			var writers sync.WaitGroup
			for w := range testenv.Size(16, 64) {
				writers.Go(func() {
					for i := range 3 {
						set(c, ownKey(w, i), lru.Entry{Value: make([]byte, size), Kind: kind})
						// Other goroutines may have stored more than fits, and be about to evict.
						if n := c.Bytes(); n > 2*budget {
							t.Errorf("%d bytes of %d while entries of %d are stored", n, budget, size)
						}
					}
				})
			}
			writers.Wait()
			if n := c.Bytes(); n > budget {
				t.Errorf("%d bytes of %d after entries of %d were stored", n, budget, size)
			}
			if n := c.Stats().Hot.Bytes; n > budget/2 {
				t.Errorf("%d bytes of hot copies of %d", n, budget/2)
			}
		}
	}
}

// The first eviction frees enough for all, but holds the shard's lock until the others need room.
func TestConcurrentEvictionsFreeNoMoreThanIsNeeded(t *testing.T) {
	const budget, callers = 256 << 10, 32
	c := newCache(t, lru.Config{MaxBytes: budget})
	fill(t, c, 0, 10_000)
	var started, done sync.WaitGroup
	startOthers := sync.OnceFunc(func() {
		started.Add(callers)
		for range callers {
			done.Go(func() {
				started.Done()
				c.Reserve(1)
			})
		}
		started.Wait()
	})
	c.OnEvict(func(string, lru.Entry) { startOthers() })
	c.Reserve(c.FreeBytes() + 1)
	done.Wait()
	if free := c.FreeBytes(); free < 0 || free > budget/32 {
		t.Errorf("%d bytes of %d are free after %d were needed", free, budget, callers+1)
	}
}

// If each entry has a chunk of its own, the cache runs out of chunk IDs before it runs out of
// bytes.
func TestConcurrentStoresEvictAtChunkLimit(t *testing.T) {
	c := newCache(t, lru.Config{MaxBytes: 64 << 20})
	const most = 1000
	c.LimitChunks(most)
	var writers sync.WaitGroup
	for w := range 4 {
		writers.Go(func() {
			for i := range most {
				key := ownKey(w, i)
				set(c, key, lru.Entry{Value: make([]byte, 5000)})
				for range i % 4 {
					get(c, key)
				}
			}
		})
	}
	writers.Wait()
	if n := c.Len(); n < most*9/10 || n > most {
		t.Errorf("%d entries with a chunk each, of %d chunks", n, most)
	}
}

// Some stores enlarge the ghosts and the recent misses. The other entries are protected or in the
// new entry's chunk, so an eviction after the store would begin with that chunk.
func TestSetKeepsItsEntryWhenEvictionMetadataGrows(t *testing.T) {
	for stores := range 130 {
		c := newCache(t, lru.Config{MaxBytes: 64 << 10})
		c.SetProtected("large", lru.Entry{Value: make([]byte, 8<<10)})
		for range stores {
			set(c, "old", value("value"))
		}
		c.Reserve(c.FreeBytes())
		setAndFind(t, c, "new", value("value"))
	}
}

// A copy counts against the share even if its chunk has space. All other copies were read, so an
// eviction after the store would spare all but the new one.
func TestSetKeepsItsCopyWhenCopiesFillTheirShare(t *testing.T) {
	// The budget decides how full the last chunk is when the share is reached.
	for budget := int64(128 << 10); budget < 138<<10; budget += 1 << 10 {
		c := newCache(t, lru.Config{MaxBytes: budget})
		for i := range 600 {
			setAndFind(t, c, numbered(i), lru.Entry{Value: make([]byte, 8), Kind: lru.Hot})
			get(c, numbered(i))
		}
	}
}

// The other entries are protected, so an eviction after the store would begin with the new one.
func TestSetKeepsItsEntryWhenItTakesTheLastChunk(t *testing.T) {
	const most = 10
	for others := range 2 * most {
		c := newCache(t, lru.Config{MaxBytes: 1 << 20})
		c.LimitChunks(most)
		e := lru.Entry{Value: make([]byte, 5000)} // gets a chunk of its own
		for i := range others {
			c.SetProtected(numbered(i), e)
		}
		setAndFind(t, c, "new", e)
	}
}

// setAndFind stores an entry, and checks that the cache holds it and is within its budget.
func setAndFind(t *testing.T, c *lru.Cache, key string, e lru.Entry) {
	t.Helper()
	if !set(c, key, e) {
		t.Fatalf("Set(%s) was refused", key)
	}
	if _, ok := c.Peek(key); !ok {
		t.Fatalf("%s is missing right after Set", key)
	}
	if free := c.FreeBytes(); free < 0 {
		t.Fatalf("Set(%s) exceeded the budget by %d bytes", key, -free)
	}
}
