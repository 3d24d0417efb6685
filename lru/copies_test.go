package lru_test

import (
	"math"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/lru"
)

func TestAnEntryKeepsItsTagInEveryFormOfRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCache(t, lru.Config{})
		for form := range 2 * 2 * 2 * 2 * 2 * 3 * 3 {
			pick := func(n int) (i int) { i, form = form%n, form/n; return i }
			key := strings.Repeat("k", []int{1, 300}[pick(2)])
			want := lru.Entry{
				Value:   make([]byte, []int{0, 300}[pick(2)]),
				Kind:    lru.Kind(pick(2)),
				Mark:    uint64(pick(2)),
				Tag:     []uint64{0, math.MaxUint64 - 1}[pick(2)],
				TTL:     []time.Duration{0, time.Hour, 1 << 60}[pick(3)],
				Version: []uint64{0, 7, uint64(time.Now().UnixNano())}[pick(3)],
			}
			c.Set(key, want)
			got := lru.Entry{Tag: 1}
			if !c.Read(key, &got) || !reflect.DeepEqual(got, want) {
				t.Fatalf("a key of %d bytes has %+v, want %+v", len(key), got, want)
			}
		}
	})
}

func copyOf(bytes int) lru.Entry { return lru.Entry{Value: make([]byte, bytes), Kind: lru.Hot} }

// fullOfOwned returns a cache of 1 MiB that has evicted owned entries.
func fullOfOwned(t *testing.T) *lru.Cache {
	c := newCache(t, lru.Config{MaxBytes: 1 << 20, HotFillsFree: true})
	fill(t, c, 0, 40_000)
	return c
}

func TestRemoveCopyReportsWhetherCopyWasRead(t *testing.T) {
	c := newCache(t, lru.Config{HotFillsFree: true})
	c.Set("owned", value("v"))
	for _, key := range []string{"unread", "read", "replaced"} {
		c.Set(key, copyOf(1))
	}
	c.Get("read")
	c.Get("replaced")
	c.Set("replaced", copyOf(2))
	for key, want := range map[string][2]bool{
		"missing": {}, "owned": {}, "unread": {true}, "read": {true, true}, "replaced": {true},
	} {
		if removed, used := c.RemoveCopy(key); [2]bool{removed, used} != want {
			t.Errorf("RemoveCopy(%s) = %v, %v, want %v", key, removed, used, want)
		}
	}
	if _, ok := c.Get("owned"); !ok || c.Len() != 1 {
		t.Errorf("%d entries are left, want only the owned one", c.Len())
	}
}

func TestACopyStaysUsedWhileFrequenciesFade(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	c := newCache(t, lru.Config{MaxBytes: 64 << 10, HotShare: 0.1, HotFillsFree: true})
	c.Set("read", copyOf(1))
	c.Get("read")
	for i := 0; c.Stats().Evictions == 0; i++ { // the first eviction takes the use out of the slot
		c.Set(numbered(i), copyOf(100))
	}
	for i := range 1000 {
		c.RemoveCopy(numbered(i))
	}
	fill(t, c, 0, 200_000)
	if removed, used := c.RemoveCopy("read"); !removed || !used {
		t.Errorf("RemoveCopy = %v, %v", removed, used)
	}
}

func TestFullCacheAdmitsOnlyRepeatedKeys(t *testing.T) {
	c := fullOfOwned(t)
	for i := range 10_000 {
		if c.WantsCopy(numbered(1_000_000 + i)) {
			t.Fatalf("it wants key %d of a scan", i)
		}
	}
	if c.WantsCopy("again") || !c.WantsCopy("again") {
		t.Error("it does not want a key at its second miss")
	}
	c.Set("revoked", copyOf(1))
	c.Get("revoked")
	c.RemoveCopy("revoked")
	if !c.WantsCopy("revoked") {
		t.Error("it does not want a copy back that was used")
	}
	if n := testing.AllocsPerRun(100, func() { c.WantsCopy("key") }); n != 0 {
		t.Errorf("WantsCopy allocates %v times", n)
	}
	for i := range 40_000 {
		c.Remove(numbered(i))
	}
	if !c.WantsCopy("new") {
		t.Error("it does not want a new key though it has room again")
	}
}

func TestOwnedEntriesTakeMemoryBackFromUsedCopies(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	c := newCache(t, lru.Config{MaxBytes: 1 << 20, HotFillsFree: true})
	for i := range 40_000 {
		key := numbered(1_000_000 + i)
		c.Set(key, copyOf(8))
		c.Get(key)
	}
	if hot := c.Stats().Hot; hot.Bytes < 800<<10 {
		t.Errorf("copies take only %d bytes of an otherwise empty cache", hot.Bytes)
	}
	fill(t, c, 0, 20_000)
	if n := held(c, 0, 20_000); n != 20_000 {
		t.Errorf("%d of 20000 owned entries are left", n)
	}
}

func TestALargeCopyIsKeptOnlyIfOwnedEntriesLeaveRoom(t *testing.T) {
	large := copyOf(400 << 10)
	c := newCache(t, lru.Config{MaxBytes: 1 << 20, HotFillsFree: true})
	fill(t, c, 0, 10_000)
	for _, key := range []string{"first", "second"} {
		c.Set(key, large)
		if _, ok := c.Get(key); !ok || c.Stats().Owned.Entries != 10_000 {
			t.Errorf("the %s copy is held: %v; %+v", key, ok, c.Stats())
		}
	}
	c = fullOfOwned(t)
	if before := c.Len(); c.Set("large", large) || c.Len() != before {
		t.Errorf("a full cache took the copy, or went from %d to %d entries", before, c.Len())
	}
}

func TestReservedBytesCountTowardsTheBudget(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	c := fullOfOwned(t)
	before := c.Len()
	c.Reserve(512 << 10)
	if c.Bytes() > c.MaxBytes() || c.Len() > before*6/10 {
		t.Errorf("%d of %d entries are left, and %d bytes are in use", c.Len(), before, c.Bytes())
	}
	c.Reserve(-512 << 10)
	fill(t, c, 100_000, 140_000)
	if c.Len() < before*9/10 {
		t.Errorf("it holds %d entries with the bytes given back, and %d before", c.Len(), before)
	}
	c = newCache(t, lru.Config{MaxBytes: 100, IgnoreOverhead: true})
	c.Set("key", value("value"))
	if c.Reserve(1000); c.Len() != 1 || c.Bytes() != 8 {
		t.Errorf("with IgnoreOverhead, %d entries and %d bytes are left", c.Len(), c.Bytes())
	}
}

func TestCopiesAndReservedBytesKeepToTheBudgetConcurrently(t *testing.T) {
	c := newCache(t, lru.Config{MaxBytes: 4 << 20, HotFillsFree: true})
	c.LetCopiesCompete(func() bool { return true })
	var workers sync.WaitGroup
	for worker := range 4 {
		workers.Go(func() {
			for i := range 10_000 {
				c.Reserve(10_000)
				c.Set(ownKey(worker, i), lru.Entry{Value: make([]byte, 100)})
				key := numbered(i * i % 5003)
				if e, ok := c.Get(key); ok && numbered(int(e.Tag)) != key {
					t.Errorf("%s has the tag %d", key, e.Tag)
				} else if !ok && c.WantsCopy(key) {
					c.Set(key, lru.Entry{Kind: lru.Hot, Tag: uint64(i * i % 5003)})
				}
				c.RemoveCopy(numbered(i))
				c.Reserve(-10_000)
			}
		})
	}
	workers.Wait()
	if c.Bytes() > c.MaxBytes() {
		t.Errorf("%d bytes are in use", c.Bytes())
	}
}
