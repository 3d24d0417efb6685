package lru_test

import (
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/lru"
)

// A borrower is a cache whose copies compete. It is full of owned entries that are never read.
type borrower struct {
	*lru.Cache
	owned, copied lru.Entry
	loads         int
	originFails   bool
}

func newBorrower(t *testing.T, maxBytes, ownedBytes, copyBytes int) *borrower {
	b := &borrower{
		Cache:  newCache(t, lru.Config{MaxBytes: int64(maxBytes), HotFillsFree: true}),
		owned:  lru.Entry{Value: make([]byte, ownedBytes)},
		copied: copyOf(copyBytes),
	}
	b.LetCopiesCompete(func() bool { return !b.originFails })
	b.load(maxBytes / ownedBytes * 5 / 4)
	return b
}

// load stores n new owned entries.
func (b *borrower) load(n int) {
	for range n {
		b.loads++
		b.Set(numbered(b.loads), b.owned)
	}
}

// read reads a key of another member, and reports whether there was a copy.
func (b *borrower) read(key string) bool {
	_, hit := b.Get(key)
	if !hit && b.WantsCopy(key) {
		b.Set(key, b.copied)
	}
	return hit
}

// loop reads n keys with a prefix in turn, and returns the percentage of hits in the last round.
func (b *borrower) loop(prefix string, n, rounds int) (percent int) {
	for range rounds {
		hits := 0
		for i := range n {
			if b.read(prefix + strconv.Itoa(i)) {
				hits++
			}
		}
		percent = 100 * hits / n
	}
	return percent
}

func TestPopularCopiesDisplaceOwnedEntriesThatAreNotRead(t *testing.T) {
	for _, test := range []struct{ maxBytes, ownedBytes, copyBytes, copies int }{
		{64 << 10, 100, 100, 30},
		{1 << 20, 100, 100, 700},
		{4 << 20, 16_000, 100, 2500},
		{8 << 20, 16_000, 1000, 800},
		{16 << 20, 1 << 20, 1 << 20, 2},
	} {
		t.Run(fmt.Sprint(test), func(t *testing.T) {
			b := newBorrower(t, test.maxBytes, test.ownedBytes, test.copyBytes)
			// Keys that share a miss count displace each other, so some need many rounds.
			if got := b.loop("hot", test.copies, 200); got < 90 {
				t.Errorf("%d %% of the reads hit", got)
			}
		})
	}
}

// The quota is a quarter of the budget.
func TestPopularCopiesFollowHotKeysWithinQuota(t *testing.T) {
	b := newBorrower(t, 1<<20, 1000, 1000)
	b.loop("old", 500, 30)
	if got := b.Stats().Hot.Bytes; got < b.MaxBytes()/5 || got > b.MaxBytes()/4 {
		t.Errorf("copies take %d of %d bytes", got, b.MaxBytes())
	}
	b.load(20)
	if !b.IsShort() {
		t.Error("the cache is not short of memory for owned entries")
	}
	if got := b.loop("new", 100, 40); got < 90 {
		t.Errorf("%d %% of the reads of other keys hit", got)
	}
}

func TestPopularCopiesStayOnlyWhileTheyAreRead(t *testing.T) {
	b := newBorrower(t, 1<<20, 1000, 1000)
	b.loop("read", 50, 20)
	b.loop("idle", 100, 30)
	for range 200 {
		b.load(5)
		b.loop("read", 50, 1)
	}
	if hits, copies := b.loop("read", 50, 1), b.Stats().Hot.Entries; hits < 90 || copies > 60 {
		t.Errorf("%d %% of the reads of 50 keys hit, with %d copies", hits, copies)
	}
}

func TestPopularCopiesMustSaveManyFetchesForEachLoad(t *testing.T) {
	b := newBorrower(t, 1<<20, 1000, 1000)
	for range 20 {
		b.loop("warm", 100, 1)
		b.load(200) // so a copy would have five hits in the time that an owned entry stays
	}
	if got := b.PopularBytes(); got > b.MaxBytes()/50 {
		t.Errorf("popular copies take %d bytes", got)
	}
}

func TestPopularCopiesAreNeitherMadeNorEvictedByAScan(t *testing.T) {
	b := newBorrower(t, 1<<20, 1000, 1000)
	b.loop("hot", 50, 30)
	owned := b.Stats().Owned.Entries
	for i := range 5000 {
		b.loop(fmt.Sprint("scan", i, "-"), 1, 1+i%5)
	}
	if hits, left := b.loop("hot", 50, 1), b.Stats().Owned.Entries; hits < 85 || left < owned*95/100 {
		t.Errorf("%d %% of the reads hit, and %d of %d owned entries are left", hits, left, owned)
	}
}

func TestPopularCopiesSpareUnreloadableEntries(t *testing.T) {
	b := newBorrower(t, 1<<20, 1000, 1000)
	b.originFails = true
	b.loop("hot", 100, 30)
	if b.PopularBytes() != 0 {
		t.Errorf("popular copies take %d bytes", b.PopularBytes())
	}
}

func TestPopularCopiesDisplaceNoProtectedEntries(t *testing.T) {
	b := newBorrower(t, 1<<20, 1000, 100_000)
	const first, count = 1_000_000, 300
	for i := range count {
		b.SetProtected(numbered(first+i), b.owned)
	}
	b.Reserve(500 << 10)
	b.loop("hot", 3, 30)
	if held(b.Cache, first, first+count) != count {
		t.Error("protected entries were evicted")
	}
}

func TestPopularCopyIsReplacedAfterWriteOrExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBorrower(t, 1<<20, 1000, 50_000) // too large for the other copies
		b.copied.TTL = time.Minute
		b.loop("hot", 1, 10)
		b.RemoveCopy("hot0")
		b.Reserve(b.FreeBytes())
		if b.loop("hot", 1, 2) == 0 {
			t.Error("it is not replaced after a write")
		}
		time.Sleep(time.Hour)
		b.Stats() // removes it
		b.Reserve(b.FreeBytes())
		if b.loop("hot", 1, 2) == 0 {
			t.Error("it is not replaced after its expiry")
		}
	})
}

// The purge follows concurrent use.
func TestPopularCopiesLeakNothingAfterPurge(t *testing.T) {
	b := newBorrower(t, 1<<20, 1000, 500)
	var workers sync.WaitGroup
	workers.Go(func() { b.load(1000) })
	workers.Go(func() { b.loop("hot", 200, 30) })
	workers.Go(func() {
		for i := range 20 {
			b.loop("hot", 200, 2)
			b.RemoveCopy("hot" + strconv.Itoa(i))
			if err := b.Resize(int64(1+i%2) << 19); err != nil {
				t.Error(err)
			}
		}
	})
	workers.Wait()
	if b.Bytes() > b.MaxBytes() {
		t.Errorf("%d bytes are in use", b.Bytes())
	}
	b.Purge()
	empty := newCache(t, lru.Config{MaxBytes: b.MaxBytes()})
	if b.PopularBytes() != 0 || b.Bytes() != empty.Bytes() {
		t.Errorf("%d bytes are left, %d of them popular; want %d", b.Bytes(), b.PopularBytes(), empty.Bytes())
	}
}

// The eviction of one such entry leaves so much free that WantsCopy sees room after each load.
func TestPopularCopiesPayForLoadsInACacheOfFewLargeEntries(t *testing.T) {
	b := newBorrower(t, 1<<20, 100_000, 100_000)
	for range 20 {
		b.loop("warm", 2, 1)
		b.load(1)
	}
	if got := b.PopularBytes(); got != 0 {
		t.Errorf("popular copies take %d bytes", got)
	}
}
