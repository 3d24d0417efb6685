// Package store says which of the entries that a member holds may be served, and as what. Package
// lru keeps them, and packages flight and order write them.
//
// Eviction goes by the uses of entries, so one Get must be one use. Only the first look of a
// request calls Get or Read of package lru. All later ones call Peek, as the methods here do.
// Otherwise a key that was asked for once would look popular, and a scan would evict the hot set.
package store

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/copies"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// Store is what a member holds of a cache group. Set the fields before the first use. The methods
// may be called concurrently.
type Store struct {
	*lru.Cache
	Expiry *expiry.Policy

	// Each of these may hide an entry.
	Tenure  *tenure.Node   // the member may have missed writes
	Flights *flight.Table  // its prefix was removed
	Handoff *handoff.Group // it was loaded in place of its owner, long ago
	Loans   *copies.Group  // it is a copy without a lease

	// IsLongOffRing reports whether the member must hand over nothing any more.
	IsLongOffRing func() bool
}

// IsTrustedValue reports whether an entry is a value that this node owns and does not hide.
//
// If it also needs no refresh, it is returned as it is, without Answer. Most hits are of this kind.
// The two checks are apart so that both are inlined: a call makes such a hit 7 % slower.
func (s *Store) IsTrustedValue(e *lru.Entry) bool {
	return e.Kind == lru.Owned && !e.Absent && s.Tenure.Trusts(e.Version) && !s.Flights.MayBeRemoved(e.Version) &&
		!s.Handoff.MayHaveStrays()
}

// Lookup returns what the store has of a key, even if that is stale.
func (s *Store) Lookup(key string) (a flight.Answer, ok bool) {
	e, ok := s.Peek(key)
	ok = ok && s.Answer(key, &e, &a)
	return a, ok
}

// Fresh is Lookup without stale values.
func (s *Store) Fresh(key string) (flight.Answer, bool) {
	a, ok := s.Lookup(key)
	return a, ok && a.From != flight.FromStale
}

// Answer turns an entry of the store into an answer. It returns false if the entry is
// hidden, has expired, or is a copy without a lease.
func (s *Store) Answer(key string, e *lru.Entry, a *flight.Answer) bool {
	if copies.IsCopy(e) && !s.Loans.IsCurrent(key, e) || s.IsHidden(key, e.Version) {
		return false
	}
	s.read(e, a)
	return !a.Expired
}

// read turns an entry of the store into an answer.
func (s *Store) read(e *lru.Entry, a *flight.Answer) {
	a.Data, a.TTL, a.Absent, a.From, a.Version = e.Value, e.TTL, e.Absent, flight.FromLocal, e.Version
	a.Flags, a.Touched = flight.FlagsOf(e)
	a.Mark = uint64(expiry.MarkOf(e))
	switch {
	case copies.IsCopy(e):
		a.From, a.TTL = flight.FromHot, copies.LifeOf(e)
	case e.Kind == lru.Hot:
		a.From = flight.FromHot
	case !e.Absent && e.TTL > 0:
		s.Expiry.SetLife(e, a)
	}
}

// IsHidden reports whether an entry of the store may be older than a write.
func (s *Store) IsHidden(key string, version uint64) bool {
	return !s.Tenure.Trusts(version) || s.Flights.IsRemoved(key, version) || s.Handoff.IsOutlived(key, version)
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
func (s *Store) InsteadOfError(key string, failed expiry.Mark) (a flight.Answer, ok bool) {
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
	if !s.Tenure.MayHandOver(ctx, version) || s.IsLongOffRing() || s.Flights.IsRemoved(key, version) {
		return false
	}
	held, ok := s.Peek(key)
	return ok && held.Version == version
}

// MaySave is MayHandOver for a snapshot, which has the log of the writes that come meanwhile.
func (s *Store) MaySave(ctx context.Context, key string, version uint64) bool {
	return s.Tenure.MayHandOver(ctx, version) && !s.IsLongOffRing() && !s.IsHidden(key, version)
}

// ForPeek returns the Life with which a member that peeks may get an entry, even a stale one. It
// returns false if the entry is absent or hidden, or a copy without a lease.
func (s *Store) ForPeek(key string, e *lru.Entry, a *flight.Answer) (expiry.Life, bool) {
	if !s.Answer(key, e, a) && !a.Expired || a.Absent {
		return expiry.Life{}, false
	}
	if e.Kind == lru.Owned {
		return s.Expiry.LifeOf(e), true
	}
	// A copy does not tell whether its origin allows to serve it stale.
	return expiry.Life{Expires: a.TTL > 0, Fresh: a.TTL, Flags: a.Flags, Touched: a.Touched}, true
}
