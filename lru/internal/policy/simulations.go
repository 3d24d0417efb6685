package policy

import (
	"sync"
	"sync/atomic"
)

const (
	// maxSimulatedKeys is how many keys a simulation holds at most. Larger simulations hardly
	// choose better policies.
	maxSimulatedKeys = 1024

	// minSimulatedKeys is how many keys a simulation must be able to hold to be meaningful.
	minSimulatedKeys = 4

	// simulationsShare is the share of the budget that all simulations may take.
	simulationsShare = 1.0 / 48

	// Hits are counted over a sliding window of windowPerKey accesses for each key of a simulation,
	// and at least minWindow accesses. A policy takes over if it leads by minLead of the window.
	// With half of that, noise decides, and with twice as much, the cache adapts late.
	windowPerKey = 16
	minWindow    = 2048
	minLead      = 0.01

	// statesPerKey is how many words the state table has for each key of one simulation.
	statesPerKey = 6

	// minSampleBound is the smallest sampleBound. With a smaller one, too many sampled keys would
	// have the same sampleKey.
	minSampleBound = 1 << (sampleKeyBits - 14)
)

// Simulations choose the eviction policy of a cache. They run all policies at once, on a sample of
// the keys and with a capacity that is smaller in proportion (Waldspurger et al., "Cache modeling
// and optimization using miniature simulations", USENIX ATC 2017). Keys outside of the sample cost
// nothing.
//
// If an access finds the simulations locked, it is not simulated. So nobody waits for them.
type Simulations struct {
	sampleBound atomic.Uint64 // a key is in the sample if its sampleKey is lower
	chosen      atomic.Int32  // index in policies
	cost        atomic.Int64  // in bytes

	mu       sync.Mutex // guards the fields below; taken after shard.mu
	maxKeys  int        // capacity of each simulation; 0 if the budget is too small for them
	*running            // nil until the first Resize
}

// running is the memory of the simulations.
type running struct {
	states stateTable
	all    [len(policies)]simulation
	hits   [len(policies)]float64 // in the sliding window

	// missed has the last keys whose misses were simulated. A caller may look for a key several
	// times and then store it. All of that is one access.
	missed [64]sampleKey
}

// Init prepares the simulations for a cache with a budget. Call it before any other method, and
// when the budget changes. The simulations start again if their size changes.
func (s *Simulations) Init(maxBytes int64) {
	keys := int(min(float64(maxBytes)*simulationsShare/simulationBytesPerKey, maxSimulatedKeys))
	if keys < minSimulatedKeys {
		keys = 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if keys != s.maxKeys {
		s.maxKeys = keys
		s.cost.Store(int64(keys) * simulationBytesPerKey)
		s.clearLocked()
	}
}

// simulationBytesPerKey is how many bytes all simulations take for each key that one of them can
// hold.
const simulationBytesPerKey = statesPerKey*8 + 4*(2*4+2*ghostsPerEntry)

// Cost returns the memory that the simulations take, in bytes.
func (s *Simulations) Cost() int64 { return s.cost.Load() }

// reset empties the simulations and sets the bound of the sample.
func (s *Simulations) reset(bound uint64) {
	s.sampleBound.Store(bound)
	s.running = new(running)
	s.states.words = make([]uint64, s.maxKeys*statesPerKey)
	for i := range s.all {
		s.all[i] = simulation{Policy: policies[i], number: i, capacity: s.maxKeys}
		s.all[i].small.keys = make([]sampleKey, s.maxKeys)
		s.all[i].main.keys = make([]sampleKey, s.maxKeys)
		s.all[i].ghosts.Resize(s.maxKeys)
	}
}

// Clear removes all keys, hits and memory. The memory is allocated again by the next Resize,
// because a program may have thousands of caches that hold next to nothing.
func (s *Simulations) Clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearLocked()
}

func (s *Simulations) clearLocked() {
	s.running = nil
	s.sampleBound.Store(0)
	s.chosen.Store(0)
}

