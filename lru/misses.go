package lru

import (
	"math/bits"
	"math/rand/v2"
	"sync/atomic"
)

const (
	// popularMisses is how many misses make a key popular. A key that a scan reads twice is not.
	popularMisses = 3

	// There is a place for each budgetPerPlace bytes of the budget, and at most maxPlaces.
	budgetPerPlace = MinMaxBytes // so that each cache has one
	maxPlaces      = 1 << 20

	// A key takes the place of another that may still become popular in one of replaceOneIn cases.
	// Otherwise, in a loop of more keys than places, each would be forgotten before it comes back.
	replaceOneIn = 4

	// minCountedBytes is the least size that is assumed for a copy. The time in a missCount wraps
	// around too early for smaller ones.
	minCountedBytes = 64
)

// A missCount says how often a key was missed, and since when. Zero is an empty place.
//
//	bits  0 to  1  the count
//	bits  2 to 13  some bits of the key's hash
//	bits 14 to 31  bits 19 to 36 of the costMeter's reading at the first miss
type missCount uint32

const (
	missCountMask missCount = 1<<2 - 1
	missMarkMask  missCount = 1<<missTimeShift - 1 - missCountMask
	missTimeShift           = 14
	missCostShift           = 19
)

func newMissCount(hash uint64, now cost, count missCount) missCount {
	return missCount(now>>missCostShift)<<missTimeShift | missCount(hash)&missMarkMask | count
}

func (m missCount) count() missCount { return m & missCountMask }

func (m missCount) isOf(hash uint64) bool { return m != 0 && (m^missCount(hash))&missMarkMask == 0 }

// isRecent reports whether a copy of this size, had it been stored at the first miss, would have
// cost less than the fetches that it saves until the key is popular.
func (m missCount) isRecent(now cost, size int64) bool {
	first := m &^ (missMarkMask | missCountMask)
	elapsed := (newMissCount(0, now, 0) - first) >> missTimeShift
	return cost(elapsed)<<missCostShift < (popularMisses-1)*breakEven(max(size, minCountedBytes))
}

// missCounts counts the misses of keys. Each key has one place, which it shares with others. It is
// safe for concurrent use, but concurrent changes may overwrite each other.
type missCounts struct{ places []atomic.Uint32 }

func newMissCounts(maxBytes int64) *missCounts {
	return &missCounts{make([]atomic.Uint32, min(maxBytes/budgetPerPlace, maxPlaces))}
}

func (m *missCounts) bytes() int64 { return placeBytes * int64(len(m.places)) }

func (m *missCounts) placeOf(hash uint64) (*atomic.Uint32, missCount) {
	i, _ := bits.Mul32(uint32(hash>>32), uint32(len(m.places)))
	return &m.places[i], missCount(m.places[i].Load())
}

// add counts a miss, and reports whether the key is popular if its copy has this size.
func (m *missCounts) add(hash uint64, now cost, size int64) bool {
	place, old := m.placeOf(hash)
	switch {
	case old == 0 || !old.isRecent(now, size):
	case old.isOf(hash):
		if old.count() < popularMisses {
			place.Store(uint32(old + 1))
		}
		return old.count()+1 >= popularMisses
	case rand.N(replaceOneIn) != 0:
		return false
	}
	place.Store(uint32(newMissCount(hash, now, 1)))
	return false
}

// fill gives a key enough misses to be popular.
func (m *missCounts) fill(hash uint64, now cost) {
	place, _ := m.placeOf(hash)
	place.Store(uint32(newMissCount(hash, now, popularMisses)))
}

// take reports whether a key is popular if its copy has this size. It forgets a key that has enough
// misses.
func (m *missCounts) take(hash uint64, now cost, size int64) bool {
	place, old := m.placeOf(hash)
	if !old.isOf(hash) || old.count() < popularMisses {
		return false
	}
	place.Store(0)
	return old.isRecent(now, size)
}
