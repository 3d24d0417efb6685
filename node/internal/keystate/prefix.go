package keystate

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// A removal by prefix is a write of all keys that begin with the prefix. The table notes its
// version once, and not for each key. The store still holds the old entries until a scan has
// removed them, so code that reads the store must call IsRemoved.

const (
	// maxPrefixBytes limits the memory for the prefixes that a group remembers. A further removal
	// has to wait: if an older one were forgotten, a late copy could bring its keys back.
	maxPrefixBytes = 8 << 20

	// removalBytes is what a removal takes besides its prefix.
	removalBytes = 128

	// Prefixes count towards a group's MaxBytes up to 1/prefixesDivisor of it. A small group may
	// take more for a minute, because its removals should not wait sooner than those of others.
	prefixesDivisor = 8

	// pruneEvery is how often a full table looks for removals that it may forget.
	pruneEvery = time.Second
)

// prefixRemoval is the last removal of a prefix.
type prefixRemoval struct {
	version uint64
	heard   time.Time // when this node heard of it
	lags    ends      // when the lag behind this removal and earlier ones ends
}

// prefixRemovals are the prefixes that were removed within the last minute, or wait for a scan.
type prefixRemovals struct {
	count atomic.Int64 // of the prefixes

	// view is a copy of unscanned, or nil if that is empty. It is replaced while mu is held.
	view atomic.Pointer[unscannedView]

	mu       sync.RWMutex // guards the fields below
	byPrefix map[string]prefixRemoval
	lengths  map[int]int // how many of the prefixes have a length
	bytes    int         // that byPrefix takes
	reserved int64       // how much of bytes counts towards the store's budget
	pruned   time.Time

	unscanned map[string]uint64 // the versions of those for which the store has not been scanned
	scanning  bool
}

