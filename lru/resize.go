package lru

import "github.com/p2pcache/p2pcache/lru/internal/policy"

// The banks are regrouped if a budget needs regroupFactor times as many or as few. Regrouping
// stops all stores, and a smaller difference costs next to nothing.
const regroupFactor = 4

// Resize changes the budget. If [New] would reject maxBytes, it returns an error and changes
// nothing. If the entries do not fit, it evicts the least useful ones before it returns.
//
// Resize never blocks reads. If the budget has changed by a factor of four, writes wait while the
// index is rebuilt. The number of shards is fixed by New, so a cache that was created with less
// than 16 MiB allows fewer concurrent writes than one created at the new size.
func (c *Cache) Resize(maxBytes int64) error {
	config := Config{MaxBytes: maxBytes, HotShare: c.hotShare, IgnoreOverhead: c.ignoreOverhead}
	if err := config.validate(); err != nil {
		return err
	}
	c.resizing.Lock()
	defer c.resizing.Unlock()
	// The index and the ghosts shrink only after the entries. In one large step, they would take
	// the whole new budget, and all entries would be evicted for them.
	for size := c.bytes(); ; {
		size = max(maxBytes, size/4*3)
		c.adapt(size)
		c.dropMissCounts()
		c.evictDownTo(c.usable(size))
		if size == maxBytes {
			return nil
		}
	}
}

// usable returns how much of a budget may be in use.
func (c *Cache) usable(maxBytes int64) int64 {
	if c.ignoreOverhead {
		return maxBytes
	}
	return maxBytes - maxBytes/heapDivisor
}

// setLimits sets what depends on the budget, except for evictAbove and the banks. The caller holds
// the mutexes of all shards, because a store relies on one size of chunks.
func (c *Cache) setLimits(maxBytes int64) {
	hotBytes, entryBytes := portion(maxBytes, c.hotShare), portion(maxBytes, MaxEntryShare)
	c.maxBytes.Store(maxBytes)
	c.maxHotBytes.Store(hotBytes)
	if c.hotFillsFree {
		hotBytes = maxBytes
	}
	c.maxEntryBytes[Hot].Store(min(min(entryBytes, hotBytes)-chunkOverhead-maxHeader, maxRecord))
	if entryBytes -= chunkOverhead + maxHeader; c.ignoreOverhead {
		entryBytes = maxBytes
	}
	c.maxEntryBytes[Owned].Store(min(entryBytes, maxRecord))
	c.reservations.limit.Store(max(maxBytes/reservedDivisor, 1))
	c.simulations.Init(maxBytes)
	for queue := range c.queues {
		budget := maxBytes
		if queue == hotQueue {
			budget = hotBytes
		}
		c.queues[queue].chunkBytes.Store(int64(chunkBytes(budget, len(c.shards))))
	}
}

// adapt prepares the cache for a budget. It evicts nothing.
func (c *Cache) adapt(maxBytes int64) {
	c.index.regrouping.Lock()
	defer c.index.regrouping.Unlock()
	for _, sh := range c.shards {
		sh.lock()
		defer sh.mu.Unlock()
	}
	c.setLimits(maxBytes)
	have, want := int(c.index.bankCount.Load()), max(banksFor(maxBytes), len(c.shards))
	if want >= have*regroupFactor || have >= want*regroupFactor {
		c.index.regroup(want)
	}
	for _, sh := range c.shards {
		sh.adaptLocked()
	}
}

func (sh *shard) adaptLocked() {
	sh.generation++
	sh.banks = int(sh.cache.index.bankCount.Load()) / len(sh.cache.shards)
	sh.resizeGhostsLocked(sh.owned.Entries)
	if sh.misses.Load() != nil {
		sh.resizeMissesLocked()
	}
	for queue := range sh.logs {
		l := &sh.logs[queue]
		if ch := l.active; ch != nil && int64(len(ch.data)) > l.chunkBytes.Load() {
			l.active = nil // its free space may be much of the new budget
			sh.reclaimAboveLocked(ch, len(ch.data)/4-ch.free())
		}
	}
}

// evictDownTo makes limit the new evictAbove. It lowers that only as far as it has evicted.
// Otherwise a concurrent store would have to evict all the rest, and would not spare used records.
func (c *Cache) evictDownTo(limit int64) {
	now := c.now()
	if c.bytes() > limit {
		c.limitProtection(limit / 2)
	}
	c.enforceHotShare(1, now) // with 0, a single copy would stay however large it is
	// Records that are used all the time must not keep the loop going.
	selective := (policy.MaxUses + 2) * c.bytes()
	for used := c.bytes(); used > limit; used = c.bytes() {
		c.evictAbove.Store(min(c.evictAbove.Load(), used))
		if c.anyTTL.Load() && c.sweep(now) {
			continue
		}
		emptied := c.evict(0, now, selective > 0)
		if emptied == 0 {
			break
		}
		selective -= emptied
	}
	c.evictAbove.Store(limit)
	c.enforceLimits(now)
}

// regroup moves all slots to n new banks. The caller holds the mutexes of all shards. Readers find
// every key in the old banks until the new ones are complete.
func (x *index) regroup(n int) {
	x.allocate()
	old, fresh := x.banks(), newBankSet(n)
	banks := fresh.banks()
	// Slots come in the order of their tags. In a table that grows with them, they would all have
	// the first buckets as their home. So each table is made when all its slots are known.
	for first := range min(n, len(old)) {
		slots := make(map[uint64][]slot) // by the new bank
		for i := first; i < len(old); i += n {
			for word := range old[i].table().words() {
				s, to := slot(word.Load()), uint64(first)
				if n > len(old) {
					to = x.hashBytes(x.record(s).keyBytes()) & fresh.mask
				}
				slots[to] = append(slots[to], s)
			}
		}
		for to, all := range slots {
			t := newTable(int(float64(len(all))/resizedLoad) + 1)
			for _, s := range all {
				t.insert(s)
			}
			x.replace(&banks[to], t)
			banks[to].entries = uint32(len(all))
		}
	}
	x.all.Store(fresh)
	x.bankCount.Store(int64(n))
	for i := range old {
		x.replace(&old[i], movedTable)
	}
}
