package flight

import "time"

const (
	// MinVersionFor is how long a node remembers that a key was written. If something from before
	// the write arrives later than that, it is taken for new: an entry that is handed over, a copy
	// for a replica, or the answer of a previous owner. Previous owners are asked for half as long:
	// see peers.View.
	MinVersionFor = time.Minute

	// maxMinVersions limits the keys that each shard remembers. All shards of a group take about
	// 8 MiB then.
	maxMinVersions = 4096
)

// minVersions has the minimum version of each key: that of its last write. Keys with the same hash
// share one, which costs a load at most. The shard's lock guards it.
type minVersions struct {
	all   uint64            // of all keys: the version of the last Purge
	byKey map[uint64]uint64 // by hash
}

// of returns the minimum version of the keys with hash.
func (m *minVersions) of(hash uint64) uint64 { return max(m.all, m.byKey[hash]) }

// raise notes the version of a write.
func (m *minVersions) raise(hash, version uint64) {
	if m.byKey == nil {
		m.byKey = make(map[uint64]uint64)
	}
	if len(m.byKey) >= maxMinVersions {
		m.prune()
	}
	m.byKey[hash] = max(m.byKey[hash], version)
}

// prune forgets old versions. If too many are new, it also forgets every other one of those.
func (m *minVersions) prune() {
	old := uint64(time.Now().Add(-MinVersionFor).UnixNano())
	for hash, version := range m.byKey {
		if version < old {
			delete(m.byKey, hash)
		}
	}
	if len(m.byKey) < maxMinVersions {
		return
	}
	odd := false
	for hash := range m.byKey {
		if odd = !odd; odd {
			delete(m.byKey, hash)
		}
	}
}
