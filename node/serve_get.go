package node

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/cause"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/loadlease"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
	"github.com/p2pcache/p2pcache/transport"
)

// peerGet answers another member's Get, from this node's store or by a load. It never waits for a
// fetch, so nodes whose rings differ cannot wait for each other.
type peerGet struct {
	group *Group
	message.Get
}

func newPeerGet(g *Group, r *transport.Request) *peerGet { return &peerGet{g, message.ReadGet(r)} }

// serveCached answers a Get of one key without blocking, and reports whether it could.
func (p *peerGet) serveCached(key string, maxReply int, resp *transport.Response) bool {
	g := p.group
	if p.NewerThan > 0 && p.evictOutdated(key) == 0 { // only a reload can answer
		return false
	}
	var v visibility.Verdict
	var reply message.GetReply
	var served bool
	g.store.ReadChecked(key, &v)
	if v.Visible {
		served = !isTooLong(&v, maxReply) && p.answerEntry(g.space.Hash(key), key, &v, &reply)
	} else {
		hash := g.space.Hash(key)
		served = p.answerWithLease(hash, key, &reply) || p.answerMissing(hash, key, &reply)
	}
	if served {
		reply.Encode(resp)
	}
	return served
}

// lookUp fills in the item of each key that the store can answer. It appends the indices of the
// other keys to the slice missing, in ascending order, and returns that slice.
func (p *peerGet) lookUp(keys []string, items []transport.Response, missing []int) []int {
	g := p.group
	if p.NewerThan > 0 {
		return appendIndices(missing, keys)
	}
	missingBefore := len(missing)
	var hashes [prefetchKeys]uint64
	var v visibility.Verdict
	var reply message.GetReply
	for first := 0; first < len(keys); first += prefetchKeys {
		some := keys[first:min(first+prefetchKeys, len(keys))]
		for i, key := range some {
			hashes[i] = g.space.Hash(key)
			g.rates.Prefetch(hashes[i])
		}
		g.store.ReadManyChecked(some, &v, func(i int, _ bool) {
			if v.Visible && p.answerEntry(hashes[i], some[i], &v, &reply) {
				reply.Encode(&items[first+i])
			} else if leased := (message.GetReply{}); !v.Visible && p.answerWithLease(hashes[i], some[i], &leased) {
				leased.Encode(&items[first+i])
			} else {
				missing = append(missing, first+i)
			}
		})
	}
	g.meter.CountServed(len(keys) - (len(missing) - missingBefore))
	return missing
}

func appendIndices(indices []int, keys []string) []int {
	for i := range keys {
		indices = append(indices, i)
	}
	return indices
}

// answerEntry fills in reply from the visible entry in v, and reports whether it could. It must not
// retain key. It sets the same fields on each call, so the caller can reuse reply.
func (p *peerGet) answerEntry(hash uint64, key string, v *visibility.Verdict, reply *message.GetReply) bool {
	g, e := p.group, &v.Entry
	if e.Absent || v.Stage >= expiry.Stale {
		return false
	}
	if v.Stray && p.IsForOwner() { // only a member that cannot reach the owner may get a stray
		return false
	}
	reply.From = v.From
	// A composite literal would be built on the stack, and copying it from there stalls the CPU.
	reply.Data, reply.TTL, reply.Version = e.Value, v.TTL, e.Version
	reply.Flags, reply.Touched = 0, 0
	reply.Rate = g.rateFor(hash, p.At)
	reply.Receipt = 0
	if v.Stage == expiry.Due || e.Mark != 0 { // rare, so the conversion is off the common path
		var a keystate.Answer
		v.Answer(&a)
		if a.Due && g.needsRefresh(hash, key, &a, reply.Rate) { // refreshing needs Serve's context
			return false
		}
		reply.TTL = p.ttlOf(&a)
		reply.Flags, reply.Touched = a.Flags, a.Touched
	}
	if v.Stage == expiry.Fresh {
		reply.Receipt = uint64(g.near.LendValue(p.Borrow, hash, key, e.Version))
	}
	return true
}

// ttlOf returns the TTL for the reply. After an owner-only request, the sender keeps at most a
// copy. Otherwise it may store the value as a holder and serve it stale, so TTLForPeer applies.
func (p *peerGet) ttlOf(a *keystate.Answer) time.Duration {
	if p.IsForOwner() {
		return a.TTL
	}
	ttl, _ := p.group.expiry.TTLForPeer(a)
	return ttl
}

// answerMissing fills in reply if the group has no origin and the key is certainly absent, and
// reports whether it did. A member that knows no peers yet cannot be certain: see peerGet.answer.
func (p *peerGet) answerMissing(hash uint64, key string, reply *message.GetReply) bool {
	g := p.group
	if g.cfg.Load != nil || len(key) > g.cfg.MaxKeyBytes || len(g.members.View().Others) == 0 {
		return false
	}
	a, ok := g.loads.CertainlyAbsent(hash, key)
	reply.Status = message.StatusNoOrigin
	reply.From = a.From
	reply.Version = a.Version
	return ok
}

