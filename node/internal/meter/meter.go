// Package meter counts what happens in a cache group, cheaply enough for the path of a hit:
//
//	meter.go      Gets, loads and writes, and which Gets are samples
//	causes.go     why a Get has needed a load, or has failed
//	downloads.go  requests that consist of many Gets
//	topkeys.go    the keys that are requested most
//	rates.go      how often peers ask for a key
//	sizes.go      how long values are
//	room.go       how many more of them fit into a reply
//	largest.go    the largest things whose parts are entries
//	refusals.go   the log of what a group refuses because of a limit
package meter

import (
	"math/bits"
	"slices"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// Group has the counters of one cache group. Call Init before any other method. The methods may be
// called concurrently.
type Group struct {
	name     string
	top      *TopKeys
	lookUp   func(key string)
	sampling sampling // each hit reads it, so it must not share a cache line with gets

	// GetSeconds has the durations of Gets by source. Those of FromPeerLoad are in FromPeer.
	GetSeconds [keystate.NumSources]Histogram

	LoadSeconds, WriteSeconds Histogram
	LoadErrors, WriteErrors   atomic.Uint64

	// UnavailableGets could not tell whether their key exists. They are failures too.
	UnavailableGets atomic.Uint64

	failures [NumFailureCauses]atomic.Uint64

	Causes [NumCauses]atomic.Uint64 // only with inner.Options.CountsOwnGets

	gets   stripes // answered on this node
	served stripes // Gets answered to peers, all under FromPeer
}

// Init prepares the counters of a group, whose keys are counted in top. lookUp is called for a
// sample of the hits, and must look the key up again: see sampleHit.
func (g *Group) Init(name string, top *TopKeys, lookUp func(key string)) {
	g.name = name
	g.top = top
	g.lookUp = lookUp
}

// Each Get of this member's callers is counted by exactly one of CountHit, CountMiss, CountMisses
// and CountFailure.
//
// A new metric needs a counter here and a call that counts it; a field of node.GroupStats, which
// Group.Stats fills in; a description in internal/metrics/metrics.go, an entry in All, and a value
// in groups.go there; its lines in internal/pages/testdata/metrics.txt; and a row in
// docs/reference.md. To appear in the JSON statistics, it needs a field in internal/pages/stats.go.

// CountHit counts a Get that the store has answered.
func (g *Group) CountHit(from keystate.Source, key string) {
	if g.sampling.picks(g.gets.add(from, 1)) {
		g.sampleHit(from, key)
	}
}

// sampleHit times a hit and counts its key, for all the hits that it stands for. It times a second
// lookup, because reading the clock before every hit would take longer than the hit.
func (g *Group) sampleHit(from keystate.Source, key string) {
	started := time.Now()
	g.lookUp(key)
	weight := g.sampling.weight()
	g.GetSeconds[from].observe(time.Since(started), weight)
	g.top.Add(Key{g.name, key}, weight)
}

// CountMiss counts a Get that the store has not answered.
func (g *Group) CountMiss(from keystate.Source, key string, took time.Duration) {
	g.sampleKey(g.addMisses(from, 1, took), key)
}

// CountMisses is CountMiss for the keys of a GetMany that have some indices.
func (g *Group) CountMisses(keys []string, results []keystate.Outcome, indices []int, took time.Duration) {
	var sums, numbers [keystate.NumSources]uint64
	for _, i := range indices {
		sums[results[i].From]++
	}
	for from, n := range sums {
		if n > 0 {
			numbers[from] = g.addMisses(keystate.Source(from), n, took)
		}
	}
	for _, i := range indices {
		from := results[i].From
		g.sampleKey(numbers[from], keys[i])
		numbers[from]++
	}
}

// CountFailure counts a Get that has returned an error other than "not found". key is empty if it
// is invalid. Otherwise it is counted like that of any Get, because a hot key may fail.
func (g *Group) CountFailure(cause FailureCause, key string) {
	number := g.failures[cause].Add(1)
	if key != "" {
		g.sampleKey(number, key)
	}
}

// Failures returns the number of Gets that have failed for a cause.
func (g *Group) Failures(cause FailureCause) uint64 { return g.failures[cause].Load() }

// addMisses counts n misses that took the same time. It returns the number of the first one.
func (g *Group) addMisses(from keystate.Source, n uint64, took time.Duration) (first uint64) {
	last := g.gets.add(from, n)
	if from == keystate.FromPeerLoad {
		from = keystate.FromPeer
	}
	g.GetSeconds[from].observe(took, n)
	return last - n + 1
}

// sampleKey counts the key of the Get with a number, if that Get is a sample.
func (g *Group) sampleKey(number uint64, key string) {
	if g.sampling.picks(number) {
		g.top.Add(Key{g.name, key}, g.sampling.weight())
	}
}

// Gets returns the number of Gets that were answered from a source.
func (g *Group) Gets(from keystate.Source) uint64 { return g.gets.sum(from) }

// CountServed counts Gets that were answered to peers.
func (g *Group) CountServed(gets int) { g.served.add(keystate.FromPeer, uint64(gets)) }

// Served returns the sum of all calls of CountServed.
func (g *Group) Served() uint64 { return g.served.sum(keystate.FromPeer) }

// Load counts a call of the Loader.
func (g *Group) Load(took time.Duration, failed bool) {
	if failed {
		g.LoadErrors.Add(1)
	}
	g.LoadSeconds.observe(took, 1)
}

// Write counts a write. unknown says that its outcome is unknown.
func (g *Group) Write(took time.Duration, unknown bool) {
	if unknown {
		g.WriteErrors.Add(1)
	}
	g.WriteSeconds.observe(took, 1)
}

const stripeBits = 4

// stripes has a counter for each source, which many cores can add to at once. It has several cells,
// and goroutines on different cores mostly use different ones. The counters of a cell share its
// cache line.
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
	// samplesAtOnce is how many Gets of a group are looked at within a second before the share of
	// those that are is halved. To look at one takes as long as some ten hits.
	samplesAtOnce = 256

	// maxSampleWeight is the most Gets that one sample stands for. Each cell of a counter counts by
	// itself, so a larger one would miss much of what a short burst asks for.
	maxSampleWeight = 1 << 14

	// RelaxEvery is how often Group.Relax must be called.
	RelaxEvery = time.Second
)

// sampling decides which Gets of a group are looked at more closely: hits are timed, and their keys
// are counted. While there are few Gets, that is each of them. The methods may be called
// concurrently.
type sampling struct {
	// mask has the high bits that are zero in the scattered numbers of the Gets to look at.
	mask atomic.Uint64
	seen atomic.Uint64 // samples since the last call of Relax
}

// picks reports whether to look at the n-th Get that a cell of a counter has counted.
//
// It scatters the numbers with Knuth's constant. If it took every eighth Get, say, and a program
// always gets the same 100 keys with GetMany, only every fourth of them would ever be looked at.
func (s *sampling) picks(n uint64) bool { return n*0x9E3779B97F4A7C15&s.mask.Load() == 0 }

// weight returns how many Gets a sample stands for. It must be called once for each sample.
func (s *sampling) weight() uint64 {
	mask := s.mask.Load()
	weight := uint64(1) << bits.OnesCount64(mask)
	if s.seen.Add(1)%samplesAtOnce == 0 && weight < maxSampleWeight {
		s.mask.CompareAndSwap(mask, mask>>1|1<<63)
	}
	return weight
}

// Relax doubles the share of the Gets that are looked at, if that was few lately.
func (g *Group) Relax() {
	s := &g.sampling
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
