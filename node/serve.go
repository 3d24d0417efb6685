package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/copies"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/lend"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// handler serves requests from the network. A client's request applies to the whole cluster, a
// peer's to this node.
type handler Node

// MaxValueBytes implements transport.Handler.
func (h *handler) MaxValueBytes(group string) (int, bool) {
	g, ok := (*Node)(h).groups.find(group)
	switch {
	case ok:
		return g.cfg.MaxValueBytes, true
	case group == tenureGroup:
		return tenure.MaxQuestionBytes, true
	case group == copies.RequestGroup:
		return lend.MaxMessageBytes, true
	}
	return DefaultMaxValueBytes, (*Node)(h).holdsClients() // the group may be there by the time that clients are served
}

// ValueBytes implements transport.SizedHandler.
func (h *handler) ValueBytes(r *transport.Request) (bytes int, known bool) {
	g, ok := (*Node)(h).groups.find(r.Group)
	switch {
	case !ok:
		return 0, true
	case r.Op == transport.Get:
		return g.size.bytesOf(g.space.Hash(r.Key))
	}
	return g.size.bytes()
}

// Serve implements transport.Handler.
func (h *handler) Serve(ctx context.Context, r transport.Request) transport.Response {
	n := (*Node)(h)
	if err := n.awaitServing(ctx, r.Peer); err != nil {
		return responseTo(err, r.Peer)
	}
	n.tenure.CheckPause(time.Now())
	if !n.clock.Observe(r.Version) {
		return transport.Response{Code: transport.BadRequest, Text: "the version is of a time to come: set the clocks"}
	}
	n.clock.Observe(r.Sent) // so that the version of a write is above all that its writer knows
	g, ok := n.groups.find(r.Group)
	switch {
	case !ok && r.Peer && r.Group == identityGroup:
		return n.identify()
	case !ok && r.Peer && r.Group == ringGroup:
		return n.tellRing(ctx)
	case !ok && r.Peer && r.Group == tenureGroup:
		return n.confirm(ctx, &r)
	case !ok && r.Peer && r.Group == copies.RequestGroup:
		return copies.Serve(&n.lend, &r)
	case !ok:
		return responseTo(fmt.Errorf("%w %q", ErrUnknownGroup, r.Group), r.Peer)
	}
	switch r.Op {
	case transport.GetMany:
		return h.serveMany(ctx, g, r)
	case transport.Order:
		return h.serveOrder(ctx, g, &r)
	}
	if err := g.checkKey(r.Key); err != nil {
		return responseTo(err, r.Peer)
	}
	if r.Peer {
		return g.servePeer(ctx, r)
	}
	return g.serveClient(ctx, r)
}

// serveOrder answers a member that asks this node to order a write, or to help with that.
func (h *handler) serveOrder(ctx context.Context, g *Group, r *transport.Request) transport.Response {
	switch op, err := order.Op(r.Change.Op), g.checkKey(r.Key); {
	case !r.Peer:
		return transport.Response{Code: transport.BadRequest, Text: "the operation is for members: send an update"}
	case op == order.AskRing: // the key is the sender's name
		g.members.NoteHas(r.Key)
		return (*Node)(h).tellRing(ctx)
	case op == order.Hold:
		return g.broadcast.ServeHold(r)
	case err != nil:
		return responseTo(err, true)
	}
	return g.order.Serve(ctx, r)
}

// serveMany answers each key of a GetMany as a Get of its own.
func (h *handler) serveMany(ctx context.Context, g *Group, r transport.Request) transport.Response {
	if !r.Peer && !r.CachedOnly {
		return transport.Response{Items: g.getManyFor(ctx, r.Keys)}
	}
	items := make([]transport.Response, len(r.Keys))
	missing, room := h.ServeManyCached(r, items, nil), newReplyRoom(&g.size)
	for i := range items {
		if items[i].Hit {
			room.add(len(items[i].Value))
		}
	}
	if r.Peer && !r.CachedOnly && g.cfg.LoadMany != nil {
		missing = g.serveCold(ctx, &r, items, missing, room)
	}
	get := r
	get.Op, get.Keys = transport.Get, nil
	late := g.loads.nearDeadline(ctx)
	task.EachUpTo(g.loadsAtOnce(), len(missing), func(i int) {
		item := &items[missing[i]]
		if !room.enter() {
			*item = responseTo(errOmitted, r.Peer)
			return
		}
		defer func() { room.leave(len(item.Value)) }()
		if late() {
			*item = responseTo(ErrOverloaded, r.Peer)
			return
		}
		one := get
		one.Key = r.Keys[missing[i]]
		*item = h.Serve(ctx, one)
	})
	return transport.Response{Items: items}
}

