package flight

import (
	"strings"
	"unsafe"

	"github.com/p2pcache/p2pcache/internal/cpu"
)

// flightMap holds at most one flight for each key. It is a hash table whose chains run through the
// flights themselves. Most flights last no longer than a request, so to add and to remove one must
// cost next to nothing. The shard's lock guards it.
type flightMap struct {
	chains []*Flight // their number is a power of two
	count  int
}

const (
	// firstChains is how many chains there are at first.
	firstChains = 16

	// The chains are doubled if there are fewer than chainsPerFlight for each flight. So most are
	// empty, and a lookup rarely reads a flight that is in the cache of another processor.
	chainsPerFlight = 4
)

// find returns the flight of a key, or nil if there is none.
func (t *flightMap) find(hash uint64, key string) *Flight {
	if t.count == 0 {
		return nil
	}
	f := *t.chain(hash)
	for f != nil && (f.hash != hash || f.key != key) {
		f = f.next
	}
	return f
}

// add adds a flight for a key that has none.
func (t *flightMap) add(f *Flight) {
	if t.count*chainsPerFlight >= len(t.chains) {
		t.grow()
	}
	t.link(f)
	t.count++
}

func (t *flightMap) grow() {
	old := t.chains
	t.chains = make([]*Flight, max(firstChains, 2*len(old)))
	for _, f := range old {
		for f != nil {
			next := f.next
			t.link(f)
			f = next
		}
	}
}

func (t *flightMap) link(f *Flight) {
	first := t.chain(f.hash)
	f.next, *first = *first, f
}

// remove removes a flight, and reports whether it was still there.
func (t *flightMap) remove(f *Flight) bool {
	if t.count == 0 {
		return false
	}
	for at := t.chain(f.hash); *at != nil; at = &(*at).next {
		if *at == f {
			*at, f.next = f.next, nil
			t.count--
			return true
		}
	}
	return false
}

// removeKey removes the flight of a key, if there is one.
func (t *flightMap) removeKey(hash uint64, key string) {
	if f := t.find(hash, key); f != nil {
		t.remove(f)
	}
}

// removePrefix removes the flights of all keys that begin with a prefix.
func (t *flightMap) removePrefix(prefix string) {
	for i := range t.chains {
		for at := &t.chains[i]; *at != nil; {
			f := *at
			if !strings.HasPrefix(f.key, prefix) {
				at = &f.next
				continue
			}
			*at, f.next = f.next, nil
			t.count--
		}
	}
}

// clear removes all flights.
func (t *flightMap) clear() {
	for _, f := range t.chains {
		for f != nil {
			next := f.next
			f.next = nil
			f = next
		}
	}
	clear(t.chains)
	t.count = 0
}

// chain returns the chain of the keys with hash. The lowest bits of the hash have already chosen
// the shard, so they are left out.
func (t *flightMap) chain(hash uint64) **Flight {
	return &t.chains[hash/shards&uint64(len(t.chains)-1)]
}

// prefetch loads the start of a chain into the processor's cache.
func (t *flightMap) prefetch(hash uint64) {
	if len(t.chains) > 0 {
		cpu.Prefetch(unsafe.Pointer(t.chain(hash)))
	}
}
