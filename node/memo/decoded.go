package memo

import (
	"hash/maphash"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"
)

// An entry takes these bytes besides its key, its value and the texts of its stamps. They include
// its watches and its slots.
const (
	entryBytes = 720
	stampBytes = 40
)

// decoded keeps a node's entries, in a hash table with linear probing. It is safe for concurrent
// use. See evict.go for which entries stay.
//
// A lookup takes no lock, and mostly reads one cache line, where a sync.Map reads one for each
// level. It may return an entry that was just replaced, which is harmless because each Get checks
// its entry.
type decoded[K comparable, V any] struct {
	slots atomic.Pointer[[]slot[K, V]] // a power of two, at most half of them taken

	maxBytes func() int64
	now      func() time.Duration // by the clock of the watches

	// indexesNames is for keys that can have the same name without being ==, such as times.
	indexesNames bool

	mu       sync.Mutex   // guards following, and the changes of slots
	keys     map[string]K // by name; nil without indexesNames
	trials   []K          // the oldest first: see putOnTrial
	taken    int          // slots
	entries  int
	bytes    int64
	isClosed bool
	firstEnd time.Duration // no entry ends earlier; 0 if none ends
	hasSwept bool          // removeExpired has removed an entry
	eviction
}

// slot keeps its key until the table is rebuilt.
type slot[K comparable, V any] struct {
	isTaken  atomic.Bool // set after key
	isProven bool        // its entry is off probation; guarded by mu
	key      K
	entry    atomic.Pointer[entry[V]]
}

var slotSeed = maphash.MakeSeed()

// findSlot returns the slot of a key, or else the free one for it.
func findSlot[K comparable, V any](slots []slot[K, V], key K) (_ *slot[K, V], found bool) {
	for i := maphash.Comparable(slotSeed, key); ; i++ {
		s := &slots[i&uint64(len(slots)-1)]
		if !s.isTaken.Load() {
			return s, false
		}
		if s.key == key {
			return s, true
		}
	}
}

func (d *decoded[K, V]) allSlots() []slot[K, V] {
	if slots := d.slots.Load(); slots != nil {
		return *slots
	}
	return nil
}

// get returns the entry of a key, or nil. It counts as a use.
func (d *decoded[K, V]) get(key K) *entry[V] {
	e := d.peek(key)
	if e != nil && !e.used.Load() {
		e.used.Store(true)
	}
	return e
}

func (d *decoded[K, V]) peek(key K) *entry[V] {
	if slots := d.allSlots(); slots != nil {
		if s, found := findSlot(slots, key); found {
			return s.entry.Load()
		}
	}
	return nil
}

// keyOf returns the key under which the entry with a name is kept, if names are indexed.
func (d *decoded[K, V]) keyOf(name string) (key K, ok bool) {
	if !d.indexesNames {
		return key, false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	key, ok = d.keys[name]
	return key, ok
}

// put replaces the entry of a key, unless that is from a later load. If the new entry may not be
// kept or is too large, the key has none afterwards.
func (d *decoded[K, V]) put(key K, e *entry[V]) {
	maxBytes, fits := d.maxBytes(), d.fits(e)
	d.mu.Lock()
	defer d.mu.Unlock()
	oldKey, isIndexed := d.keys[e.name]
	if !isIndexed {
		oldKey = key
	}
	old := d.peek(oldKey)
	if d.isClosed || old.isLaterThan(e) {
		return
	}
	if e.is(unkept) || !fits {
		d.replaceLocked(oldKey, nil)
		return
	}
	if oldKey != key {
		d.replaceLocked(oldKey, nil)
	}
	// A Get that was granted a lease before its recall must find e, or it would load the key again.
	if old != nil && old.hasVersion() && e.keptAt() == 0 {
		e.kept.Store(old.kept.Load())
	}
	if old != nil && old.used.Load() {
		e.used.Store(true)
	}
	d.replaceLocked(key, e)
	d.evictLocked(maxBytes, e)
}

// fits reports whether an entry is small enough to be kept.
func (d *decoded[K, V]) fits(e *entry[V]) bool {
	maxBytes := d.maxBytes()
	return e.bytes <= maxBytes-maxBytes/4
}

// drop removes an entry, unless it was replaced.
func (d *decoded[K, V]) drop(key K, e *entry[V]) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.peek(key) == e {
		d.replaceLocked(key, nil)
	}
}

