package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// fetchAttempts is how many members a fetch asks at least: the key's owner, and the key's second
// holder. All nodes that cannot reach the owner ask the same second one, so it loads the key once.
// It also owns the key if the owner dies, unless zones have made it skip a member of the same zone.
const fetchAttempts = 2

// maxRefetches is how often a node asks for a key in vain because writes keep overtaking the
// replies.
const maxRefetches = 8

// isFinal reports whether a Get ends with a reply of this code. If not, the member could not serve
// the Get, and another one may.
func isFinal(c transport.Code) bool {
	switch c {
	case transport.OK, transport.NotFound, transport.TooLarge, transport.Origin, transport.Timeout, transport.Overloaded:
		return true
	}
	return false
}

// fetch is what a fetch flight runs. It asks the key's owner. If that does not answer, it asks the
// next owner on the ring, and finally this node loads the key itself. Any answer is final, even if
// it is an error of the origin. A peer that failed lately is passed over without a request: see
// breaker.
//
// It fills in out. now is the current time, or zero if the caller does not know it. The flight ends
// at until. since is when the wait for the key began. SoftTimeout counts from then.
//
// This and what it calls use little stack, and pass large structs by pointer. Hundreds of callers
// wait at a time, and the processor's cache must have room for the stacks of all. It gains nothing
// to prefetch a caller's stack when it wakes, or to give the clock and counters lines of their own.
func (g *Group) fetch(ctx context.Context, since, now, until time.Time, hash uint64, key string, out *keystate.Outcome) {
	if g.findCopy(ctx, key, &out.Answer) {
		return
	}
	v := g.members.View()
	var few [fetchAttempts]*peers.Peer
	holders := v.AppendFirst(few[:0], hash, v.MostReplicas(g.cfg.Replicas))
	for i := 0; i < len(holders); i++ {
		p := holders[i]
		if p == nil { // this node
			g.loadHere(ctx, since, until, hash, key, g.inPlace(v, hash, holders, i), out)
			return
		}
		result := g.fetchAt(ctx, since, now, until, hash, key, holders[i:], i > 0, out)
		if result == answered {
			return
		}
		now = time.Time{} // from here on, the request's own time counts
		if err := expired(ctx, until); err != nil {
			out.From, out.Err = keystate.FromPeerLoad, g.loadError(err)
			return
		}
		if later := g.members.View(); later.Lacks(p) || result == refused { // so it is no holder
			v, i = later, -1
		}
		holders = g.fetchFrom(v, hash) // only now: to find a second member takes longer than the owner
		if g.cfg.Load != nil && g.isLate(until) {
			break
		}
	}
	g.loadHere(ctx, since, until, hash, key, g.inPlace(v, hash, holders, len(holders)), out)
}

// askNewOwner implements load.Loader.AskOwner. The store keeps nothing of the reply.
func (g *Group) askNewOwner(ctx context.Context, hash uint64, key string) (keystate.Outcome, bool) {
	for p, began := g.newOwner(hash), time.Now(); p != nil; p = g.newOwner(hash) {
		var out keystate.Outcome
		switch g.fetchAt(ctx, began, time.Time{}, began.Add(g.keyState.MaxTime()), hash, key, []*peers.Peer{p}, false, &out) {
		case answered:
			out.Keep, out.Until = nil, time.Time{}
			return out, true
		case unanswered:
			return keystate.Outcome{}, false
		case refused:
		}
	}
	return keystate.Outcome{}, false
}

// wholePause is for how long a group asks for no parts after a member has ignored that. Ordinary
// fetches are cheaper then, because callers share them and the store may keep a copy.
const wholePause = time.Minute

// fetchPart asks a key's owner for the part of the value that a client's request needs. It is no
// flight, and stores nothing. It returns false if the key should be got in the usual way.
func (g *Group) fetchPart(ctx context.Context, from *transport.Request) (transport.Response, bool) {
	now, hash := time.Now(), g.space.Hash(from.Key)
	owner := g.members.View().Owner(hash)
	if owner == nil || g.sizes.IsShort(hash) || g.store.Has(from.Key) || now.UnixNano() < g.wholeUntil.Load() {
		return transport.Response{}, false
	}
	r := transport.Request{
		Op: transport.Get, Group: g.name, Key: from.Key, Peer: true, Part: from.Part, MaxReply: transport.MaxValueBytes,
		At: now, Until: callerEnd(ctx, now.Add(g.keyState.MaxTime())), Trace: g.node.traceParent(ctx),
	}
	g.near.Borrow(owner, false, &r)
	var got transport.Response
	var out keystate.Outcome
	switch err := g.ask(ctx, owner, &r, &got); {
	case err != nil && expired(ctx, r.Until) != nil:
		out.From, out.Err = keystate.FromPeerLoad, g.loadError(expired(ctx, r.Until))
	case err != nil || got.Lacks(r.Part) || !g.isUsable(hash, r.Key, &got):
		return transport.Response{}, false
	case got.Whole != nil:
		g.sizes.Note(hash, int(got.Whole.Bytes))
		readAnswer(&got, &out.Answer)
	default:
		if g.takeReply(hash, &got, &out); len(got.Value) >= transport.MinCutValue {
			g.wholeUntil.Store(now.Add(wholePause).UnixNano())
		}
	}
	g.meter.Miss(out.From, r.Key, time.Since(now))
	resp := response(out.Answer, out.Err, g.cfg.ExposeErrors)
	if resp.Code == transport.OK {
		resp.Whole = got.Whole
	}
	return resp, true
}

