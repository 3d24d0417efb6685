package origin

import (
	"context"
	"hash/maphash"
	"sync"

	"github.com/p2pcache/p2pcache/node"
)

// entryOverhead is how many bytes an entry takes in addition to its key and evidence.
const entryOverhead = 160

// memory has evidence by which an origin can tell that a value has not changed, such as an ETag. It
// takes up to a number of bytes. The values themselves are in the store of the group: see
// node.Previous. A memory is safe for concurrent use.
type memory[E any] struct {
	maxBytes int64
	seed     maphash.Seed

	mu      sync.Mutex // guards the fields below
	entries map[string]remembered[E]
	bytes   int64 // size of entries
}

type remembered[E any] struct {
	evidence E
	hash     uint64 // of the value: the store may hold one from another member
	size     int64
}

func newMemory[E any](maxBytes int64) *memory[E] {
	return &memory[E]{maxBytes: maxBytes, seed: maphash.MakeSeed(), entries: map[string]remembered[E]{}}
}

// previous returns the previous value of a key that is being loaded, and the evidence about it. It
// returns false if one of them is missing. ctx is that of the load.
func (m *memory[E]) previous(ctx context.Context, key string) (data []byte, evidence E, ok bool) {
	v, ok := node.Previous(ctx)
	if !ok {
		return nil, evidence, false
	}
	r, ok := m.get(key)
	if !ok || r.hash != maphash.Bytes(m.seed, v.Data) {
		return nil, evidence, false
	}
	return v.Data, r.evidence, true
}

func (m *memory[E]) get(key string) (remembered[E], bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r, ok := m.entries[key]
	return r, ok
}

// put remembers evidence of some size about the value that is being loaded, and has the node keep
// the value.
func (m *memory[E]) put(ctx context.Context, key string, data []byte, evidence E, size int) {
	if m.set(key, remembered[E]{evidence, maphash.Bytes(m.seed, data), int64(size)}) {
		node.KeepForPrevious(ctx)
	}
}

// set adds an entry, whose size is that of its evidence, and reports whether it fits. If necessary,
// it forgets arbitrary other entries.
func (m *memory[E]) set(key string, r remembered[E]) bool {
	r.size += int64(len(key) + entryOverhead)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.removeLocked(key)
	if r.size > m.maxBytes/8 {
		return false
	}
	for other := range m.entries {
		if m.bytes+r.size <= m.maxBytes {
			break
		}
		m.removeLocked(other)
	}
	m.entries[key] = r
	m.bytes += r.size
	return true
}

func (m *memory[E]) remove(key string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.removeLocked(key)
}

func (m *memory[E]) removeLocked(key string) {
	m.bytes -= m.entries[key].size
	delete(m.entries, key)
}
