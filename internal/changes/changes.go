// Package changes tells without a lookup whether some entries of an lru.Cache were stored,
// replaced, removed or evicted. That an entry expires is no change.
//
// A reader takes Count, then reads its entries, and then checks that Since is false for that count
// and the place of each. From then on, the entries are in the cache for as long as Count stays the
// same. Once Count has grown, only the entries for whose places Since is true may be gone.
package changes

import (
	"hash/maphash"
	"math"
	"math/bits"
	"sync/atomic"
)

// Track makes an *lru.Cache note its changes from now on, and returns their Table. Package lru
// sets it, so that this is no part of its API.
var Track func(cache any) *Table

// Place stands for a key, and for all others whose hashes end in the same bits.
type Place uint16

// MaxPlaces is the most places of a Table.
const MaxPlaces = 1 << 14

const areaCount = 512

// underWay is above all counts.
const underWay = math.MaxUint64

// Table has the changes of one cache. Readers need no lock. Changes in one area must not
// overlap.
type Table struct {
	seed maphash.Seed
	last []atomic.Uint64 // for each place, the count at the end of its last change, or underWay

	// areas is last for the places that end in the same bits. It stays in the CPU's cache, and
	// spares a reader most loads from last if there were few changes.
	areas []atomic.Uint64

	count atomic.Uint64
}

// New returns a Table for keys that are hashed with a seed. It rounds the number of places down to
// a power of two.
func New(seed maphash.Seed, places int) *Table {
	places = min(max(places, 1), MaxPlaces)
	places = 1 << (bits.Len(uint(places)) - 1)
	return &Table{seed: seed, last: make([]atomic.Uint64, places), areas: make([]atomic.Uint64, min(places, areaCount))}
}

// Places returns the number of places.
func (t *Table) Places() int { return len(t.last) }

// Bytes returns the memory that the Table takes.
func (t *Table) Bytes() int64 { return 8 * int64(len(t.last)+len(t.areas)) }

// PlaceOf returns the place of a key.
func (t *Table) PlaceOf(key string) Place { return t.placeOf(maphash.String(t.seed, key)) }

func (t *Table) placeOf(hash uint64) Place { return Place(hash & uint64(len(t.last)-1)) }

// Count returns a number that grows before and after each change, and with the bytes stored.
func (t *Table) Count() uint64 { return t.count.Load() }

// Since reports whether a change at a place is under way, or has ended after a count.
func (t *Table) Since(count uint64, p Place) bool {
	return t.areas[p%areaCount].Load() > count && t.last[p].Load() > count
}

// BytesPerCount is for how many stored bytes Stored raises the count by one.
const BytesPerCount = 64

// Stored must be called before the record of the key with hash can be read. Its bytes tell readers
// that their entries come closer to eviction. It does nothing if t is nil.
func (t *Table) Stored(hash uint64, bytes int) {
	if t != nil {
		t.mark(hash, t.count.Add(1+uint64(bytes)/BytesPerCount))
	}
}

// Begin must be called before the entry of the key with hash changes. Otherwise one reader could
// miss the entry, and a later one could still rely on it. It does nothing if t is nil.
func (t *Table) Begin(hash uint64) {
	if t != nil {
		t.mark(hash, underWay) // first: a reader of the new count must see this
		t.count.Add(1)
	}
}

// End must be called after the change. It counts again, because a reader may have taken the count
// and read the old entry since Begin. It does nothing if t is nil.
func (t *Table) End(hash uint64) {
	if t != nil {
		t.mark(hash, t.count.Add(1))
	}
}

func (t *Table) mark(hash, count uint64) {
	p := t.placeOf(hash)
	t.last[p].Store(count)
	t.areas[p%areaCount].Store(count)
}