// serveCold answers a member for those missing keys that must be loaded, with one load. It returns
// the others.
func (g *Group) serveCold(ctx context.Context, r *transport.Request, items []transport.Response, missing []int, room *replyRoom) (others []int) {
	if len(g.members.View().Others) == 0 {
		return missing // see serveGet
	}
	g.node.awaitJoined(ctx)
	var cold []int
	var keys []string
	for _, i := range missing {
		if _, held := g.lookup(r.Keys[i]); held || g.checkKey(r.Keys[i]) != nil || g.mustRefuse(r, g.space.Hash(r.Keys[i])) {
			others = append(others, i)
			continue
		}
		cold, keys = append(cold, i), append(keys, r.Keys[i])
	}
	if len(cold) == 0 {
		return others
	}
	v := g.members.View()
	elsewhere := func(hash uint64) (lru.Kind, []*peers.Peer) { return lru.Owned, g.holdersElsewhere(v, hash) }
	for n, result := range g.loadMany(ctx, keys, elsewhere) {
		item, hash := &items[cold[n]], g.space.Hash(keys[n])
		if room.take(len(result.Data)) {
			*item = g.replyToPeer(r, hash, keys[n], &result.Answer, result.Err)
		} else {
			*item = responseTo(errOmitted, r.Peer)
		}
		g.counts.served.add(1)
		item.MinuteQPS = g.rateFor(hash, r.At.Sub(g.made))
	}
	return others
}

// serveClient answers a client from outside the cluster. The client gets the text of an origin's
// error only if GroupConfig.ExposeErrors is set.
func (g *Group) serveClient(ctx context.Context, r transport.Request) transport.Response {
	var a flight.Answer
	var err error
	switch {
	case r.Op == transport.Get && r.CachedOnly:
		return g.serveHeld(ctx, r)
	case r.Op == transport.Get && r.Groupcache:
		a, err = g.getHere(ctx, r.Key)
	case r.Op == transport.Get:
		err = g.get(ctx, r.Key, &a)
	case r.Op == transport.Update:
		return g.serveUpdate(ctx, r)
	default:
		err = g.serveWrite(ctx, r)
	}
	return response(a, err, g.cfg.ExposeErrors)
}

// getHere loads a key on this node, even if a peer owns it. A peer that runs golang/groupcache has
// another ring. If this node asked a member in turn, the two could wait for each other.
func (g *Group) getHere(ctx context.Context, key string) (a flight.Answer, err error) {
	if g.hit(key, &a) { // it may be stale, or due for a refresh
		g.countHit(a.From, key)
		return a, nil
	}
	started, hash := time.Now(), g.space.Hash(key)
	a, err = g.flights.Do(ctx, hash, key, g.load(hash, key, lru.Owned, nil))
	g.countMiss(a.From, key, time.Since(started))
	return a, err
}

// serveWrite makes a client's write. The write goes on if the client disconnects: the client may
// have changed the origin, and nobody else would remove the old value.
func (g *Group) serveWrite(ctx context.Context, r transport.Request) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), max(g.cfg.LoadTimeout, writePatience))
	defer cancel()
	switch r.Op {
	case transport.Set:
		return g.Set(ctx, r.Key, Value{Data: r.Value, TTL: r.TTL})
	case transport.Remove:
		return g.Remove(ctx, r.Key)
	case transport.RemovePrefix:
		return g.RemovePrefix(ctx, r.Key)
	default:
		return g.Purge(ctx)
	}
}

// servePeer answers a member from this node's store, or by a load. A Get is never forwarded and
// never waits for a fetch, so that nodes whose rings differ cannot wait for each other.
func (g *Group) servePeer(ctx context.Context, r transport.Request) transport.Response {
	switch {
	case r.Op == transport.Get && r.CachedOnly: // ServeCached has counted what is held
		return g.serveHeld(ctx, r)
	case r.Op == transport.Get:
		g.counts.served.add(1)
		return g.serveGet(ctx, g.space.Hash(r.Key), r)
	case r.Op == transport.Update:
		return g.serveUpdate(ctx, r)
	}
	return g.broadcast.Serve(ctx, r)
}

