package lru

import (
	"math/rand/v2"
	"sync/atomic"
)

// A popular copy is a hot copy that saves more than its memory costs: see cost.go. Popular copies
// have a queue of their own, so a scan that passes through the queue of the other copies does not
// evict them.
//
//   - A copy becomes popular if its key was missed three times in short enough a time. Only misses
//     count. So a key that the other copies serve well enough takes no memory from owned entries,
//     and a hit does no more work.
//   - It stays popular while it is used. Eviction goes through the queue once in the time in which
//     a copy of average size costs one fetch, and evicts those that were not used.

const (
	// Popular copies displace owned entries only while all copies take less than
	// 1/competingDivisor of the budget. A cache that stores nothing cannot measure what its memory
	// is worth, so there must be a fixed limit too.
	competingDivisor = 4

	// A popular copy takes at most 1/popularEntryDivisor of the budget.
	popularEntryDivisor = 2 * competingDivisor

	// maxCheckedBytes is how many bytes of popular copies one store checks for uses.
	maxCheckedBytes = maxSelectiveBytes / 4
)

// competition is the state of a cache whose copies compete with owned entries.
type competition struct {
	canReload func() bool
	meter     costMeter
	misses    atomic.Pointer[missCounts] // nil until a key is missed in a nearly full cache

	// checkedUntil is the reading of the meter up to which popular copies have shown their uses.
	checkedUntil atomic.Uint64
}

// LetCopiesCompete lets frequently read hot copies displace rarely read owned entries, up to a
// quarter of the budget. Use it only if owned entries can be reloaded. A copy gets that memory if
// it saves about 32 fetches for each reload that it causes. It never displaces an entry that
// [Cache.SetProtected] still protects.
//
// The cache learns from [Cache.WantsCopy] which keys are read frequently. Once it is nearly full,
// that takes 1/512 of the budget, and at most 4 MiB.
//
// While canReload returns false, no further copies displace owned entries. It runs concurrently,
// must be fast, and must not call the cache. Only the first call of LetCopiesCompete has an effect,
// and only with [Config.HotFillsFree] and a canReload that is not nil.
func (c *Cache) LetCopiesCompete(canReload func() bool) {
	if c.hotFillsFree && canReload != nil {
		c.competition.CompareAndSwap(nil, &competition{canReload: canReload})
	}
}

// missCounts returns the counts of misses and the reading of the meter, or nil if there are none.
func (c *Cache) missCounts() (*missCounts, cost) {
	comp := c.competition.Load()
	if comp == nil {
		return nil, 0
	}
	return comp.misses.Load(), comp.meter.read()
}

// mayBePopular counts a miss of a key, and reports whether its copy would probably be popular.
func (c *Cache) mayBePopular(hash uint64, key string) bool {
	comp := c.competition.Load()
	if comp == nil || !c.copiesLackMemory() {
		return false
	}
	if word, _, r := c.index.search(hash, key); word != nil && r.kind() == Hot {
		return true // the caller could not use this copy, and another takes no more memory
	}
	if comp.misses.Load() == nil {
		c.makeMissCounts(comp)
	}
	misses := comp.misses.Load()
	return misses != nil && misses.add(hash, comp.meter.read(), c.averageCopyBytes())
}

func (c *Cache) makeMissCounts(comp *competition) {
	maxBytes := c.maxBytes.Load()
	misses := newMissCounts(maxBytes)
	if !comp.misses.CompareAndSwap(nil, misses) {
		return
	}
	c.outsideBytes.Add(misses.bytes())
	if c.maxBytes.Load() != maxBytes { // a Resize has missed them, and they may exceed its budget
		c.dropMissCounts()
	}
	c.enforceBudget(0, c.now())
}

// copiesLackMemory reports whether a copy might need the memory of owned entries, and may have it.
func (c *Cache) copiesLackMemory() bool {
	return c.isNearlyFull() && c.hotBytes() < c.maxBytes.Load()/competingDivisor
}

