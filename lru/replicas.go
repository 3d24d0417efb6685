package lru

import (
	"bytes"
	"strings"
	"unsafe"

	"github.com/p2pcache/p2pcache/lru/internal/policy"
)

// A Set puts a replica into a queue of its own. The other owned entries are called primaries here.
// A new rule moves nothing at once. Eviction corrects the place of a record when that matters:
//
//   - A primary at the end of the replica queue moves to the small queue.
//   - Before a primary is evicted, one pass over the primaries' queues moves the replicas out.

// A replicaRule holds the arguments of LimitReplicas.
type replicaRule struct {
	share     float64
	isReplica func(key string) bool
}

// LimitReplicas classifies some owned entries as replicas, and keeps them from displacing the
// others. A full cache evicts replicas first, as long as they take more than share of the memory
// for owned entries. share is between 0 and 1. Either class may use all memory that the other
// leaves free.
//
// Replicas are evicted in insertion order, and those that were read get a second chance.
// [Cache.SetProtected] does not protect them. A replica that exceeds both share and the memory left
// by other entries is evicted immediately.
//
// Each call replaces the previous rule, also for existing entries, and returns immediately. If
// isReplica is nil, no entry is a replica, which is the default. isReplica runs concurrently and
// under a lock, so it must be fast and must not call the cache. It must not retain the key, and
// must always return the same result for it.
func (c *Cache) LimitReplicas(share float64, isReplica func(key string) bool) {
	if isReplica == nil {
		c.replicas.Store(nil)
		return
	}
	c.replicas.Store(&replicaRule{share: share, isReplica: isReplica})
	for _, sh := range c.shards {
		sh.lock()
		sh.lastSorted = sweepPosition{queue: protectedQueue}
		sh.mu.Unlock()
	}
}

// matches reports whether a record is a replica.
func (rule *replicaRule) matches(r *record) bool {
	key := r.keyBytes() // is never written again, so it can be a string
	return rule.isReplica(unsafe.String(unsafe.SliceData(key), len(key)))
}

// primaryBytes returns how much of the budget the primaries' queues take.
func (c *Cache) primaryBytes() int64 {
	return c.queues[protectedQueue].bytes.Load() + c.queues[smallQueue].bytes.Load() + c.queues[mainQueue].bytes.Load()
}

// replicaFits reports whether a replica of size bytes can be stored without evicting primaries that
// are within their share.
func (c *Cache) replicaFits(rule *replicaRule, size int64) bool {
	size += size/8 + chunkOverhead // the allocator rounds up by an eighth at most
	left := c.evictAbove.Load() - c.bytes()
	left += c.queues[replicaQueue].bytes.Load()
	if c.hotFillsFree {
		left += max(c.hotBytes()-c.maxHotBytes.Load(), 0)
	}
	return size <= left || size <= portion(left+c.primaryBytes(), rule.share)
}

// evictAtOnce counts a replica as stored and evicted. The previous entry of its key is out of date.
func (sh *shard) evictAtOnce(hash uint64, key string, e *Entry, now int64) {
	sh.lock()
	defer sh.mu.Unlock()
	if m, ok := sh.cache.index.find(hash, key); ok {
		sh.removeLocked(hash, &m, now)
	}
	sh.evictions++
	if evicted := sh.cache.onEvict.Load(); evicted != nil {
		kept := *e
		kept.Value = bytes.Clone(e.Value) // the caller of Set may change it
		(*evicted)(strings.Clone(key), kept)
	}
}

// evictBeforePrimaries is a step of evict that evicts no primary. It returns 0 if it is their turn.
func (c *Cache) evictBeforePrimaries(now int64, selective bool) int64 {
	rule := c.replicas.Load()
	if rule == nil {
		return c.evictOldest(replicaQueue, now, selective) // it may have chunks from an earlier rule
	}
	others := c.queues[replicaQueue].bytes.Load() + c.reservations.bytes.Load()
	if others >= portion(others+c.primaryBytes(), rule.share) {
		if emptied := c.evictOldest(replicaQueue, now, selective); emptied > 0 {
			return emptied
		}
	}
	for _, sh := range c.shards {
		sorted := sh.sortNext()
		if sorted == 0 {
			continue
		}
		if selective {
			return sorted
		}
		return c.evictOldest(replicaQueue, now, selective) // one store must not wait for a whole pass
	}
	return 0
}

// evictReplicasLocked evicts the next step of the oldest chunk in the replica queue.
func (sh *shard) evictReplicasLocked(ch *chunk, best *policy.Policy, now int64, selective bool) {
	rule, small := sh.cache.replicas.Load(), &sh.logs[smallQueue]
	if rule == nil {
		sh.keepSweepPositionLocked(ch)
		small.moveToEnd(ch)
		return
	}
	for r := range sh.stepLocked(ch.log) {
		s := slot(r.word.Load())
		switch {
		case r.expired(now):
			sh.evictLocked(r, now)
		case !rule.matches(r):
			sh.moveLocked(r, small)
		case selective && s.uses() > 0:
			r.word.Store(uint64(s.foldUses(best.UsesLeft(s.uses()))))
		default:
			sh.evictLocked(r, now)
		}
	}
	if ch.log.emptied == ch.fill {
		sh.rotateLocked(ch)
	}
}

// sortNext moves the replicas of the pass's next chunk to the replica queue. It returns the size of
// that chunk, or 0 if the pass is over.
func (sh *shard) sortNext() int64 {
	sh.lock()
	defer sh.mu.Unlock()
	rule := sh.cache.replicas.Load()
	if rule == nil {
		return 0
	}
	ch := sh.nextSortedLocked()
	if ch == nil {
		return 0
	}
	sh.generation++
	live := ch.live
	for r := range sh.recordsLocked(ch) {
		if rule.matches(r) {
			sh.moveLocked(r, &sh.logs[replicaQueue])
		}
	}
	if ch.live == live {
		return ch.cost()
	}
	if ch.log.active == ch {
		ch.log.active = nil
	}
	if ch.live == 0 {
		sh.dropChunkLocked(ch)
	} else {
		sh.compactLocked(ch) // dead records would count as primaries
	}
	return ch.cost()
}

// nextSortedLocked moves the pass to its next chunk and returns that, or nil if the pass is over.
// It takes the queues in the order in which records go through them, so that it misses none.
func (sh *shard) nextSortedLocked() *chunk {
	for at := &sh.lastSorted; at.queue != replicaQueue; {
		next := sh.logs[at.queue].oldest
		if at.chunk != nil {
			next = at.chunk.next
		}
		switch {
		case next != nil:
			at.chunk = next
			return next
		case at.queue == protectedQueue:
			*at = sweepPosition{queue: smallQueue}
		case at.queue == smallQueue:
			*at = sweepPosition{queue: mainQueue}
		default:
			*at = sweepPosition{queue: replicaQueue}
		}
	}
	return nil
}
