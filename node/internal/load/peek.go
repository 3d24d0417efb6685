package load

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// RingChanged must be called after each change of the group's ring. The parameter lost is true if a
// member has left the ring.
func (r *Runner) RingChanged(lost bool) {
	r.peekBudget.misses.Store(0)
	if lost {
		r.LostMember.Note()
	}
}

// HoldersElsewhere returns the peers to peek at when a peer requests a key with hash from this
// node. If v names another owner, the two rings differ, and the result is that owner. The Get is
// not forwarded, because two members that forward Gets could deadlock. If this node is the owner,
// the result is PreviousOwners.
func (r *Runner) HoldersElsewhere(v *peers.View, hash uint64) []*peers.Peer {
	if owner := v.Owner(hash); !owner.IsSelf() {
		return []*peers.Peer{owner}
	}
	return r.PreviousOwners(v, hash)
}

// PreviousOwners returns the peers that may hold the keys with hash from before the last changes of
// the ring. It returns none if their entries should have arrived here by now. It also returns none
// after many unsuccessful peeks, if a peek would only save a load.
func (r *Runner) PreviousOwners(v *peers.View, hash uint64) []*peers.Peer {
	if !r.isWarming(v) || (r.onlySavesLoads() && !r.peekBudget.worthwhile()) {
		return nil
	}
	return r.worthAsking(v, hash, v.PreviousOwners(hash))
}

// onlySavesLoads reports whether a peek would merely save a load. That is false if the origin may
// be down, or if the group serves stale values, which it needs as soon as the first load fails.
func (r *Runner) onlySavesLoads() bool {
	t := r.Store.Expiry.Times()
	return r.Store.HasOrigin && t.StaleFor == 0 && t.StaleIfError == 0 && r.Origin.Answers()
}

// worthAsking filters out the members that cannot have an entry for the keys with hash. So a paused
// member does not delay the misses of keys that it does not hold.
//
// An acting owner knows who may have an entry, because it propagates writes to those members. But a
// leaving member may hand off entries to any member, and the recipient announces them only later.
func (r *Runner) worthAsking(v *peers.View, hash uint64, members []*peers.Peer) []*peers.Peer {
	if r.mayBeAnywhere(v) || !r.Store.Near.ActsAsOwner(hash) {
		return members
	}
	holders := v.Holders(hash, r.Store.Replicas)
	audience := r.Store.Tenure.Audience()
	return slices.DeleteFunc(members, func(p *peers.Peer) bool {
		if slices.Contains(holders, p) {
			return false
		}
		return !r.Store.Tenure.MayHaveStrays(tenure.ID(p.ID)) || audience.RulesOut(p.Name, hash, v.MostReplicas(r.Store.Replicas))
	})
}

// mayBeAnywhere reports whether members may have entries that they have not announced.
func (r *Runner) mayBeAnywhere(v *peers.View) bool {
	return len(v.Leaving())+len(v.Unreached) > 0 || r.LostMember.IsWithin(peers.WarmFor)
}

// isWarming reports whether entries of the group may still be in transit to this node. That holds
// for peers.WarmFor after the ring changed, the group was created, or this node missed writes, plus
// the time that the handoff of a full store of this size may take.
//
// Without an origin, it also holds while this node hides values, because replicas have them.
func (r *Runner) isWarming(v *peers.View) bool {
	until := v.WarmUntil()
	learned := r.Store.MissedWrite.Time()
	if until.IsZero() && learned.IsZero() {
		return false
	}
	since := slices.MaxFunc([]time.Time{until.Add(-peers.WarmFor), r.Made, learned}, time.Time.Compare)
	hides := !r.Store.HasOrigin && !r.Store.Tenure.Trusts(0)
	return r.Store.Tenure.IsBehind() || hides || r.isRecent(since)
}

