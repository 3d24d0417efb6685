// Package visibility decides which of a member's entries may be served, and whether as fresh, stale
// or a copy. Package lru stores the entries, and packages keystate and order write them.
//
//	store.go    the verdict on one entry, and what loads, peeks, handoffs and snapshots may use
//	standin.go  values that were loaded in place of their owner
//	watch.go    cached verdicts on many entries
//	zones.go    the share of replicas in the store
//
// The eviction policy counts the uses of entries, so one Get must count as one use. Only a
// request's first lookup calls a Read method; later lookups call a Peek method. Otherwise a key
// that was requested once would look popular, and a scan would evict the hot set.
package visibility

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/internal/changes"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/memberstate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/recheck"
	"github.com/p2pcache/p2pcache/node/internal/redact"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// Store is the lru.Cache of a group with the rules of visibility. Set the exported fields before
// the first use. The methods may be called concurrently.
type Store struct {
	// Raw has all entries, including the hidden ones. Serve none of them without a Verdict.
	Raw *lru.Cache

	Started     time.Time // when the node started
	Meter       *meter.Counters
	Keys        *redact.Keys
	Name        string             // of the group
	Space       hashring.Namespace // hashes the group's keys
	Replicas    int
	HasOrigin   bool
	Clock       *hlc.Clock
	Expiry      *expiry.Policy
	MemberState *memberstate.Node

	// Each of these may hide an entry.
	Tenure   *tenure.Node           // the member may have missed writes, or has no quorum
	KeyState *keystate.Table        // the entry's prefix was invalidated
	Members  *peers.GroupRing       // the entry was loaded in place of its owner, too long ago
	Near     *nearcache.Coordinator // the entry is a copy without a lease

	// Recheck is signaled by the components above when they may hide more entries than before.
	Recheck recheck.Signal

	// MissedWrite is when the member last learned that it had missed a write. The member that owned
	// the key at the time of the write may still hold the value.
	MissedWrite task.Moment

	// Acked returns when a member last answered a gossip probe, or zero.
	Acked func(member string) time.Time

	standIns standIns
	strays   strays
	changes  *changes.Table // nil unless watches are enabled
}

// Verdict says whether an entry may be served, in which stage, and how long the verdict is valid.
// It ends sooner only if the entry changes, or with an announcement on Store.Recheck.
type Verdict struct {
	Entry lru.Entry // as it was read

	// The other fields are undefined unless the entry is visible.
	Visible bool // the entry is no older than any write that has returned
	Stage   expiry.Stage
	From    keystate.Source
	Stray   bool          // serve only to callers that cannot reach the key's owner: see Strays
	TTL     time.Duration // the value's remaining TTL, or 0 if it does not expire

	// Lasts is how long a fresh, non-stray entry stays so at least, if its Loan remains leased.
	Lasts time.Duration
	Loan  *nearcache.Loan // nil unless the entry is a copy
}

// check is the one definition of whether an entry may be served. It fills in the verdict on
// v.Entry, and reports whether the entry is visible and has not expired.
//
// Add any new reason to hide an entry here. If the reason can arise while the entry is stored,
// shorten v.Lasts or call Recheck.Announce. If the reason can end, call Recheck.Reveal before then.
func (s *Store) check(key string, v *Verdict) bool {
	e := &v.Entry
	v.Visible, v.Stray, v.Loan = false, false, nil
	if !s.Tenure.Trusts(e.Version) || (s.KeyState.Prefixes.MayHide(e.Version) && s.KeyState.Prefixes.Hides(key, e.Version)) {
		return false
	}
	leased := time.Duration(expiry.MaxLife)
	if s.Tenure.Quorum.IsRequired() {
		leased = s.Tenure.Quorum.ServesFor()
		if leased <= 0 {
			return false
		}
	}
	if nearcache.IsCopy(e) {
		v.Loan = s.Near.LoanOf(key, nearcache.Tag(e.Tag))
		v.Visible, v.Stage, v.From = v.Loan != nil, expiry.Fresh, keystate.FromCopy
		v.TTL, v.Lasts = nearcache.ValueTTL(e), min(expiry.OrMaxLife(e.TTL), leased)
		return v.Visible
	}
	if s.Tenure.Doubts(s.Name, e.Version) {
		return false
	}
	if s.MayHaveStrays() {
		if s.IsOutlived(key, e.Version) {
			return false
		}
		v.Stray = s.IsElsewhere(s.Space.Hash(key))
	}
	v.Visible, v.From = true, keystate.FromLocal
	v.Stage, v.TTL, v.Lasts = s.Expiry.StageOf(e)
	v.Lasts = min(v.Lasts, leased)
	switch {
	case e.Kind == lru.Hot: // it was loaded in place of its owner
		v.From = keystate.FromCopy
	case v.Stage >= expiry.Stale:
		v.From = keystate.FromStale
	}
	return v.Stage != expiry.Expired
}

