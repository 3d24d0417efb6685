package flight

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/lru"
)

const (
	// scanBurst is how many entries a scan examines before it rests for scanRest times as long as
	// that took. So it takes a tenth of a processor, and never for long.
	scanBurst = 256
	scanRest  = 9

	// scanDelay is how long a scan waits before it begins. Members get each removal twice, the
	// second time with a newer version, and one scan is enough for both.
	scanDelay = 20 * time.Millisecond

	// maxSnapshot is for how many removals hits take no lock.
	maxSnapshot = 64
)

// unscanned are the removals by prefix for which the store has not been scanned.
type unscanned struct {
	snapshot atomic.Pointer[snapshot] // nil if there are none

	mu       sync.Mutex        // guards the fields below, and writes to snapshot
	versions map[string]uint64 // by prefix
	scanning bool
}

// snapshot is a copy for hits, which is never changed.
type snapshot struct {
	newest   uint64            // the highest version
	versions map[string]uint64 // by prefix; nil if there are more than maxSnapshot
	lengths  []int             // of the prefixes
}

// add notes a removal.
func (u *unscanned) add(prefix string, version uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.versions == nil {
		u.versions = make(map[string]uint64)
	}
	u.versions[prefix] = version
	next := &snapshot{newest: version}
	if last := u.snapshot.Load(); last != nil {
		next.newest = max(version, last.newest)
	}
	if len(u.versions) <= maxSnapshot {
		next.versions = maps.Clone(u.versions)
		for prefix := range u.versions {
			next.lengths = append(next.lengths, len(prefix))
		}
		slices.Sort(next.lengths)
		next.lengths = slices.Compact(next.lengths)
	}
	u.snapshot.Store(next)
}

// IsRemoved reports whether an entry of the store was removed by its prefix, and is still there
// because a scan has not reached it.
func (t *Table) IsRemoved(key string, version uint64) bool {
	s := t.removals.unscanned.snapshot.Load()
	switch {
	case s == nil || version >= s.newest:
		return false
	case s.versions == nil:
		return version < t.removals.versionOf(key)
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
	s := t.removals.unscanned.snapshot.Load()
	return s != nil && version < s.newest
}

// scanInBackground scans the store for removed entries. If a scan is running, another one follows.
func (t *Table) scanInBackground() {
	u := &t.removals.unscanned
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.scanning {
		u.scanning = t.cfg.Go(func() {
			for t.rest(scanDelay) {
				if before := u.copy(); !t.scan() || u.scanned(before) {
					return
				}
			}
		})
	}
}

// scan removes from the store what IsRemoved. It returns false if the group is closed.
func (t *Table) scan() bool {
	began, examined := time.Now(), 0
	for key, version := range t.cfg.Store.Scan() {
		if examined++; examined%scanBurst == 0 {
			if !t.rest(scanRest * time.Since(began)) {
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

func (u *unscanned) has(prefix string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	_, ok := u.versions[prefix]
	return ok
}

func (u *unscanned) copy() map[string]uint64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	return maps.Clone(u.versions)
}

// scanned notes that the store was scanned for some removals. It reports whether there are no
// others.
func (u *unscanned) scanned(some map[string]uint64) (all bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	maps.DeleteFunc(u.versions, func(prefix string, version uint64) bool { return version == some[prefix] })
	if len(u.versions) > 0 {
		return false
	}
	u.snapshot.Store(nil)
	u.scanning = false
	return true
}

// rest waits for a time. It returns false if the group is closed meanwhile.
func (t *Table) rest(d time.Duration) bool {
	select {
	case <-t.cfg.Context.Done():
		return false
	case <-time.After(d):
		return true
	}
}