// findCopy is the first step of a fetch. Another fetch may have stored a copy a moment ago, or the
// lease of a copy may only need to be renewed.
func (g *Group) findCopy(ctx context.Context, key string, a *keystate.Answer) bool {
	if !g.near.Renew(ctx, key) {
		return false
	}
	read := time.Now()
	if e, held := g.store.Peek(key); !held || !g.store.Answer(key, &e, a) || a.From == keystate.FromStale || g.store.IsStray(key, &e) {
		*a = keystate.Answer{}
		return false
	}
	a.Until = read
	return true
}

// fetchFrom returns the members that a fetch asks for the keys with hash, one after the other.
func (g *Group) fetchFrom(v *peers.View, hash uint64) []*peers.Peer {
	return v.First(hash, max(fetchAttempts, v.MostReplicas(g.cfg.Replicas)))
}

// isLate reports whether the rest of a fetch's time is needed to load the key here.
func (g *Group) isLate(until time.Time) bool { return time.Until(until) <= g.loadTimeout()/2 }

// awaitSameRing is called after a member has refused a Get, because it does not own the key by its
// ring. Rings agree within moments after a join or a leave. So awaitSameRing waits for a moment,
// and returns true if the owner should be asked again. It returns false if the rings have differed
// for long. Then the member must answer in place of the owner.
//
// The refusal has the code NotCached. Its Waited is how long ago the member's view has changed.
func (g *Group) awaitSameRing(ctx context.Context, began time.Time, refusal *transport.Response) bool {
	patience, waited := min(g.node.tenure.Term(), g.loadTimeout()/4), time.Since(began)
	if waited > patience || min(refusal.Waited, time.Since(g.members.View().Since)) > patience {
		return false
	}
	select {
	case <-g.node.peers.Changes():
	case <-time.After(time.Millisecond + waited/2):
	case <-ctx.Done():
	}
	return true
}

// fetchResult is how the request of a fetch to one member has ended.
type fetchResult int

const (
	answered   fetchResult = iota
	unanswered             // the next member should be asked
	refused                // the fetch should begin again
)

// fetchAt asks the first of some holders, and fills in out if that has answered. inPlace says that
// the holder is to answer even if it does not own the key.
//
// If the reply is older than a write that this node knows of, fetchAt asks again. The next reply
// must be as new as that write, but not as new as later ones: those overlap all Gets that wait for
// the flight. Otherwise a key that is written all the time could never be fetched.
func (g *Group) fetchAt(
	ctx context.Context, since, now, until time.Time, hash uint64, key string, holders []*peers.Peer, inPlace bool, out *keystate.Outcome,
) fetchResult {
	var known uint64
	end := callerEnd(ctx, until)
	for range maxRefetches {
		r := transport.Request{
			Op: transport.Get, Group: g.name, Key: key, Peer: true, MaxReply: transport.MaxValueBytes, At: now, Until: end,
			Trace: g.node.traceParent(ctx), Wants: g.near.Wants(g.members.View(), hash, key), Nested: keystate.RunOf(ctx) != nil,
			Waited: waitedAt(now, since), Hint: keystate.HintOf(ctx),
		}
		var resp transport.Response
		b := g.near.Borrow(holders[0], inPlace, &r)
		err := g.askHolder(ctx, hash, &r, holders, &resp)
		if (err != nil || resp.Code != transport.OK) && g.wasCutShort(ctx, end, until, &resp) {
			if now, end = (time.Time{}), until; ctx.Err() != nil {
				return unanswered
			}
			continue
		}
		switch {
		case err != nil:
			return unanswered
		case resp.Code == transport.NotCached && r.Sender != 0:
			if now, inPlace = (time.Time{}), true; g.awaitSameRing(ctx, until.Add(-g.keyState.MaxTime()), &resp) {
				return refused
			}
			continue
		case !isFinal(resp.Code):
			return unanswered
		case g.mustLoadItself(&resp):
			out.Answer, out.Err = g.loadOnce(ctx, until, hash, key)
			g.near.Take(&b, key, &resp, out)
			return answered
		}
		accepted := known > 0 && resp.Version >= known && !g.keyState.Lagged(hash, key, resp.Version) || g.accepts(hash, key, &resp)
		if !accepted {
			now, known = time.Time{}, g.keyState.MinVersion(hash, key)
		}
		if accepted || g.hasFailed(hash, known, holders[0]) {
			g.takeReply(hash, &resp, out)
			g.near.Take(&b, key, &resp, out)
			return answered
		}
		if resp.Version == 0 || resp.Version >= known || g.isLate(until) {
			break
		}
	}
	return unanswered
}

