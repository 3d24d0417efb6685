package lru

import (
	"iter"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/internal/uptime"
	"github.com/p2pcache/p2pcache/lru/internal/policy"
)

// Get returns the entry for key, and whether it was found. The entry's TTL is its remaining time to
// live. Get does not allocate, copy the value, or wait for a lock.
//
// Only the first few reads of an entry write to shared memory, so hot keys cause no contention. The
// exception is the sample of about a thousand keys that selects the eviction policy, which may
// include all keys of a small cache. Every Get of those keys writes, and takes two to three times
// as long.
//
// Value is a slice of a larger chunk, and keeps the whole chunk in memory. Copy it if you retain it
// for long.
func (c *Cache) Get(key string) (e Entry, ok bool) {
	ok = c.Read(key, &e)
	return e, ok
}

// Read is like [Cache.Get], but fills in the caller's Entry, which is faster than returning one. If
// Read returns false, the content of e is undefined.
func (c *Cache) Read(key string, e *Entry) bool { return c.ReadAt(new(uptime.Instant), key, e) }

// ReadAt is like [Cache.Read], for callers in this module that also need the time.
func (c *Cache) ReadAt(now *uptime.Instant, key string, e *Entry) bool {
	return c.read(c.index.hash(key), key, e, now)
}

// Peek is like [Cache.Get], but does not count as a use of the entry, so it does not affect
// eviction.
func (c *Cache) Peek(key string) (e Entry, ok bool) {
	word, _, r := c.index.search(c.index.hash(key), key)
	ok = word != nil && c.decode(&e, r)
	return e, ok
}

// read is ReadAt for a key whose hash is known.
//
// It handles the most frequent case itself: the record is the first candidate in its home bucket,
// and has a short key and no mark. Most of its time, it waits for memory. Every instruction counts
// nevertheless: with fewer, the caller's next wait for memory begins while this one lasts.
//
// Huge pages, larger banks, emptier tables, and records that do not straddle cache lines gain next
// to nothing. A hash function of our own for short keys gains 0 to 7 %, depending on the processor,
// but would have to withstand chosen keys.
func (c *Cache) read(hash uint64, key string, e *Entry, now *uptime.Instant) bool {
	x, tag := &c.index, hash>>tagShift
	b := x.bank(hash).home(tag)
	control := b.control.Load()
	matches := candidatesFor(control, tag)
	if matches == 0 { // a table that was replaced meanwhile still has its control words
		if control>>probeShift != 0 {
			return c.readSlow(hash, key, e)
		}
		c.simulations.Miss(hash)
		return false
	}
	word := &b.slots[matches.first()]
	s := slot(word.Load())
	ch := x.chunks.get(s.id())
	if s.tag() != tag || ch == nil || !x.pointedTo(ch, word, s) {
		return c.readSlow(hash, key, e)
	}
	start := ch.prefixAt(s.off())
	at := s.off() + start.headerLength()
	if !start.hasShortKey(len(key)) || string(ch.bytes(at, uint32(len(key)))) != key {
		return c.readSlow(hash, key, e)
	}
	if start.flags()&(flagAbsent|flagLongExpiry) != 0 {
		return c.readRecord(hash, word, s, recordRef{ch, ch.headerAt(s.off())}, e)
	}
	e.TTL, e.Kind, e.Absent, e.Version, e.Mark, e.Tag = 0, start.kind(), false, 0, 0, 0
	e.Value = ch.bytes(at+uint32(len(key)), start.valueLength())
	switch start.flags() & anyVersion {
	case flagVersion:
		e.Version = c.versionBase + ch.shortVersion(at)
		at -= timeLength(false)
	case flagLongVersion:
		e.Tag, e.Version = ch.load(at-taggedLength), ch.load(at-8)
		at -= taggedLength
	case anyVersion:
		return c.readRecord(hash, word, s, recordRef{ch, ch.headerAt(s.off())}, e)
	}
	if start.flags()&flagExpires != 0 {
		e.TTL = time.Duration(ch.shortExpiry(at)) - c.clock.After(now.Since(c.clock.Started()))
		if e.TTL <= 0 {
			return false
		}
	}
	if s.uses() < policy.MaxUses || c.simulations.Samples(hash) {
		c.countUse(hash, word, s, e.Kind)
	}
	return true
}

// ReadMany reads a batch of keys in order. For each key, it fills in e like [Cache.Read], and calls
// each with the key's index and whether it was found. It is faster than separate Reads, because it
// prefetches the memory for many keys at once. No lock is held while each runs, so it may call any
// method.
//
// Most keys share now, one reading of the clock, so it may return entries that expire during the
// call.
func (c *Cache) ReadMany(now *uptime.Instant, keys []string, e *Entry, each func(i int, ok bool)) {
	var hashes [prefetchKeys]uint64
	for i, key := range keys {
		if i%prefetchKeys == 0 {
			c.index.prefetchAll(keys[i:min(i+prefetchKeys, len(keys))], &hashes)
		}
		each(i, c.read(hashes[i%prefetchKeys], key, e, now))
	}
}