// answerWithLease fills in reply if the sender may load a missing key itself, and reports whether
// it did. The reply is private, because other callers of the sender's fetch may not know leases.
func (p *peerGet) answerWithLease(hash uint64, key string, reply *message.GetReply) bool {
	g := p.group
	if !p.WantsLease || !p.IsForOwner() || len(key) > g.cfg.MaxKeyBytes || !g.leases.Grant(p.From, hash, key) {
		return false
	}
	reply.Item = message.Item{Data: []byte(loadlease.Granted), Version: g.node.clock.Now()}
	reply.From = keystate.FromOrigin
	reply.NoStore = true
	reply.Private = true
	return true
}

// serve answers a Get of one key, and loads the key on a miss.
func (p *peerGet) serve(ctx context.Context, key string) (resp transport.Response) {
	reply := p.answer(p.contextForLoads(ctx, key), key)
	reply.Encode(&resp)
	return resp
}

// contextForLoads returns a context with the sender's options for the loads of some keys.
func (p *peerGet) contextForLoads(ctx context.Context, keys ...string) context.Context {
	if p.NewerThan > 0 {
		ctx = p.takeOutdated(ctx, keys)
	}
	if p.Nested {
		ctx = keystate.Nested(ctx)
	}
	if p.Hint != 0 {
		ctx = keystate.WithHint(ctx, p.Hint)
	}
	return ctx
}

func (p *peerGet) answer(ctx context.Context, key string) message.GetReply {
	g := p.group
	g.meter.CountServed(1)
	arrived := g.instant()
	hash := g.space.Hash(key)
	rate := g.rateFor(hash, p.At)
	if leased := (message.GetReply{}); p.answerWithLease(hash, key, &leased) {
		return leased
	}
	knowsOthers := len(g.members.View().Others) > 0
	a, held := g.store.Lookup(key)
	if !held && knowsOthers {
		g.node.awaitJoined(ctx)
	}
	var err error
	switch {
	case p.isMisdirected(hash):
		return message.DeclineAsNotOwner(g.node.name, time.Since(g.members.View().Since))
	case !held && !knowsOthers && !g.store.Has(key):
		// The sender knows this node, but this node's view has no other members yet. A member that
		// it does not know may hold the key.
		return message.Decline(message.Failure{Code: transport.Unavailable, Text: "this member has not joined the cluster yet"})
	case !held:
		a, err = g.loads.LoadKey(ctx, p.waitingSince(), hash, key, g.forPeer(g.members.View(), hash))
	case p.NewerThan > 0 && a.Version <= p.NewerThan && g.cfg.Load != nil:
		// The peer cannot decode the stored value, so load a newer one.
		newer := g.loads.Reload(ctx, []load.Unusable{{Key: key, Version: p.NewerThan, Keep: true}})[0]
		if !errors.Is(newer.Err, load.ErrReloaded) {
			a, err = newer.Answer, newer.Err
		}
	case a.MayNeedRefresh() && g.needsRefresh(hash, key, &a, rate):
		g.loads.Refresh(ctx, key)
	}
	reply := p.replyWith(hash, key, rate, &a, err)
	reply.LoadAge = p.loadAge(arrived, &a)
	return reply
}

// forPeer returns the plan for loading a key that a peer has requested from this node.
func (g *Group) forPeer(v *peers.View, hash uint64) load.Plan {
	return load.Plan{Kind: lru.Owned, Holders: g.loads.HoldersElsewhere(v, hash), AsOwner: v.Owns(hash), ForPeer: v.Lends()}
}

// rateFor records a peer's Get, and returns the key's request rate. With leases, it records nothing
// and returns 0: a high rate would make the peer keep an unleased copy, which misses writes.
func (g *Group) rateFor(hash uint64, at time.Time) float64 {
	if v := g.node.peers.View(); v.Lends() && len(v.Others) > 0 {
		return 0
	}
	return g.rates.Observe(hash, at)
}

// isMisdirected reports whether the Get is owner-only, but this node does not own the key.
func (p *peerGet) isMisdirected(hash uint64) bool {
	v := p.group.members.View()
	return p.IsForOwner() && v.Lends() && !v.Owns(hash)
}

// waitingSince returns when the Get began to wait on the sending member, ignoring network latency.
func (p *peerGet) waitingSince() time.Time {
	if p.At.IsZero() {
		return time.Now().Add(-p.Waited)
	}
	return p.At.Add(-p.Waited)
}

// replyWith builds the reply from the answer a and the error of a key's lookup or load. The rate
// parameter is the result of rateFor.
func (p *peerGet) replyWith(hash uint64, key string, rate float64, a *keystate.Answer, err error) message.GetReply {
	g := p.group
	reply := message.GetReply{From: a.From, Item: message.Item{Version: a.Version}}
	switch {
	case err == context.DeadlineExceeded: //nolint:errorlint // request timeout only
		reply = p.decline(errOwnerLate)
	case err != nil:
		reply = p.decline(g.unknownError(err))
	case a.Absent && g.cfg.Load == nil:
		reply.Status = message.StatusNoOrigin
	case a.Absent:
		reply.Status = message.StatusAbsent
	default:
		reply.Item = message.Item{Data: a.Data, TTL: p.ttlOf(a), Flags: a.Flags, Touched: a.Touched, Version: a.Version}
		reply.NoStore, reply.Private = a.NoStore, a.Private
	}
	if a.Until.After(p.At) && !p.At.IsZero() && g.near.ActsAsOwner(hash) {
		reply.CurrentFor = a.Until.Sub(p.At)
	}
	if a.From != keystate.FromStale { // a high rate would make the peer cache the stale value
		reply.Rate = rate
	}
	if reply.Status == message.StatusFound && !a.MayNeedRefresh() {
		reply.Receipt = uint64(g.near.LendValue(p.Borrow, hash, key, a.Version))
	}
	return reply
}

