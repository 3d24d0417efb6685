package memo

import (
	"sync"
	"sync/atomic"
)

// An entry takes these bytes besides its key, its value and the texts of its stamps. They include
// its watches and its place in the map.
const (
	entryBytes = 720
	stampBytes = 40
)

// decoded keeps the entries that a node has decoded. It is safe for concurrent use.
type decoded[K comparable, V any] struct {
	maxBytes func() int64
	bytes    atomic.Int64
	byKey    sync.Map   // K to *entry[V]
	evicting sync.Mutex // held by the goroutine that evicts
}

// get returns the entry of a key, or nil.
func (d *decoded[K, V]) get(key K) *entry[V] {
	found, _ := d.byKey.Load(key)
	e, _ := found.(*entry[V])
	if e != nil && !e.used.Load() {
		e.used.Store(true)
	}
	return e
}

func (d *decoded[K, V]) put(key K, e *entry[V]) {
	maxBytes := d.maxBytes()
	afterEviction := maxBytes - maxBytes/4
	if e.bytes > afterEviction {
		return
	}
	grown := e.bytes
	if old, replaced := d.byKey.Swap(key, e); replaced {
		grown -= old.(*entry[V]).bytes
	}
	if d.bytes.Add(grown) > maxBytes {
		d.evict(afterEviction)
	}
}

// drop removes an entry, unless it was replaced.
func (d *decoded[K, V]) drop(key K, e *entry[V]) {
	if d.byKey.CompareAndDelete(key, e) {
		d.bytes.Add(-e.bytes)
	}
}

// evict drops entries until they take at most some bytes. Those that were used go last.
func (d *decoded[K, V]) evict(most int64) {
	d.evicting.Lock()
	defer d.evicting.Unlock()
	for _, force := range []bool{false, true} {
		d.byKey.Range(func(key, found any) bool {
			if e := found.(*entry[V]); d.bytes.Load() > most && (!e.used.Swap(false) || force) {
				d.drop(key.(K), e)
			}
			return d.bytes.Load() > most
		})
	}
}
