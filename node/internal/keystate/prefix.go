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

// An invalidation by prefix is a write of all keys that begin with the prefix. The table records
// its version once, not for each key. The store still holds the old entries until a scan has
// removed them, so code that reads the store must call Hides.

const (
	// maxPrefixBytes limits the memory for a group's invalidated prefixes. At the limit, the
	// invalidation of a new prefix must wait: forgetting an old prefix early would let a delayed
	// entry restore an invalidated key.
	maxPrefixBytes = 8 << 20

	// invalidationBytes is the memory overhead of an invalidation, besides its prefix.
	invalidationBytes = 128

	// Prefixes count towards a group's MaxBytes, up to 1/prefixesDivisor of it. A small group may
	// use more than that for a minute, so that it accepts as many invalidations as a large one.
	prefixesDivisor = 8

	// pruneEvery is how often a full table looks for invalidations that it may forget.
	pruneEvery = time.Second
)

// prefixInvalidation is the last invalidation of a prefix.
type prefixInvalidation struct {
	version uint64
	heard   time.Time // when this node received it
	lags    ends      // when the origin catches up with this and earlier invalidations
}

// Prefixes has the prefixes that were invalidated within the last minute, or wait for a scan. Its
// methods may be called concurrently.
type Prefixes struct {
	table *Table
	count atomic.Int64 // len(byPrefix), readable without mu

	// view is a copy of unscanned, or nil if that is empty. It is replaced while mu is held.
	view atomic.Pointer[unscannedView]

	mu       sync.RWMutex // guards the fields below
	byPrefix map[string]prefixInvalidation
	lengths  map[int]int // the number of prefixes of each length
	bytes    int         // the memory use of byPrefix
	reserved int64       // how much of bytes counts towards the store's budget
	pruned   time.Time

	unscanned map[string]uint64 // by prefix, the versions that still await a scan of the store
	scanning  bool
}

// each calls the function do with the last invalidation of each recorded prefix of key.
func (p *Prefixes) each(key string, do func(prefixInvalidation)) {
	if p.count.Load() == 0 {
		return
	}
	p.mu.RLock()
	defer p.mu.RUnlock()
	for length := range p.lengths {
		if length > len(key) {
			continue
		}
		if found, ok := p.byPrefix[key[:length]]; ok {
			do(found)
		}
	}
}

// versionOf returns the version of the last invalidation of any prefix of key, or 0 if none.
func (p *Prefixes) versionOf(key string) (last uint64) {
	p.each(key, func(found prefixInvalidation) { last = max(last, found.version) })
	return last
}

// add records an invalidation. lag is Config.OriginLag. The result first reports whether the
// invalidation is new to this member, and ok is false if there is no room for it.
func (p *Prefixes) add(prefix string, version uint64, now time.Time, lag time.Duration) (first, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before, known := p.byPrefix[prefix]
	switch {
	case version <= before.version:
		return false, true
	case !known && !p.makeRoomLocked(prefix, now):
		return false, false
	case !known:
		if p.byPrefix == nil {
			p.byPrefix, p.lengths = make(map[string]prefixInvalidation), make(map[int]int)
			p.unscanned = make(map[string]uint64)
		}
		p.lengths[len(prefix)]++
		p.bytes += invalidationBytes + len(prefix)
	}
	p.byPrefix[prefix] = prefixInvalidation{version: version, heard: now, lags: append(before.lags.after(now), now.Add(lag))}
	p.count.Store(int64(len(p.byPrefix)))
	p.noteUnscannedLocked(prefix, version)
	return true, true
}

// makeRoomLocked reports whether there is room for one more prefix.
func (p *Prefixes) makeRoomLocked(prefix string, now time.Time) bool {
	most := maxPrefixBytes - invalidationBytes - len(prefix)
	if p.bytes > most && now.Sub(p.pruned) >= pruneEvery {
		p.pruned = now
		p.pruneLocked(now)
	}
	return p.bytes <= most
}

// pruneLocked forgets the invalidations that this node received more than MinVersionFor ago. It
// keeps those whose scan has not ended, because Hides must still hide their entries.
func (p *Prefixes) pruneLocked(now time.Time) {
	maps.DeleteFunc(p.byPrefix, func(prefix string, old prefixInvalidation) bool {
		if now.Sub(old.heard) < MinVersionFor || p.unscanned[prefix] != 0 {
			return false
		}
		p.bytes -= invalidationBytes + len(prefix)
		p.lengths[len(prefix)]--
		if p.lengths[len(prefix)] == 0 {
			delete(p.lengths, len(prefix))
		}
		return true
	})
}

// forget forgets all invalidations. The store must have no entry that they hide.
func (p *Prefixes) forget() {
	p.mu.Lock()
	defer p.mu.Unlock()
	clear(p.byPrefix)
	clear(p.lengths)
	clear(p.unscanned)
	p.bytes = 0
	p.count.Store(0)
	p.view.Store(nil)
}

// charge counts the memory of the prefixes towards the budget of the cache. At most once per
// MinVersionFor, it first prunes the old invalidations.
func (p *Prefixes) charge(store *lru.Cache, maxBytes int64, now time.Time) {
	p.mu.Lock()
	if now.Sub(p.pruned) >= MinVersionFor {
		p.pruned = now
		p.pruneLocked(now)
	}
	grown := min(int64(p.bytes), maxBytes/prefixesDivisor) - p.reserved
	p.reserved += grown
	p.mu.Unlock()
	store.Reserve(grown)
}

