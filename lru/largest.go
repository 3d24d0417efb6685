package lru

import (
	"cmp"
	"slices"
)

// KeySize is a key with the length of its value.
type KeySize struct {
	Key   string
	Bytes int
}

// Largest returns up to limit keys with the largest values, largest first. It scans all entries,
// which takes a few milliseconds per 100,000, and blocks writes to one part of the cache at a time.
// It does not count as a use.
func (c *Cache) Largest(limit int) []KeySize {
	if limit < 1 {
		return nil
	}
	top, now := make([]KeySize, 0, limit+1), c.now()
	c.index.regrouping.RLock()
	defer c.index.regrouping.RUnlock()
	banks := c.index.banks()
	for i := range banks {
		top = c.shard(uint64(i)).addLargest(top, limit, &banks[i], now)
	}
	return top
}

// addLargest adds the keys of a bank to top, which is sorted.
func (sh *shard) addLargest(top []KeySize, limit int, bk *bank, now int64) []KeySize {
	sh.lock()
	defer sh.mu.Unlock()
	for word := range bk.table().words() {
		r := sh.cache.index.record(slot(word.Load()))
		length := int(r.end - r.value)
		if length == 0 || len(top) == limit && length <= top[limit-1].Bytes || r.expired(now) {
			continue
		}
		at, _ := slices.BinarySearchFunc(top, length, func(k KeySize, length int) int { return cmp.Compare(length, k.Bytes) })
		top = slices.Insert(top, at, KeySize{string(r.keyBytes()), length})
		top = top[:min(len(top), limit)]
	}
	return top
}