func (p *peerGet) decline(err error) message.GetReply {
	failure := failureOf(err, true)
	if failed, ok := errors.AsType[*OriginError](err); ok {
		failure.Causes = cause.Encode(failed.Err, p.group.cfg.Errors)
	}
	return message.Decline(failure)
}

// peerPeek answers another member's Peek, from the store alone.
type peerPeek struct {
	group *Group
	message.Peek
}

// serveCached answers a Peek without blocking if the store has the key, and reports whether it did.
func (p peerPeek) serveCached(key string, maxReply int, resp *transport.Response) bool {
	var v visibility.Verdict
	p.group.store.ReadChecked(key, &v)
	e, found := p.entryOf(key, &v)
	if !found || isTooLong(&v, maxReply) {
		return false
	}
	*resp = e.PeekReply()
	return true
}

func (p peerPeek) serve(ctx context.Context, key string) transport.Response {
	p.group.awaitHidden(ctx, key)
	wasWithheld := p.isWithheld(key) // the entry may become visible just after the lookup
	var v visibility.Verdict
	p.group.store.PeekChecked(key, &v)
	if e, found := p.entryOf(key, &v); found {
		return e.PeekReply()
	}
	if wasWithheld || p.isWithheld(key) {
		return message.Withheld()
	}
	return message.NotHeld()
}

func (p peerPeek) isWithheld(key string) bool {
	g := p.group
	return g.cfg.Load == nil && g.loads.Withheld(g.space.Hash(key), key) != nil
}

// entryOf converts the entry in v for a Peek reply. It returns false if the peer must not get it.
func (p peerPeek) entryOf(key string, v *visibility.Verdict) (e message.Entry, ok bool) {
	g := p.group
	if !v.Visible || v.Entry.Absent || !g.store.IsProven(key, v.Entry.Version) {
		return e, false
	}
	var a keystate.Answer
	v.Answer(&a)
	if p.isProvisional(key, &a) {
		return e, false
	}
	e = message.Entry{Data: a.Data, Version: a.Version, Sent: expiry.Sent{TTL: a.TTL, Flags: a.Flags, Touched: a.Touched}}
	if p.AcceptsStale {
		e.Life = g.expiry.Send(g.store.LifeForPeek(v)).Life
		return e, true
	}
	if v.Stage >= expiry.Stale {
		return e, false
	}
	e.TTL, ok = g.expiry.TTLForPeer(&a)
	return e, ok
}

// isProvisional reports whether a stored answer may be outdated, because the origin lags behind a
// write. A Peek must not return such a value, because the peer would store it with the full TTL.
func (p peerPeek) isProvisional(key string, a *keystate.Answer) bool {
	g := p.group
	isLoadedCopy := a.From == keystate.FromCopy && !hlc.IsWrite(a.Version)
	return g.cfg.OriginLag > 0 && isLoadedCopy && g.keyState.Lags(g.space.Hash(key), key)
}

// peekPatience returns how long a peek waits for a hidden entry to become visible. After a much
// slower reply, the peer would consider this member paused. In a group with an origin, the peer
// gives up after 250 ms, and may have other members to ask.
func (g *Group) peekPatience() time.Duration {
	if g.cfg.Load != nil {
		return 100 * time.Millisecond
	}
	return 400 * time.Millisecond
}

// awaitHidden waits briefly for a hidden entry to become visible, because no other member may have
// the key. A standalone member hides all its entries for a few round trips when a peer joins.
func (g *Group) awaitHidden(ctx context.Context, key string) {
	g.store.AwaitJournals(ctx, key, g.peekPatience())
}

// peekEach answers a Peek of many keys. All keys share one timeout, peekPatience.
func (g *Group) peekEach(
	ctx context.Context, keys []string, peek func(context.Context, string) transport.Response,
) transport.Response {
	ctx, cancel := context.WithTimeout(ctx, g.peekPatience())
	defer cancel()
	items := make([]transport.Response, len(keys))
	for i, key := range keys {
		if err := g.checkKey(key); err != nil {
			items[i] = responseTo(err, false)
		} else {
			items[i] = peek(ctx, key)
		}
	}
	return transport.Response{Items: items}
}

// serveHasValue answers message.HasValue. Copies do not count, because their owner revokes them.
func (g *Group) serveHasValue(key string) transport.Response {
	if e, ok := g.store.Raw.Peek(key); ok && !e.Absent && !nearcache.IsCopy(&e) {
		return transport.Response{}
	}
	return message.NotHeld()
}
