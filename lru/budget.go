package lru

import "math"

// maxSelectiveBytes is how many bytes of chunks one store may evict selectively, which means that
// it spares used records. After that it evicts all records. Otherwise a store into a large cache
// whose entries are all used would visit every one of them.
const maxSelectiveBytes = 32 * maxChunkBytes

// 1/heapDivisor of MaxBytes is left for the heap's own data and for partly filled spans. In ten
// minutes with entries of random sizes, these took a twentieth of the budget.
const heapDivisor = 64

// At most about 1/reservedDivisor of MaxBytes may be reserved at a time.
const reservedDivisor = 16

// bytes returns how much of the budget is in use.
func (c *Cache) bytes() int64 {
	if c.ignoreOverhead {
		return c.payload.Load()
	}
	n := c.index.bytes.Load() + c.index.bankCount.Load()*bankCost + c.ghostBytes.Load() + c.simulations.Cost()
	n += c.outsideBytes.Load()
	for queue := range c.queues {
		n += c.queues[queue].bytes.Load()
	}
	return n
}

// entryBytes returns how many bytes an entry counts for. The arguments are the length of its
// record, and the length of its key and value.
func (c *Cache) entryBytes(record, payload int) int64 {
	if c.ignoreOverhead {
		return int64(payload)
	}
	return int64(record) + EntryOverhead
}

// countPayload counts the entryBytes of entries that were added, or removed if n is negative.
func (c *Cache) countPayload(n int64) {
	if c.ignoreOverhead {
		c.payload.Add(n)
	}
}

// evictForPayload evicts until n more bytes of keys and values are within the budget. If the
// cache evicted only after a store, it could evict the new entry.
func (c *Cache) evictForPayload(n, now int64) {
	c.payload.Add(n)
	c.enforceBudget(0, now)
	c.payload.Add(-n)
}

// allocateLocked returns a chunk of a log with space for a record. It evicts until the record, and
// extra bytes for other purposes, are within the budget. It may unlock sh.mu in between. The caller
// releases the reserved bytes after it has stored the record.
//
// It must make room under every limit that enforceLimits checks. Otherwise that would evict after
// the store, and might choose the new record, which has no uses yet.
func (sh *shard) allocateLocked(into *log, size int, extra, now int64) (ch *chunk, reserved int64) {
	var hotBytes int64 // needed within the share of hot copies
	if into == &sh.logs[hotQueue] {
		hotBytes = EntryOverhead
	}
	withinShare := hotBytes == 0 || sh.cache.withinHotShare(hotBytes)
	if extra == 0 && withinShare && into.hasSpace(size) { // the record takes no more of the budget
		return into.active, 0
	}
	fresh, reserved := sh.reserveLocked(into, size, extra)
	if fresh != nil {
		if hotBytes > 0 {
			hotBytes += fresh.cost()
		}
		sh.cache.index.chunks.reserve()
	}
	sh.enforceBudgetLocked(hotBytes, now)
	if fresh != nil {
		sh.cache.index.chunks.release()
	}
	switch {
	case into.hasSpace(size):
		return into.active, reserved
	case fresh == nil: // the active chunk was evicted, and no space for a new one was reserved
		sh.cache.reservations.release(reserved)
		return sh.allocateLocked(into, size, extra, now)
	}
	sh.addChunkLocked(into, fresh, size)
	return fresh, reserved
}

// reserveLocked reserves extra bytes, and space for a record. If the log needs a new chunk for the
// record, it reserves and returns that chunk. It waits while too much is reserved, and unlocks
// sh.mu for that time.
func (sh *shard) reserveLocked(into *log, size int, extra int64) (fresh *chunk, need int64) {
	reservations := &sh.cache.reservations
	for {
		if need = extra; !into.hasSpace(size) {
			need += int64(size)
		}
		if reservations.reserve(need) {
			break
		}
		sh.generation++
		sh.mu.Unlock()
		reservations.wait()
		sh.lock()
	}
	if into.hasSpace(size) {
		return nil, need
	}
	// The chunk is allocated only now, so that waiting goroutines do not hold a chunk each.
	fresh = into.newChunk(size)
	reservations.bytes.Add(fresh.cost() - int64(size))
	return fresh, need + fresh.cost() - int64(size)
}

