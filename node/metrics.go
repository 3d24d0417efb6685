package node

import (
	"errors"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/order"
)

// groupCounts has a group's counters. Each event is counted in one place. The methods may be called
// concurrently.
type groupCounts struct {
	gets              sourceStripes                // answered on this node
	seconds           [flight.NumSources]histogram // those of FromPeerLoad are in FromPeer
	served            stripes                      // Gets answered to peers
	loads, loadErrors atomic.Uint64
	loadSeconds       histogram
	writeErrors       atomic.Uint64
	writeSeconds      histogram
}

// misses counts n Gets that the store did not answer, and that took the same time. It returns the
// new count of the caller's cell.
func (c *groupCounts) misses(from flight.Source, n uint64, took time.Duration) uint64 {
	if n == 0 {
		return 0
	}
	count := c.gets.add(from, n)
	if from == flight.FromPeerLoad {
		from = flight.FromPeer
	}
	c.seconds[from].observe(took, n)
	return count
}

// load counts a call of the Loader.
func (c *groupCounts) load(took time.Duration, failed bool) {
	c.loads.Add(1)
	if failed {
		c.loadErrors.Add(1)
	}
	c.loadSeconds.observe(took, 1)
}

// write counts a write that has ended with err.
func (c *groupCounts) write(took time.Duration, err error) {
	if _, unknown := errors.AsType[*order.UnreachableError](err); unknown {
		c.writeErrors.Add(1)
	}
	c.writeSeconds.observe(took, 1)
}

// stripes is a counter that many cores can add to at once. It has several cells, and goroutines on
// different cores mostly use different ones.
type stripes [1 << stripeBits]struct {
	n atomic.Uint64
	_ [56]byte // fills the cache line
}

const stripeBits = 4

// sourceStripes is stripes with a counter for each source. The counters of a cell share its cache
// line.
type sourceStripes [1 << stripeBits]struct {
	n [flight.NumSources]atomic.Uint64
	_ [8 - flight.NumSources]uint64 // fills the cache line
}

// add counts n for a source, and returns the new count of the caller's cell.
func (s *sourceStripes) add(from flight.Source, n uint64) uint64 { return s[stripe()].n[from].Add(n) }

func (s *sourceStripes) sum(from flight.Source) uint64 {
	var sum uint64
	for i := range s {
		sum += s[i].n[from].Load()
	}
	return sum
}

func (s *stripes) add(n uint64) { s[stripe()].n.Add(n) }

// stripe returns the cell of the calling goroutine. Goroutines that run at the same time have
// different stacks. The addresses of the stacks, multiplied by Knuth's constant, mostly lead to
// different cells. If a stack is moved, its goroutine uses another cell from then on, which does no
// harm. The address is never dereferenced.
func stripe() uint64 {
	var onStack byte
	const stackBits = 11 // no stack is smaller than 2 KiB
	return uint64(uintptr(unsafe.Pointer(&onStack))>>stackBits) * 0x9E3779B97F4A7C15 >> (64 - stripeBits)
}

func (s *stripes) sum() uint64 {
	var sum uint64
	for i := range s {
		sum += s[i].n.Load()
	}
	return sum
}

// Histogram counts durations in cumulative buckets.
type Histogram struct {
	Count   uint64
	Sum     time.Duration
	Buckets []Bucket // ascending; durations above the last bound are only in Count
}

// Bucket has the number of durations up to and including a bound.
type Bucket struct {
	UpTo  time.Duration
	Count uint64
}

// bucketBounds are the upper bounds of the buckets, three for each decade. They range from less
// than a hit takes to the default LoadTimeout.
var bucketBounds = [...]time.Duration{
	100, 250, 500,
	1 * time.Microsecond, 2500, 5 * time.Microsecond,
	10 * time.Microsecond, 25 * time.Microsecond, 50 * time.Microsecond,
	100 * time.Microsecond, 250 * time.Microsecond, 500 * time.Microsecond,
	1 * time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond,
	10 * time.Millisecond, 25 * time.Millisecond, 50 * time.Millisecond,
	100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond,
	1 * time.Second, 2500 * time.Millisecond, 5 * time.Second, 10 * time.Second,
}

// histogram counts durations in buckets. The last bucket has no bound. The methods may be called
// concurrently.
type histogram struct {
	counts [len(bucketBounds) + 1]atomic.Uint64
	sum    atomic.Int64 // ns
}

// observe counts a duration as often as weight says.
func (h *histogram) observe(d time.Duration, weight uint64) {
	i := 0
	for i < len(bucketBounds) && d > bucketBounds[i] {
		i++
	}
	h.counts[i].Add(weight)
	h.sum.Add(int64(d) * int64(weight))
}

// snapshot returns the cumulative counts.
func (h *histogram) snapshot() Histogram {
	s := Histogram{Sum: time.Duration(h.sum.Load()), Buckets: make([]Bucket, len(bucketBounds))}
	for i := range bucketBounds {
		s.Count += h.counts[i].Load()
		s.Buckets[i] = Bucket{UpTo: bucketBounds[i], Count: s.Count}
	}
	s.Count += h.counts[len(bucketBounds)].Load()
	return s
}