// waitedAt returns the Waited of a request. now is zero if the caller does not know the time. Whole
// milliseconds are exact enough, and so most requests need no such field.
func waitedAt(now, since time.Time) time.Duration {
	if now.IsZero() {
		now = time.Now()
	}
	return now.Sub(since).Truncate(time.Millisecond)
}

// callerEnd returns when the request of a fetch ends. If the caller has less time than the fetch,
// the owner must know that, to answer with a stand-in before.
func callerEnd(ctx context.Context, until time.Time) time.Time {
	if end, limited := ctx.Deadline(); limited && end.Before(until) && ctx.Done() != nil {
		return end
	}
	return until
}

// wasCutShort reports whether a request may have failed only because it had less time than its
// fetch. Others may wait for the fetch, and must not get that error.
func (g *Group) wasCutShort(ctx context.Context, end, until time.Time, resp *transport.Response) bool {
	left := time.Until(end)
	switch {
	case !end.Before(until):
		return false
	case left <= 0:
		<-ctx.Done() // its timer may fire after that of the request
		return true
	}
	// A request waits for memory for most of its time.
	return resp.Code == transport.Overloaded && left < (end.Sub(until)+g.keyState.MaxTime())/2
}

// noOrigin is the text with which a member without a Loader tells another one that it lacks a key.
const noOrigin = "no origin"

// mustLoadItself reports whether a reply leaves the load of a key to this node.
func (g *Group) mustLoadItself(resp *transport.Response) bool {
	return resp.Code == transport.NotFound && resp.Text == noOrigin && g.cfg.Load != nil
}

// loadOnce loads a key for one fetch. This node does not hear of the key's writes. So it stores
// nothing, and the flight has a name that no later fetch joins.
func (g *Group) loadOnce(ctx context.Context, until time.Time, hash uint64, key string) (keystate.Answer, error) {
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	name := key + "@" + strconv.FormatUint(g.node.clock.Now(), 10)
	a, err := g.keyState.Do(ctx, hash, name, func(ctx context.Context) keystate.Outcome {
		a, err := g.loader.Origin.Load(ctx, key, nil)
		if err != nil {
			return keystate.Outcome{Answer: a, Err: err}
		}
		return keystate.Outcome{Answer: g.expiry.Outcome(a, lru.Owned).Answer}
	})
	return a, g.errorHere(ctx, err)
}

// hasFailed reports whether a write that a peer lacks has failed, so that the peer is right. The
// owner of a key gets each write that succeeds, if only from a log. But if an owner dies while it
// tells of a write, some members may know that write and the next owner may not.
func (g *Group) hasFailed(hash, version uint64, p *peers.Peer) bool {
	return g.node.clock.Since(version) > keystate.MinVersionFor && g.members.View().Owner(hash) == p && !g.node.tenure.IsLeftOut(tenure.ID(p.ID))
}

// expired returns why a fetch that its caller runs must end, or nil: ctx has ended, or the flight's
// deadline has passed. There is no timer for that deadline, and only package transport observes it.
func expired(ctx context.Context, until time.Time) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if !time.Now().Before(until) {
		return errOwnerLate
	}
	return nil
}

var errOwnerLate = fmt.Errorf("%w: the origin is slow, or loaders on several members wait for each other in a cycle", context.DeadlineExceeded)

// askHolder asks the first of a key's holders. If the second one is a replica, that may be asked
// for its copy too.
func (g *Group) askHolder(ctx context.Context, hash uint64, r *transport.Request, holders []*peers.Peer, resp *transport.Response) error {
	if len(holders) > 1 && holders[1] != nil && g.members.View().ReplicasOf(holders[1], g.cfg.Replicas) > 1 {
		return g.askHedged(ctx, hash, r, holders[0], holders[1], resp)
	}
	return g.ask(ctx, holders[0], r, resp)
}

