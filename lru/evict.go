package lru

import (
	"iter"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/internal/cpu"
	"github.com/p2pcache/p2pcache/lru/internal/policy"
)

// evictUnusedLocked evicts the unused records in the next step of a log's oldest chunk. Used
// records stay for another round. It returns how many live records the step had.
func (sh *shard) evictUnusedLocked(ch *chunk, best *policy.Policy, now int64, selective bool) (records int) {
	for r := range sh.stepLocked(ch.log) {
		records++
		s := slot(r.word.Load())
		if selective && s.uses() > 0 && !r.expired(now) {
			if r.kind() == Owned { // many copies must not make the frequencies of owned entries fade
				sh.countUsesLocked(1)
			}
			r.word.Store(uint64(s.foldUses(best.UsesLeft(s.uses()))))
			continue
		}
		sh.evictLocked(r, now)
	}
	if ch.log.emptied == ch.fill {
		sh.rotateLocked(ch)
	}
	return records
}

// evictLocked removes a record from the index. If the record has expired, it does not count as
// evicted.
func (sh *shard) evictLocked(r *record, now int64) {
	s := slot(r.word.Load())
	sh.unlinkLocked(r.hash, r.word)
	sh.countDroppedLocked(r.recordRef, r.off, now)
	if r.expired(now) {
		sh.keepPopularLocked(r.hash, r.chunk, s)
		return
	}
	sh.evictions++
	if r.kind() == Owned {
		sh.cache.countEviction(r.hash)
	}
	if evicted := sh.cache.onEvict.Load(); evicted != nil {
		var e Entry
		if sh.cache.decode(&e, r.recordRef) {
			(*evicted)(string(r.keyBytes()), e)
		}
	}
}

// OnEvict sets a callback for each entry that is evicted to free memory. It replaces the previous
// callback, and nil removes it. The callback runs concurrently and under a lock, so it must be fast
// and must not call the cache. It must not modify the entry's Value.
func (c *Cache) OnEvict(evicted func(key string, e Entry)) {
	if evicted == nil {
		c.onEvict.Store(nil)
		return
	}
	c.onEvict.Store(&evicted)
}

// A chunk stays for another round as it is if at most 1/deadDivisor of it is dead.
const deadDivisor = 64

// rotateLocked moves a chunk to the end of its log. If much of the chunk is dead, it moves only the
// live records.
func (sh *shard) rotateLocked(ch *chunk) {
	l := ch.log
	switch {
	case ch.live == 0:
		sh.dropChunkLocked(ch)
	case ch.dead <= uint32(len(ch.data)/deadDivisor):
		sh.keepSweepPositionLocked(ch)
		l.moveToEnd(ch)
	default:
		if l.active == ch {
			l.active = nil
		}
		for r := range sh.recordsLocked(ch) {
			sh.moveLocked(r, l)
		}
		sh.dropChunkLocked(ch)
	}
}

// dropChunkLocked drops a chunk without live records.
func (sh *shard) dropChunkLocked(ch *chunk) {
	sh.keepSweepPositionLocked(ch)
	ch.log.remove(ch)
	sh.releaseChunkLocked(ch)
}

// releaseChunkLocked removes the last references to a chunk that is in no log, so that the garbage
// collector can free it.
func (sh *shard) releaseChunkLocked(ch *chunk) {
	sh.cache.index.chunks.remove(ch)
	if sh.cursor.chunk == ch {
		sh.cursor = evictionCursor{}
	}
}

// moveLocked copies a record to the end of a log. It reserves nothing, because the caller is about
// to drop the old chunk.
func (sh *shard) moveLocked(r *record, into *log) {
	size := int(r.end - r.off)
	if !into.hasSpace(size) {
		sh.addChunkLocked(into, into.newChunk(size), size)
	}
	to := into.active
	if into.needsOwnChunk(size) {
		to = into.newest
	}
	sh.copyLocked(r, to)
}

