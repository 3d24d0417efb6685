package lru

const (
	// After every sweepEvery stores, one chunk is checked for expired records. So each store pays a
	// small part of the cost.
	sweepEvery = 8

	// maxSweptChunks is how many chunks of all shards are checked for expired records before live
	// entries are evicted.
	maxSweptChunks = 256

	// After every resizeEvery stores, the ghosts, the recent misses, the simulations and one bank
	// of the index get the right size. They get their memory before the first eviction. Otherwise
	// many entries would have to be evicted at once to make space for them.
	resizeEvery = 64

	// After a sweep, a chunk is not swept again until 1/sweepIntervalDivisor of the time to its
	// last expiry is over.
	sweepIntervalDivisor = 16
)

// maintainLocked does the periodic work of a shard. Each store calls it before it looks up its key,
// because it may unlock sh.mu in between.
func (sh *shard) maintainLocked(now int64) {
	if sh.stores++; sh.stores%sweepEvery != 0 {
		return
	}
	if sh.stores%resizeEvery == 0 {
		sh.resizeGhostsLocked(sh.owned.Entries)
		sh.resizeMissesLocked()
		sh.resizeSimulationsLocked()
		sh.cache.index.shrink(sh.bank(int(sh.stores/resizeEvery)), periodicMinLoad)
		// The ghosts and the recent misses may have grown, and allocateLocked does not check the
		// budget for a record that takes no more of it.
		sh.enforceBudgetLocked(0, now)
	}
	if sh.cache.anyTTL.Load() {
		sh.sweepLocked(1, now)
	}
}

// resizeSimulationsLocked adapts the simulations to the number of entries that the cache could
// hold, if all had the average size of the present ones.
func (sh *shard) resizeSimulationsLocked() {
	c := sh.cache
	sh.reported.Store(int64(sh.owned.Entries))
	var entries int64
	for i := range c.shards {
		entries += c.shards[i].reported.Load()
	}
	hotBytes := c.queues[hotQueue].bytes.Load()
	if c.ignoreOverhead {
		hotBytes = 0 // they include overhead, so they may be more than the whole budget
	}
	outside := c.outsideBytes.Load() + c.queues[popularQueue].bytes.Load()
	owned := max(c.bytes()-outside-hotBytes, 1)
	room := c.maxBytes.Load() - outside - min(hotBytes, c.maxHotBytes.Load())
	c.simulations.Resize(int(float64(entries)/float64(owned)*float64(room)), c.protectedShare())
}

// sweep removes the expired records of one chunk. It reports whether it found a chunk that was due.
func (c *Cache) sweep(now int64) bool {
	for i := range c.shards {
		if c.shards[i].sweep(now) {
			return true
		}
	}
	return false
}

func (sh *shard) sweep(now int64) bool {
	sh.lock()
	defer sh.mu.Unlock()
	return sh.sweepLocked(maxSweptChunks/len(sh.cache.shards), now)
}

// sweepLocked looks for a chunk that is due among the next ones, and sweeps it. It looks at the
// given number of chunks at most, and at no chunk twice.
func (sh *shard) sweepLocked(chunks int, now int64) bool {
	for ends := 0; chunks > 0 && ends < 2; chunks-- {
		ch := sh.nextSweptLocked()
		if ch == nil {
			ends++
			continue
		}
		if at := ch.sweepAt; at != 0 && at <= now {
			sh.sweepChunkLocked(ch, now)
			return true
		}
	}
	return false
}

// A sweepPosition is a position in the logs of a shard: a chunk, or the start of a log if chunk is
// nil.
type sweepPosition struct {
	queue int
	chunk *chunk
}

// nextSweptLocked moves the sweep position to the next chunk and returns that. After the last chunk
// of the last log it returns nil and starts again.
func (sh *shard) nextSweptLocked() *chunk {
	for at := &sh.lastSwept; at.queue < len(sh.logs); *at = (sweepPosition{queue: at.queue + 1}) {
		next := sh.logs[at.queue].oldest
		if at.chunk != nil {
			next = at.chunk.next
		}
		if next != nil {
			at.chunk = next
			return next
		}
	}
	sh.lastSwept = sweepPosition{}
	return nil
}

// keepSweepPositionLocked must be called before ch leaves its log. It makes the sweep continue with
// the chunk after ch, and the pass for replicas too.
func (sh *shard) keepSweepPositionLocked(ch *chunk) {
	if sh.lastSwept.chunk == ch {
		sh.lastSwept.chunk = ch.prev
	}
	if sh.lastSorted.chunk == ch {
		sh.lastSorted.chunk = ch.prev
	}
}

// sweepChunkLocked removes the expired records of a chunk.
func (sh *shard) sweepChunkLocked(ch *chunk, now int64) {
	ch.nextExpiry, ch.sweepAt = 0, 0
	var last int64
	for r := range sh.recordsLocked(ch) {
		if r.expired(now) {
			sh.expireLocked(r, now)
			continue
		}
		expire := r.expire()
		ch.noteExpiryLocked(expire)
		last = max(last, expire)
	}
	if ch.nextExpiry != 0 {
		ch.sweepAt = max(ch.nextExpiry, now+(last-now)/sweepIntervalDivisor)
	}
	sh.reclaimAboveLocked(ch, len(ch.data)/4)
}

// expireLocked removes an expired record. A record of the main queue leaves a ghost, because a key
// that is loaded again after it expired is not a new key.
func (sh *shard) expireLocked(r *record, now int64) {
	if r.chunk.log == &sh.logs[mainQueue] {
		sh.ghosts.Add(r.hash, slot(r.word.Load()).foldUses(0).frequency())
	}
	sh.evictLocked(r, now)
}

// lockAndSweep removes all expired records and returns with sh.mu locked.
func (sh *shard) lockAndSweep() {
	sh.lock()
	for sh.sweepDueLocked() {
	}
}

// sweepDueLocked removes expired records, and reports whether there were any. It unlocks sh.mu for
// a moment after each chunk with expired records, to let waiting writers proceed. More records may
// expire meanwhile, so call it again until it returns false.
func (sh *shard) sweepDueLocked() (found bool) {
	now := sh.cache.now()
	for queue := range sh.logs {
		l := &sh.logs[queue]
		for ch := range l.chunks() {
			if ch.log != l { // ch left the log while sh.mu was unlocked, so ch.next is of no use
				break
			}
			if ch.nextExpiry != 0 && ch.nextExpiry <= now {
				sh.sweepChunkLocked(ch, now)
				sh.mu.Unlock()
				sh.lock()
				found = true
			}
		}
	}
	return found
}