// Newest returns the newest value that any member has for a key that this node owns. found is false
// if there is none. unknown is a *message.UnreachableError if the key may exist nevertheless.
func (r *Runner) Newest(ctx context.Context, hash uint64, key string) (_ message.Item, found bool, unknown error) {
	out, ok := r.Find(ctx, hash, key, lru.Owned, nil, r.Slow)
	a := out.Answer
	ok = ok && a.From != keystate.FromStale
	// The key may still be on its way from the previous owner. In a cluster without leases, this
	// member may still have the short-lived entry from its own earlier handoff of the key. The
	// update must not inherit that short TTL.
	v := r.Store.Members.View()
	mayBeLeftOver := ok && !a.Absent && a.TTL > 0 && a.TTL <= r.Store.LingersFor()
	if r.isWarming(v) && (!ok || mayBeLeftOver) {
		peeking, cancel := context.WithTimeout(ctx, lonePeekTimeout)
		defer cancel()
		for _, p := range r.worthAsking(v, hash, v.PreviousOwners(hash)) {
			began := r.Slow.Now()
			if other, held := r.peekFresh(peeking, hash, key, p); held && (!ok || replaces(&other, &a)) {
				a, ok = other, true
			}
			r.Slow.Waited(p.Name, slow.OldValue, began)
		}
		if !ok && !r.Store.HasOrigin {
			out, ok = r.peekEverywhere(ctx, hash, key, lru.Owned, nil, r.Slow)
			a = out.Answer
		}
	}
	if !ok {
		a, unknown = r.confirmAbsence(ctx, hash, key)
		ok = unknown == nil && a.From != keystate.FromStale
	}
	return itemOf(&a), ok && !a.Absent && a.Version >= r.Store.KeyState.MinVersion(hash, key), unknown
}

// NewestHere is a non-blocking Newest, for a member that has begun to order a write of the key. If
// the result sure is false, the caller must call Newest instead.
func (r *Runner) NewestHere(hash uint64, key string) (item message.Item, found, sure bool) {
	if a, ok := r.Store.Fresh(key); ok {
		found = !a.Absent && a.Version >= r.Store.KeyState.MinVersion(hash, key)
		return itemOf(&a), found, found && r.Store.Near.ActsAsOwner(hash)
	}
	_, sure = r.CertainlyAbsent(hash, key)
	return item, false, sure
}

func itemOf(a *keystate.Answer) message.Item {
	return message.Item{Data: a.Data, Flags: a.Flags, TTL: a.TTL, Version: a.Version, Touched: a.Touched}
}

// replaces reports whether a has a higher version than other, or the same with a longer TTL.
func replaces(a, other *keystate.Answer) bool {
	if a.Version != other.Version {
		return a.Version > other.Version
	}
	return other.TTL != 0 && (a.TTL == 0 || a.TTL > other.TTL)
}

// found is what a peer holds of a key. If it is stale, the answer has no TTL.
type found struct {
	keystate.Answer
	life expiry.Life
}

func (f *found) isBetterThan(other *found) bool {
	if f.life.IsStale() != other.life.IsStale() {
		return other.life.IsStale()
	}
	return replaces(&f.Answer, &other.Answer)
}

// outcomeOf returns the outcome of a load that has found a fresh value.
func (r *Runner) outcomeOf(held *found, kind lru.Kind) keystate.Outcome {
	out := r.outcome(held.Answer, nil, kind)
	if kind == lru.Owned {
		out.Keep.Version = held.Version
		r.Store.Expiry.Apply(held.life, out.Keep)
	}
	return out
}

// peekAt asks holders, in order, for a fresh value of a key. If kind is lru.Owned, it stores the
// stale values that it finds, so that the following load can revalidate them, or serve them if the
// origin fails.
func (r *Runner) peekAt(
	ctx context.Context, hash uint64, key string, kind lru.Kind, holders []*peers.Peer,
) (keystate.Outcome, bool) {
	if len(holders) == 0 {
		return keystate.Outcome{}, false
	}
	ctx, cancel := context.WithTimeout(ctx, r.peekTimeout())
	defer cancel()
	minVersion := r.Store.KeyState.MinVersion(hash, key)
	some := false
	defer func() { r.peekBudget.note(some) }()
	for _, p := range holders {
		held, err := r.peek(ctx, hash, key, p)
		if err != nil {
			continue
		}
		some = true
		if !held.life.IsStale() {
			return r.outcomeOf(&held, kind), true
		}
		r.keepStale(hash, key, kind, minVersion, &held)
	}
	return keystate.Outcome{}, false
}

// keepStale stores a stale value from a peer, if kind is lru.Owned. minVersion is the key's minimum
// version from before the peek.
func (r *Runner) keepStale(hash uint64, key string, kind lru.Kind, minVersion uint64, held *found) {
	e := lru.Entry{Value: held.Data, Version: held.Version}
	if kind == lru.Owned && r.Store.Expiry.Apply(held.life, &e) {
		r.Store.KeyState.PutFound(hash, key, minVersion, e)
	}
}

