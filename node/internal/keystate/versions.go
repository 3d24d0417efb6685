package keystate

import (
	"bytes"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
)

// Versions order writes and the results of flights. The owner of a key issues the version of each
// write, and propagates it with the write. A loaded value has a version that was issued when the
// load began. For a while, each member remembers the version of the last write of a key. That is
// the key's minimum version. The member accepts nothing older, be it from a flight that began
// earlier, from an entry that another member hands off late, or from a member that the write has
// missed.
//
// If a machine's clock is ahead, a value that was loaded before a write can have a newer version
// than the write. A member that holds such a value notices it when it gets the write, and issues a
// version above both. Then the write is sent to all members again, with that version.
//
// Two members can issue the same version for concurrent writes of a key. Then the greater value
// wins, so that all members end with the same one.

// IsSealed reports whether the table stores nothing any more: the node is sealed, or Config.Storing
// has ended.
func (t *Table) IsSealed() bool { return t.cfg.Standing.IsSealed() || t.cfg.Storing.Err() != nil }

// replaces reports whether an entry replaces another one, which this node owns. A copy of the same
// value does not: it ends with its lease, and the owned entry may be the key's last backup.
func replaces(e, held *lru.Entry) bool {
	if e.Version != held.Version {
		return e.Version > held.Version
	}
	order := bytes.Compare(e.Value, held.Value)
	return order > 0 || (order == 0 && e.Kind == lru.Owned && outlives(e.TTL, held.TTL))
}

// outlives reports whether a TTL is longer than another one, by more than what rounding adds when a
// TTL is sent. A TTL of 0 is the longest.
func outlives(ttl, other time.Duration) bool {
	const rounded = 10 * time.Millisecond
	return other != 0 && (ttl == 0 || ttl-rounded > other)
}