// readSlow is Read for records in any bucket.
func (c *Cache) readSlow(hash uint64, key string, e *Entry) bool {
	word, s, r := c.index.search(hash, key)
	if word == nil {
		c.simulations.Miss(hash)
		return false
	}
	return c.readRecord(hash, word, s, r, e)
}

// readRecord is Read for a record of any form that was already found.
func (c *Cache) readRecord(hash uint64, word *atomic.Uint64, s slot, r recordRef, e *Entry) bool {
	if !c.decode(e, r) {
		return false
	}
	c.countUse(hash, word, s, e.Kind)
	return true
}

// countUse counts a use of a key, in its slot and in the simulations. These leave out hot copies,
// because their policies apply only to owned entries.
func (c *Cache) countUse(hash uint64, word *atomic.Uint64, s slot, kind Kind) {
	if s.uses() < policy.MaxUses {
		word.CompareAndSwap(uint64(s), uint64(s+1)) // if two calls race, one use may be lost
	}
	if kind == Owned {
		c.simulations.Hit(hash)
	}
}

// decode fills in e from a record. It returns false if the record has expired.
func (c *Cache) decode(e *Entry, r recordRef) bool {
	e.TTL = 0
	if at := r.expire(); at != 0 { // reading the clock takes as long as everything else here
		if e.TTL = time.Duration(at - c.now()); e.TTL <= 0 {
			return false
		}
	}
	e.Kind, e.Absent, e.Mark = r.kind(), r.flags&flagAbsent != 0, r.mark()
	e.Value = nil
	if !e.Absent {
		e.Value = r.valueBytes()
	}
	e.Version, e.Tag = r.version(c.versionBase), r.userTag()
	return true
}

// ranks is the number of ranks that rankLocked may return.
const ranks = 2 * (policy.MaxUses + 1)

// All returns an iterator over the entries, most frequently used first. Only recent uses count, up
// to three. Among entries with equal counts, those that the eviction policy has promoted come
// first. Iterating does not count as a use.
//
// All first collects the hashes of all keys, at 8 bytes each, and then looks up each key when it is
// reached. No lock is held while the loop body runs, so it may call any method. No key is yielded
// twice. An entry that stays in the cache is always yielded, with its value at that moment. An
// entry that is removed, is evicted or expires before it is reached is skipped. An entry that is
// added during the loop may or may not be yielded.
func (c *Cache) All() iter.Seq2[string, Entry] {
	return func(yield func(string, Entry) bool) {
		byRank := c.hashesByRank()
		for rank := ranks - 1; rank >= 0; rank-- {
			for hash := range byRank[rank].all() {
				r, ok := c.index.findHash(hash)
				if !ok {
					continue
				}
				var e Entry
				if c.decode(&e, r) && !yield(string(r.keyBytes()), e) {
					return
				}
			}
			byRank[rank] = hashList{} // frees the hashes of this rank
		}
	}
}

// hashList grows without copying. A slice would leave four times its size as garbage.
type hashList struct {
	full [][]uint64
	last []uint64
}

func (l *hashList) add(hash uint64) {
	const blockLength = 1024
	if len(l.last) == blockLength {
		l.full = append(l.full, l.last)
		l.last = make([]uint64, 0, blockLength)
	}
	l.last = append(l.last, hash)
}

func (l *hashList) all() iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for _, block := range append(l.full, l.last) {
			for _, hash := range block {
				if !yield(hash) {
					return
				}
			}
		}
	}
}

func (c *Cache) hashesByRank() (byRank [ranks]hashList) {
	c.index.regrouping.RLock()
	defer c.index.regrouping.RUnlock()
	banks := c.index.banks()
	for i := range banks {
		c.shard(uint64(i)).addHashes(&byRank, &banks[i])
	}
	return byRank
}

func (sh *shard) addHashes(byRank *[ranks]hashList, bk *bank) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	index := &sh.cache.index
	for word := range bk.table().words() {
		s := slot(word.Load())
		r := index.record(s)
		rank := sh.rankLocked(s, r.chunk)
		byRank[rank].add(index.hashBytes(r.keyBytes()))
	}
}

// rankLocked returns the rank of a record. It is higher for more uses, and for the main queue among
// records with the same uses. It is always less than ranks.
func (sh *shard) rankLocked(s slot, ch *chunk) int {
	if ch.log == &sh.logs[mainQueue] {
		return int(s.uses())<<1 | 1
	}
	return int(s.uses()) << 1
}
