package lru

// Protected entries wait in a queue of their own before they join the small queue. The sequence
// numbers of that queue are a clock that counts stored bytes. A chunk has the time at which its
// last record was appended. So the protection depends neither on the number of shards, nor on the
// sizes of entries, nor on the eviction policy.

// protectedDivisor says how long an entry is protected: until 1/protectedDivisor of the budget was
// stored after it.
const protectedDivisor = 3

// advanceProtection counts a store of an owned entry that takes size bytes. It ends the protection
// of the entries that are old enough. The caller must not hold the mutex of a shard.
//
// An unprotected entry counts less, because it takes no space in the protected queue. It must count
// something: otherwise the last protected entries would stay for ever.
func (c *Cache) advanceProtection(size int64, protected bool) {
	q := &c.queues[protectedQueue]
	if q.bytes.Load() == 0 {
		return
	}
	if !protected {
		size /= protectedDivisor
	}
	clock, span := q.lastSeq.Add(uint64(size)), uint64(c.maxBytes.Load()/protectedDivisor)
	if clock <= span {
		return
	}
	for {
		sh, seq := c.oldest(protectedQueue, 0)
		if seq >= clock-span {
			return
		}
		sh.unprotect(clock - span)
	}
}

// limitProtection adapts the protection to a smaller budget, and leaves it at most so many bytes. A
// chunk is protected as a whole, and those of a much larger budget could take all of the new one.
func (c *Cache) limitProtection(bytes int64) {
	c.advanceProtection(0, true)
	for c.queues[protectedQueue].bytes.Load() > bytes {
		sh, seq := c.oldest(protectedQueue, 0)
		if sh == nil {
			return
		}
		sh.unprotect(seq + 1)
	}
}

// unprotect moves the oldest protected chunk to the small queue, if it was last appended to before
// a time.
func (sh *shard) unprotect(before uint64) {
	sh.lock()
	defer sh.mu.Unlock()
	ch := sh.logs[protectedQueue].oldest
	if ch == nil || ch.seq >= before {
		return // another goroutine moved it first
	}
	sh.generation++
	sh.keepSweepPositionLocked(ch)
	sh.logs[smallQueue].moveToEnd(ch)
	sh.reclaimAboveLocked(ch, len(ch.data)/2-ch.free()) // nothing is appended to it any more
}

// protectLocked gives the present time to a protected chunk to which a record is appended. The
// chunk moves to the end of its log, which thus stays sorted by time.
func (sh *shard) protectLocked(ch *chunk) {
	l := ch.log
	if ch != l.newest {
		active := l.active
		sh.keepSweepPositionLocked(ch)
		l.moveToEnd(ch)
		l.active = active
	}
	if ch.seq = l.lastSeq.Load(); ch == l.oldest {
		l.oldestSeq.Store(ch.seq)
	}
}

// protectedShare returns the share of the owned entries that is protected, by their bytes.
func (c *Cache) protectedShare() float64 {
	protected := c.queues[protectedQueue].bytes.Load()
	all := protected + c.queues[smallQueue].bytes.Load() + c.queues[mainQueue].bytes.Load()
	return float64(protected) / float64(max(all, 1))
}
