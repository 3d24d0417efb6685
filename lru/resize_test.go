package lru_test

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/lru"
)

func resize(t *testing.T, c *lru.Cache, maxBytes int64) {
	t.Helper()
	if err := c.Resize(maxBytes); err != nil {
		t.Fatal(err)
	}
}

func TestABadSizeChangesNothing(t *testing.T) {
	c := newCache(t, lru.Config{MaxBytes: 1 << 20})
	fill(t, c, 0, 100)
	for _, size := range []int64{-1, 0, lru.MinMaxBytes - 1} {
		if err := c.Resize(size); err == nil || c.MaxBytes() != 1<<20 || c.Len() != 100 {
			t.Errorf("Resize(%d) = %v, and leaves %d entries in %d bytes", size, err, c.Len(), c.MaxBytes())
		}
	}
}

func TestShrinkingKeepsUsedEntriesAndFreesMemory(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	const keys, every, size = 300_000, 200, 1 << 20
	before, c := heap(), newCache(t, lru.Config{MaxBytes: 64 << 20})
	for i := range keys {
		c.Set(numbered(i), lru.Entry{Value: make([]byte, 100)})
	}
	used := func() (n int) {
		for i := 0; i < keys; i += every {
			if _, ok := c.Get(numbered(i)); ok {
				n++
			}
		}
		return n
	}
	used()
	used()
	resize(t, c, size)
	if grown := heap() - before; c.Bytes() > size || c.Bytes() < size*3/4 || grown > size*5/4 {
		t.Errorf("the cache counts %d bytes and takes %d, want about %d", c.Bytes(), grown, size)
	}
	if n := used(); n < keys/every*95/100 {
		t.Errorf("%d of %d used entries are left", n, keys/every)
	}
}

func TestAGrownCacheHoldsAsMuchAsANewOne(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	const size, keys = 8 << 20, 300_000
	grown, made := newCache(t, lru.Config{MaxBytes: 8 << 10}), newCache(t, lru.Config{MaxBytes: size})
	fill(t, grown, 0, 20)
	resize(t, grown, size)
	if n := held(grown, 0, 20); n != 20 {
		t.Errorf("%d of 20 entries are left", n)
	}
	for i := range keys {
		grown.Set(numbered(i), value("some value"))
		made.Set(numbered(i), value("some value"))
	}
	if grown.Len() < made.Len()*95/100 || grown.Bytes() > size {
		t.Errorf("%d entries in %d bytes, but a new cache holds %d", grown.Len(), grown.Bytes(), made.Len())
	}
}

func TestNoCallMissesAnEntryDuringResize(t *testing.T) {
	const keys = 500
	c := newCache(t, lru.Config{MaxBytes: 16 << 20})
	store := func() {
		for i := range keys {
			c.Set(numbered(i), value("v"))
		}
	}
	store()
	scan := func() int {
		seen := map[string]bool{}
		for key := range c.Scan() {
			seen[key] = true
		}
		return len(seen)
	}
	var done atomic.Bool
	var wg sync.WaitGroup
	for name, count := range map[string]func() int{
		"Get": func() int { return held(c, 0, keys) }, "Scan": scan, "Set": func() int { store(); return c.Len() },
		"Largest": func() int { return len(c.Largest(keys)) },
	} {
		wg.Go(func() {
			for !done.Load() {
				if n := count(); n != keys {
					t.Errorf("%s finds %d of %d keys", name, n, keys)
					return
				}
			}
		})
	}
	for i := range 30 {
		resize(t, c, 1<<20<<(i%3*4))
	}
	done.Store(true)
	wg.Wait()
}