// each calls do with the last removal of each prefix of key.
func (r *prefixRemovals) each(key string, do func(prefixRemoval)) {
	if r.count.Load() == 0 {
		return
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	for length := range r.lengths {
		if length > len(key) {
			continue
		}
		if found, ok := r.byPrefix[key[:length]]; ok {
			do(found)
		}
	}
}

// versionOf returns the version of the last removal of a prefix of key, or 0 if there was none.
func (r *prefixRemovals) versionOf(key string) (last uint64) {
	r.each(key, func(found prefixRemoval) { last = max(last, found.version) })
	return last
}

// add notes a removal, behind which the origin lags for a while. It reports whether the removal is
// new to this node, and returns false if there is no room for it.
func (r *prefixRemovals) add(prefix string, version uint64, now time.Time, lag time.Duration) (first, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	before, known := r.byPrefix[prefix]
	switch {
	case version <= before.version:
		return false, true
	case !known && !r.makeRoomLocked(prefix, now):
		return false, false
	case !known:
		if r.byPrefix == nil {
			r.byPrefix, r.lengths = make(map[string]prefixRemoval), make(map[int]int)
			r.unscanned = make(map[string]uint64)
		}
		r.lengths[len(prefix)]++
		r.bytes += removalBytes + len(prefix)
	}
	r.byPrefix[prefix] = prefixRemoval{version, now, append(before.lags.after(now), now.Add(lag))}
	r.count.Store(int64(len(r.byPrefix)))
	r.noteUnscannedLocked(prefix, version)
	return true, true
}

// makeRoomLocked reports whether there is room for one more prefix.
func (r *prefixRemovals) makeRoomLocked(prefix string, now time.Time) bool {
	most := maxPrefixBytes - removalBytes - len(prefix)
	if r.bytes > most && now.Sub(r.pruned) >= pruneEvery {
		r.pruned = now
		r.pruneLocked(now)
	}
	return r.bytes <= most
}

// pruneLocked forgets the removals that this node heard of more than a minute ago. It keeps
// those whose scan has not ended: without them, IsRemoved would let their entries come back.
func (r *prefixRemovals) pruneLocked(now time.Time) {
	maps.DeleteFunc(r.byPrefix, func(prefix string, old prefixRemoval) bool {
		if now.Sub(old.heard) < MinVersionFor || r.unscanned[prefix] != 0 {
			return false
		}
		r.bytes -= removalBytes + len(prefix)
		r.lengths[len(prefix)]--
		if r.lengths[len(prefix)] == 0 {
			delete(r.lengths, len(prefix))
		}
		return true
	})
}

// charge counts the memory of the prefixes towards the budget of store. Once a minute, it first
// forgets the old ones.
func (r *prefixRemovals) charge(store *lru.Cache, maxBytes int64, now time.Time) {
	r.mu.Lock()
	if now.Sub(r.pruned) >= MinVersionFor {
		r.pruned = now
		r.pruneLocked(now)
	}
	grown := min(int64(r.bytes), maxBytes/prefixesDivisor) - r.reserved
	r.reserved += grown
	r.mu.Unlock()
	store.Reserve(grown)
}

// HasRoomFor reports whether InvalidatePrefix could remember a prefix now.
func (t *Table) HasRoomFor(prefix string) bool {
	r := &t.removals
	r.mu.Lock()
	defer r.mu.Unlock()
	_, known := r.byPrefix[prefix]
	return known || r.makeRoomLocked(prefix, time.Now())
}

// InvalidatePrefix is Invalidate for all keys that begin with a prefix. It reports whether this
// node hears of the removal for the first time, and returns false if too many prefixes were removed
// lately. Then it does nothing. The store's entries are removed in the background.
func (t *Table) InvalidatePrefix(prefix string, version uint64) (first, ok bool) {
	for i := range t.shards {
		s := t.lockShard(uint64(i))
		defer s.mu.Unlock() // after the removal is known, so that no shard stores anything before
	}
	if first, ok = t.removals.add(prefix, version, time.Now(), t.cfg.OriginLag); !first {
		return first, ok
	}
	t.cfg.Recheck.Announce()
	for i := range t.shards {
		s := t.shard(uint64(i))
		s.removeFlightsLocked(prefix)
		s.noteWriteLocked(version)
	}
	t.removals.charge(t.cfg.Cache, t.cfg.Cache.MaxBytes(), time.Now())
	t.scanInBackground()
	return true, true
}

const (
	// scanBurst is how many entries a scan examines before it rests for scanRest times as long as
	// that took. So it takes a tenth of a processor, and never for long.
	scanBurst = 256
	scanRest  = 9

	// scanDelay is how long a scan waits before it begins. Members get each removal twice, the
	// second time with a newer version, and one scan is enough for both.
	scanDelay = 20 * time.Millisecond

	// afterScan is for how long IsRemoved still knows a removal after its scan. A Get may have read
	// an entry just before the scan dropped it, and have waited for a processor since.
	afterScan = 2 * time.Second

	// maxViewed is for how many removals hits take no lock.
	maxViewed = 64
)

// unscannedView has the unscanned removals for hits. It is never changed.
type unscannedView struct {
	newest   uint64            // the highest version
	versions map[string]uint64 // by prefix; nil if there are more than maxViewed
	lengths  []int             // of the prefixes
}

func (r *prefixRemovals) noteUnscannedLocked(prefix string, version uint64) {
	r.unscanned[prefix] = version
	next := &unscannedView{newest: version}
	if last := r.view.Load(); last != nil {
		next.newest = max(version, last.newest)
	}
	if len(r.unscanned) <= maxViewed {
		next.versions = maps.Clone(r.unscanned)
		for prefix := range r.unscanned {
			next.lengths = append(next.lengths, len(prefix))
		}
		slices.Sort(next.lengths)
		next.lengths = slices.Compact(next.lengths)
	}
	r.view.Store(next)
}

// IsRemoved reports whether an entry of the store was removed by its prefix, and is still there
// because a scan has not reached it.
func (t *Table) IsRemoved(key string, version uint64) bool {
	s := t.removals.view.Load()
	switch {
	case s == nil || version >= s.newest:
		return false
	case s.versions == nil:
		return t.WasRemoved(key, version)
	}
	for _, length := range s.lengths {
		if length <= len(key) && version < s.versions[key[:length]] {
			return true
		}
	}
	return false
}

// WasRemoved is IsRemoved for an entry that was read from the store a while ago. It stays true
// after the scan, for as long as the removal is remembered.
func (t *Table) WasRemoved(key string, version uint64) bool {
	return version < t.removals.versionOf(key)
}

// MayBeRemoved is a quick check that is false if IsRemoved is false for all keys.
func (t *Table) MayBeRemoved(version uint64) bool {
	s := t.removals.view.Load()
	return s != nil && version < s.newest
}

// scanInBackground scans the store for removed entries. If a scan is running, another one follows.
func (t *Table) scanInBackground() {
	r := &t.removals
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.scanning {
		r.scanning = t.cfg.Tasks.Go(func() {
			for task.Sleep(t.cfg.Storing, scanDelay) {
				if before := r.copyUnscanned(); !t.scan() || !task.Sleep(t.cfg.Storing, afterScan) || r.scanned(before) {
					return
				}
			}
		})
	}
}

// scan removes from the store what IsRemoved. It returns false if the group is closed.
func (t *Table) scan() bool {
	began, examined := time.Now(), 0
	for key, version := range t.cfg.Cache.Scan() {
		examined++
		if examined%scanBurst == 0 {
			if !task.Sleep(t.cfg.Storing, scanRest*time.Since(began)) {
				return false
			}
			began = time.Now()
		}
		if t.IsRemoved(key, version) {
			t.DropIf(t.cfg.Hash(key), key, func(held lru.Entry) bool { return t.IsRemoved(key, held.Version) })
		}
	}
	return true
}

func (r *prefixRemovals) copyUnscanned() map[string]uint64 {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return maps.Clone(r.unscanned)
}

// scanned notes that the store was scanned for some removals. It reports whether there are no
// others.
func (r *prefixRemovals) scanned(some map[string]uint64) (all bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.unscanned, func(prefix string, version uint64) bool { return version == some[prefix] })
	if len(r.unscanned) > 0 {
		return false
	}
	r.view.Store(nil)
	r.scanning = false
	return true
}
