// Package visibility says which of the entries that a member holds may be served, and as what.
// Package lru keeps them, and packages keystate and order write them.
//
//	check.go   the verdict on one entry, which Gets, peers and watches all use
//	watch.go   how verdicts on many entries are remembered
//	hits.go    how hits are counted
//	store.go   what loads, peeks, handoffs and snapshots may take from the store
//	strays.go  entries of keys that other members hold
//	zones.go   the share of replicas in the store
//
// Eviction goes by the uses of entries, so one Get must be one use. Only the first lookup of a
// request reads. All later ones peek. Otherwise a key that was asked for once would look popular,
// and a scan would evict the hot set.
package visibility

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/internal/changes"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/recheck"
	"github.com/p2pcache/p2pcache/node/internal/redact"
	"github.com/p2pcache/p2pcache/node/internal/standing"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// Store is the lru.Cache of a group with the rules of visibility. Set the exported fields before
// the first use. The methods may be called concurrently.
type Store struct {
	*lru.Cache
	Started   time.Time // of the node
	Meter     *meter.Group
	Keys      *redact.Keys
	Name      string             // of the group
	Space     hashring.Namespace // hashes the group's keys
	Replicas  int
	HasOrigin bool
	Clock     *hlc.Clock
	Expiry    *expiry.Policy
	Standing  *standing.Node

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
	if s.Tenure.Trusts(0) || s.Standing.IsLongOffRing() {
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
	if !s.Tenure.MayHandOff(ctx, version, s.HasOrigin) || s.Standing.IsLongOffRing() || s.KeyState.Prefixes.Hides(key, version) {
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