// ReadChecked looks a key up and writes the verdict on its entry to v. It reports whether the entry
// exists, is visible and has not expired. The lookup counts as a use for the eviction policy.
func (s *Store) ReadChecked(key string, v *Verdict) bool {
	revealed := s.Recheck.Revealed()
	if !s.Raw.Read(key, &v.Entry) {
		v.Visible = false
		return false
	}
	ok := s.check(key, v)
	if s.Recheck.Revealed() != revealed {
		return s.PeekChecked(key, v)
	}
	return ok
}

// PeekChecked is like ReadChecked, but does not count as a use for the eviction policy.
func (s *Store) PeekChecked(key string, v *Verdict) bool {
	for {
		revealed := s.Recheck.Revealed()
		v.Entry, v.Visible = s.Raw.Peek(key)
		ok := v.Visible && s.check(key, v)
		if s.Recheck.Revealed() == revealed {
			return ok
		}
	}
}

// ReadManyChecked is like ReadChecked for many keys. For every key, it fills in v and calls the
// callback each. It reads the clock once, at the start, to check expiry.
func (s *Store) ReadManyChecked(keys []string, v *Verdict, each func(i int, ok bool)) {
	revealed := s.Recheck.Revealed()
	s.Raw.ReadManyAt(time.Now(), keys, &v.Entry, func(i int, held bool) {
		v.Visible = false
		ok := held && s.check(keys[i], v)
		if v.Visible && s.Recheck.Revealed() != revealed {
			ok = s.PeekChecked(keys[i], v)
		}
		each(i, ok)
	})
}

// IsPlainHit reports whether a visible entry is a fresh, non-stray value, which any caller may get.
func (v *Verdict) IsPlainHit() bool { return v.Stage == expiry.Fresh && !v.Stray && !v.Entry.Absent }

// Answer copies a visible entry's value and metadata into *a.
func (v *Verdict) Answer(a *keystate.Answer) {
	e := &v.Entry
	a.Data, a.TTL, a.Absent, a.From, a.Version = e.Value, v.TTL, e.Absent, v.From, e.Version
	a.Flags, a.Touched = keystate.FlagsOf(e)
	a.Mark, a.Due = uint64(expiry.MarkOf(e)), v.Stage == expiry.Due
}

// SampleHit looks a key up again, for a hit that the Meter has sampled. If the entry is a copy, the
// hit is reported to the key's owner.
func (s *Store) SampleHit(key string) {
	if e, _ := s.Raw.Peek(key); nearcache.IsCopy(&e) {
		s.Near.ReportHit(nearcache.Tag(e.Tag), key)
	}
}

// Lookup returns the key's visible entry, even if it is stale or a stray, but not if Expired.
func (s *Store) Lookup(key string) (a keystate.Answer, ok bool) {
	var v Verdict
	if !s.PeekChecked(key, &v) {
		return a, false
	}
	v.Answer(&a)
	return a, true
}

// Fresh is like Lookup, but returns false for a stale value.
func (s *Store) Fresh(key string) (keystate.Answer, bool) {
	a, ok := s.Lookup(key)
	return a, ok && a.From != keystate.FromStale
}

