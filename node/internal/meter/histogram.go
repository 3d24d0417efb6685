package meter

import (
	"slices"
	"sync/atomic"
	"time"
)

// Bounds are the upper bounds of the buckets, three for each decade. They range from less
// than a hit takes to the default LoadTimeout.
var Bounds = [...]time.Duration{
	100, 250, 500,
	1 * time.Microsecond, 2500, 5 * time.Microsecond,
	10 * time.Microsecond, 25 * time.Microsecond, 50 * time.Microsecond,
	100 * time.Microsecond, 250 * time.Microsecond, 500 * time.Microsecond,
	1 * time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond,
	10 * time.Millisecond, 25 * time.Millisecond, 50 * time.Millisecond,
	100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond,
	1 * time.Second, 2500 * time.Millisecond, 5 * time.Second, 10 * time.Second,
}

// Histogram counts durations in buckets. The last bucket has no bound. The methods may be called
// concurrently.
type Histogram struct {
	counts [len(Bounds) + 1]atomic.Uint64
	sum    atomic.Int64 // ns
}

// observe counts a duration as often as weight says.
func (h *Histogram) observe(d time.Duration, weight uint64) {
	i, _ := slices.BinarySearch(Bounds[:], d)
	h.counts[i].Add(weight)
	h.sum.Add(int64(d) * int64(weight))
}

// Snapshot returns the number and the sum of all durations, and how many are up to each bound.
func (h *Histogram) Snapshot() (count uint64, sum time.Duration, upTo [len(Bounds)]uint64) {
	for i := range upTo {
		count += h.counts[i].Load()
		upTo[i] = count
	}
	return count + h.counts[len(Bounds)].Load(), time.Duration(h.sum.Load()), upTo
}
