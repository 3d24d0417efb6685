package policy

import "math/bits"

// A sampleKey identifies a key in simulations. It is the upper half of the key's hash. Keys below
// simulations.sampleBound are in the sample.
type sampleKey uint32

const (
	sampleKeyBits   = 32
	fullSampleBound = 1 << sampleKeyBits
)

func sampleKeyOf(hash uint64) sampleKey { return sampleKey(hash >> sampleKeyBits) }

// hash returns a hash of k. The keys of a sample have the same highest bits, but their hashes
// differ in all bits.
func (k sampleKey) hash() uint64 { return uint64(k) * 0x9E3779B97F4A7C15 }

const stateBits = 8

// A stateTable is a hash table with the states of keys in all simulations. Each word has a
// sampleKey in its upper half, and one state for each simulation in its lower half. A key that is
// in no simulation has no word.
type stateTable struct {
	words []uint64
}

func (t *stateTable) home(key sampleKey) int {
	n, _ := bits.Mul32(uint32(key)*0x9E3779B1, uint32(len(t.words)))
	return int(n)
}

func (t *stateTable) after(i int) int {
	if i++; i < len(t.words) {
		return i
	}
	return 0
}

// find returns the index of the key's word, or of the empty word where it belongs.
func (t *stateTable) find(key sampleKey) int {
	i := t.home(key)
	for t.words[i] != 0 && sampleKey(t.words[i]>>32) != key {
		i = t.after(i)
	}
	return i
}

// has reports whether any simulation holds a key.
func (t *stateTable) has(key sampleKey) bool { return t.words[t.find(key)] != 0 }

func (t *stateTable) get(key sampleKey, sim int) simState {
	return simState(t.words[t.find(key)] >> (sim * stateBits))
}

func (t *stateTable) set(key sampleKey, sim int, s simState) {
	i := t.find(key)
	states := uint32(t.words[i])&^((1<<stateBits-1)<<(sim*stateBits)) | uint32(s)<<(sim*stateBits)
	if states == 0 {
		t.remove(i)
		return
	}
	t.words[i] = uint64(key)<<32 | uint64(states)
}

// remove clears a word, and moves later words that lookups would no longer find.
func (t *stateTable) remove(i int) {
	t.words[i] = 0
	for j := t.after(i); t.words[j] != 0; j = t.after(j) {
		home := t.home(sampleKey(t.words[j] >> 32))
		if (j-home+len(t.words))%len(t.words) >= (j-i+len(t.words))%len(t.words) {
			t.words[i], t.words[j] = t.words[j], 0
			i = j
		}
	}
}

// age halves the frequencies of all keys in one simulation.
func (t *stateTable) age(sim int) {
	shift := sim * stateBits
	const mask = 1<<stateFreqShift - 1
	for i, word := range t.words {
		s := simState(word >> shift)
		aged := s&mask | s>>1&^mask
		t.words[i] = word ^ uint64(s^aged)<<shift
	}
}
