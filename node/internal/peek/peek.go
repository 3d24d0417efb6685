package peek

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// HoldersElsewhere returns the peers that may hold the keys with hash, for a peer that asks this
// node for one. If another node owns them, the rings differ, and that node is asked. This node
// never forwards a request, so it only peeks there. Otherwise they are the previous owners.
func (f *Finder) HoldersElsewhere(v *peers.View, hash uint64) []*peers.Peer {
	if owner := v.Owner(hash); owner != nil {
		return []*peers.Peer{owner}
	}
	return f.PreviousOwners(v, hash)
}

// PreviousOwners returns the peers that may hold the keys with hash from before the last changes of
// the ring. It returns none if their entries should have arrived here by now. It also returns none
// after many peeks in vain, if a peek would only save a load.
func (f *Finder) PreviousOwners(v *peers.View, hash uint64) []*peers.Peer {
	if !f.isWarming(v) || f.onlySavesLoads() && !f.budget.worthwhile() {
		return nil
	}
	return f.worthAsking(v, hash, v.PreviousOwners(hash))
}

// onlySavesLoads reports whether a Get can do without what peers hold. It cannot if the origin may
// be down. A group with stale times must also get through the first load that fails.
func (f *Finder) onlySavesLoads() bool {
	t := f.Store.Expiry.Times()
	return f.HasOrigin && t.StaleFor == 0 && t.StaleIfError == 0 && f.OriginAnswers()
}

// worthAsking removes those from some members that cannot have an entry of the keys with hash. So
// a member that is stopped delays no miss of a key that it does not hold.
//
// An owner knows who may have one, because it tells them of its writes. But a member that leaves
// may give its entries to any other one, which says so only later.
func (f *Finder) worthAsking(v *peers.View, hash uint64, members []*peers.Peer) []*peers.Peer {
	if !v.Lends() || len(v.Leaving())+len(v.Unreached) > 0 || time.Since(f.LostMemberAt()) < peers.WarmFor ||
		!f.Store.Loans.ActsAsOwner(hash) {
		return members
	}
	holders := v.Holders(hash, f.Replicas)
	return slices.DeleteFunc(members, func(p *peers.Peer) bool {
		return !slices.Contains(holders, p) && !f.Store.Tenure.MayHaveStrays(tenure.ID(p.ID))
	})
}

// isWarming reports whether entries of the group may still be on their way to this node. That is so
// for some time after the ring has changed, the group was made, or this node has missed writes. It
// lasts longer if members with as much room as this one may have much to hand over.
//
// Without an origin, it also lasts while this node hides values, because its replicas have them.
func (f *Finder) isWarming(v *peers.View) bool {
	until, learned := v.WarmUntil(), f.Learned()
	if until.IsZero() && learned.IsZero() {
		return false
	}
	since := slices.MaxFunc([]time.Time{until.Add(-peers.WarmFor), f.Made, learned}, time.Time.Compare)
	hides := !f.HasOrigin && !f.Store.Tenure.Trusts(0)
	return f.Store.Tenure.IsBehind() || hides || time.Since(since) < peers.WarmFor+f.HandoffTime()
}

// found is what a peer holds of a key. If it is stale, the answer has no TTL.
type found struct {
	flight.Answer
	life expiry.Life
}

// outcome returns the outcome of a load that has found a fresh value.
func (f *Finder) outcome(held *found, kind lru.Kind) flight.Outcome {
	out := f.Store.Expiry.Outcome(held.Answer, kind)
	if kind == lru.Owned {
		out.Keep.Version = held.Version
		f.Store.Expiry.Apply(held.life, out.Keep)
	}
	return out
}

// peekAt asks peers, one after the other, for a fresh value of a key. If the key is to be owned
// here, it stores the stale values that it finds. So the load that follows may revalidate them, or
// answer with them if it fails.
func (f *Finder) peekAt(ctx context.Context, hash uint64, key string, kind lru.Kind, holders []*peers.Peer) (flight.Outcome, bool) {
	if len(holders) == 0 {
		return flight.Outcome{}, false
	}
	ctx, cancel := context.WithTimeout(ctx, f.peekTimeout())
	defer cancel()
	minVersion, some := f.Store.Flights.MinVersion(hash, key), false
	defer func() { f.budget.note(some) }()
	for _, p := range holders {
		held, ok := f.peek(ctx, hash, key, p)
		if some = some || ok; !ok {
			continue
		}
		if !held.life.IsStale() {
			return f.outcome(&held, kind), true
		}
		if e := (lru.Entry{Value: held.Data, Version: held.Version}); kind == lru.Owned && f.Store.Expiry.Apply(held.life, &e) {
			f.Store.Flights.PutFound(hash, key, minVersion, e)
		}
	}
	return flight.Outcome{}, false
}