// HasRoomFor reports whether Invalidate could remember a prefix now.
func (p *Prefixes) HasRoomFor(prefix string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, known := p.byPrefix[prefix]
	return known || p.makeRoomLocked(prefix, time.Now())
}

// Invalidate invalidates all keys with a prefix, detaches their flights, and removes their entries
// in the background. The result first reports whether the invalidation is new to this member. If
// too many prefixes were invalidated recently, ok is false and nothing changes.
func (p *Prefixes) Invalidate(prefix string, version uint64) (first, ok bool) {
	t := p.table
	t.lockAll() // no shard may store anything until the invalidation is recorded
	defer t.unlockAll()
	if first, ok = p.add(prefix, version, time.Now(), t.cfg.OriginLag); !first {
		return first, ok
	}
	t.cfg.Recheck.Announce()
	for i := range t.shards {
		s := t.shard(uint64(i))
		s.removeFlightsLocked(prefix)
		s.noteWriteLocked(version)
	}
	p.charge(t.cfg.Cache, t.cfg.Cache.MaxBytes(), time.Now())
	p.scanInBackground()
	return true, true
}

const (
	// A scan examines scanBurst entries, and then sleeps for scanRest times as long as that took.
	// So it uses a tenth of a CPU, in short bursts.
	scanBurst = 256
	scanRest  = 9

	// scanDelay is how long a scan waits before it begins. Members get each invalidation twice, the
	// second time with a newer version, and one scan is enough for both.
	scanDelay = 20 * time.Millisecond

	// afterScan is how long Hides keeps applying an invalidation after its scan. A Get may have
	// read an entry just before the scan dropped it, and have been descheduled since.
	afterScan = 2 * time.Second

	// With up to maxViewed unscanned invalidations, hits take no lock.
	maxViewed = 64
)

// unscannedView is an immutable copy of the unscanned invalidations, which hits read.
type unscannedView struct {
	newest   uint64            // the highest version
	versions map[string]uint64 // by prefix; nil if there are more than maxViewed
	lengths  []int             // of the prefixes
}

func (p *Prefixes) noteUnscannedLocked(prefix string, version uint64) {
	p.unscanned[prefix] = version
	next := &unscannedView{newest: version}
	if last := p.view.Load(); last != nil {
		next.newest = max(version, last.newest)
	}
	if len(p.unscanned) <= maxViewed {
		next.versions = maps.Clone(p.unscanned)
		for prefix := range p.unscanned {
			next.lengths = append(next.lengths, len(prefix))
		}
		slices.Sort(next.lengths)
		next.lengths = slices.Compact(next.lengths)
	}
	p.view.Store(next)
}

// Hides reports whether an entry was invalidated by its prefix, and is in the store only because
// the scan has not reached it.
func (p *Prefixes) Hides(key string, version uint64) bool {
	s := p.view.Load()
	switch {
	case s == nil || version >= s.newest:
		return false
	case s.versions == nil:
		return p.HasInvalidated(key, version)
	}
	for _, length := range s.lengths {
		if length <= len(key) && version < s.versions[key[:length]] {
			return true
		}
	}
	return false
}

// HasInvalidated reports whether a prefix invalidation of key is newer than version. Unlike Hides,
// it stays true after the scan until the prefix is pruned, so it suits entries read a while ago.
func (p *Prefixes) HasInvalidated(key string, version uint64) bool {
	return version < p.versionOf(key)
}

// MayHide is a fast precheck: if it returns false, Hides is false for every key at this version.
func (p *Prefixes) MayHide(version uint64) bool {
	s := p.view.Load()
	return s != nil && version < s.newest
}

// scanInBackground scans the store for hidden entries. If a scan is running, another one follows.
func (p *Prefixes) scanInBackground() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.scanning {
		p.scanning = p.table.cfg.Tasks.Go(p.keepScanning)
	}
}

// keepScanning scans until no invalidation is left unscanned, or the group is closed.
func (p *Prefixes) keepScanning() {
	open := p.table.cfg.Storing
	for task.Sleep(open, scanDelay) {
		before := p.copyUnscanned()
		if !p.scan() || !task.Sleep(open, afterScan) || p.markScanned(before) {
			return
		}
	}
}

// scan removes the hidden entries from the store. It returns false if the group is closed.
func (p *Prefixes) scan() bool {
	t := p.table
	began := time.Now()
	examined := 0
	for key, version := range t.cfg.Cache.Scan() {
		examined++
		if examined%scanBurst == 0 {
			if !task.Sleep(t.cfg.Storing, scanRest*time.Since(began)) {
				return false
			}
			began = time.Now()
		}
		if p.Hides(key, version) {
			t.DropIf(t.cfg.Hash(key), key, func(held lru.Entry) bool { return p.Hides(key, held.Version) })
		}
	}
	return true
}

func (p *Prefixes) copyUnscanned() map[string]uint64 {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return maps.Clone(p.unscanned)
}

// markScanned removes the given invalidations from p.unscanned, unless they were repeated with a
// newer version. It reports whether p.unscanned is now empty.
func (p *Prefixes) markScanned(some map[string]uint64) (all bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.unscanned, func(prefix string, version uint64) bool { return version == some[prefix] })
	if len(p.unscanned) > 0 {
		return false
	}
	p.view.Store(nil)
	p.scanning = false
	return true
}