// peekFresh peeks at p, and returns false unless p has a fresh value.
func (r *Runner) peekFresh(ctx context.Context, hash uint64, key string, p *peers.Peer) (keystate.Answer, bool) {
	held, err := r.peek(ctx, hash, key, p)
	return held.Answer, err == nil && !held.life.IsStale()
}

// peek asks one peer for what it holds of a key. It fails with message.ErrNotHeld if the peer has
// no value, or one that is older than a known write. After any other error, the peer may have one.
func (r *Runner) peek(ctx context.Context, hash uint64, key string, p *peers.Peer) (found, error) {
	// Without an origin, even a slow peer is asked: nobody else may have the key.
	return r.sendPeek(ctx, message.Peek{AcceptsStale: true, Insist: !r.Store.HasOrigin}, hash, key, p)
}

func (r *Runner) sendPeek(ctx context.Context, m message.Peek, hash uint64, key string, p *peers.Peer) (found, error) {
	if !r.mayTakeFrom(ctx, p) {
		return found{}, errNotAsked
	}
	e, err := m.Send(ctx, p, r.Store.Name, key)
	if err != nil {
		return found{}, err
	}
	if !r.Store.KeyState.Accepts(hash, key, e.Version) || r.Store.KeyState.Lagged(hash, key, e.Version) {
		return found{}, message.ErrNotHeld
	}
	if r.SelfValidating && e.Version > 0 && e.Version <= r.Outdated(ctx, key) {
		return found{}, message.ErrNotHeld
	}
	life, ok := r.Store.Expiry.Receive(e.Sent, e.Version)
	if !ok {
		return found{}, message.ErrNotHeld
	}
	return found{keystate.Answer{
		Data: keystate.Share(e.Data), TTL: max(life.Fresh, 0), From: keystate.FromPeer,
		Flags: life.Flags, Touched: life.Touched, Version: e.Version,
	}, life}, nil
}

// mayTakeFrom reports whether entries from p may be stored. A member that has just returned does
// not yet know which of its values are stale. Without an origin, mayTakeFrom waits up to a term
// until this node has inherited p's gaps, because no other member may have the key.
func (r *Runner) mayTakeFrom(ctx context.Context, p *peers.Peer) bool {
	id := tenure.ID(p.ID)
	if r.Store.Members.View().IsOnRing(p) && r.Store.Tenure.MustCatchUp(id) {
		return false
	}
	var patience time.Duration
	if !r.Store.HasOrigin {
		patience = r.Store.Tenure.Term()
	}
	return r.Store.Tenure.MayTakeFrom(ctx, id, patience)
}

// mayPeek reports whether a search for the keys with hash might ask a peer. The caller must have
// checked that this member is the acting owner in a settled view.
func (r *Runner) mayPeek(v *peers.View, hash uint64) bool {
	if len(v.RecentlyFailed()) > 0 || len(r.formerHolders(v, hash)) > 0 {
		return true
	}
	isOnlyHolder := v.MostReplicas(r.Store.Replicas) == 1 && !r.Store.Tenure.AnyMayHaveStrays() && !r.mayBeAnywhere(v)
	if isOnlyHolder { // worthAsking would rule out everyone, after several lookups on the ring
		return false
	}
	return r.isWarming(v) && len(r.worthAsking(v, hash, append(nearby(v, hash), v.PreviousOwners(hash)...))) > 0
}

// formerHolders returns the peers that may have yet to hand off the keys with hash. The members of
// a static list do not announce pending handoffs, so PreviousOwners guesses for them.
func (r *Runner) formerHolders(v *peers.View, hash uint64) []*peers.Peer {
	names := r.Store.Tenure.Audience().FormerHolders(hash, v.MostReplicas(r.Store.Replicas))
	for _, p := range v.Leaving() {
		names = append(slices.Clip(names), p.Name)
	}
	if len(names) == 0 {
		return nil
	}
	// Exclude the owner, which is asked separately: it may be waiting for a write that this member
	// is ordering.
	return peers.Without(v.FindAll(names), []*peers.Peer{v.Owner(hash)})
}

// nearby returns the first peers on the ring for hash, and all leaving peers.
func nearby(v *peers.View, hash uint64) []*peers.Peer {
	return peers.WithoutSelf(append(v.First(hash, peers.MaxPreviousOwners+1), v.Leaving()...))
}