// isNearlyFull reports whether the largest popular copy would evict entries.
func (c *Cache) isNearlyFull() bool {
	return c.bytes() > c.evictAbove.Load()-c.maxBytes.Load()/popularEntryDivisor
}

// averageCopyBytes estimates the size of a copy that is not fetched yet.
func (c *Cache) averageCopyBytes() int64 {
	entries := c.hotEntries.Load()
	if entries <= 0 {
		return minCountedBytes
	}
	return (c.hotBytes() + c.popularBytes()) / entries
}

// takePopular reports whether the misses of a key make its new copy popular, and forgets them.
func (c *Cache) takePopular(key string, e *Entry) bool {
	misses, now := c.missCounts()
	if misses == nil {
		return false
	}
	size := int64(e.payload(key)) + maxHeader + EntryOverhead
	if !misses.take(c.index.hash(key), now, size) {
		return false
	}
	return size <= c.maxBytes.Load()/popularEntryDivisor && c.competition.Load().canReload()
}

// keepPopularLocked lets the next copy of a key be popular, if the one that is dropped was popular
// and used. So a key need not be missed three times after each write or expiry.
func (sh *shard) keepPopularLocked(hash uint64, ch *chunk, s slot) {
	if ch.log != &sh.logs[popularQueue] || !s.wasUsed() {
		return
	}
	if misses, now := sh.cache.missCounts(); misses != nil {
		misses.fill(hash, now)
	}
}

// dropMissCounts frees the counts of misses. The next miss makes new ones of the right size.
func (c *Cache) dropMissCounts() {
	comp := c.competition.Load()
	if comp == nil {
		return
	}
	if misses := comp.misses.Swap(nil); misses != nil {
		c.outsideBytes.Add(-misses.bytes())
	}
}

// popularBytes returns how much of the budget popular copies take.
func (c *Cache) popularBytes() int64 {
	return c.queues[popularQueue].bytes.Load() + c.popularEntries.Load()*EntryOverhead
}

// evictPopularIfDue evicts the unused copies in the next step of the popular queue, if they have
// had their time. It returns 0 otherwise.
func (c *Cache) evictPopularIfDue(now int64) int64 {
	entries, bytes := c.popularEntries.Load(), c.popularBytes()
	if entries <= 0 || bytes <= 0 {
		return 0
	}
	comp := c.competition.Load()
	reading, perCopy := comp.meter.read(), int64(breakEven(bytes))
	// The bound forgets the time without evictions, and the pace of copies of another size.
	round := entries * perCopy
	behind := max(-round, min(int64(reading-cost(comp.checkedUntil.Load())), round))
	comp.checkedUntil.Store(uint64(reading - cost(behind)))
	if behind < perCopy {
		return 0
	}
	return c.evictOldest(popularQueue, now, true)
}

// evictPopularLocked evicts the next step of the oldest chunk in the popular queue.
func (sh *shard) evictPopularLocked(ch *chunk, now int64, selective bool) {
	c := sh.cache
	perCopy := breakEven(c.popularBytes())
	checked := sh.evictUnusedLocked(ch, c.simulations.Best(), now, selective)
	c.competition.Load().checkedUntil.Add(uint64(checked) * uint64(perCopy))
}

// popularGoesFirst reports whether popular copies must be evicted because all copies together
// exceed their limit. They then have no advantage: each queue is chosen in proportion to its size.
func (c *Cache) popularGoesFirst(hotBytes int64) bool {
	popular := c.popularBytes()
	if popular <= 0 {
		return false
	}
	others := c.hotBytes() + hotBytes
	if popular+others+c.reservations.bytes.Load() <= c.maxBytes.Load()/competingDivisor {
		return false
	}
	surplus := others - c.maxHotBytes.Load()
	return surplus <= 0 || rand.Int64N(popular+surplus) < popular
}
