// Package visibility says which of the entries that a member holds may be served, and as what.
// Package lru keeps them, and packages keystate and order write them.
//
// Eviction goes by the uses of entries, so one Get must be one use. Only the first look of a
// request calls Get or Read of package lru. All later ones call Peek, as the methods here do.
// Otherwise a key that was asked for once would look popular, and a scan would evict the hot set.
package visibility

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/standing"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// Store is what a member holds of a cache group. Set the exported fields before the first use. The
// methods may be called concurrently.
type Store struct {
	*lru.Cache
	Name      string             // of the group
	Space     hashring.Namespace // hashes the group's keys
	Replicas  int
	HasOrigin bool
	Clock     *hlc.Clock
	Expiry    *expiry.Policy
	Standing  *standing.Node

	// Each of these may hide an entry.
	Tenure   *tenure.Node     // the member may have missed writes
	KeyState *keystate.Table  // its prefix was removed
	Members  *peers.Group     // it was loaded in place of its owner, long ago
	Near     *nearcache.Group // it is a copy without a lease

	// MissedWrite is when the member last learned that it has missed a write. The owner of that
	// time may still hold the value.
	MissedWrite task.Moment

	strays strays
}

// IsTrustedValue reports whether an entry is a value that this node owns and does not hide.
//
// If it also needs no refresh, it is returned as it is, without Answer. Most hits are of this kind.
// The two checks are apart so that both are inlined: a call makes such a hit 7 % slower.
func (s *Store) IsTrustedValue(e *lru.Entry) bool {
	return e.Kind == lru.Owned && !e.Absent && s.Tenure.Trusts(e.Version) && !s.KeyState.MayBeRemoved(e.Version) &&
		!s.MayHaveStrays()
}

// Lookup returns what the store has of a key, even if that is stale.
func (s *Store) Lookup(key string) (a keystate.Answer, ok bool) {
	e, ok := s.Peek(key)
	ok = ok && s.Answer(key, &e, &a)
	return a, ok
}

// Fresh is Lookup without stale values.
func (s *Store) Fresh(key string) (keystate.Answer, bool) {
	a, ok := s.Lookup(key)
	return a, ok && a.From != keystate.FromStale
}

// Answer turns an entry of the store into an answer. It returns false if the entry is
// hidden, has expired, or is a copy without a lease.
func (s *Store) Answer(key string, e *lru.Entry, a *keystate.Answer) bool {
	if nearcache.IsCopy(e) && !s.Near.IsCurrent(key, e) || s.IsHidden(key, e.Version) {
		return false
	}
	s.read(e, a)
	return !a.Expired
}

// read turns an entry of the store into an answer.
func (s *Store) read(e *lru.Entry, a *keystate.Answer) {
	a.Data, a.TTL, a.Absent, a.From, a.Version = e.Value, e.TTL, e.Absent, keystate.FromLocal, e.Version
	a.Flags, a.Touched = keystate.FlagsOf(e)
	a.Mark = uint64(expiry.MarkOf(e))
	switch {
	case nearcache.IsCopy(e):
		a.From, a.TTL = keystate.FromCopy, nearcache.LifeOf(e)
	case e.Kind == lru.Hot:
		a.From = keystate.FromCopy
	case !e.Absent && e.TTL > 0:
		s.Expiry.SetLife(e, a)
	}
}

// IsHidden reports whether an entry of the store may be older than a write.
func (s *Store) IsHidden(key string, version uint64) bool {
	return !s.Tenure.Trusts(version) || s.KeyState.IsRemoved(key, version) || s.IsOutlived(key, version)
}

// Has reports whether the store has something for a key, even if that is hidden.
func (s *Store) Has(key string) bool {
	_, ok := s.Peek(key)
	return ok
}

// AwaitLogs waits for up to patience if the store's entry for a key is hidden until the other
// members have sent their logs.
func (s *Store) AwaitLogs(ctx context.Context, key string, patience time.Duration) {
	if !s.Tenure.IsBehind() || !s.Has(key) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	s.Tenure.AwaitLogs(ctx)
}

// Previous returns the last value that a Loader has returned for a key, even if it has expired.
func (s *Store) Previous(key string) (data []byte, ok bool) {
	e, ok := s.Peek(key)
	return e.Value, ok && !e.Absent && e.Kind == lru.Owned && !hlc.IsWrite(e.Version) && !s.IsHidden(key, e.Version)
}

// InsteadOfError returns the expired value of a key, if that may be served now that a load has
// failed. failed is what the Loader has set for that load.
func (s *Store) InsteadOfError(key string, failed expiry.Mark) (a keystate.Answer, ok bool) {
	e, held := s.Peek(key)
	if !held || !s.Expiry.MayReplaceError(&e, failed) || s.IsHidden(key, e.Version) {
		return a, false
	}
	s.read(&e, &a)
	a.Expired = false
	return a, true
}

// MayHandOver reports whether an entry that was read from the store a while ago may be given to
// others. It must still be there: a log may have removed it since.
func (s *Store) MayHandOver(ctx context.Context, key string, version uint64) bool {
	if !s.Tenure.MayHandOver(ctx, version) || s.Standing.IsLongOffRing() || s.KeyState.IsRemoved(key, version) {
		return false
	}
	held, ok := s.Peek(key)
	return ok && held.Version == version
}

// MaySave is MayHandOver for a snapshot, which has the log of the writes that come meanwhile.
func (s *Store) MaySave(ctx context.Context, key string, version uint64) bool {
	return s.Tenure.MayHandOver(ctx, version) && !s.Standing.IsLongOffRing() && !s.IsHidden(key, version)
}

// ForPeek returns the Life with which a member that peeks may get an entry, even a stale one. It
// returns false if the entry is absent or hidden, or a copy without a lease.
func (s *Store) ForPeek(key string, e *lru.Entry, a *keystate.Answer) (expiry.Life, bool) {
	if !s.Answer(key, e, a) && !a.Expired || a.Absent {
		return expiry.Life{}, false
	}
	if e.Kind == lru.Owned {
		return s.Expiry.LifeOf(e), true
	}
	// A copy does not tell whether its origin allows to serve it stale.
	return expiry.Life{Expires: a.TTL > 0, Fresh: a.TTL, Flags: a.Flags, Touched: a.Touched}, true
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

// IsElsewhere is that of the group's present view.
func (s *Store) IsElsewhere(hash uint64) bool { return s.Members.View().IsElsewhere(hash, s.Replicas) }

// IsStray reports whether the store's entry of a key is a stray. If the cluster lends nothing, each
// write reaches each member, and no entry is.
func (s *Store) IsStray(key string, e *lru.Entry) bool {
	return s.MayHaveStrays() && !nearcache.IsCopy(e) && s.IsElsewhere(s.Space.Hash(key))
}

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
	return owner != nil && s.IsElsewhere(hash) && s.Clock.Since(version) > most && s.Tenure.Unheard(tenure.ID(owner.ID)) > most
}