// IsHidden reports whether a value read earlier must be hidden, because it may predate a write.
func (s *Store) IsHidden(key string, version uint64) bool {
	mayLackWrite := !s.Tenure.Trusts(version) || s.Tenure.Doubts(s.Name, version)
	return mayLackWrite || s.KeyState.Prefixes.Hides(key, version) || s.IsOutlived(key, version)
}

// RemoveExpired frees the memory of the expired entries, which otherwise waits for later writes.
func (s *Store) RemoveExpired() { s.Raw.Stats() } // lru.Cache.Stats is documented to do that

// Has reports whether the store has an entry for a key, even a hidden one.
func (s *Store) Has(key string) bool {
	_, ok := s.Raw.Peek(key)
	return ok
}

// Withholds reports whether the store has a value for a key, not a copy, that is hidden because the
// member may have missed a write. It returns false if the member has been off the ring for so long
// that it will never serve the value.
func (s *Store) Withholds(key string) bool {
	if s.Tenure.Trusts(0) || s.MemberState.IsLongOffRing() {
		return false
	}
	e, ok := s.Raw.Peek(key)
	if !ok || e.Absent || nearcache.IsCopy(&e) {
		return false
	}
	return !s.Tenure.Trusts(e.Version) && !s.KeyState.Prefixes.Hides(key, e.Version)
}

// AwaitJournals waits for the other members' journals, if this member has missed writes and has an
// entry for the key, which is hidden until they arrive. The patience parameter limits the wait.
func (s *Store) AwaitJournals(ctx context.Context, key string, patience time.Duration) {
	if !s.Tenure.IsBehind() || !s.Has(key) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	s.Tenure.AwaitJournals(ctx)
}

// Previous returns the last value that a Loader has returned for a key, even if it has expired.
func (s *Store) Previous(key string) (data []byte, ok bool) {
	var v Verdict
	s.PeekChecked(key, &v)
	e := &v.Entry
	return e.Value, v.Visible && !e.Absent && e.Kind == lru.Owned && !hlc.IsWrite(e.Version)
}

// InsteadOfError returns a key's stored value, if it may be served in place of a load's error
// (stale-if-error). The failed parameter is the Mark that the Loader set during that load.
func (s *Store) InsteadOfError(key string, failed expiry.Mark) (a keystate.Answer, ok bool) {
	var v Verdict
	s.PeekChecked(key, &v)
	if !v.Visible || !s.Expiry.MayReplaceError(&v.Entry, failed) {
		return a, false
	}
	v.Answer(&a)
	return a, true
}

// MayHandOff reports whether an entry that was read earlier may be sent to other members. The entry
// must still be in the store, because a write from a peer's journal may have removed it since.
func (s *Store) MayHandOff(ctx context.Context, key string, version uint64) bool {
	if !s.Tenure.MayHandOff(ctx, version, s.HasOrigin) || s.MemberState.IsLongOffRing() || s.KeyState.Prefixes.Hides(key, version) {
		return false
	}
	held, ok := s.Raw.Peek(key)
	return ok && held.Version == version && s.IsProven(key, version)
}

// IsProven reports whether a value may leave this member. One that may lack a write is served here
// for a few more seconds, but another member would keep it.
func (s *Store) IsProven(key string, version uint64) bool {
	return s.Tenure.Proves(s.Name, version) && !s.isUnheardStandIn(key, version)
}

// MaySave is like MayHandOff, but for a snapshot, which includes a journal of concurrent writes. It
// needs no quorum, because a restore waits for the journals of all members.
func (s *Store) MaySave(ctx context.Context, key string, version uint64) bool {
	if !s.Tenure.MaySave(ctx, version) || s.Members.View().OffRing || !s.IsProven(key, version) {
		return false
	}
	return !s.KeyState.Prefixes.Hides(key, version) && !s.IsOutlived(key, version)
}

