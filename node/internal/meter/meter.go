// Package meter counts what happens in a cache group, cheaply enough for the path of a hit:
//
//	meter.go      Gets, loads and writes, and which Gets are samples
//	causes.go     why a Get has needed a load, or has failed
//	downloads.go  requests that consist of many Gets
//	topkeys.go    the keys that are requested most
//	rates.go      how often peers ask for a key
//	sizes.go      how long values are
//	room.go       how many more values fit into a reply
//	largest.go    the largest objects that are stored in parts
//	refusals.go   the log of what a group refuses because of a limit
package meter

import (
	"cmp"
	"math/bits"
	"slices"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// Counters count the events of one cache group. Call Init before any other method. The methods may
// be called concurrently.
type Counters struct {
	name     string
	top      *TopKeys
	lookUp   func(key string)
	sampling sampling
	cells    atomic.Pointer[getCells] // nil until the first Get: a node may have thousands of groups

	LoadSeconds, WriteSeconds Histogram
	LoadErrors, WriteErrors   atomic.Uint64

	// UnavailableGets counts the failed Gets that could not determine whether their key exists.
	UnavailableGets atomic.Uint64

	failures [NumFailureCauses]atomic.Uint64

	Causes [NumCauses]atomic.Uint64 // only with inner.Options.CountsOwnGets
}

// getCells are the counters of Gets that have not failed.
type getCells struct {
	gets    stripes // Gets by local callers and by clients, but not by peers
	served  stripes // Gets answered to peers, all under FromPeer
	seconds [keystate.NumSources]Histogram
}

// noGets stands for the cells of all groups without Gets. It is never changed.
var noGets getCells

func (c *Counters) toRead() *getCells { return cmp.Or(c.cells.Load(), &noGets) }

func (c *Counters) toCount() *getCells {
	if cells := c.cells.Load(); cells != nil {
		return cells
	}
	c.cells.CompareAndSwap(nil, new(getCells))
	return c.cells.Load()
}

// Init prepares the counters of a group, whose keys are counted in top. lookUp is called for a
// sample of the hits, and must look the key up again: see sampleHit.
func (c *Counters) Init(name string, top *TopKeys, lookUp func(key string)) {
	c.name = name
	c.top = top
	c.lookUp = lookUp
}

// Each Get of this member's callers is counted by exactly one of CountHit, CountMiss, CountMisses
// and CountFailure.
//
// A new metric needs a counter here and a call that counts it; a field of node.GroupStats, which
// Group.Stats fills in; a description in internal/metrics/metrics.go, an entry in All, and a value
// in groups.go there; its lines in internal/pages/testdata/metrics.txt; and a row in
// docs/reference.md. To appear in the JSON statistics, it needs a field in internal/pages/stats.go.

// CountHit counts a Get that the store has answered.
func (c *Counters) CountHit(from keystate.Source, key string) {
	if c.sampling.picks(c.toCount().gets.add(from, 1)) {
		c.sampleHit(from, key)
	}
}

// sampleHit records a sampled hit's latency and key, weighted by the sampling interval. It times a
// second lookup, because reading the clock before every hit would take longer than the hit.
func (c *Counters) sampleHit(from keystate.Source, key string) {
	started := time.Now()
	c.lookUp(key)
	weight := c.sampling.weight()
	c.toCount().seconds[from].observe(time.Since(started), weight)
	c.top.Add(Key{c.name, key}, weight)
}

// CountMiss counts a Get that the store has not answered.
func (c *Counters) CountMiss(from keystate.Source, key string, took time.Duration) {
	c.sampleKey(c.addMisses(from, 1, took), key)
}

// CountMisses is like CountMiss for keys[i] and results[i] of a GetMany, for each i in indices.
func (c *Counters) CountMisses(keys []string, results []keystate.Outcome, indices []int, took time.Duration) {
	var sums, numbers [keystate.NumSources]uint64
	for _, i := range indices {
		sums[results[i].From]++
	}
	for from, n := range sums {
		if n > 0 {
			numbers[from] = c.addMisses(keystate.Source(from), n, took)
		}
	}
	for _, i := range indices {
		from := results[i].From
		c.sampleKey(numbers[from], keys[i])
		numbers[from]++
	}
}

// CountFailure counts a Get that has returned an error other than "not found". Pass an empty key if
// the key is invalid. Other keys are sampled for TopKeys, because a hot key may fail.
func (c *Counters) CountFailure(cause FailureCause, key string) {
	number := c.failures[cause].Add(1)
	if key != "" {
		c.sampleKey(number, key)
	}
}

// Failures returns the number of Gets that have failed for a cause.
func (c *Counters) Failures(cause FailureCause) uint64 { return c.failures[cause].Load() }

// addMisses counts n misses of equal latency, and returns the first one's sequence number.
func (c *Counters) addMisses(from keystate.Source, n uint64, took time.Duration) (first uint64) {
	last := c.toCount().gets.add(from, n)
	if from == keystate.FromPeerLoad {
		from = keystate.FromPeer
	}
	c.toCount().seconds[from].observe(took, n)
	return last - n + 1
}

// sampleKey adds key to the top keys if the Get with the given sequence number is sampled.
func (c *Counters) sampleKey(number uint64, key string) {
	if c.sampling.picks(number) {
		c.top.Add(Key{c.name, key}, c.sampling.weight())
	}
}

// Gets returns the number of Gets that were answered from a source.
func (c *Counters) Gets(from keystate.Source) uint64 { return c.toRead().gets.sum(from) }

// GetSeconds returns the latencies of Gets from a source. FromPeerLoad is counted under FromPeer.
func (c *Counters) GetSeconds(from keystate.Source) *Histogram { return &c.toRead().seconds[from] }

// CountServed counts Gets that were answered to peers.
func (c *Counters) CountServed(gets int) { c.toCount().served.add(keystate.FromPeer, uint64(gets)) }

// Served returns the sum of all calls of CountServed.
func (c *Counters) Served() uint64 { return c.toRead().served.sum(keystate.FromPeer) }

// Load counts a call of the Loader.
func (c *Counters) Load(took time.Duration, failed bool) {
	if failed {
		c.LoadErrors.Add(1)
	}
	c.LoadSeconds.observe(took, 1)
}

// Write counts a write. One whose outcome is unknown also counts in WriteErrors.
func (c *Counters) Write(took time.Duration, unknown bool) {
	if unknown {
		c.WriteErrors.Add(1)
	}
	c.WriteSeconds.observe(took, 1)
}

const stripeBits = 4

// stripes is a striped counter per source. Goroutines on different cores mostly add to different
// cells, which avoids contention. The counters of one cell share a cache line.
type stripes [1 << stripeBits]struct {
	n [keystate.NumSources]atomic.Uint64
	_ [8 - keystate.NumSources]uint64 // fills the cache line
}

// add counts n for a source, and returns the new count of the caller's cell.
func (s *stripes) add(from keystate.Source, n uint64) uint64 { return s[stripe()].n[from].Add(n) }

func (s *stripes) sum(from keystate.Source) uint64 {
	var sum uint64
	for i := range s {
		sum += s[i].n[from].Load()
	}
	return sum
}

// stripe returns the cell of the calling goroutine. Goroutines that run at the same time have
// different stacks. The addresses of the stacks, multiplied by Knuth's constant, mostly lead to
// different cells. If a stack is moved, its goroutine uses another cell from then on, which does no
// harm. The address is never dereferenced.
func stripe() uint64 {
	var onStack byte
	const stackBits = 11 // no stack is smaller than 2 KiB
	return uint64(uintptr(unsafe.Pointer(&onStack))>>stackBits) * 0x9E3779B97F4A7C15 >> (64 - stripeBits)
}

const (
	// samplesAtOnce is the number of samples within a second after which a group's sampling rate is
	// halved. A sample costs about as much as ten hits.
	samplesAtOnce = 256

	// maxSampleWeight is the most Gets that one sample represents. Each cell of a counter is
	// sampled separately, so a larger weight would miss most keys of a short burst.
	maxSampleWeight = 1 << 14

	// RelaxEvery is how often Counters.Relax must be called.
	RelaxEvery = time.Second
)

// sampling selects the Gets of a group whose keys are counted and, for hits, whose latency is
// measured. At low request rates, it selects every Get. The methods may be called concurrently.
type sampling struct {
	// mask selects a Get if its hashed sequence number has none of these high bits set.
	mask atomic.Uint64
	seen atomic.Uint64 // samples since the last call of Relax
}

// picks reports whether to sample the n-th Get that a cell of a counter has counted.
//
// It hashes n with Knuth's constant. With a fixed stride of eight, say, a program that always
// requests the same 100 keys with GetMany would only ever have every fourth key sampled.
func (s *sampling) picks(n uint64) bool { return n*0x9E3779B97F4A7C15&s.mask.Load() == 0 }

// weight returns how many Gets a sample represents. It must be called once for each sample.
func (s *sampling) weight() uint64 {
	mask := s.mask.Load()
	weight := uint64(1) << bits.OnesCount64(mask)
	if s.seen.Add(1)%samplesAtOnce == 0 && weight < maxSampleWeight {
		s.mask.CompareAndSwap(mask, mask>>1|1<<63)
	}
	return weight
}

// Relax doubles the sampling rate if there have been few samples since the last call.
func (c *Counters) Relax() {
	s := &c.sampling
	mask := s.mask.Load()
	if s.seen.Swap(0) < samplesAtOnce/4 {
		s.mask.CompareAndSwap(mask, mask<<1)
	}
}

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

// observe records weight observations of the duration d.
func (h *Histogram) observe(d time.Duration, weight uint64) {
	i, _ := slices.BinarySearch(Bounds[:], d)
	h.counts[i].Add(weight)
	h.sum.Add(int64(d) * int64(weight))
}

// Snapshot returns the count and sum of all durations, and the cumulative count for each bound.
func (h *Histogram) Snapshot() (count uint64, sum time.Duration, upTo [len(Bounds)]uint64) {
	for i := range upTo {
		count += h.counts[i].Load()
		upTo[i] = count
	}
	return count + h.counts[len(Bounds)].Load(), time.Duration(h.sum.Load()), upTo
}
