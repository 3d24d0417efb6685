// Package visibility says which of the entries that a member holds may be served, and as what.
// Package lru keeps them, and packages keystate and order write them.
//
//	store.go   the verdict on one entry, and what loads, peeks, handoffs and snapshots may take
//	watch.go   how verdicts on many entries are remembered
//	zones.go   the share of replicas in the store
//
// Eviction goes by the uses of entries, so one Get must be one use. Only the first lookup of a
// request reads. All later ones peek. Otherwise a key that was asked for once would look popular,
// and a scan would evict the hot set.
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
	*lru.Cache
	Started     time.Time // of the node
	Meter       *meter.Group
	Keys        *redact.Keys
	Name        string             // of the group
	Space       hashring.Namespace // hashes the group's keys
	Replicas    int
	HasOrigin   bool
	Clock       *hlc.Clock
	Expiry      *expiry.Policy
	MemberState *memberstate.Node

	// Each of these may hide an entry.
	Tenure   *tenure.Node     // the member may have missed writes, or has no quorum
	KeyState *keystate.Table  // its prefix was removed
	Members  *peers.Group     // it was loaded in place of its owner, long ago
	Near     *nearcache.Group // it is a copy without a lease

	// Recheck is where these announce that they may hide more entries than before.
	Recheck recheck.Signal

	// MissedWrite is when the member last learned that it has missed a write. The owner of that
	// time may still hold the value.
	MissedWrite task.Moment

	strays  strays
	changes *changes.Table // nil unless watches are enabled
}

// Verdict says whether an entry may be served, as what, and for how long that holds. It ends sooner
// only if the entry changes, or with an announcement on Store.Recheck.
type Verdict struct {
	Entry lru.Entry // as it was read

	// The other fields are undefined unless the entry is visible.
	Visible bool // it is no older than any write that has returned
	Stage   expiry.Stage
	From    keystate.Source
	Stray   bool          // it is only for callers that cannot reach the key's owner: see Strays
	TTL     time.Duration // what is left of the life of the value; 0: it does not expire

	// A fresh entry that is no stray stays so for at least Lasts, and while its Loan has a lease.
	Lasts time.Duration
	Loan  *nearcache.Loan // nil unless the entry is a copy
}

// check is the one definition of whether an entry may be served. It fills in the verdict on
// v.Entry, and reports whether the entry is visible and has not expired.
//
// Add any new reason to hide an entry here. If it can arise while the entry is stored, it must
// shorten Lasts or call Recheck.Announce. If it can end, Recheck.Reveal must be called first.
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

// ReadChecked looks a key up and fills in the verdict on its entry. It reports whether there is one
// that is visible and has not expired. The lookup counts as a use of the entry.
func (s *Store) ReadChecked(key string, v *Verdict) bool {
	revealed := s.Recheck.Revealed()
	if !s.Read(key, &v.Entry) {
		v.Visible = false
		return false
	}
	ok := s.check(key, v)
	if s.Recheck.Revealed() != revealed {
		return s.PeekChecked(key, v)
	}
	return ok
}

// PeekChecked is ReadChecked without a use.
func (s *Store) PeekChecked(key string, v *Verdict) bool {
	for {
		revealed := s.Recheck.Revealed()
		v.Entry, v.Visible = s.Peek(key)
		ok := v.Visible && s.check(key, v)
		if s.Recheck.Revealed() == revealed {
			return ok
		}
	}
}

// ReadManyChecked is ReadChecked for many keys, and calls each with the result for each. It judges
// expiry by the time of the call.
func (s *Store) ReadManyChecked(keys []string, v *Verdict, each func(i int, ok bool)) {
	revealed := s.Recheck.Revealed()
	s.ReadManyAt(time.Now(), keys, &v.Entry, func(i int, held bool) {
		v.Visible = false
		ok := held && s.check(keys[i], v)
		if v.Visible && s.Recheck.Revealed() != revealed {
			ok = s.PeekChecked(keys[i], v)
		}
		each(i, ok)
	})
}

// IsPlainHit reports whether a visible entry is a value that any caller may get without more ado.
func (v *Verdict) IsPlainHit() bool { return v.Stage == expiry.Fresh && !v.Stray && !v.Entry.Absent }

// Answer fills in the answer that a visible entry gives.
func (v *Verdict) Answer(a *keystate.Answer) {
	e := &v.Entry
	a.Data, a.TTL, a.Absent, a.From, a.Version = e.Value, v.TTL, e.Absent, v.From, e.Version
	a.Flags, a.Touched = keystate.FlagsOf(e)
	a.Mark, a.Due = uint64(expiry.MarkOf(e)), v.Stage == expiry.Due
}

// SampleHit looks a key up again, for a hit that the Meter has sampled. If the entry is a copy, its
// owner will hear of the hit.
func (s *Store) SampleHit(key string) {
	if e, _ := s.Peek(key); nearcache.IsCopy(&e) {
		s.Near.ReportHit(nearcache.Tag(e.Tag), key)
	}
}

// Lookup returns what the store may serve of a key, even if that is stale or a stray.
func (s *Store) Lookup(key string) (a keystate.Answer, ok bool) {
	var v Verdict
	if !s.PeekChecked(key, &v) {
		return a, false
	}
	v.Answer(&a)
	return a, true
}

// Fresh is Lookup without stale values.
func (s *Store) Fresh(key string) (keystate.Answer, bool) {
	a, ok := s.Lookup(key)
	return a, ok && a.From != keystate.FromStale
}