// LifeForPeek returns the Life to send with a visible value, even an expired one, in a Peek reply.
func (s *Store) LifeForPeek(v *Verdict) expiry.Life {
	if v.Entry.Kind == lru.Owned {
		return s.Expiry.LifeOf(&v.Entry)
	}
	// A copy does not record the value's stale windows, so the Life allows none.
	life := expiry.Life{Expires: v.TTL > 0, Fresh: v.TTL}
	life.Flags, life.Touched = keystate.FlagsOf(&v.Entry)
	return life
}

// A stray is an entry without a lease, on a node that is not a holder of its key on the current
// ring. The node owned the key earlier, or loaded it because the owner did not answer. It serves a
// stray only to callers that cannot reach the owner.
//
// While the store may have a stray, each hit must consult the ring, and other members must send
// their writes here: see tenure.Audience. So package handoff scans for strays until none is left.
// It keeps the strays that are backups: see tenure.Newcomers.

// Strays says which strays a store may have.
type Strays int32

// The values of Strays. Each includes those before it.
const (
	NoStrays    Strays = iota
	OnlyBackups        // only strays that their holders have already received
	AnyStrays
)

type strays struct {
	kind atomic.Int32 // a Strays; changes while mu is held

	mu    sync.Mutex // guards marks
	marks uint64     // counts the calls of MarkStrays
}

// Strays returns which strays the store may have.
func (s *Store) Strays() Strays { return Strays(s.strays.kind.Load()) }

// MayHaveStrays reports whether the store may have a stray.
func (s *Store) MayHaveStrays() bool { return s.strays.kind.Load() != 0 }

// MarkStrays records that strays may exist. Call it before storing one, and after each ring change.
func (s *Store) MarkStrays() {
	s.strays.mu.Lock()
	defer s.strays.mu.Unlock()
	s.strays.marks++
	s.strays.kind.Store(int32(AnyStrays))
	s.Recheck.Announce()
}

// CheckStrays calls the function find to scan for strays, unless there are none, and records its
// result unless MarkStrays was called meanwhile. It returns which strays the store may have.
func (s *Store) CheckStrays(find func() Strays) Strays {
	s.strays.mu.Lock()
	before, found := s.strays.marks, s.Strays()
	s.strays.mu.Unlock()
	if found != NoStrays {
		found = find()
	}
	s.strays.mu.Lock()
	defer s.strays.mu.Unlock()
	if s.strays.marks == before {
		s.strays.kind.Store(int32(found))
	}
	return s.Strays()
}

// NeedsBackup reports whether this node keeps a backup of the keys with hash.
func (s *Store) NeedsBackup(hash uint64) bool {
	return s.MayHaveStrays() && s.Tenure.Newcomers().NeedsBackup(s.Members.View(), hash, s.Replicas)
}

// IsElsewhere calls peers.View.IsElsewhere on the group's current view.
func (s *Store) IsElsewhere(hash uint64) bool { return s.Members.View().IsElsewhere(hash, s.Replicas) }

// InPlaceFor returns how long this node may serve a value that it loaded in place of the owner.
func (s *Store) InPlaceFor() time.Duration {
	_, inPlace := s.Members.View().Unleased(s.Expiry.Times().UnleasedTTL())
	return inPlace
}

// LingersFor returns how long this node keeps an entry after handing it off.
func (s *Store) LingersFor() time.Duration {
	handedOver, _ := s.Members.View().Unleased(s.Expiry.Times().UnleasedTTL())
	return handedOver
}

// IsOutlived reports whether a value that was loaded in place of the owner is too old to serve. An
// unresponsive owner may have accepted writes without notifying this node. A dead owner leaves the
// ring before InPlaceFor has elapsed, so a crash does not cause a second load of the value.
func (s *Store) IsOutlived(key string, version uint64) bool {
	if !s.MayHaveStrays() || !s.HasOrigin || hlc.IsWrite(version) {
		return false
	}
	hash, most := s.Space.Hash(key), s.InPlaceFor()
	owner := s.Members.View().Owner(hash)
	return !owner.IsSelf() && s.IsElsewhere(hash) && s.Clock.Since(version) > most && s.Tenure.Unheard(tenure.ID(owner.ID)) > most
}
