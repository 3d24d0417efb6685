package keystate

import (
	"bytes"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
)

// Versions order writes and the results of flights. The owner of a key issues the version of each
// write, and propagates it with the write. A loaded value has a version that was issued when the
// load began. For a while, each member remembers the version of the last write of a key. That is
// the key's minimum version. The member accepts nothing older, be it from a flight that began
// earlier, or from an entry that another member hands off late.
//
// If a machine's clock is ahead, a value that was loaded before a write can have a newer version
// than the write. A member that holds such a value notices it when it gets the write, and issues a
// version above both. Then the write is sent to all members again, with that version.
//
// Two members can issue the same version for concurrent writes of a key. Then the greater value
// wins, so that all members end with the same one.

// IsSealed reports whether the table stores nothing any more: the node is sealed, or Config.Storing
// has ended.
func (t *Table) IsSealed() bool { return t.cfg.Authority.IsStopped() || t.cfg.Storing.Err() != nil }

// replaces reports whether e may overwrite the owned entry held. A copy of the same value may not:
// a copy expires with its lease, and the owned entry may be the key's last replica.
func replaces(e, held *lru.Entry) bool {
	if e.Version != held.Version {
		return e.Version > held.Version
	}
	order := bytes.Compare(e.Value, held.Value)
	return order > 0 || (order == 0 && e.Kind == lru.Owned && outlives(e.TTL, held.TTL))
}

// outlives reports whether the first TTL exceeds the second by more than the rounding error of
// sending a TTL to a peer. A TTL of 0 means no expiry.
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
	// The value was loaded during a lag, so it is valid only until the lag ends. A delayed purge
	// restarts the lag of all keys, so also check the time since this key's last write.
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

