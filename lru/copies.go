package lru

import (
	"math/bits"
	"sync/atomic"
)

const (
	// A full cache has room again if 1/roomDivisor of its budget is free. An eviction of small
	// entries frees much less, so the gap that it leaves does not invite copies of cold keys.
	roomDivisor = 32

	// minRecentMisses is how many misses a shard remembers even if it has space for fewer copies.
	minRecentMisses = 16

	// placeBytes is the memory for remembering one missed key.
	placeBytes = 4
)

// WantsCopy reports whether a hot copy of key is worth storing. While there is free memory for
// copies, it returns true for every key. After that, it returns true only for a key that has also
// missed recently: the cache remembers about as many missed keys as it holds copies.
//
// After [Cache.LetCopiesCompete], it also returns true for a key that is missed often enough to
// displace owned entries.
//
// Call it once after each miss, before fetching the key from its owner. It does not allocate or
// lock, except once to make the table of LetCopiesCompete.
func (c *Cache) WantsCopy(key string) bool {
	hash := c.index.hash(key)
	if c.mayBePopular(hash, key) || c.hasRoom() {
		return true
	}
	misses := c.shard(hash).misses.Load()
	return misses == nil || misses.note(hash)
}

// hasRoom reports whether another copy would probably evict nothing.
func (c *Cache) hasRoom() bool {
	if !c.hotFillsFree && c.hotBytes() > c.maxHotBytes.Load()-c.maxHotBytes.Load()/roomDivisor {
		return false
	}
	if !c.full.Load() {
		return true
	}
	if c.bytes() > c.evictAbove.Load()-c.maxBytes.Load()/roomDivisor {
		return false
	}
	c.full.Store(false)
	return true
}

// IsShort reports whether the cache is too small for its owned entries: it is full, and hot copies
// take at most twice [Config.HotShare], not counting those that have displaced owned entries. It
// does not lock.
func (c *Cache) IsShort() bool {
	return c.full.Load() && c.hotBytes() <= 2*c.maxHotBytes.Load() && c.bytes() > c.evictAbove.Load()-c.maxBytes.Load()/roomDivisor
}

// copyFits reports whether a copy is within the share of hot copies, or within the memory that
// owned entries leave. Any other copy would evict owned entries, and then be the next to go.
func (c *Cache) copyFits(key string, e *Entry) bool {
	if !c.hotFillsFree {
		return true // Fits has checked the share
	}
	size := int64(e.payload(key)) + maxHeader + chunkOverhead
	return size <= c.maxHotBytes.Load() || size <= c.evictAbove.Load()-c.bytes()+c.queues[hotQueue].bytes.Load()
}

// RemoveCopy removes the entry for key if it is a hot copy. removed reports whether an unexpired
// copy existed, and used whether any caller has read it since its last Set.
func (c *Cache) RemoveCopy(key string) (removed, used bool) {
	hash := c.index.hash(key)
	sh := c.shard(hash)
	sh.lock()
	defer sh.mu.Unlock()
	m, ok := c.index.find(hash, key)
	if !ok || m.kind() != Hot {
		return false, false
	}
	now := c.now()
	sh.keepPopularLocked(hash, m.chunk, m.slot)
	sh.removeLocked(hash, &m, now)
	used = m.slot.wasUsed()
	if misses := sh.misses.Load(); used && misses != nil {
		misses.note(hash) // the key has proved itself, so its next miss is enough
	}
	return !m.expired(now), used
}

// recentMisses remembers some bits of the hashes of keys that were missed. Each key has one place,
// where it stays until another key with that place is missed. So on average a key is remembered for
// as many misses as there are places. It is safe for concurrent use.
type recentMisses struct{ places []atomic.Uint32 }

// note remembers a key, and reports whether it was remembered already.
func (m *recentMisses) note(hash uint64) bool {
	i, _ := bits.Mul32(uint32(hash>>32), uint32(len(m.places)))
	place, mark := &m.places[i], uint32(hash)|1 // 0 is an empty place
	return place.Load() == mark || place.Swap(mark) == mark
}

func (m *recentMisses) len() int {
	if m == nil {
		return 0
	}
	return len(m.places)
}

// resizeMissesLocked gives the recent misses a place for each copy that the shard holds, or that
// its share could hold. Popular copies do not count, because these misses do not replace them.
// Copies leave no ghosts, so the places fit into their EntryOverhead.
func (sh *shard) resizeMissesLocked() {
	share := int(sh.cache.hotShare * float64(sh.owned.Entries))
	if !sh.cache.hotFillsFree {
		share = 0 // most of these caches never hold a copy
	}
	popular := int(sh.cache.popularEntries.Load()) / len(sh.cache.shards)
	n := max(sh.hot.Entries-popular, share, minRecentMisses)
	if old := sh.misses.Load().len(); n*4 > old*5 || n*4 < old*3 {
		sh.replaceMissesLocked(&recentMisses{make([]atomic.Uint32, n)})
	}
}

func (sh *shard) replaceMissesLocked(misses *recentMisses) {
	old := sh.misses.Swap(misses)
	sh.cache.ghostBytes.Add(placeBytes * int64(misses.len()-old.len()))
}
