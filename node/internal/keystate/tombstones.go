package keystate

import (
	"math"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/lru"
)

const (
	// MinVersionFor is how long after its arrival a node remembers that a key was written. It
	// exceeds MaxTransit, after which no value from another member is stored.
	MinVersionFor = time.Minute

	// A group has one hash table slot (place) for each bytesPerPlace of its MaxBytes, but between
	// minPlaces and maxPlaces per shard. That is from 24 KiB to 12 MiB.
	bytesPerPlace = 512
	minPlaces     = 16
	maxPlaces     = 8192

	firstPlaces    = 4
	tombstoneBytes = 24

	// forgottenBuckets is the length of minVersions.forgotten. With one time for a whole shard, a
	// small group under heavy writes would refuse every value that is in transit for a while.
	forgottenBuckets = 64

	// maxAwaited bounds minVersions.awaited. All shards together have room for the entries that a
	// leaving member sends at once.
	maxAwaited = 1024
)

// A tombstone describes the last write of the keys with a hash. Version 0 is an empty slot.
type tombstone struct {
	hash    uint64
	version uint64
	arrived time.Duration // when any write of the keys last arrived, as of Table.elapsed
}

// minVersions has each key's minimum version, which is the version of its last write. Keys with the
// same hash share a tombstone, which at worst causes an extra load. The shard's lock guards it.
type minVersions struct {
	all        uint64        // the minimum version of all keys, set by the last Purge
	allArrived time.Duration // when InvalidateAll was last called; 0, the time of Init, if never

	// places is a hash table with linear probing. A Go map would take twice the memory, and its
	// size could not be accounted for.
	places []tombstone
	count  int // the number of tombstones; at most three quarters of len(places)

	// forgotten has, for each bucket of hashes, the latest arrival among the tombstones that were
	// dropped while younger than MaxTransit. It is nil until there is one.
	forgotten *[forgottenBuckets]time.Duration

	// awaited is like forgotten, but by hash, for values that were refused
	// and will be resent. Otherwise a busy key in the same bucket could have them refused for ever.
	awaited      map[uint64]time.Duration
	awaitedSince time.Duration // when the map was made; rebuild discards it after MaxTransit
}

// of returns the minimum version of the keys with hash.
func (m *minVersions) of(hash uint64) uint64 { return max(m.all, m.find(hash).version) }

// find returns the tombstone of hash, which is zero if there is none.
func (m *minVersions) find(hash uint64) tombstone {
	if m.count == 0 {
		return tombstone{}
	}
	return *m.place(hash)
}

// place returns the slot with the tombstone of hash, or the empty slot where it belongs. It ignores
// the lowest bits of hash, which select the shard.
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

// lastForgotten returns a time after which no write of the keys with hash has arrived whose
// tombstone was dropped early.
func (m *minVersions) lastForgotten(hash uint64) time.Duration {
	if m.forgotten == nil {
		return 0
	}
	if exact, ok := m.awaited[hash]; ok {
		return exact
	}
	return m.forgotten[bucketOf(hash)]
}

// await makes lastForgotten of hash ignore other keys from now on, if there is room.
func (m *minVersions) await(hash uint64, now time.Duration) {
	if m.awaited == nil {
		m.awaited = make(map[uint64]time.Duration)
		m.awaitedSince = now
	}
	if len(m.awaited) < maxAwaited {
		m.awaited[hash] = m.lastForgotten(hash)
	}
}

// endAwait undoes await.
func (m *minVersions) endAwait(hash uint64) {
	delete(m.awaited, hash)
	if len(m.awaited) == 0 {
		m.awaited = nil
	}
}

func bucketOf(hash uint64) uint64 { return hash / shards % forgottenBuckets }

// raiseLocked records a write of the keys with hash, and raises their minimum version. The memory
// for the tombstone counts towards the store's budget, except for the first minPlaces, which would
// exhaust a tiny budget.
func (t *Table) raiseLocked(s *shard, hash, version uint64, arrived time.Duration) {
	m := &s.minVersions
	if version == 0 {
		return
	}
	if m.count >= len(m.places)*3/4 && m.find(hash).version == 0 {
		m.rebuild(t.cfg.Cache, t.cfg.Cache.MaxBytes(), t.elapsed())
	}
	place := m.place(hash)
	if place.version == 0 {
		*place = tombstone{hash: hash, version: version, arrived: arrived}
		m.count++
		return
	}
	place.version = max(place.version, version)
	place.arrived = max(place.arrived, arrived)
}

// mostPlaces returns the limit on a shard's tombstone slots in a group of size maxBytes.
func mostPlaces(maxBytes int64) int {
	return int(min(max(maxBytes/bytesPerPlace/shards, minPlaces), maxPlaces))
}

// rebuild moves the tombstones that are younger than MinVersionFor to a new, half-full table. If
// they exceed their share of maxBytes, it drops the oldest early: a message is more likely to be a
// little late than very late. It updates the memory reserved in store.
func (m *minVersions) rebuild(store *lru.Cache, maxBytes int64, now time.Duration) {
	most := mostPlaces(maxBytes)
	last, kept := m.lastToDrop(now-MinVersionFor, most/2)
	old := m.places
	m.places = make([]tombstone, min(max(2*kept, firstPlaces), most))
	m.count = 0
	if now-m.awaitedSince > MaxTransit {
		m.awaited = nil
	}
	for _, t := range old {
		switch {
		case t.version == 0:
		case t.isAfter(last):
			*m.place(t.hash) = t
			m.count++
		case now-t.arrived < MaxTransit:
			m.noteForgotten(t)
		}
	}
	store.Reserve(int64(max(len(m.places), minPlaces)-max(len(old), minPlaces)) * tombstoneBytes)
}

// isAfter orders tombstones by arrival, and then by version, because a coarse clock gives many
// writes the same time.
func (t tombstone) isAfter(other tombstone) bool {
	if t.arrived != other.arrived {
		return t.arrived > other.arrived
	}
	return t.version > other.version
}

// lastToDrop returns a bound such that at most room tombstones are after it, none of which arrived
// by the time expired. It also returns an upper bound on their number.
func (m *minVersions) lastToDrop(expired time.Duration, room int) (last tombstone, kept int) {
	arrivals := make([]time.Duration, 0, m.count)
	for _, t := range m.places {
		if t.version != 0 && t.arrived > expired {
			arrivals = append(arrivals, t.arrived)
		}
	}
	if len(arrivals) <= room {
		return tombstone{arrived: expired, version: math.MaxUint64}, len(arrivals)
	}
	slices.Sort(arrivals) // much faster than sorting the tombstones with a function
	index := len(arrivals) - room - 1
	last.arrived = arrivals[index]
	var tied []uint64
	for _, t := range m.places {
		if t.version != 0 && t.arrived == last.arrived {
			tied = append(tied, t.version)
		}
	}
	slices.Sort(tied)
	earlier, _ := slices.BinarySearch(arrivals, last.arrived)
	last.version = tied[index-earlier]
	return last, room
}

func (m *minVersions) noteForgotten(t tombstone) {
	if m.forgotten == nil {
		m.forgotten = new([forgottenBuckets]time.Duration)
	}
	latest := &m.forgotten[bucketOf(t.hash)]
	*latest = max(*latest, t.arrived)
	if before, ok := m.awaited[t.hash]; ok {
		m.awaited[t.hash] = max(before, t.arrived)
	}
}