// addChunkLocked adds a new chunk to a log, for a record of this size.
func (sh *shard) addChunkLocked(into *log, fresh *chunk, size int) {
	sh.cache.index.chunks.add(fresh)
	sealed := into.active
	into.push(fresh)
	if into.needsOwnChunk(size) {
		return
	}
	into.active = fresh
	if sealed != nil {
		sh.reclaimLocked(sealed)
	}
}

// enforceBudgetLocked evicts until reserved bytes are within the budget, and hotBytes more are
// within the share of hot copies. It unlocks sh.mu while it evicts.
func (sh *shard) enforceBudgetLocked(hotBytes, now int64) {
	c := sh.cache
	if c.withinBudget() && (hotBytes == 0 || c.withinHotShare(hotBytes)) {
		return
	}
	sh.generation++
	sh.mu.Unlock()
	defer sh.lock()
	if hotBytes > 0 {
		c.enforceHotShare(hotBytes, now)
	}
	c.enforceBudget(hotBytes, now)
}

// enforceLimits evicts until the cache is within its budget and hot copies are within their share.
// A store may exceed these limits, because it unlocks its shard while it evicts. Other stores may
// then use space that it had found but not reserved.
func (c *Cache) enforceLimits(now int64) {
	c.enforceHotShare(0, now)
	c.enforceBudget(0, now)
}

// withinBudget reports whether used and reserved bytes are within the budget. It reads the reserved
// bytes first, so bytes that are stored at the same moment may be counted twice, but are never
// missed.
func (c *Cache) withinBudget() bool {
	if c.ignoreOverhead {
		return c.payload.Load() <= c.evictAbove.Load() && !c.index.chunks.full()
	}
	reserved := c.reservations.bytes.Load()
	return reserved+c.bytes() <= c.evictAbove.Load() && !c.index.chunks.full()
}

// withinHotShare reports whether extra more bytes of hot copies are within their share. A single
// hot copy always is. With hotFillsFree all are, because only evict looks at the share.
func (c *Cache) withinHotShare(extra int64) bool {
	return c.hotFillsFree || extra == 0 && c.hotEntries.Load() <= 1 ||
		c.hotBytes()+extra <= c.maxHotBytes.Load()
}

// hotBytes returns how much of the budget hot copies take, except for the popular ones.
func (c *Cache) hotBytes() int64 {
	return c.queues[hotQueue].bytes.Load() + (c.hotEntries.Load()-c.popularEntries.Load())*EntryOverhead
}

// enforceHotShare evicts hot copies until extra more bytes are within their share.
func (c *Cache) enforceHotShare(extra, now int64) {
	for evicted := int64(0); !c.withinHotShare(extra); {
		emptied := c.evictOldest(hotQueue, now, evicted < maxSelectiveBytes)
		if emptied == 0 {
			return
		}
		evicted += emptied
	}
}

// enforceBudget evicts until used and reserved bytes are within the budget. hotBytes of the
// reserved ones are for a hot copy. The caller must not hold the mutex of a shard.
func (c *Cache) enforceBudget(hotBytes, now int64) {
	for evicted := int64(0); !c.withinBudget(); {
		if c.anyTTL.Load() && c.sweep(now) {
			continue
		}
		var emptied int64
		if evicted < maxCheckedBytes {
			emptied = c.evictPopularIfDue(now)
		}
		if emptied == 0 {
			emptied = c.evict(hotBytes, now, evicted < maxSelectiveBytes)
		}
		if emptied == 0 {
			return
		}
		evicted += emptied
	}
}

