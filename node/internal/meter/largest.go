package meter

import (
	"cmp"
	"math"
	"slices"

	"github.com/p2pcache/p2pcache/lru"
)

// LargestWholes is like lru.Cache.Largest for objects that are stored in parts. partOf returns the
// name of an entry's object and a lower bound on its size. An object's highest bound is its size.
func LargestWholes(c *lru.Cache, partOf func(key string, value []byte) (string, int64), limit int) (top []lru.KeySize) {
	if limit < 1 {
		return nil
	}
	for key, e := range c.All() {
		if e.Absent {
			continue
		}
		whole, size := partOf(key, e.Value)
		bytes := int(min(size, math.MaxInt))
		if bytes <= 0 || len(top) == limit && bytes <= top[limit-1].Bytes {
			continue
		}
		if i := slices.IndexFunc(top, func(k lru.KeySize) bool { return k.Key == whole }); i >= 0 {
			bytes = max(bytes, top[i].Bytes)
			top = slices.Delete(top, i, i+1)
		}
		at, _ := slices.BinarySearchFunc(top, bytes, func(k lru.KeySize, bytes int) int { return cmp.Compare(bytes, k.Bytes) })
		top = slices.Insert(top, at, lru.KeySize{Key: whole, Bytes: bytes})
		top = top[:min(len(top), limit)]
	}
	return top
}