// expiredStays is how long an entry stays after its end. A key that is in use is loaded again by
// then, and so keeps its rank for eviction, and the cause of its miss.
const expiredStays = 10 * time.Second

// removeExpired drops the entries that have ended. It holds the lock only for each drop.
func (d *decoded[K, V]) removeExpired() {
	until := d.now() - expiredStays
	if !d.beginSweep(until) {
		return
	}
	var firstEnd time.Duration
	hasDropped := false
	slots := d.allSlots()
	for i := range slots {
		switch e := slots[i].entry.Load(); {
		case e.hasEnded(until):
			d.drop(slots[i].key, e)
			hasDropped = true
		case e != nil:
			firstEnd = shorter(firstEnd, e.end())
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.firstEnd = shorter(d.firstEnd, firstEnd)
	d.hasSwept = d.hasSwept || hasDropped
	if d.entries < d.taken/2 && !d.isClosed { // empty slots keep their keys
		d.rebuildLocked()
	}
}

// beginSweep reports whether an entry may have ended by a time. If so, the caller must add the ends
// of the present entries to firstEnd again.
func (d *decoded[K, V]) beginSweep(until time.Duration) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.firstEnd == 0 || d.firstEnd > until {
		return false
	}
	d.firstEnd = 0
	return true
}

// hasLost reports for which reasons entries were ever removed.
func (d *decoded[K, V]) hasLost() (byExpiry, byEviction bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.hasSwept, d.evictions > 0
}

// trim is called after maxBytes has changed.
func (d *decoded[K, V]) trim() {
	maxBytes := d.maxBytes()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.evictLocked(maxBytes, nil)
	d.rebuildLocked()
}

// replaceLocked sets the entry of a key. If e is nil, it removes the entry.
func (d *decoded[K, V]) replaceLocked(key K, e *entry[V]) {
	if e == nil && d.peek(key) == nil {
		return
	}
	if e != nil && 2*d.taken >= len(d.allSlots()) {
		d.rebuildLocked()
	}
	s, found := findSlot(d.allSlots(), key)
	if !found {
		s.key = key
		s.isTaken.Store(true)
		d.taken++
	}
	old := s.entry.Swap(e)
	if old == nil {
		s.isProven = d.wasEvictedLocked(key)
	} else {
		d.countLocked(s, old, -1)
		delete(d.keys, old.name)
	}
	if e == nil {
		return
	}
	d.countLocked(s, e, 1)
	d.firstEnd = shorter(d.firstEnd, e.end())
	if d.indexesNames {
		if d.keys == nil {
			d.keys = make(map[string]K)
		}
		d.keys[e.name] = key
	}
}

// countLocked adds the entry of a slot to the sums, or subtracts it if sign is -1.
func (d *decoded[K, V]) countLocked(s *slot[K, V], e *entry[V], sign int) {
	d.entries += sign
	d.bytes += int64(sign) * e.bytes
	if s.isProven {
		d.provenBytes += int64(sign) * e.bytes
	}
}

// rebuildLocked moves the entries to a table in which they take at most a third of the slots.
func (d *decoded[K, V]) rebuildLocked() {
	const minSlots = 8
	old := d.allSlots()
	next := make([]slot[K, V], 1<<bits.Len(uint(3*d.entries+minSlots-1)))
	for i := range old {
		if e := old[i].entry.Load(); e != nil {
			s, _ := findSlot(next, old[i].key)
			s.key, s.isProven = old[i].key, old[i].isProven
			s.entry.Store(e)
			s.isTaken.Store(true)
		}
	}
	d.taken = d.entries
	d.slots.Store(&next)
}

// all yields the entries. It may miss those that are put meanwhile.
func (d *decoded[K, V]) all(yield func(*entry[V]) bool) {
	slots := d.allSlots()
	for i := range slots {
		if e := slots[i].entry.Load(); e != nil && !yield(e) {
			return
		}
	}
}

func (d *decoded[K, V]) usage() (entries int, bytes int64, evictions uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.entries, d.bytes, d.evictions
}

// close drops all entries, and keeps none from then on.
func (d *decoded[K, V]) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.isClosed = true
	d.slots.Store(nil)
	d.keys, d.trials, d.ghosts = nil, nil, nil
	d.entries, d.bytes, d.provenBytes = 0, 0, 0
}
