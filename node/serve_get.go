package node

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/cause"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/loadlease"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
	"github.com/p2pcache/p2pcache/transport"
)

// peerGet answers another member's Get, from this node's store or by a load. It never waits for a
// fetch, so nodes whose views differ cannot wait for each other.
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
		served = p.answerUnstored(g.space.Hash(key), key, &reply)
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
		}
		g.store.ReadManyChecked(some, &v, func(i int, _ bool) {
			if v.Visible && p.answerEntry(hashes[i], some[i], &v, &reply) {
				reply.Encode(&items[first+i])
			} else if other := (message.GetReply{}); !v.Visible && p.answerUnstored(hashes[i], some[i], &other) {
				other.Encode(&items[first+i])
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
	if e.Absent || v.Stage >= expiry.Stale || v.Moved {
		return false
	}
	reply.From = v.From
	// A composite literal would be built on the stack, and copying it from there stalls the CPU.
	reply.Data, reply.TTL, reply.Version = e.Value, v.TTL, e.Version
	reply.Flags, reply.Touched = 0, 0
	reply.Receipt = 0
	if v.Stage == expiry.Due || e.Mark != 0 { // rare, so the conversion is off the common path
		var a keystate.Answer
		v.Answer(&a)
		if a.Due && g.needsRefresh(hash, key, &a) { // refreshing needs Serve's context
			return false
		}
		reply.TTL = a.TTL
		reply.Flags, reply.Touched = a.Flags, a.Touched
	}
	if v.Stage == expiry.Fresh {
		reply.Receipt = uint64(g.near.LendValue(p.Borrow, hash, key, e.Version))
	}
	return true
}

// answerMissing fills in reply if the group has no origin and the key is certainly absent, and
// reports whether it did.
func (p *peerGet) answerMissing(hash uint64, key string, reply *message.GetReply) bool {
	g := p.group
	if g.cfg.Load != nil || len(key) > g.cfg.MaxKeyBytes {
		return false
	}
	a, ok := g.loads.CertainlyAbsent(hash, key)
	reply.Status = message.StatusNoOrigin
	reply.From = a.From
	reply.Version = a.Version
	return ok
}

// answerUnstored fills in reply if a key that the store lacks needs no load on this member, and
// reports whether it did.
func (p *peerGet) answerUnstored(hash uint64, key string, reply *message.GetReply) bool {
	a, ok := p.group.generate(hash, key, false)
	if !ok {
		return p.answerWithLease(hash, key, reply) || p.answerMissing(hash, key, reply)
	}
	*reply = p.replyWith(hash, key, &a, nil)
	return true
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
	if p.Volunteers {
		ctx = keystate.WithVolunteer(ctx, p.From)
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
	if !p.awaitActing(ctx, hash) {
		return message.DeclineAsNotOwner(g.node.name)
	}
	if leased := (message.GetReply{}); p.answerWithLease(hash, key, &leased) {
		return leased
	}
	a, held := g.store.Lookup(key)
	var err error
	// A replica reads through in place of its owner, so that its stale value can replace an error.
	hasFallback := !held && !p.IsForOwner() && g.cfg.Load != nil && g.loads.HasStaleValue(key)
	switch {
	case p.isMisdirected(hash) && !hasFallback:
		return message.DeclineAsNotOwner(g.node.name)
	case !held:
		a, err = g.loads.LoadKey(ctx, p.waitingSince(), hash, key, true)
		if errors.Is(err, load.ErrNotActing) {
			return message.DeclineAsNotOwner(g.node.name)
		}
	case p.NewerThan > 0 && a.Version <= p.NewerThan && g.cfg.Load != nil:
		// The peer cannot decode the stored value, so load a newer one.
		newer := g.loads.Reload(ctx, []load.Unusable{{Key: key, Version: p.NewerThan, Keep: true}})[0]
		if !errors.Is(newer.Err, load.ErrReloaded) {
			a, err = newer.Answer, newer.Err
		}
	case a.MayNeedRefresh() && g.needsRefresh(hash, key, &a):
		g.loads.Refresh(ctx, key)
	}
	reply := p.replyWith(hash, key, &a, err)
	reply.LoadAge = p.loadAge(arrived, &a)
	return reply
}

// awaitActing waits while this node is about to act on a key, and returns false if the sender must
// do that instead. Only the sender of a Loader's Get knows how much time the outer calls have.
func (p *peerGet) awaitActing(ctx context.Context, hash uint64) bool {
	g := p.group
	if p.Nested && p.IsForOwner() && g.cfg.Load != nil {
		return g.claim.Acts(hash)
	}
	g.loads.AwaitActing(ctx, p.waitingSince(), hash)
	return true
}

// isMisdirected reports whether this node does not own a key.
func (p *peerGet) isMisdirected(hash uint64) bool {
	v := p.group.members.View()
	return !v.IsMember || v.Ring.Len() == 0 || !v.Owns(hash)
}

// waitingSince returns when the Get began to wait on the sending member, ignoring network latency.
func (p *peerGet) waitingSince() time.Time {
	if p.At.IsZero() {
		return time.Now().Add(-p.Waited)
	}
	return p.At.Add(-p.Waited)
}

// replyWith builds the reply from the answer a and the error of a key's lookup or load.
func (p *peerGet) replyWith(hash uint64, key string, a *keystate.Answer, err error) message.GetReply {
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
		reply.Item = message.Item{Data: a.Data, TTL: a.TTL, Flags: a.Flags, Touched: a.Touched, Version: a.Version}
		reply.NoStore, reply.Private = a.NoStore || a.Unsafe, a.Private
	}
	if a.Until.After(p.At) && !p.At.IsZero() && g.claim.Acts(hash) {
		reply.CurrentFor = a.Until.Sub(p.At)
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
	e, found := p.entryOf(key, &v)
	if !found || isTooLong(&v, maxReply) {
		return false
	}
	*resp = e.PeekReply()
	return true
}

func (p peerPeek) serve(_ context.Context, key string) transport.Response {
	wasWithheld := p.isWithheld(key) // the entry may become visible just after the lookup
	wasInView := p.isInView()
	var v visibility.Verdict
	e, found := p.entryOf(key, &v)
	switch {
	case found:
		return e.PeekReply()
	case !wasInView || !p.isInView():
		return message.Ack{Err: message.ErrOtherView}.Encode()
	case wasWithheld || p.isWithheld(key):
		return message.Withheld()
	}
	return message.NotHeld()
}

// isInView reports whether this node is in the view that the Peek requires, if any.
func (p peerPeek) isInView() bool {
	v := p.group.members.View()
	return p.View == 0 || (v.Tag == p.View && p.group.node.authority.IsClean(v))
}

func (p peerPeek) isWithheld(key string) bool {
	g := p.group
	return g.cfg.Load == nil && g.loads.Withheld(g.space.Hash(key), key) != nil
}

// entryOf looks up a key for a Peek reply. It returns false if the peer must not get an entry.
func (p peerPeek) entryOf(key string, v *visibility.Verdict) (e message.Entry, ok bool) {
	g := p.group
	switch {
	case p.View == 0:
		g.store.PeekChecked(key, v)
		v.Visible = v.Visible && !v.Moved
	case p.isInView():
		g.store.PeekInView(key, v)
	}
	if !v.Visible || v.Entry.Absent {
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

// peekEach answers a Peek of many keys.
func (g *Group) peekEach(
	ctx context.Context, keys []string, peek func(context.Context, string) transport.Response,
) transport.Response {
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