// Accepts reports whether a value with this version can be current, because the key was not written
// since.
func (t *Table) Accepts(hash uint64, key string, version uint64) bool {
	s := t.shard(hash)
	if version >= s.newestWrite.Load()+uint64(t.cfg.OriginLag) {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	minVersion := t.minVersionLocked(s, hash, key)
	switch {
	case version < minVersion:
		return false
	case !t.laggedLocked(s, hash, key, version):
		return true
	}
	// A purge that comes late begins the lag of all keys. So the time since the last write of this
	// key counts, too.
	return t.cfg.Clock.Now() < minVersion+uint64(t.cfg.OriginLag) && !t.lagsLocked(s, hash, key, time.Now()).IsZero()
}

// MinVersion returns the version of the last write of a key that this node remembers.
func (t *Table) MinVersion(hash uint64, key string) uint64 {
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	return t.minVersionLocked(s, hash, key)
}

func (t *Table) minVersionLocked(s *shard, hash uint64, key string) uint64 {
	return max(s.minVersions.of(hash), t.Prefixes.versionOf(key))
}

// DropOlder is Invalidate for a load that has found a key's value outdated. version is below that
// of the load, so the load is not detached. A newer entry stays.
func (t *Table) DropOlder(hash uint64, key string, version uint64) {
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	t.raiseLocked(s, hash, version)
	s.noteWriteLocked(version)
	if held, ok := t.cfg.Cache.Peek(key); ok && held.Version < version {
		t.cfg.Cache.Remove(key)
	}
}

// MayHaveHeld reports whether this node may ever have held a value of the keys with hash.
func (t *Table) MayHaveHeld(hash uint64) bool {
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	return s.known.mayHave(hash)
}

func (t *Table) noteKnownLocked(s *shard, hash uint64) {
	if s.known == nil {
		s.known = newFilter(t.cfg.Cache.MaxBytes())
	}
	s.known.add(hash)
}

// Learn is Invalidate for a write from a journal, which this member may or may not have seen. It
// reports whether the write is new. If so, it keeps only a value that was Set with this version or
// a later one.
func (t *Table) Learn(hash uint64, key string, version uint64) (first bool) {
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	if version <= t.minVersionLocked(s, hash, key) {
		return false
	}
	if held, ok := t.cfg.Cache.Peek(key); ok && (held.Version < version || !hlc.IsWrite(held.Version)) {
		t.cfg.Cache.Remove(key)
	}
	s.minVersions.keepAllUntil = time.Now().Add(MinVersionFor)
	t.invalidateLocked(s, hash, key, version, func(uint64) {})
	return true
}

// holdsNewerLoadLocked reports whether this node holds something that was loaded, not Set, and has
// a newer version.
func (t *Table) holdsNewerLoadLocked(key string, version uint64) bool {
	held, ok := t.cfg.Cache.Peek(key)
	return ok && held.Version > version && !hlc.IsWrite(held.Version)
}

// removeFlightsLocked removes the flights of the keys with a prefix, and all results of reloads.
func (s *shard) removeFlightsLocked(prefix string) {
	for k := range s.underway {
		s.underway[k].removePrefix(prefix)
	}
	s.reloads = reloads{}
}

// noteWriteLocked raises newestWrite to the version of a write.
func (s *shard) noteWriteLocked(version uint64) {
	s.newestWrite.Store(max(s.newestWrite.Load(), version))
}

// InvalidateAll is Invalidate for all keys of the group. It reports whether this node hears of the
// version for the first time, and whether the group has newer writes. If it has, write is not
// called, and the caller removes only what is older. With a version of 0, as on a member that
// stores nothing any more, write is always called.
func (t *Table) InvalidateAll(version uint64, write func()) (first, overtaken bool) {
	for i := range t.shards {
		s := t.lockShard(uint64(i))
		defer s.mu.Unlock() // after write has returned, so that no shard stores anything before
		s.removeFlightsLocked("")
		first = first || version > s.minVersions.all
		highest := s.newestWrite.Load()
		overtaken = overtaken || highest > version || (highest == version && s.minVersions.all < version)
		t.noteLagLocked(s, 0, version, s.minVersions.all, true)
		s.minVersions.all = max(s.minVersions.all, version)
		s.noteWriteLocked(version)
	}
	overtaken = overtaken && version > 0
	if !overtaken {
		write()
	}
	return first, overtaken
}

// PutIfNewer stores an entry that another member sent, and reports whether the store holds it now.
// It does not if something newer is known of the key, or if the entry is too large. The version of
// a value that was Set is remembered as a write, even if the value is soon evicted.
func (t *Table) PutIfNewer(hash uint64, key string, e lru.Entry) bool {
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	if s.received != nil {
		if _, held := t.cfg.Cache.Peek(key); held {
			s.received.add(hash)
		}
	}
	kept := !t.laggedLocked(s, hash, key, e.Version) && t.storeLocked(s, hash, key, e)
	// If a newer loaded value has blocked the entry, the write is not recorded. The invalidation
	// that follows then counts as its first arrival.
	if hlc.IsWrite(e.Version) && !t.holdsNewerLoadLocked(key, e.Version) {
		t.noteLagLocked(s, hash, e.Version, s.minVersions.of(hash), false)
		t.raiseLocked(s, hash, e.Version)
		s.noteWriteLocked(e.Version)
		s.reloads.remove(key)
	}
	if !kept {
		held, ok := t.cfg.Cache.Peek(key)
		return ok && held.Version == e.Version // another member has sent it already
	}
	for k := range s.underway {
		// If this machine's clock is ahead, a flight from before a write can have a newer version.
		if f := s.underway[k].find(hash, key); f != nil && (f.version < e.Version || hlc.IsWrite(e.Version)) {
			s.underway[k].remove(f)
		}
	}
	return true
}

// PutFound stores an entry that the running load of its key has found at another member. Unlike
// PutIfNewer, it does not detach that load. minVersion is what MinVersion has returned before the
// member was asked: after a write, the entry is old whatever its version.
func (t *Table) PutFound(hash uint64, key string, minVersion uint64, e lru.Entry) {
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	if f := s.underway[load].find(hash, key); f != nil && t.minVersionLocked(s, hash, key) == minVersion {
		t.storeOutcomeLocked(s, f, &Outcome{Keep: &e})
	}
}

// DropIf removes the store's entry of a key if shouldDrop returns true for it.
func (t *Table) DropIf(hash uint64, key string, shouldDrop func(held lru.Entry) bool) {
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	if held, ok := t.cfg.Cache.Peek(key); ok && shouldDrop(held) {
		t.cfg.Cache.Remove(key)
	}
}

// LastPurge returns the version of the last purge that this node knows of; 0 if there was none.
func (t *Table) LastPurge() uint64 {
	s := t.lockShard(0)
	defer s.mu.Unlock()
	return s.minVersions.all
}

// State identifies what a node knows of a key. It changes with each write of the key, and with
// each change of the entry that the store holds.
type State struct {
	held    uint64 // the version of the entry in the store; 0 if there is none
	written uint64 // the version of the last write
}

// State returns the state of a key.
func (t *Table) State(hash uint64, key string) State {
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	return t.stateLocked(s, hash, key)
}

func (t *Table) stateLocked(s *shard, hash uint64, key string) State {
	state := State{written: t.minVersionLocked(s, hash, key)}
	if held, ok := t.cfg.Cache.Peek(key); ok {
		state.held = held.Version
	}
	return state
}

// IsAfter reports whether the key's last write is the one with this version.
func (s State) IsAfter(version uint64) bool { return s.written == version }

// MarkOf returns the lru.Entry.Mark of a value that was written.
func MarkOf(flags, touched uint32) uint64 { return uint64(touched)<<32 | uint64(flags) }

// FlagsOf returns what MarkOf was given for an entry. The Mark of what was loaded means something
// else, so both are 0 for that.
func FlagsOf(e *lru.Entry) (flags, touched uint32) {
	if !hlc.IsWrite(e.Version) {
		return 0, 0
	}
	return uint32(e.Mark), uint32(e.Mark >> 32)
}

// BeginHandoff begins to record which keys other members send here. Call EndHandoff after the last
// Demote.
func (t *Table) BeginHandoff() {
	t.eachShard(func(s *shard) { s.received = newFilter(t.cfg.Cache.MaxBytes()) })
}

// EndHandoff forgets these keys.
func (t *Table) EndHandoff() {
	t.eachShard(func(s *shard) { s.received = nil })
}

// Demote makes an entry that was handed off the first to be evicted here. linger shortens its TTL,
// and returns false if none is left. Demote does nothing if another member may have sent the key
// since BeginHandoff. Nor does it while the key is being loaded: the entry may be needed as a stale
// value.
func (t *Table) Demote(hash uint64, key string, version uint64, linger func(*lru.Entry) bool) {
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	held, ok := t.cfg.Cache.Peek(key)
	if !ok || held.Version != version || held.Kind != lru.Owned || s.received.mayHave(hash) {
		return
	}
	if f := s.underway[load].find(hash, key); f != nil && f.run.timeLeft() > 0 {
		return
	}
	rest := held
	if !linger(&rest) {
		t.cfg.Cache.Remove(key)
		return
	}
	if rest.Mark != held.Mark || rest.Tag != held.Tag {
		t.cfg.Cache.Set(key, rest)
	}
	t.cfg.Cache.Demote(key, rest.TTL)
}
