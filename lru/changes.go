package lru

import (
	"sync/atomic"

	"github.com/p2pcache/p2pcache/internal/changes"
)

// placeEvery is for how many bytes of the budget the table of changes has one place.
const placeEvery = 1 << 10

func init() {
	changes.Track = func(cache any) *changes.Table { return cache.(*Cache).trackChanges() }
}

// trackChanges implements changes.Track. The table keeps its size after a Resize, because readers
// remember places.
func (c *Cache) trackChanges() *changes.Table {
	for _, sh := range c.shards { // so that no change is under way
		sh.mu.Lock()
		defer sh.mu.Unlock()
	}
	if c.changes != nil {
		return c.changes
	}
	// With at least one place for each shard, all keys of an area have the same mutex.
	c.changes = changes.New(c.index.seed, int(min(max(c.MaxBytes()/placeEvery, maxShards), changes.MaxPlaces)))
	if !c.ignoreOverhead {
		c.outsideBytes.Add(c.changes.Bytes())
	}
	return c.changes
}

// unlinkLocked removes a key from the index.
func (sh *shard) unlinkLocked(hash uint64, word *atomic.Uint64) {
	c := sh.cache
	c.changes.Begin(hash)
	c.index.remove(hash, word)
	c.changes.End(hash)
}

// relinkLocked gives a key that is in the index another entry.
func (sh *shard) relinkLocked(hash uint64, word *atomic.Uint64, s slot) {
	c := sh.cache
	c.changes.Begin(hash)
	word.Store(uint64(s))
	c.changes.End(hash)
}

// unlinkAllLocked removes all keys of the shard from the index.
func (sh *shard) unlinkAllLocked() {
	c := sh.cache
	sh.eachPlace(c.changes.Begin)
	banks := c.index.banks()
	for i := sh.number; i < len(banks); i += len(c.shards) {
		c.index.clear(&banks[i])
	}
	sh.eachPlace(c.changes.End)
}

// eachPlace calls do with a hash for each place of the shard's keys in the table of changes.
func (sh *shard) eachPlace(do func(hash uint64)) {
	c := sh.cache
	if c.changes == nil {
		return
	}
	for place := sh.number; place < c.changes.Places(); place += len(c.shards) {
		do(uint64(place))
	}
}
