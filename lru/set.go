package lru

import (
	"sync"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/internal/cpu"
	"github.com/p2pcache/p2pcache/lru/internal/policy"
)

// set stores a record and replaces the previous one of its key.
//
// It gains nothing to prefetch with PREFETCHW. With a cache line for each bank's count of entries,
// two callers take 4 % less time, but the banks take four times the memory.
func (sh *shard) set(hash uint64, key string, d *draft, now int64) {
	c := sh.cache
	sh.lock()
	defer sh.mu.Unlock()
	cpu.Prefetch(sh.ghosts.Address(hash))
	sh.logs[smallQueue].prefetchEnd()
	sh.maintainLocked(now)
	var old match // filled in place, because find would copy it
	old.word, old.slot, old.recordRef = c.index.search(hash, key)
	known := old.word != nil
	into, uses := sh.placementLocked(hash, d.kind(), &old, known)
	if d.protected {
		if into == &sh.logs[mainQueue] { // the entry has earned its place there
			uses = uses.withoutUses() | slot(max(uses.uses(), c.simulations.Best().UsesToPromote()))
		}
		into = &sh.logs[protectedQueue]
	}
	if d.replica {
		into = &sh.logs[replicaQueue]
	}
	if d.popular {
		into = &sh.logs[popularQueue]
	}
	var indexBytes int64
	if !known {
		indexBytes = c.index.insertBytes(hash)
		if d.kind() != Hot {
			c.simulations.Store(hash)
			sh.countLoadLocked(hash)
		}
	}
	generation := sh.generation
	ch, reserved := sh.allocateLocked(into, d.length, indexBytes, now)
	defer c.reservations.release(reserved)
	if sh.generation != generation {
		old, _ = c.index.find(hash, key)
	}
	if d.protected {
		sh.protectLocked(ch)
	}
	sh.storeLocked(ch, hash, d, uses, &old, now)
}

// placementLocked returns the log for an unprotected entry, and a slot with the uses that the key
// already has.
func (sh *shard) placementLocked(hash uint64, kind Kind, old *match, known bool) (*log, slot) {
	if kind == Hot {
		if known && old.chunk.log == &sh.logs[popularQueue] {
			return old.chunk.log, 0
		}
		return &sh.logs[hotQueue], 0
	}
	if known && old.kind() == kind {
		if old.chunk.log == &sh.logs[protectedQueue] || old.chunk.log == &sh.logs[replicaQueue] {
			return &sh.logs[smallQueue], old.slot &^ addressMask
		}
		return old.chunk.log, old.slot &^ addressMask
	}
	frequency, recent := sh.ghosts.Take(hash)
	sh.countUsesLocked(1)
	s := slot(0).withFrequency(min(frequency+1, policy.MaxFrequency))
	if sh.cache.simulations.Best().Readmits(frequency, recent) {
		return &sh.logs[mainQueue], s
	}
	return &sh.logs[smallQueue], s
}

// storeLocked appends a record to a chunk that has space for it. If old has a word, the record
// replaces old. s holds the initial uses.
func (sh *shard) storeLocked(ch *chunk, hash uint64, d *draft, s slot, old *match, now int64) {
	size := d.length
	s |= newSlot(hash, ch.id, ch.fill)
	d.appendTo(ch.data[:ch.fill])
	ch.appendedLocked(size, d.expire)
	sh.countAddedLocked(d, ch)
	sh.cache.changes.Stored(hash, size)
	if old.word == nil {
		sh.cache.index.insert(hash, s)
		return
	}
	sh.relinkLocked(hash, old.word, s)
	sh.countDroppedLocked(old.recordRef, old.slot.off(), now)
	sh.reclaimLocked(old.chunk)
}

func (sh *shard) removeLocked(hash uint64, m *match, now int64) {
	sh.unlinkLocked(hash, m.word)
	sh.countDroppedLocked(m.recordRef, m.slot.off(), now)
	if sh.cache.isDraining.Load() {
		sh.reclaimAboveLocked(m.chunk, len(m.chunk.data))
	} else {
		sh.reclaimLocked(m.chunk)
	}
}

// reservations counts bytes for records that are about to be stored. If limit bytes are reserved,
// further stores wait until others are done. Otherwise many concurrent stores would evict the whole
// cache and then still not find enough space. The last reservation may exceed the limit by any
// amount, so that a large store need not wait longer than a small one.
type reservations struct {
	limit atomic.Int64
	bytes atomic.Int64

	waiters  atomic.Int32
	mu       sync.Mutex // the lock of released
	released *sync.Cond
}

func (r *reservations) init() { r.released = sync.NewCond(&r.mu) }

// reserve reserves n bytes. It returns false if the caller must wait first.
func (r *reservations) reserve(n int64) bool {
	for n > 0 {
		old := r.bytes.Load()
		if old >= r.limit.Load() {
			return false
		}
		if r.bytes.CompareAndSwap(old, old+n) {
			break
		}
	}
	return true
}

// wait blocks until less than the limit is reserved. The caller must not hold the mutex of a shard.
func (r *reservations) wait() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waiters.Add(1) // before the check below: release changes bytes first, then checks waiters
	defer r.waiters.Add(-1)
	for r.bytes.Load() >= r.limit.Load() {
		r.released.Wait()
	}
}

// release ends a reservation, after its bytes were stored or if they are no longer needed.
func (r *reservations) release(n int64) {
	if n == 0 {
		return
	}
	r.bytes.Add(-n)
	if r.waiters.Load() > 0 {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.released.Broadcast()
	}
}