// Resize adapts the sample, or the capacity of the simulations, to a cache that can hold this many
// entries. protected is the share of them that no policy may evict. The first call starts the
// simulations.
func (s *Simulations) Resize(entries int, protected float64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.maxKeys == 0 {
		return
	}
	if s.running == nil {
		s.reset(fullSampleBound)
	}
	switch capacity := s.capacityFor(entries); {
	case capacity > s.maxKeys && s.sampleBound.Load() > minSampleBound:
		s.shrinkSample(s.sampleBoundFor(entries))
	case capacity < s.maxKeys*3/8 && s.sampleBound.Load() < fullSampleBound:
		s.reset(s.sampleBoundFor(entries))
	}
	for i := range s.all {
		s.all[i].protected = protected
	}
	capacity := min(max(s.capacityFor(entries), 1), s.maxKeys)
	if closeEnough(capacity, s.all[0].capacity) {
		return
	}
	for i := range s.all {
		s.all[i].capacity = capacity
		s.all[i].ghosts.Resize(capacity)
	}
}

// capacityFor returns how many sampled keys fit into a cache that can hold this many entries.
func (s *Simulations) capacityFor(entries int) int {
	return int(float64(max(entries, 0)) * float64(s.sampleBound.Load()) / fullSampleBound)
}

// sampleBoundFor returns the bound for a cache that can hold this many entries. It leaves space for
// growth in the simulations.
func (s *Simulations) sampleBoundFor(entries int) uint64 {
	share := float64(s.maxKeys) * 7 / 8 / float64(max(entries, 1))
	return uint64(min(max(share*fullSampleBound, minSampleBound), fullSampleBound))
}

// closeEnough reports whether a simulation may keep its capacity. If it followed each small change
// of the cache, every growth would admit a few arbitrary keys, and soon the simulation would be
// full of these.
func closeEnough(wanted, capacity int) bool {
	return max(wanted-capacity, capacity-wanted) <= max(1, capacity/16)
}

// shrinkSample lowers the bound of the sample and removes the keys above it.
func (s *Simulations) shrinkSample(bound uint64) {
	s.sampleBound.Store(bound)
	for i := range s.all {
		sim := &s.all[i]
		for _, q := range []*keyQueue{&sim.small, &sim.main} {
			for range q.n {
				if key := q.pop(); uint64(key) < bound {
					q.push(key)
				} else {
					s.states.set(key, i, 0)
				}
			}
		}
	}
}

// Samples reports whether a key is in the sample.
func (s *Simulations) Samples(hash uint64) bool {
	return uint64(sampleKeyOf(hash)) < s.sampleBound.Load()
}

// An event is what the cache did with a key.
type event uint8

const (
	hit event = iota
	miss
	store
)

// Hit tells the simulations that the cache has found a key.
func (s *Simulations) Hit(hash uint64) { s.note(hash, hit) }

// Miss tells the simulations that the cache has not found a key. That is a hit for the policies
// that would have kept the key, even if it is never stored again.
func (s *Simulations) Miss(hash uint64) { s.note(hash, miss) }

// Store tells the simulations that the cache stores a key that it did not hold.
func (s *Simulations) Store(hash uint64) { s.note(hash, store) }

func (s *Simulations) note(hash uint64, e event) {
	if hash>>sampleKeyBits < s.sampleBound.Load() {
		s.noteSampled(hash, e)
	}
}

func (s *Simulations) noteSampled(hash uint64, e event) {
	if !s.mu.TryLock() {
		return
	}
	defer s.mu.Unlock()
	if s.running == nil {
		return
	}
	key := sampleKeyOf(hash)
	missed := &s.missed[key%sampleKey(len(s.missed))]
	switch {
	case e == store && *missed == key:
		*missed = 0
		return
	case e == miss && (*missed == key || !s.states.has(key)):
		return // a key that may never be stored must not take space
	case e == miss:
		*missed = key
	}
	s.accessLocked(key)
}

// accessLocked looks a key up in all simulations, and chooses the best policy.
func (s *Simulations) accessLocked(key sampleKey) {
	window := float64(max(s.all[0].capacity*windowPerKey, minWindow))
	best := int(s.chosen.Load())
	minHits := s.hits[best] + minLead*window
	for i := range s.all {
		s.hits[i] -= s.hits[i] / window
		if s.all[i].access(&s.states, key) {
			s.hits[i]++
		}
		if s.hits[i] > minHits {
			best, minHits = i, s.hits[i]
		}
	}
	s.chosen.Store(int32(best))
}

// Best returns the policy with the best hit ratio.
func (s *Simulations) Best() *Policy { return &policies[s.chosen.Load()] }