// DropOlder raises a key's minimum version to version, and removes its entry if that is older. A
// load that finds the value outdated passes a version below its own. No flight is detached.
func (t *Table) DropOlder(hash uint64, key string, version uint64) {
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	t.noteLagLocked(s, hash, version, s.minVersions.of(hash), false)
	t.raiseLocked(s, hash, version, t.elapsed())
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

// holdsNewerLoadLocked reports whether the key's entry was loaded, not Set, and is above version.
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

// InvalidateAll is like Invalidate for all keys of the group. It reports whether the group has
// newer writes. If so, the function write is not called, and the caller removes only older entries.
// With a version of 0, as on a sealed member, write is always called. With any version, the values
// that are in transit to this member must be checked again: see Receive.
func (t *Table) InvalidateAll(version uint64, write func()) (overtaken bool) {
	t.lockAll() // no shard may store anything until the function write has returned
	defer t.unlockAll()
	for i := range t.shards {
		s := t.shard(uint64(i))
		s.removeFlightsLocked("")
		s.minVersions.allArrived = t.elapsed()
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
	return overtaken
}

// ForgetWrites forgets the minimum versions of all keys. Call it once the entries of a former
// identity are dropped. Its last writes may have failed, and their versions would make this member
// refuse the values that others have acknowledged since.
func (t *Table) ForgetWrites() {
	t.lockAll()
	defer t.unlockAll()
	for s := range t.usedShards {
		clear(s.minVersions.places)
		s.minVersions.all, s.minVersions.count = 0, 0
	}
	t.Prefixes.forget()
}

// PutIfNewer stores an entry from a snapshot, and reports whether the store holds it now. It
// rejects an entry that is too large, or older than the key's owned entry or last write. The
// version of a value that was Set is remembered as a write, even if the value is soon evicted.
func (t *Table) PutIfNewer(hash uint64, key string, e lru.Entry) bool {
	return t.Receive(hash, key, e, Transit{IsBulk: true}) == Held
}

// putLocked is PutIfNewer for an entry that needs no further proof.
func (t *Table) putLocked(s *shard, hash uint64, key string, e lru.Entry, transit Transit) bool {
	kept := !t.laggedLocked(s, hash, key, e.Version) && t.storeLocked(s, hash, key, e)
	// If a newer loaded value has blocked the entry, do not record the write. Its invalidation,
	// which follows, would otherwise look like a duplicate, and not get a higher version.
	if hlc.IsWrite(e.Version) && !t.holdsNewerLoadLocked(key, e.Version) {
		t.noteLagLocked(s, hash, e.Version, s.minVersions.of(hash), false)
		t.raiseLocked(s, hash, e.Version, t.arrivalOf(e.Version, transit))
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

// PutFound stores an entry that the key's running load has found at another member. Unlike
// PutIfNewer, it does not detach that load. minVersion is the result of MinVersion before the
// member was asked. If a write has changed it since, the entry is not stored, whatever its version.
func (t *Table) PutFound(hash uint64, key string, minVersion uint64, e lru.Entry) {
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	if f := s.underway[load].find(hash, key); f != nil && t.minVersionLocked(s, hash, key) == minVersion {
		t.storeOutcomeLocked(s, f, &Outcome{Answer: Answer{From: FromPeer}, Keep: &e})
	}
}

// PutFirst stores an outcome like a load that takes no time, and reports whether it did. It does
// not if the key is being loaded, or if isMissing returns false. That is called under the key's
// lock, which a handoff takes after the view has changed, and before it reads the store.
func (t *Table) PutFirst(hash uint64, key string, out *Outcome, isMissing func() bool) (stored bool) {
	s := t.lockShard(hash)
	if s.underway[load].find(hash, key) == nil && isMissing() {
		out.Version = t.cfg.Clock.Now()
		out.Keep.Version = out.Version
		stored = t.storeLocked(s, hash, key, *out.Keep)
	}
	s.mu.Unlock()
	if stored && !IsDeferred(out.Keep) {
		t.cfg.Stored(hash, strings.Clone(key))
	}
	return stored
}

// Deferred is the lru.Entry.Tag of an owned entry from PutFirst that the replicas do not need
// before it is read from the store. Until EndDeferral, Config.Stored is not called for it. The
// entry must have no TTL, because package expiry then uses that field.
const Deferred = 1

// IsDeferred reports whether an entry is Deferred.
func IsDeferred(e *lru.Entry) bool { return e.Tag == Deferred && e.Kind == lru.Owned && e.TTL == 0 }

// EndDeferral has the entry of a key replicated, if it is Deferred.
func (t *Table) EndDeferral(key string) {
	hash := t.Hash(key)
	s := t.lockShard(hash)
	e, ok := t.cfg.Cache.Peek(key)
	wasDeferred := ok && IsDeferred(&e) && !t.IsSealed()
	if wasDeferred {
		e.Tag = 0
		t.cfg.Cache.Set(key, e)
	}
	s.mu.Unlock()
	if wasDeferred {
		t.cfg.Stored(hash, key)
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

// MarkOf packs Answer.Flags and Answer.Touched into the lru.Entry.Mark of a written value.
func MarkOf(flags, touched uint32) uint64 { return uint64(touched)<<32 | uint64(flags) }

// FlagsOf unpacks the flags and the touched count from the Mark of a written entry: see MarkOf. It
// returns zeros for a loaded entry, whose Mark has another meaning.
func FlagsOf(e *lru.Entry) (flags, touched uint32) {
	if !hlc.IsWrite(e.Version) {
		return 0, 0
	}
	return uint32(e.Mark), uint32(e.Mark >> 32)
}

// DetachLoads closes the running loads of some keys to new callers. Their results are not stored.
func (t *Table) DetachLoads(matches func(hash uint64) bool) {
	for s := range t.usedShards {
		s.mu.Lock()
		for f := range s.underway[load].all {
			if matches(f.hash) {
				s.underway[load].remove(f)
			}
		}
		s.mu.Unlock()
	}
}

// Shrink releases the memory that exceeds the table's share of maxBytes. Call it before the store
// is resized to maxBytes, or the store would evict entries to make up for that memory.
func (t *Table) Shrink(maxBytes int64) {
	store := t.cfg.Cache
	now := time.Now()
	t.eachShard(func(s *shard) {
		if len(s.minVersions.places) > mostPlaces(maxBytes) {
			s.minVersions.rebuild(store, maxBytes, t.elapsed())
		}
		if minLags+s.lags.extra > mostLags(maxBytes) {
			s.lags.rebuild(store, maxBytes, now, now.Add(t.cfg.OriginLag))
		}
	})
	t.Prefixes.charge(store, maxBytes, now)
}

// filter is a set of hashes in a fixed amount of memory: a Bloom filter with one hash function. It
// has false positives, but no false negatives. The shard's lock guards it.
type filter []uint64

const (
	// A filter takes 1/filterDivisor of the group's MaxBytes, within these limits for each shard.
	filterDivisor  = 1024
	minFilterWords = 4
	maxFilterWords = 2048
)

func newFilter(maxBytes int64) filter {
	return make(filter, min(max(maxBytes/filterDivisor/shards/8, minFilterWords), maxFilterWords))
}

// bit returns the word and mask for hash, ignoring its lowest bits, which select the shard.
func (f filter) bit(hash uint64) (word *uint64, mask uint64) {
	n := hash / shards
	return &f[n/64%uint64(len(f))], 1 << (n % 64)
}

func (f filter) add(hash uint64) {
	word, mask := f.bit(hash)
	*word |= mask
}

// mayHave reports whether a hash may have been added. A nil filter has none.
func (f filter) mayHave(hash uint64) bool {
	if f == nil {
		return false
	}
	word, mask := f.bit(hash)
	return *word&mask != 0
}
