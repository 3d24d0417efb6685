package policy

// A simulation is a miniature of the cache, without values, that follows one policy. It shows how
// many hits the policy would have. The states of its keys are in a table that all simulations
// share.
type simulation struct {
	Policy
	number         int // position of its states in the words of the stateTable
	capacity       int
	protected      float64 // share of the capacity that protected entries take
	small, main    keyQueue
	ghosts         Ghosts
	usesSinceAging int // since frequencies were last halved
}

// A simState says in which queue of a simulation a key is, its uses since the simulation last
// looked, and its frequency. Zero means that the key is in neither queue.
type simState uint8

const (
	inSmall simState = 1 + iota
	inMain

	queueMask      = 3
	stateUseShift  = 2
	stateFreqShift = stateUseShift + UseBits
)

func (s simState) uses() uint8      { return uint8(s>>stateUseShift) & MaxUses }
func (s simState) frequency() uint8 { return uint8(s >> stateFreqShift) }

func newState(queue simState, uses, frequency uint8) simState {
	return queue | simState(uses)<<stateUseShift | simState(min(frequency, MaxFrequency))<<stateFreqShift
}

// access looks up a key, and adds it if it is missing. It reports whether it was a hit.
func (sim *simulation) access(states *stateTable, key sampleKey) bool {
	if s := states.get(key, sim.number); s != 0 {
		states.set(key, sim.number, newState(s&queueMask, min(s.uses()+1, MaxUses), s.frequency()))
		return true
	}
	frequency, recent := sim.ghosts.Take(key.hash())
	for sim.small.n+sim.main.n >= sim.capacity {
		sim.evict(states)
	}
	sim.countUses(states, 1)
	if sim.Readmits(frequency, recent) {
		states.set(key, sim.number, newState(inMain, 0, frequency+1))
		sim.main.push(key)
	} else {
		states.set(key, sim.number, newState(inSmall, 0, frequency+1))
		sim.small.push(key)
	}
	return false
}

// maxSmall returns how many keys the small queue may hold. It stands for the queue of protected
// entries too, which comes before it in the cache.
func (sim *simulation) maxSmall() int {
	share := sim.protected + (1-sim.protected)*sim.SmallShare
	return max(1, int(float64(sim.capacity)*share))
}

func (sim *simulation) evict(states *stateTable) {
	if sim.small.n >= sim.maxSmall() || sim.main.n == 0 {
		sim.evictSmall(states)
		return
	}
	for {
		key := sim.main.pop()
		s := states.get(key, sim.number)
		if s.uses() == 0 {
			states.set(key, sim.number, 0)
			return
		}
		sim.countUses(states, 1)
		states.set(key, sim.number, newState(inMain, sim.UsesLeft(s.uses()), s.frequency()+1))
		sim.main.push(key)
	}
}

func (sim *simulation) evictSmall(states *stateTable) {
	key := sim.small.pop()
	s := states.get(key, sim.number)
	frequency := min(s.frequency()+s.uses(), MaxFrequency)
	sim.countUses(states, int(s.uses()))
	var stays bool
	if sim.ByFrequency {
		stays = sim.main.n < sim.capacity-sim.maxSmall() || sim.replaceInMain(states, frequency)
	} else {
		stays = sim.Promotes(s.uses(), frequency)
	}
	if stays {
		states.set(key, sim.number, newState(inMain, 0, frequency))
		sim.main.push(key)
		return
	}
	states.set(key, sim.number, 0)
	sim.ghosts.Add(key.hash(), frequency)
}

// replaceInMain removes a key from the main queue if a candidate with this frequency may take its
// place. It reports whether there is space for the candidate.
func (sim *simulation) replaceInMain(states *stateTable, frequency uint8) bool {
	if !Admits(frequency, 0) && sim.main.n > 0 {
		return false
	}
	for range MaxVictims {
		if sim.main.n == 0 {
			return true
		}
		key := sim.main.pop()
		s := states.get(key, sim.number)
		sim.countUses(states, int(s.uses()))
		victim := min(s.frequency()+s.uses(), MaxFrequency)
		if s.uses() < MaxUses && Admits(frequency, victim) {
			states.set(key, sim.number, 0)
			return true
		}
		states.set(key, sim.number, newState(inMain, 0, victim))
		sim.main.push(key)
		if s.uses() < MaxUses {
			return false
		}
	}
	return false
}

// countUses counts uses, and halves all frequencies when enough were counted.
func (sim *simulation) countUses(states *stateTable, uses int) {
	if sim.usesSinceAging += uses; sim.usesSinceAging >= AgingPeriod*sim.capacity {
		sim.usesSinceAging = 0
		sim.ghosts.Age(len(sim.ghosts.buckets))
		states.age(sim.number)
	}
}

// A keyQueue is a first-in, first-out queue of keys with a fixed capacity.
type keyQueue struct {
	keys    []sampleKey
	head, n int
}

func (q *keyQueue) push(key sampleKey) {
	q.keys[(q.head+q.n)%len(q.keys)] = key
	q.n++
}

func (q *keyQueue) pop() sampleKey {
	key := q.keys[q.head]
	q.head = (q.head + 1) % len(q.keys)
	q.n--
	return key
}