// IsHidden reports whether a value that was read a while ago may be older than a write.
func (s *Store) IsHidden(key string, version uint64) bool {
	return !s.Tenure.Trusts(version) || s.KeyState.Prefixes.Hides(key, version) || s.IsOutlived(key, version)
}

// Has reports whether the store has something for a key, even if that is hidden.
func (s *Store) Has(key string) bool {
	_, ok := s.Peek(key)
	return ok
}

// Withholds reports whether the store has a value of its own for a key, which is hidden because the
// member may have missed a write. A member that is off the ring for long will never serve it.
func (s *Store) Withholds(key string) bool {
	if s.Tenure.Trusts(0) || s.MemberState.IsLongOffRing() {
		return false
	}
	e, ok := s.Peek(key)
	if !ok || e.Absent || nearcache.IsCopy(&e) {
		return false
	}
	return !s.Tenure.Trusts(e.Version) && !s.KeyState.Prefixes.Hides(key, e.Version)
}

// AwaitJournals waits for up to patience if the store's entry for a key is hidden until the
// other members have sent their journals.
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

// InsteadOfError returns the expired value of a key, if that may be served now that a load has
// failed. failed is what the Loader has set for that load.
func (s *Store) InsteadOfError(key string, failed expiry.Mark) (a keystate.Answer, ok bool) {
	var v Verdict
	s.PeekChecked(key, &v)
	if !v.Visible || !s.Expiry.MayReplaceError(&v.Entry, failed) {
		return a, false
	}
	v.Answer(&a)
	return a, true
}

// MayHandOff reports whether an entry that was read from the store a while ago may be given to
// others. It must still be there: a log may have removed it since.
func (s *Store) MayHandOff(ctx context.Context, key string, version uint64) bool {
	if !s.Tenure.MayHandOff(ctx, version, s.HasOrigin) || s.MemberState.IsLongOffRing() || s.KeyState.Prefixes.Hides(key, version) {
		return false
	}
	held, ok := s.Peek(key)
	return ok && held.Version == version
}

// MaySave is MayHandOff for a snapshot, which has the journal of the writes that come meanwhile.
// It needs no quorum, because a restore waits for the journals of all members.
func (s *Store) MaySave(ctx context.Context, key string, version uint64) bool {
	if !s.Tenure.MaySave(ctx, version) || s.Members.View().OffRing {
		return false
	}
	return !s.KeyState.Prefixes.Hides(key, version) && !s.IsOutlived(key, version)
}

// LifeForPeek returns the Life with which a member that peeks may get a visible value, even an
// expired one.
func (s *Store) LifeForPeek(v *Verdict) expiry.Life {
	if v.Entry.Kind == lru.Owned {
		return s.Expiry.LifeOf(&v.Entry)
	}
	// A copy does not tell whether its origin allows to serve it stale.
	life := expiry.Life{Expires: v.TTL > 0, Fresh: v.TTL}
	life.Flags, life.Touched = keystate.FlagsOf(&v.Entry)
	return life
}

// A stray is an entry of a key that this node does not hold by its ring, and has no lease for. The
// node has owned the key before, or has loaded it because the owner did not answer. It serves a
// stray only to callers that cannot reach the owner.
//
// As long as there may be one, each hit must look at the ring, and other members must send their
// writes here: see tenure.Audience. So package handoff looks for them until the last one is
// gone. It keeps those that are backups: see tenure.Newcomers.

// Strays says which strays a store may have.
type Strays int32

// The values of Strays. Each includes those before it.
const (
	NoStrays    Strays = iota
	OnlyBackups        // their holders have got them
	AnyStrays
)

// strays says whether a group may have strays.
type strays struct {
	kind atomic.Int32 // a Strays; changes while mu is held

	mu    sync.Mutex // guards marks
	marks uint64     // counts the calls of MarkStrays
}

// Strays returns which strays the store may have.
func (s *Store) Strays() Strays { return Strays(s.strays.kind.Load()) }

// MayHaveStrays reports whether the store may have a stray.
func (s *Store) MayHaveStrays() bool { return s.strays.kind.Load() != 0 }

// MarkStrays must be called before the store has a stray, and after each change of the ring.
func (s *Store) MarkStrays() {
	s.strays.mu.Lock()
	defer s.strays.mu.Unlock()
	s.strays.marks++
	s.strays.kind.Store(int32(AnyStrays))
	s.Recheck.Announce()
}

// CheckStrays calls find, and notes the result unless strays were marked meanwhile. It returns
// which strays there may be.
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

// InPlaceFor returns for how long a value may be served that was loaded in place of its owner.
func (s *Store) InPlaceFor() time.Duration {
	_, inPlace := s.Members.View().Unleased(s.Expiry.Times().UnleasedTTL())
	return inPlace
}

// LingersFor returns how long an entry lives here after it was handed over.
func (s *Store) LingersFor() time.Duration {
	handedOver, _ := s.Members.View().Unleased(s.Expiry.Times().UnleasedTTL())
	return handedOver
}

// IsOutlived reports whether a value that was loaded in place of the owner is too old. The owner
// has not answered, so it may have taken writes without telling this node. If it is dead, it leaves
// the ring before the time is over, and the value is not loaded again.
func (s *Store) IsOutlived(key string, version uint64) bool {
	if !s.MayHaveStrays() || !s.HasOrigin || hlc.IsWrite(version) {
		return false
	}
	hash, most := s.Space.Hash(key), s.InPlaceFor()
	owner := s.Members.View().Owner(hash)
	return !owner.IsSelf() && s.IsElsewhere(hash) && s.Clock.Since(version) > most && s.Tenure.Unheard(tenure.ID(owner.ID)) > most
}