// askHedged asks the owner, and if that is slow, the next holder for what it holds, unless that is
// out of date. It is a function of its own because its closure moves the request to the heap.
func (g *Group) askHedged(ctx context.Context, hash uint64, from *transport.Request, owner, next *peers.Peer, resp *transport.Response) (err error) {
	r := *from
	*resp, err = owner.AskHedged(ctx, r, func(ctx context.Context) (transport.Response, bool) {
		peek := peers.HeldRequest(r.Group, r.Key, r.MaxReply)
		peek.Until = r.Until
		held, err := next.Ask(ctx, peek)
		return held, err == nil && held.Code == transport.OK && g.keyState.Accepts(hash, r.Key, held.Version)
	})
	return err
}

// ask asks the owner of keys. Without an origin, it does so even if the owner did not answer
// lately: else the keys would be taken for absent, though nobody else has them.
func (g *Group) ask(ctx context.Context, owner *peers.Peer, r *transport.Request, resp *transport.Response) error {
	if g.cfg.Load == nil {
		return owner.DoInto(ctx, r, resp)
	}
	return owner.AskInto(ctx, r, resp)
}

// traceParent returns the trace that requests on behalf of ctx are part of; empty if there is none.
func (n *Node) traceParent(ctx context.Context) string {
	if n.cfg.TraceParent == nil {
		return ""
	}
	return n.cfg.TraceParent(ctx)
}

// isUsable reports whether a peer's reply ends a Get. It does not if the peer has no answer, or
// only one that is older than a write that this node knows of.
func (g *Group) isUsable(hash uint64, key string, resp *transport.Response) bool {
	return isFinal(resp.Code) && !g.mustLoadItself(resp) && g.accepts(hash, key, resp)
}

// accepts reports whether a final reply is no older than the writes that this node knows of.
func (g *Group) accepts(hash uint64, key string, resp *transport.Response) bool {
	hasVersion := resp.Code == transport.OK || resp.Code == transport.NotFound && resp.Version > 0
	return !hasVersion || g.keyState.Accepts(hash, key, resp.Version)
}

// takeReply turns a final reply into an outcome.
func (g *Group) takeReply(hash uint64, resp *transport.Response, out *keystate.Outcome) {
	switch resp.Code {
	case transport.OK:
		g.sizes.Note(hash, len(resp.Value))
		readAnswer(resp, &out.Answer)
	case transport.NotFound:
		g.sizes.NoteNone()
		out.Answer = keystate.Answer{Absent: true, From: peerSource(resp), Version: resp.Version}
	default:
		g.sizes.NoteNone()
		out.Answer, out.Err = keystate.Answer{From: keystate.FromPeerLoad}, errorOf(*resp, g.cfg.Errors...)
	}
}

// readAnswer fills in a zero answer with that in a member's reply.
func readAnswer(resp *transport.Response, a *keystate.Answer) {
	a.Data, a.NoStore, a.Private = keystate.Share(resp.Value), resp.NoStore, resp.Private
	a.TTL, a.From, a.Flags, a.Touched, a.Version = resp.TTL, peerSource(resp), resp.Flags, resp.Touched, resp.Version
}

// peerSource says whether a peer held what it has answered, loaded it, or had only a stale value.
// Members of older releases do not tell, and count as if they had held it.
func peerSource(resp *transport.Response) keystate.Source {
	switch resp.Source {
	case string(SourceOrigin):
		return keystate.FromPeerLoad
	case string(SourceStale):
		return keystate.FromStale
	}
	return keystate.FromPeer
}

// inPlace returns how this node loads a key because so many of its holders have not answered. If it
// is the next holder, it keeps the key as its own. Otherwise it loads the key only for its own
// callers, and keeps the value briefly. So it does if most peers do not answer, because then it is
// probably the one that is cut off.
func (g *Group) inPlace(v *peers.View, hash uint64, holders []*peers.Peer, silent int) load.Plan {
	p := g.asOwner(v, hash)
	if silent >= len(holders) || silent > 0 && g.node.peers.IsIsolated() {
		p.Kind = lru.Hot
	}
	asked := slices.Clone(holders[:min(silent, len(holders))]) // else each fetch would allocate its holders
	p.Holders = peers.Without(p.Holders, asked)
	return p
}

// loadHere joins the load flight for a key from within a fetch flight, because no owner answered.
// since is when the caller began to wait.
func (g *Group) loadHere(ctx context.Context, since, until time.Time, hash uint64, key string, p load.Plan, out *keystate.Outcome) {
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	out.Answer, out.Err = g.loader.One(ctx, since, hash, key, p)
	out.Err = g.errorHere(ctx, out.Err)
}

// errorHere returns the error of a load within a fetch. Those who wait for the fetch must not take
// the end of ctx for that of their own context.
func (g *Group) errorHere(ctx context.Context, err error) error {
	if _, ofOrigin := errors.AsType[*OriginError](err); ctx.Err() != nil && errors.Is(err, ctx.Err()) && !ofOrigin {
		return g.loadError(err)
	}
	return err
}