// serveHeld answers from the store alone, and not with a value that has expired.
func (g *Group) serveHeld(ctx context.Context, r transport.Request) transport.Response {
	if g.cfg.Load == nil {
		g.awaitLogs(ctx, r.Key, heldPatience)
	}
	a, ok := g.lookup(r.Key)
	if !ok || a.Absent || a.From == flight.FromStale || r.Peer && g.isProvisional(r.Key, &a) {
		return notCached()
	}
	if r.Peer {
		var may bool
		if a.TTL, may = g.ttlForPeer(&a); !may {
			return notCached()
		}
	}
	return response(a, nil, r.Peer)
}

// notCached must have no version: members of earlier releases take one for the promise that the
// key was not written since.
func notCached() transport.Response {
	return transport.Response{Code: transport.NotCached, Text: "not cached"}
}

// isProvisional reports whether an answer from the store may be outdated, because the origin lags
// behind a write. A member that peeks must not get it, as it would take it for confirmed.
func (g *Group) isProvisional(key string, a *flight.Answer) bool {
	return g.cfg.OriginLag > 0 && a.From == flight.FromHot && !hlc.IsWrite(a.Version) && g.flights.Lags(g.space.Hash(key), key)
}

// serveGet answers a member's Get. On a miss, it loads the key.
func (g *Group) serveGet(ctx context.Context, hash uint64, r transport.Request) transport.Response {
	v, rate := g.members.View(), g.rateFor(hash, r.At.Sub(g.made))
	a, ok := g.lookup(r.Key)
	if !ok && len(v.Others) > 0 {
		g.node.awaitJoined(ctx)
	}
	var err error
	switch {
	case g.mustRefuse(&r, hash):
		return transport.Response{Code: notOwner, Text: g.node.name + " does not own the key", Waited: time.Since(g.members.View().Since)}
	case !ok && len(v.Others) == 0 && !g.holds(r.Key):
		// The peer has met this node before this node has met any other. One of the others may hold
		// the key.
		return transport.Response{Code: transport.Unavailable, Text: "this member knows no other one yet"}
	case !ok:
		v = g.members.View()
		a, err = g.flights.Do(ctx, hash, r.Key, g.load(hash, r.Key, lru.Owned, g.holdersElsewhere(v, hash)))
	case r.Version > 0 && a.Version <= r.Version && g.cfg.Load != nil: // the peer cannot use it
		if newer, failed := g.reload(ctx, hash, r.Key, r.Version, true); !errors.Is(failed, errReloaded) {
			a, err = newer, failed
		}
	case g.isDue(&a):
		g.refreshForPeer(hash, r.Key, &a, rate)
	}
	resp := g.replyToPeer(&r, hash, r.Key, &a, err)
	resp.MinuteQPS = rate
	return resp
}

// rateFor counts a peer's Get, and returns the key's rate for the reply. That is 0 in a cluster
// that lends: a peer would keep a hot key without a lease, and miss its writes.
func (g *Group) rateFor(hash uint64, age time.Duration) float64 {
	if v := g.node.peers.View(); v.Lends() && len(v.Others) > 0 {
		return 0
	}
	return g.hotKeys.observe(hash, age)
}

// mustRefuse reports whether a Get is for the key's owner alone, and that is another member.
func (g *Group) mustRefuse(r *transport.Request, hash uint64) bool {
	v := g.members.View()
	return r.Sender != 0 && v.Lends() && !v.Owns(hash)
}

// replyToPeer returns the reply to a member's Get that has ended with a and err.
func (g *Group) replyToPeer(r *transport.Request, hash uint64, key string, a *flight.Answer, err error) transport.Response {
	lendable := !g.isDue(a)
	a.TTL, _ = g.ttlForPeer(a)
	resp := response(*a, err, true)
	if a.Until.After(r.At) && !r.At.IsZero() && g.loans.ActsAsOwner(hash) {
		resp.Waited = a.Until.Sub(r.At)
	}
	if lendable {
		g.loans.LendValue(r, hash, key, &resp)
	}
	return resp
}

// response returns the reply to a request that ended with a and err. expose says whether the reply
// has the text of an origin's error.
func response(a flight.Answer, err error, expose bool) transport.Response {
	if err == nil && a.Absent {
		resp := responseTo(ErrNotFound, expose)
		resp.Version, resp.Source = a.Version, string(sources[a.From])
		return resp
	}
	if err != nil {
		return responseTo(err, expose)
	}
	hit := a.From != flight.FromPeer && a.From != flight.FromPeerLoad && a.From != flight.FromOrigin
	return transport.Response{
		Value: a.Data, TTL: a.TTL, Flags: a.Flags, Touched: a.Touched, Version: a.Version, Hit: hit, Source: string(sources[a.From]),
	}
}
