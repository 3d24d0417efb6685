package keystate

import (
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/lru"
)

const (
	// MinVersionFor is how long a node remembers that a key was written. An older value that
	// arrives later than that is accepted as new, be it from a handoff, a propagated write or a
	// previous owner. Previous owners are asked for half as long: see peers.View.
	MinVersionFor = time.Minute

	// The tombstones of a group take 1/tombstonesDivisor of its MaxBytes, but at least 16 KiB and
	// at most 8 MiB. The constants give these limits as places per shard.
	tombstonesDivisor = 32
	minPlaces         = 16
	maxPlaces         = 8192

	firstPlaces    = 4
	tombstoneBytes = 16
)

// A tombstone has the version of the last write of the keys with a hash. If the version is 0, its
// place is empty.
type tombstone struct{ hash, version uint64 }

// minVersions has the minimum version of each key: that of its last write. Keys with the same hash
// share one, which costs a load at most. The shard's lock guards it.
type minVersions struct {
	all uint64 // of all keys: the version of the last Purge

	// places is a hash table with linear probing. A Go map would take twice the memory, and its
	// size could not be accounted for.
	places []tombstone
	count  int // of the tombstones; at most three quarters of the places

	// A write from a journal may be much older than MinVersionFor, and must be remembered all the
	// same. So no tombstone is forgotten for its age until then.
	keepAllUntil time.Time
}

// of returns the minimum version of the keys with hash.
func (m *minVersions) of(hash uint64) uint64 {
	if m.count == 0 {
		return m.all
	}
	return max(m.all, m.place(hash).version)
}

// place returns the tombstone of a hash, or the empty place for it. The lowest bits of the hash
// have already chosen the shard, so they are left out.
func (m *minVersions) place(hash uint64) *tombstone {
	i := int(hash / shards % uint64(len(m.places)))
	for m.places[i].version != 0 && m.places[i].hash != hash {
		i++
		if i == len(m.places) {
			i = 0
		}
	}
	return &m.places[i]
}

// raiseLocked notes the version of a write, and counts the memory for it towards the store's
// budget. The first minPlaces do not count, or they would leave nothing of a tiny budget.
func (t *Table) raiseLocked(s *shard, hash, version uint64) {
	m := &s.minVersions
	if version <= m.of(hash) {
		return
	}
	if m.count >= len(m.places)*3/4 {
		m.rebuild(t.cfg.Cache, t.cfg.Cache.MaxBytes())
	}
	m.put(tombstone{hash, version})
}

// mostPlaces returns how many places a shard may have within a budget.
func mostPlaces(maxBytes int64) int {
	return int(min(max(maxBytes/tombstonesDivisor/shards/tombstoneBytes, minPlaces), maxPlaces))
}

// Shrink releases the memory that exceeds the table's share of maxBytes. Call it before the store
// is resized to maxBytes, or the store would evict entries to make up for that memory.
func (t *Table) Shrink(maxBytes int64) {
	store := t.cfg.Cache
	now := time.Now()
	t.eachShard(func(s *shard) {
		if len(s.minVersions.places) > mostPlaces(maxBytes) {
			s.minVersions.rebuild(store, maxBytes)
		}
		if minLags+s.lags.extra > mostLags(maxBytes) {
			s.lags.rebuild(store, maxBytes, now, now.Add(t.cfg.OriginLag))
		}
	})
	t.Prefixes.charge(store, maxBytes, now)
}

// put adds or replaces a tombstone. There must be room for it.
func (m *minVersions) put(t tombstone) {
	place := m.place(t.hash)
	if place.version == 0 {
		m.count++
	}
	*place = t
}

// rebuild moves the tombstones that are younger than MinVersionFor to a new, half-full table. If
// that would exceed a budget, it forgets the oldest ones early: a message is more likely to be a
// little late than very late. It updates the memory reserved in store.
func (m *minVersions) rebuild(store *lru.Cache, maxBytes int64) {
	most := mostPlaces(maxBytes)
	var forgotten uint64 // and all versions below
	if now := time.Now(); now.After(m.keepAllUntil) {
		forgotten = uint64(now.Add(-MinVersionFor).UnixNano())
	}
	young := make([]uint64, 0, m.count)
	for _, t := range m.places {
		if t.version > forgotten {
			young = append(young, t.version)
		}
	}
	if surplus := len(young) - most/2; surplus > 0 {
		slices.Sort(young)
		forgotten = young[surplus-1]
	}
	old := m.places
	m.places = make([]tombstone, min(max(2*len(young), firstPlaces), most))
	m.count = 0
	for _, t := range old {
		if t.version > forgotten {
			m.put(t)
		}
	}
	store.Reserve(int64(max(len(m.places), minPlaces)-max(len(old), minPlaces)) * tombstoneBytes)
}