// peekFresh is peek without stale values.
func (f *Finder) peekFresh(ctx context.Context, hash uint64, key string, p *peers.Peer) (flight.Answer, bool) {
	held, ok := f.peek(ctx, hash, key, p)
	return held.Answer, ok && !held.life.IsStale()
}

// peek asks one peer for what it holds of a key. It returns false if that is nothing, or older than
// a write.
func (f *Finder) peek(ctx context.Context, hash uint64, key string, p *peers.Peer) (found, bool) {
	// A member that has just come back does not know yet which of its values are old.
	if v := f.Members.View(); !v.Static && v.IsOnRing(p) && f.Store.Tenure.IsLeftOut(tenure.ID(p.ID)) {
		return found{}, false
	}
	resp, err := f.askHeld(ctx, key, p)
	if err != nil || resp.Code != transport.OK || !f.Store.Flights.Accepts(hash, key, resp.Version) || f.Store.Flights.Lagged(hash, key, resp.Version) {
		return found{}, false
	}
	// A reply with a Life may be stale, so its TTL never counts.
	sent := expiry.Sent{TTL: resp.TTL, Flags: resp.Flags, Touched: resp.Touched, Life: resp.Life, Stale: resp.Life != ""}
	life, ok := f.Store.Expiry.Receive(sent, resp.Version)
	return found{flight.Answer{
		Data: flight.Share(resp.Value), TTL: max(life.Fresh, 0), From: flight.FromPeer,
		Flags: life.Flags, Touched: life.Touched, Version: resp.Version,
	}, life}, ok
}

// peekWidely asks all peers at once that may hold a key of a group without an origin, and returns
// the newest value. Members that failed lately are asked too: if only gossip fails, the owner may
// be among them.
func (f *Finder) peekWidely(ctx context.Context, hash uint64, key string) (newest flight.Answer, found bool) {
	v := f.Members.View()
	members := peers.Without(append(v.First(hash, peers.MaxPreviousOwners+1), v.Leaving()...), []*peers.Peer{nil})
	members = f.worthAsking(v, hash, members)
	present := len(members)
	for _, p := range v.RecentlyFailed() {
		if v.MayHold(hash, p, f.Replicas) || f.Store.Tenure.MayHaveStrays(tenure.ID(p.ID)) {
			members = append(members, p.Peer)
		}
	}
	var mu sync.Mutex // guards the results
	task.Each(len(members), func(i int) {
		timeout := lonePeekTimeout
		if i >= present {
			timeout = peers.NotifyTimeout
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		a, ok := f.peekFresh(ctx, hash, key, members[i])
		mu.Lock()
		defer mu.Unlock()
		if ok && (!found || replaces(&a, &newest)) {
			newest, found = a, true
		}
	})
	return newest, found
}

// askHeld asks a peer for what it holds of a key, and returns the reply as it is. Without an
// origin, even a peer that is slow to answer is asked: nobody else may have the key.
func (f *Finder) askHeld(ctx context.Context, key string, p *peers.Peer) (transport.Response, error) {
	r := peers.HeldRequest(f.Name, key, transport.MaxValueBytes)
	if r.Stale = true; !f.HasOrigin {
		return p.AskAnyway(ctx, r)
	}
	return p.Ask(ctx, r)
}

const (
	// peekTimeout bounds the peeks of one load. They are only worth it if they are faster than the
	// origin.
	peekTimeout = 250 * time.Millisecond

	// lonePeekTimeout is the same for groups without an origin. It is so long that only a peer that
	// is paused or dead is passed over, and not a busy one.
	lonePeekTimeout = 3 * time.Second
)

// peekTimeout returns how long peers may take to say what they hold. Without an origin, a key would
// be taken for absent if a busy peer that holds it is not waited for.
func (f *Finder) peekTimeout() time.Duration {
	if !f.HasOrigin {
		return lonePeekTimeout
	}
	return peekTimeout
}

const (
	// After maxPeekMisses loads in a row that peeked in vain, only one load in peekEvery still
	// peeks.
	maxPeekMisses = 64
	peekEvery     = 16
)

// budget decides whether a load should peek. That is not worth it if most keys that are asked
// for were never held by anyone.
type budget struct{ misses atomic.Int64 }

// worthwhile reports whether the next load should peek.
func (p *budget) worthwhile() bool {
	return p.misses.Load() < maxPeekMisses || rand.N(peekEvery) == 0
}

// note counts a load that has peeked.
func (p *budget) note(found bool) {
	switch {
	case !found:
		p.misses.Add(1)
	case p.misses.Load() != 0:
		p.misses.Store(0)
	}
}
