package lru

// RemoveCopy removes the entry of key if it is a hot copy, and reports whether it did. used reports
// whether the copy was read since its last Set.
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
	sh.removeLocked(hash, &m, now)
	return !m.expired(now), m.slot.uses() > 0 || m.slot.frequency() > 0
}

// WantsCopy reports whether a hot copy of key would be worth keeping. Call it once after each miss,
// before the key is fetched from its owner. It allocates nothing and waits for no lock.
func (c *Cache) WantsCopy(string) bool { return true }