// peekEverywhere concurrently asks all peers that may hold a key, and then any that have announced
// entries meanwhile. With an origin, it skips the peers in likeliest, which were already asked.
func (r *Runner) peekEverywhere(
	ctx context.Context, hash uint64, key string, kind lru.Kind, likeliest []*peers.Peer, waits *slow.Watch,
) (keystate.Outcome, bool) {
	minVersion := r.Store.KeyState.MinVersion(hash, key)
	asked := slices.Clip(likeliest)
	var present, failed []*peers.Peer
	if !r.Store.HasOrigin {
		present, failed = r.lastResorts(hash)
		asked = slices.Clip(present)
	}
	for {
		more := peers.Without(r.formerHolders(r.Store.Members.View(), hash), asked)
		present = append(present, more...)
		asked = append(asked, more...)
		if len(present)+len(failed) == 0 {
			return keystate.Outcome{}, false
		}
		held, ok := r.peekAtOnce(ctx, hash, key, present, failed, waits)
		switch {
		case !ok:
		case held.life.IsStale():
			r.keepStale(hash, key, kind, minVersion, &held)
		case r.Store.HasOrigin:
			return r.outcomeOf(&held, kind), true
		default:
			return keystate.Outcome{Answer: held.Answer}, true
		}
		present, failed = nil, nil
	}
}

// lastResorts returns the peers that may hold a key of a group without an origin, whatever they
// have announced. Recently failed members are among them: if only gossip has failed, one may still
// be the owner.
func (r *Runner) lastResorts(hash uint64) (present, failed []*peers.Peer) {
	v := r.Store.Members.View()
	if !r.isWarming(v) && len(v.RecentlyFailed()) == 0 {
		return nil, nil
	}
	for _, p := range v.RecentlyFailed() {
		if v.MayHold(hash, p, r.Store.Replicas) || r.Store.Tenure.MayHaveStrays(tenure.ID(p.ID)) {
			failed = append(failed, p.Peer)
		}
	}
	return r.worthAsking(v, hash, nearby(v, hash)), failed
}

// peekAtOnce asks peers at the same time, and returns the newest fresh value, or else the newest
// stale one.
func (r *Runner) peekAtOnce(
	ctx context.Context, hash uint64, key string, present, failed []*peers.Peer, waits *slow.Watch,
) (best found, ok bool) {
	members := slices.Concat(present, failed)
	var mu sync.Mutex // guards the results
	task.Each(len(members), func(i int) {
		defer waits.Waited(members[i].Name, slow.OldValue, waits.Now())
		timeout := r.peekTimeout()
		if i >= len(present) {
			timeout = peers.NotifyTimeout
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		held, err := r.peek(ctx, hash, key, members[i])
		mu.Lock()
		defer mu.Unlock()
		if err == nil && (!ok || held.isBetterThan(&best)) {
			best, ok = held, true
		}
	})
	return best, ok
}

const (
	// peekTimeout limits a search's peeks, which only help if they are faster than the origin.
	peekTimeout = 250 * time.Millisecond

	// lonePeekTimeout replaces peekTimeout in groups without an origin. It is long enough that only
	// a paused or dead peer times out, and not a busy one.
	lonePeekTimeout = 3 * time.Second
)

// peekTimeout returns the timeout of a peek. It is longer without an origin, because a key would be
// reported as absent if the peek at a busy holder timed out.
func (r *Runner) peekTimeout() time.Duration {
	if !r.Store.HasOrigin {
		return lonePeekTimeout
	}
	return peekTimeout
}

const (
	// After maxPeekMisses loads in a row whose peeks found nothing, only one load in peekEvery
	// still peeks.
	maxPeekMisses = 64
	peekEvery     = 16
)

// peekBudget decides whether a load should peek. Peeks are wasted if most requested keys were never
// cached anywhere.
type peekBudget struct{ misses atomic.Int64 }

// worthwhile reports whether the next load should peek.
func (p *peekBudget) worthwhile() bool {
	return p.misses.Load() < maxPeekMisses || rand.N(peekEvery) == 0
}

// note records whether a load's peeks found a value. A success resets the count of misses.
func (p *peekBudget) note(found bool) {
	switch {
	case !found:
		p.misses.Add(1)
	case p.misses.Load() != 0:
		p.misses.Store(0)
	}
}