// copyLocked copies a record to the end of a chunk that has space for it.
func (sh *shard) copyLocked(r *record, to *chunk) {
	off := to.fill
	size := copy(to.data[off:], r.chunk.data[r.off:r.end])
	to.appendedLocked(size, r.expire())
	s := slot(r.word.Load())
	r.word.Store(uint64(s&^addressMask | newSlot(r.hash, to.id, off)))
	r.chunk.dead += uint32(size)
	r.chunk.live--
}

// countAddedLocked counts a record that was added to the index.
func (sh *shard) countAddedLocked(d *draft, ch *chunk) {
	bytes := sh.cache.entryBytes(d.length, d.payload())
	sh.usageLocked(d.kind()).add(bytes)
	sh.cache.countPayload(bytes)
	if d.kind() == Hot {
		sh.cache.hotEntries.Add(1)
	}
	if ch.log == &sh.logs[popularQueue] {
		sh.cache.popularEntries.Add(1)
	}
}

// countDroppedLocked counts a record that was removed from the index. For whatever reason it was
// removed, it counts as expired if its time is over.
func (sh *shard) countDroppedLocked(r recordRef, off uint32, now int64) {
	size := r.end - off
	r.chunk.dead += size
	r.chunk.live--
	bytes := sh.cache.entryBytes(int(size), int(r.end-r.key))
	sh.usageLocked(r.kind()).remove(bytes)
	sh.cache.countPayload(-bytes)
	if r.kind() == Hot {
		sh.cache.hotEntries.Add(-1)
	}
	if r.chunk.log == &sh.logs[popularQueue] {
		sh.cache.popularEntries.Add(-1)
	}
	if r.expired(now) {
		sh.expirations++
	}
}

// reclaimLocked drops a chunk without live records, and compacts one that is more than half dead.
// So frequent overwrites leave about a quarter of the budget dead.
func (sh *shard) reclaimLocked(ch *chunk) { sh.reclaimAboveLocked(ch, len(ch.data)/2) }

// reclaimAboveLocked drops a chunk without live records, and compacts one with more than maxDead
// dead bytes. It does nothing to the active chunk.
func (sh *shard) reclaimAboveLocked(ch *chunk, maxDead int) {
	switch {
	case ch == ch.log.active:
	case ch.live == 0:
		sh.dropChunkLocked(ch)
	case ch == ch.log.oldest && ch.log.emptied > 0: // it will be dropped soon
	case int(ch.dead) > maxDead:
		sh.compactLocked(ch)
	}
}

// compactLocked copies the live records of a chunk to a chunk that is just large enough, and puts
// that in its place.
func (sh *shard) compactLocked(ch *chunk) {
	sh.generation++
	short := newChunkOfSize(int(ch.fill - ch.dead))
	sh.cache.index.chunks.add(short)
	ch.log.replace(ch, short)
	for r := range sh.recordsLocked(ch) {
		sh.copyLocked(r, short)
	}
	if sh.lastSwept.chunk == ch {
		sh.lastSwept.chunk = short
	}
	if sh.lastSorted.chunk == ch {
		sh.lastSorted.chunk = short
	}
	sh.releaseChunkLocked(ch)
}

// The policy by frequency normally compares an entry with one of the main queue before it moves
// there. If the small queue is larger than surplusShare of all owned entries by more than
// surplusEntries of average size, the main queue has space, and entries move without a comparison.
// That happens after another policy was in use. The margin is larger than the space that one
// evicted entry frees.
const (
	surplusShare   = 1.0 / 64
	surplusEntries = 8
)

