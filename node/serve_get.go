package node

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/cause"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/message"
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

// serveCached answers for one key without a wait, and reports whether it could.
func (p *peerGet) serveCached(key string, maxReply int, resp *transport.Response) bool {
	g := p.group
	p.evictOutdated(key)
	if p.NewerThan > 0 {
		return false
	}
	var v visibility.Verdict
	var reply message.GetReply
	var served bool
	g.store.ReadChecked(key, &v)
	if v.Visible {
		served = !isTooLong(&v, maxReply) && p.answerEntry(g.space.Hash(key), key, &v, &reply)
	} else {
		served = p.answerMissing(g.space.Hash(key), key, &reply)
	}
	if served {
		reply.Encode(resp)
	}
	return served
}

// lookUp calls found for each key that the store answers, and appends the indices of the others to
// missing.
func (p *peerGet) lookUp(keys []string, missing []int, found func(i int, reply message.GetReply)) []int {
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
				found(first+i, reply)
			} else {
				missing = append(missing, first+i)
			}
		})
	}
	g.meter.CountServed(len(keys) - (len(missing) - missingBefore))
	return missing
}

// appendIndices appends the index of each key.
func appendIndices(indices []int, keys []string) []int {
	for i := range keys {
		indices = append(indices, i)
	}
	return indices
}

// answerEntry answers with a visible entry, and reports whether it could. The key is valid only
// during the call. It sets the same fields each time, so a reply can be reused.
func (p *peerGet) answerEntry(hash uint64, key string, v *visibility.Verdict, reply *message.GetReply) bool {
	g, e := p.group, &v.Entry
	if e.Absent || v.Stage >= expiry.Stale {
		return false
	}
	if v.Stray && p.IsForOwner() { // only a member that cannot reach the owner may get a stray
		return false
	}
	reply.From = v.From
	reply.Item = message.Item{Data: e.Value, TTL: v.TTL, Version: e.Version}
	reply.Rate = g.rateFor(hash, p.At)
	reply.Receipt = 0
	if v.Stage == expiry.Due || e.Mark != 0 { // rare, so the conversion is off the common path
		var a keystate.Answer
		v.Answer(&a)
		if a.Due && g.needsRefresh(hash, key, &a, reply.Rate) { // a refresh needs the context of Serve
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

// ttlOf returns the TTL in the reply. A member that asks the key's owner keeps a copy at most. Any
// other one may store the value as its own, and so serve it after its TTL.
func (p *peerGet) ttlOf(a *keystate.Answer) time.Duration {
	if p.IsForOwner() {
		return a.TTL
	}
	ttl, _ := p.group.expiry.TTLForPeer(a)
	return ttl
}

// answerMissing answers for a key that is certainly missing, and reports whether it could. It
// cannot while this member knows no other member: see answer.
func (p *peerGet) answerMissing(hash uint64, key string, reply *message.GetReply) bool {
	g := p.group
	if len(key) > g.cfg.MaxKeyBytes || len(g.members.View().Others) == 0 {
		return false
	}
	a, ok := g.loader.Missing(hash, key)
	reply.Status = message.StatusNoOrigin
	reply.From = a.From
	reply.Version = a.Version
	return ok
}

// serve answers for one key, and loads it on a miss.
func (p *peerGet) serve(ctx context.Context, key string) (resp transport.Response) {
	reply := p.answer(p.contextForLoads(ctx, key), key)
	reply.Encode(&resp)
	return resp
}

// contextForLoads returns a context with the sender's options for the loads of some keys.
func (p *peerGet) contextForLoads(ctx context.Context, keys ...string) context.Context {
	ctx = p.takeOutdated(ctx, keys)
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
		// The peer has met this node before this node has met any other. One of the others may hold
		// the key.
		return message.Decline(message.Failure{Code: transport.Unavailable, Text: "this member has not joined the cluster yet"})
	case !held:
		a, err = g.loader.One(ctx, p.waitingSince(), hash, key, g.forPeer(g.members.View(), hash))
	case p.NewerThan > 0 && a.Version <= p.NewerThan && g.cfg.Load != nil: // the peer cannot decode it
		newer := g.loader.Reload(ctx, []load.Unusable{{Key: key, Version: p.NewerThan, Keep: true}})[0]
		if !errors.Is(newer.Err, load.ErrReloaded) {
			a, err = newer.Answer, newer.Err
		}
	case a.MayNeedRefresh() && g.needsRefresh(hash, key, &a, rate):
		g.loader.Refresh(ctx, key)
	}
	reply := p.replyWith(hash, key, rate, &a, err)
	reply.LoadAge = p.loadAge(arrived, &a)
	return reply
}

// waitingSince returns when the sender's caller began to wait, apart from the time in the network.
func (p *peerGet) waitingSince() time.Time {
	if p.At.IsZero() {
		return time.Now().Add(-p.Waited)
	}
	return p.At.Add(-p.Waited)
}

// replyWith returns the reply for a key whose lookup or load has ended with a and err. rate is the
// result of rateFor.
func (p *peerGet) replyWith(hash uint64, key string, rate float64, a *keystate.Answer, err error) message.GetReply {
	g := p.group
	reply := message.GetReply{From: a.From, Item: message.Item{Version: a.Version}}
	switch {
	case err == context.DeadlineExceeded: //nolint:errorlint // the request's own, and not a Loader's
		reply = p.decline(errOwnerLate)
	case err != nil:
		reply = p.decline(unknownError(g, err))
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
	if a.From != keystate.FromStale { // a peer would keep a copy of a hot key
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