// evict evicts the next step of a chunk. If selective is true, it spares used records. It returns
// roughly how many bytes it went through, or 0 if the cache is empty.
func (c *Cache) evict(hotBytes, now int64, selective bool) int64 {
	if !c.full.Load() { // a store would take the cache line from all readers
		c.full.Store(true)
	}
	if c.popularGoesFirst(hotBytes) {
		if emptied := c.evictOldest(popularQueue, now, selective); emptied > 0 {
			return emptied
		}
	}
	if c.hotFillsFree && c.hotBytes()+hotBytes > c.maxHotBytes.Load() {
		if emptied := c.evictOldest(hotQueue, now, selective); emptied > 0 {
			return emptied
		}
	}
	if c.replicas.Load() != nil || c.queues[replicaQueue].bytes.Load() > 0 {
		if emptied := c.evictBeforePrimaries(now, selective); emptied > 0 {
			return emptied
		}
	}
	smallBytes, mainBytes := c.queues[smallQueue].bytes.Load(), c.queues[mainQueue].bytes.Load()
	// The active chunks, to which records are appended, take at most this much.
	activeBytes := int64(len(c.shards)) * c.queues[smallQueue].chunkBytes.Load()
	minSmallBytes := int64(float64(smallBytes+mainBytes)*c.simulations.Best().SmallShare) + activeBytes
	if c.simulations.Best().ByFrequency {
		// This policy protects the main queue: a large new entry must not evict entries that have
		// proved themselves there. But the small queue keeps its active chunks. If a store evicted
		// one of these, it would need a new chunk, and evict the next one for that.
		minSmallBytes = 2 * activeBytes
	}
	order := [...]int{mainQueue, smallQueue, replicaQueue, hotQueue, popularQueue, protectedQueue}
	if smallBytes > minSmallBytes {
		order = [...]int{smallQueue, mainQueue, replicaQueue, hotQueue, popularQueue, protectedQueue}
	}
	for _, queue := range order {
		if emptied := c.evictOldest(queue, now, selective); emptied > 0 {
			return emptied
		}
	}
	return 0
}

// evictOldest evicts the next step of the oldest chunk in a queue.
func (c *Cache) evictOldest(queue int, now int64, selective bool) int64 {
	sh, seq := c.lockOldest(queue)
	if sh == nil {
		return 0
	}
	defer sh.mu.Unlock()
	ch := sh.logs[queue].oldest
	if ch == nil || ch.seq != seq {
		// Another goroutine has evicted it, and that may have freed enough. If each goroutine that
		// had waited for the lock evicted a chunk too, they could empty much of a small cache.
		return 1
	}
	sh.generation++
	emptied := min(ch.cost(), stepBytes)
	switch queue {
	case smallQueue:
		sh.evictSmallLocked(ch, c.simulations.Best(), now, selective)
	case replicaQueue:
		sh.evictReplicasLocked(ch, c.simulations.Best(), now, selective)
	case popularQueue:
		sh.evictPopularLocked(ch, now, selective)
	default:
		spares := queue == mainQueue || queue == hotQueue
		sh.evictUnusedLocked(ch, c.simulations.Best(), now, selective && spares)
	}
	return emptied
}

// lockOldest locks and returns the shard with the oldest chunk in a queue, or returns nil if the
// queue is empty. seq is the sequence number of that chunk, which may be gone by now.
//
// If that shard is locked, it tries the shard with the next oldest chunk: the lock is probably held
// by a goroutine that evicts too, and waiting would take longer than evicting.
func (c *Cache) lockOldest(queue int) (locked *shard, seq uint64) {
	oldest, oldestSeq := c.oldest(queue, 0)
	for sh, seq := oldest, oldestSeq; sh != nil; sh, seq = c.oldest(queue, seq) {
		if sh.mu.TryLock() {
			return sh, seq
		}
	}
	if oldest != nil {
		oldest.lock()
	}
	return oldest, oldestSeq
}

// oldest returns the shard with the oldest chunk in a queue, among chunks with a sequence number
// above after. It returns nil if there is none.
func (c *Cache) oldest(queue int, after uint64) (oldest *shard, minSeq uint64) {
	minSeq = math.MaxUint64
	for i := range c.shards {
		if seq := c.shards[i].logs[queue].oldestSeq.Load(); seq > after && seq < minSeq {
			oldest, minSeq = c.shards[i], seq
		}
	}
	return oldest, minSeq
}
