// Package peek finds a key that a member should hold, before the origin is asked. The member looks
// in its store, and then peeks: it asks the peers that have held the key. Peers answer a peek from
// their store alone.
//
//	find.go  where to look, and when to look again
//	peek.go  whom to ask, and whether that is worthwhile
package peek

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/store"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// Finder finds the keys of one cache group. Set the exported fields before the first use. The
// methods may be called concurrently.
type Finder struct {
	Name      string
	Replicas  int
	HasOrigin bool
	Made      time.Time // when the group was made

	Store   *store.Store
	Members *peers.Group
	Tenure  *tenure.Group

	AwaitSnapshot func(ctx context.Context, key string) // see snapshot.Group.Await
	ExpectStray   func(hash uint64)                     // see handoff.Manager.ExpectStray
	Learned       func() time.Time                      // when the member last learned that it has missed a write
	OriginAnswers func() bool                           // see origin.Origin.Answers
	HandoffTime   func() time.Duration                  // how long other members may need to hand over their entries

	budget     budget
	lostMember atomic.Pointer[time.Time] // when a member last left the ring
}

// RingChanged must be called after each change of the group's ring. lost says that a member is no
// longer on it.
func (f *Finder) RingChanged(lost bool) {
	if f.budget.misses.Store(0); lost {
		f.lostMember.Store(new(time.Now()))
	}
}

// LostMemberAt returns when a member last left the group's ring, or zero.
func (f *Finder) LostMemberAt() time.Time {
	if at := f.lostMember.Load(); at != nil {
		return *at
	}
	return time.Time{}
}

// Find looks for a key in the store and at holders. If the key is missing, its copies must not be
// served any more either, so Find revokes them.
func (f *Finder) Find(ctx context.Context, hash uint64, key string, kind lru.Kind, holders []*peers.Peer) (flight.Outcome, bool) {
	f.AwaitSnapshot(ctx, key)
	if v := f.Members.View(); v.Holds(hash, f.Replicas) {
		f.Tenure.AwaitTakeover(ctx, v.Serial, hash)
	}
	f.ExpectStray(hash)
	out, ok := f.search(ctx, hash, key, kind, holders)
	if !ok {
		f.Store.Loans.RevokeIfLent(ctx, key) // if ctx has ended, the caller fails
	}
	if !ok && !f.HasOrigin { // no load follows that could use a stale value
		out.Answer, ok = f.Store.Lookup(key)
	}
	return out, ok
}

// maxSearches is how often a key is looked for in vain because writes keep overtaking the replies.
const maxSearches = 8

// search is Find without the waits for other members. It starts over if members have turned out to
// lack the group: others hold the key then. Without an origin, it also does if the key was written
// meanwhile. What peers held before the write is rejected then, but the key is not absent.
func (f *Finder) search(ctx context.Context, hash uint64, key string, kind lru.Kind, holders []*peers.Peer) (flight.Outcome, bool) {
	for searches := 0; searches < maxSearches; {
		f.Store.AwaitLogs(ctx, key, f.logPatience(hash))
		v, minVersion := f.Members.View(), f.Store.Flights.MinVersion(hash, key)
		if a, ok := f.Store.Fresh(key); ok {
			return flight.Outcome{Answer: a}, true
		}
		if out, ok := f.peekAt(ctx, hash, key, kind, holders); ok {
			return out, true
		}
		if now := f.Members.View(); now.Term() != v.Term() && slices.ContainsFunc(holders, now.Lacks) {
			holders = f.HoldersElsewhere(now, hash)
			continue
		}
		// The key may be at a member that only seems to be dead, because its gossip is lost.
		if !f.HasOrigin && (f.isWarming(v) || len(v.RecentlyFailed()) > 0) {
			if a, ok := f.peekWidely(ctx, hash, key); ok {
				return flight.Outcome{Answer: a}, true
			}
		}
		// A peer may have handed the key over to this node, and dropped it, before it was asked.
		if a, ok := f.Store.Fresh(key); ok {
			return flight.Outcome{Answer: a}, true
		}
		// A member that was told of a write cannot tell whether that was a Set or a Remove.
		if f.HasOrigin || f.Store.Flights.MinVersion(hash, key) == minVersion {
			break
		}
		searches++
	}
	return flight.Outcome{}, false
}

// logPatience returns how long a load waits for the logs of other members. With an origin, it keeps
// time for the Loader. A load in place of the owner has none to spare: its caller has waited for
// the owner already.
func (f *Finder) logPatience(hash uint64) time.Duration {
	switch {
	case !f.HasOrigin:
		return expiry.MaxLife
	case f.Members.View().Owns(hash):
		return f.Store.Expiry.Times().LoadTimeout / 3
	}
	return 0
}

// Newest returns the newest of what the members hold of a key that this node owns. It returns false
// if the key is missing.
func (f *Finder) Newest(ctx context.Context, hash uint64, key string) (order.Item, bool) {
	out, ok := f.Find(ctx, hash, key, lru.Owned, nil)
	a := out.Answer
	ok = ok && a.From != flight.FromStale
	// The key may still be on its way from the previous owner. In a cluster that lends nothing,
	// this node may have what is left after it had handed the key over itself. That expires soon,
	// and the update must not shorten the life of the key to that.
	v := f.Members.View()
	mayBeLeftOver := ok && !a.Absent && a.TTL > 0 && a.TTL <= f.Store.Expiry.Times().UnleasedTTL() && !v.Lends()
	if f.isWarming(v) && (!ok || mayBeLeftOver) {
		peeking, cancel := context.WithTimeout(ctx, lonePeekTimeout)
		defer cancel()
		for _, p := range f.worthAsking(v, hash, v.PreviousOwners(hash)) {
			if other, held := f.peekFresh(peeking, hash, key, p); held && (!ok || replaces(&other, &a)) {
				a, ok = other, true
			}
		}
		if !ok && !f.HasOrigin {
			a, ok = f.peekWidely(ctx, hash, key)
		}
	}
	item := order.Item{Data: a.Data, Flags: a.Flags, TTL: a.TTL, Version: a.Version, Touched: a.Touched}
	return item, ok && !a.Absent && a.Version >= f.Store.Flights.MinVersion(hash, key)
}

// replaces reports whether an answer is newer than another one, or the same with a longer life.
func replaces(a, other *flight.Answer) bool {
	if a.Version != other.Version {
		return a.Version > other.Version
	}
	return other.TTL != 0 && (a.TTL == 0 || a.TTL > other.TTL)
}
