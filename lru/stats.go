package lru

// Stats holds the size of a [Cache], and its eviction and expiration counters.
type Stats struct {
	Owned Usage // entries of kind Owned
	Hot   Usage // entries of kind Hot

	// Evictions counts the live entries that were evicted since New. Removed, replaced and purged
	// entries do not count.
	Evictions uint64

	// Expirations counts the entries that expired since New.
	Expirations uint64
}

// Usage is the number and size of some entries of a Cache.
type Usage struct {
	Entries int
	Bytes   int64 // keys, values, headers, and EntryOverhead for each; see Config.IgnoreOverhead
}

func (u *Usage) add(bytes int64) {
	u.Entries++
	u.Bytes += bytes
}

func (u *Usage) remove(bytes int64) {
	u.Entries--
	u.Bytes -= bytes
}

func (u *Usage) join(other Usage) {
	u.Entries += other.Entries
	u.Bytes += other.Bytes
}

func (sh *shard) usageLocked(kind Kind) *Usage {
	if kind == Hot {
		return &sh.hot
	}
	return &sh.owned
}

// Stats removes expired entries, and returns the current size and counters. The result is not an
// atomic snapshot: a concurrent call may be reflected in only some fields.
func (c *Cache) Stats() (s Stats) {
	for i := range c.shards {
		c.shards[i].addTo(&s)
	}
	return s
}

func (sh *shard) addTo(s *Stats) {
	sh.lockAndSweep()
	defer sh.mu.Unlock()
	s.Owned.join(sh.owned)
	s.Hot.join(sh.hot)
	s.Evictions += sh.evictions
	s.Expirations += sh.expirations
}

// Len returns the number of entries that have not expired.
func (c *Cache) Len() int {
	s := c.Stats()
	return s.Owned.Entries + s.Hot.Entries
}

// Bytes returns how much of the budget is in use, including all overhead, fragmentation and memory
// charged by [Cache.Reserve]. With [Config.IgnoreOverhead], it counts only keys and values.
func (c *Cache) Bytes() int64 { return c.bytes() }