// evictSmallLocked evicts the next step of the oldest chunk in the small queue. Records that the
// policy admits move to the main queue. The others leave ghosts.
func (sh *shard) evictSmallLocked(ch *chunk, best *policy.Policy, now int64, selective bool) {
	smallBytes, mainBytes := sh.cache.queues[smallQueue].bytes.Load(), sh.cache.queues[mainQueue].bytes.Load()
	average := sh.owned.Bytes / int64(max(sh.owned.Entries, 1))
	surplus := float64(smallBytes-2*ch.cost()-surplusEntries*average) > float64(smallBytes+mainBytes)*surplusShare
	from, to := &sh.logs[smallQueue], &sh.logs[mainQueue]
	if from.active == ch {
		from.active = nil
	}
	for r := range sh.stepLocked(from) {
		s := slot(r.word.Load())
		if r.expired(now) {
			sh.evictLocked(r, now)
			continue
		}
		uses := s.uses()
		if uses > 0 {
			sh.countUsesLocked(int(uses))
			s = s.foldUses(0)
			r.word.Store(uint64(s))
		}
		if selective && (surplus && best.ByFrequency || sh.admitLocked(r, uses, s.frequency(), best, now)) {
			if ch.live == 1 && ch.dead == 0 {
				sh.keepSweepPositionLocked(ch)
				to.moveToEnd(ch)
				return
			}
			sh.moveLocked(r, to)
			continue
		}
		sh.ghosts.Add(r.hash, s.frequency())
		sh.evictLocked(r, now)
	}
	if from.emptied == ch.fill {
		sh.dropChunkLocked(ch)
	}
}

// admitLocked reports whether a record may move to the main queue. The policy by frequency first
// evicts records there to make space. Then the table of r's bank may have been resized, so
// admitLocked updates r.word.
func (sh *shard) admitLocked(r *record, uses, frequency uint8, best *policy.Policy, now int64) bool {
	if !best.ByFrequency {
		return best.Promotes(uses, frequency)
	}
	defer func() { r.word = sh.cache.index.locate(r.hash, r.chunk, r.off) }()
	size := int(r.end - r.off)
	for sh.freedBytes < size {
		switch victim, compared := sh.evictVictimLocked(frequency, now); {
		case !compared:
			return false
		case victim == 0:
			return true // the main queue is empty
		default:
			sh.freedBytes += victim
		}
	}
	sh.freedBytes -= size
	return true
}

// evictVictimLocked evicts a record of the main queue that was used clearly less often than a
// candidate, and returns its size. It returns 0 and true if the main queue is empty, and false if
// it found no such record.
func (sh *shard) evictVictimLocked(frequency uint8, now int64) (size int, ok bool) {
	if !policy.Admits(frequency, 0) && sh.logs[mainQueue].oldest != nil {
		return 0, false // true for most entries, and looking for a victim is the slow part
	}
	for range policy.MaxVictims {
		victim, ok := sh.nextVictimLocked(now)
		if !ok {
			return 0, true
		}
		s := slot(victim.word.Load())
		sh.countUsesLocked(int(s.uses()))
		if s.uses() < policy.MaxUses && policy.Admits(frequency, s.foldUses(0).frequency()) {
			sh.evictLocked(&victim, now)
			return int(victim.end - victim.off), true
		}
		victim.word.Store(uint64(s.foldUses(0)))
		if s.uses() < policy.MaxUses {
			return 0, false
		}
	}
	return 0, false
}

// An evictionCursor points to the record of the main queue that is next compared with a candidate.
// At the end of the queue it starts again.
type evictionCursor struct {
	chunk *chunk
	off   uint32
}

// nextVictimLocked returns the record at the eviction cursor and moves the cursor on. It skips dead
// records and evicts expired ones.
func (sh *shard) nextVictimLocked(now int64) (record, bool) {
	for rotations := 0; rotations < policy.MaxVictims; {
		cursor := &sh.cursor
		if cursor.chunk == nil || cursor.chunk.log != &sh.logs[mainQueue] {
			*cursor = evictionCursor{chunk: sh.logs[mainQueue].oldest}
		}
		if cursor.chunk == nil {
			break
		}
		if cursor.off >= cursor.chunk.fill {
			ch := cursor.chunk
			*cursor = evictionCursor{}
			sh.rotateLocked(ch)
			rotations++
			continue
		}
		r := sh.recordLocked(cursor.chunk, cursor.off)
		cursor.off = r.end
		if r.word == nil {
			continue
		}
		if r.expired(now) {
			sh.evictLocked(&r, now)
			continue
		}
		return r, true
	}
	return record{}, false
}

