package lru

import "sync/atomic"

// Memory that owned entries lack costs loads, and a copy saves a fetch with each hit. To compare
// the two, the cache measures what one byte has cost so far, in fetches. It adds two estimates:
//
//   - Each new owned entry of a nearly full cache counts as a load that all bytes of the budget
//     share. That covers keys that come back long after their eviction, as in a loop.
//   - If one of the last evicted entries is stored again, that is a load that their bytes alone
//     would have saved. This covers a cache whose entries nearly fit. It has few loads, but each
//     byte less causes more.

const (
	// fetchesPerLoad is how many fetches a load is worth.
	fetchesPerLoad = 32

	// watchedVictims is how many of the last evicted entries are remembered.
	watchedVictims = 128

	// oneFetch is the cost of one fetch for each byte.
	oneFetch cost = 1 << 40
)

// A cost is a number of fetches for each byte, as a fixed-point number. Readings of a costMeter
// wrap around, so only their differences have a meaning.
type cost uint64

// breakEven returns the cost at which so many bytes are worth one fetch.
func breakEven(bytes int64) cost { return max(oneFetch/cost(max(bytes, 1)), 1) }

// A costMeter adds up the cost of memory. It is safe for concurrent use.
type costMeter struct {
	total   atomic.Uint64
	victims [watchedVictims]atomic.Uint32 // some bits of their hashes
}

func (m *costMeter) read() cost { return cost(m.total.Load()) }

func (m *costMeter) placeOf(hash uint64) (place *atomic.Uint32, mark uint32) {
	return &m.victims[(hash>>32)%watchedVictims], uint32(hash) | 1 // 0 is an empty place
}

// countVictims returns how many of the last evicted entries have not been stored again.
func (m *costMeter) countVictims() (n int64) {
	for i := range m.victims {
		if m.victims[i].Load() != 0 {
			n++
		}
	}
	return n
}

// countEviction notes that an owned entry was evicted.
func (c *Cache) countEviction(hash uint64) {
	if comp := c.competition.Load(); comp != nil {
		place, mark := comp.meter.placeOf(hash)
		place.Store(mark)
	}
}

// countLoadLocked notes that an owned entry is stored that the cache did not hold.
func (sh *shard) countLoadLocked(hash uint64) {
	c := sh.cache
	comp := c.competition.Load()
	if comp == nil || !c.isNearlyFull() {
		return
	}
	perByte := breakEven(c.maxBytes.Load())
	if place, mark := comp.meter.placeOf(hash); place.Load() == mark {
		if sh.owned.Entries > 0 {
			perByte += breakEven(comp.meter.countVictims() * sh.owned.Bytes / int64(sh.owned.Entries))
		}
		place.Store(0)
	}
	comp.meter.total.Add(uint64(fetchesPerLoad * perByte))
}

// ByteCost returns what it has cost so far to keep one byte from the owned entries, in fetches:
// see [Cache.LetCopiesCompete]. Memory of [Cache.Reserve] is worth keeping if it saves more fetches
// than its size times the growth of this number. The number restarts at 0 when it reaches 2²⁴.
//
// ok is false if copies do not compete. ByteCost does not lock.
func (c *Cache) ByteCost() (fetches float64, ok bool) {
	comp := c.competition.Load()
	if comp == nil {
		return 0, false
	}
	return float64(comp.meter.read()) / float64(oneFetch), true
}