// A record is a record that was found by reading a chunk from its start.
type record struct {
	recordRef
	off  uint32
	hash uint64
	word *atomic.Uint64 // its slot, or nil if the record is dead
}

func (sh *shard) recordLocked(ch *chunk, off uint32) (r record) {
	sh.readRecordLocked(&r, ch, off)
	r.word = sh.cache.index.locate(r.hash, ch, off)
	return r
}

// readRecordLocked fills in r, except for r.word. It prefetches the memory that is needed to find
// the slot and to drop the record.
func (sh *shard) readRecordLocked(r *record, ch *chunk, off uint32) {
	ch.prefetch(off+prefetchAhead, 2)
	r.chunk, r.header, r.off = ch, ch.headerAt(off), off
	r.hash = sh.cache.index.hashBytes(r.keyBytes())
	sh.cache.index.prefetch(r.hash)
	cpu.Prefetch(sh.ghosts.Address(r.hash))
}

// prefetchAhead is how many bytes ahead of a record its chunk is prefetched. Each record tells
// where the next one begins, so the processor would wait for one after the other.
const prefetchAhead = 1 << 10

// readAhead is how many records are read before the slot of the first one is looked up. So their
// memory accesses overlap.
const readAhead = 8

// recordsLocked yields the live records of a chunk. The loop body may drop or move the record that
// it got.
func (sh *shard) recordsLocked(ch *chunk) iter.Seq[*record] {
	off := uint32(0)
	return sh.recordsFromLocked(ch, &off, ch.fill)
}

// stepBytes is how much of a chunk is evicted in one step. Then other goroutines wait only
// microseconds for the mutex.
const stepBytes = 8 << 10

// stepLocked yields the live records in the next step of a log's oldest chunk, and marks the step
// as evicted.
func (sh *shard) stepLocked(l *log) iter.Seq[*record] {
	return sh.recordsFromLocked(l.oldest, &l.emptied, min(l.emptied+stepBytes, l.oldest.fill))
}

// recordsFromLocked yields the live records that begin at *off or later, and before to. It advances
// *off.
func (sh *shard) recordsFromLocked(ch *chunk, off *uint32, to uint32) iter.Seq[*record] {
	return func(yield func(*record) bool) {
		var records [readAhead]record
		read, yielded := 0, 0 // the n-th record is records[n%readAhead]
		for *off < to || yielded < read {
			for ; read < yielded+readAhead && *off < to; read++ {
				r := &records[read%readAhead]
				sh.readRecordLocked(r, ch, *off)
				*off = r.end
			}
			r := &records[yielded%readAhead]
			yielded++
			r.word = sh.cache.index.locate(r.hash, ch, r.off)
			if r.word != nil && !yield(r) {
				return
			}
		}
	}
}

// countUsesLocked counts uses. When enough were counted, it halves the frequencies of one bank.
func (sh *shard) countUsesLocked(uses int) {
	sh.usesSinceAging += uses
	entries := max(sh.owned.Entries, policy.MinAgingEntries)
	if sh.usesSinceAging*sh.banks < policy.AgingPeriod*entries {
		return
	}
	sh.usesSinceAging = 0
	sh.agedBanks++
	sh.ageLocked(sh.bank(sh.agedBanks))
	sh.ghosts.Age(sh.ghosts.Buckets()/sh.banks + 1)
}

// ageLocked halves the frequencies of all slots in a bank. That of a hot copy stays above 0,
// because it tells RemoveCopy that the copy was used.
func (sh *shard) ageLocked(bk *bank) {
	for word := range bk.table().words() {
		s := slot(word.Load())
		if s.frequency() > 1 || (s.frequency() == 1 && !sh.isCopyLocked(s)) {
			word.Store(uint64(s.withFrequency(s.frequency() / 2)))
		}
	}
}

// isCopyLocked reports whether a slot is that of a hot copy. It does not read the record.
func (sh *shard) isCopyLocked(s slot) bool {
	l := sh.cache.index.chunks.get(s.id()).log
	return l == &sh.logs[hotQueue] || l == &sh.logs[popularQueue]
}
