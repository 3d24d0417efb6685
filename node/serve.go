package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// handler serves requests from the network. A client's request applies to the whole cluster, a
// peer's to this node.
type handler Node

// MaxValueBytes implements transport.Handler.
func (h *handler) MaxValueBytes(group string) (int, bool) {
	g, ok := (*Node)(h).groups.find(group)
	if !ok {
		return 0, false
	}
	return g.cfg.MaxValueBytes, true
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
	n.gap.CheckPause(time.Now())
	if !n.clock.Observe(r.Version) {
		return transport.Response{Code: transport.BadRequest, Text: "the version is of a time to come: set the clocks"}
	}
	n.clock.Observe(r.Sent) // so that the version of a write is above all that its writer knows
	g, ok := n.groups.find(r.Group)
	switch {
	case !ok && r.Peer && r.Group == identityGroup:
		return n.identify()
	case !ok && r.Peer && r.Group == ringGroup:
		return n.tellRing()
	case !ok:
		return responseTo(fmt.Errorf("%w %q", ErrUnknownGroup, r.Group), r.Peer)
	}
	if r.Op == transport.GetMany {
		return h.serveMany(ctx, g, r)
	}
	if err := g.checkKey(r.Key); err != nil {
		return responseTo(err, r.Peer)
	}
	if r.Peer {
		return g.servePeer(ctx, r)
	}
	return g.serveClient(ctx, r)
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
	if len(g.node.peers.View().Others) == 0 {
		return missing // see serveGet
	}
	var cold []int
	var keys []string
	for _, i := range missing {
		if _, held := g.lookup(r.Keys[i]); held || g.checkKey(r.Keys[i]) != nil {
			others = append(others, i)
			continue
		}
		cold, keys = append(cold, i), append(keys, r.Keys[i])
	}
	if len(cold) == 0 {
		return others
	}
	g.node.awaitJoined(ctx)
	v := g.node.peers.View()
	elsewhere := func(hash uint64) (lru.Kind, []*peers.Peer) { return lru.Owned, g.holdersElsewhere(v, hash) }
	for n, result := range g.loadMany(ctx, keys, elsewhere) {
		item := &items[cold[n]]
		if *item = response(result.Answer, result.Err, r.Peer); !room.take(len(item.Value)) {
			*item = responseTo(errOmitted, r.Peer)
		}
		g.counts.served.add(1)
		item.MinuteQPS = g.hotKeys.observe(g.space.Hash(keys[n]), r.At.Sub(g.made))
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
		return g.serveHeld(r)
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

// serveWrite makes a client's write. The write goes on if the client disconnects: if it stopped,
// only some members would have it.
func (g *Group) serveWrite(ctx context.Context, r transport.Request) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), g.cfg.LoadTimeout)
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

// catchUpTime is how long a node takes to read what has arrived while it was paused.
const catchUpTime = 50 * time.Millisecond

// servePeer answers a member from this node's store, or by a load. A Get is never forwarded and
// never waits for a fetch, so that nodes whose rings differ cannot wait for each other.
func (g *Group) servePeer(ctx context.Context, r transport.Request) transport.Response {
	hash := g.space.Hash(r.Key)
	if r.Op == transport.Get && !r.CachedOnly { // ServeCached has counted what is held
		g.counts.served.add(1)
	}
	switch {
	case r.Op == transport.Get && r.CachedOnly:
		return g.serveHeld(r)
	case r.Op == transport.Get:
		return g.serveGet(ctx, hash, r)
	}
	if r.Version == 0 && g.node.clock.IsLate(r.Sent) && !g.node.gap.Trusts(r.Sent) {
		// This node was paused, or cut off. Its cancellation may have arrived too, or a newer
		// write.
		pause(ctx, catchUpTime)
	}
	if err := ctx.Err(); err != nil {
		// The sender has given up, and may have made a newer write since.
		return responseTo(err, r.Peer)
	}
	switch {
	case r.Op == transport.Update:
		return g.serveUpdate(ctx, r)
	case r.Op == transport.Set && g.node.sealed.Load():
		return transport.Response{Code: transport.Unavailable, Text: "this member has left"}
	case r.Op == transport.Set && r.Version == 0 && g.node.isOffRing():
		return transport.Response{Code: transport.Unavailable, Text: "this member is not on the ring"}
	case r.Op == transport.Set && r.Version > 0 && !r.CachedOnly:
		return g.takeCopy(hash, r)
	case r.Op == transport.Set && r.CachedOnly && !g.node.peers.View().Holds(hash, g.cfg.Replicas):
		r = g.removalFor(&r)
	}
	// The sender of a late write may have given up, and a newer write may have been made since. If
	// the sender still waits, it learns the clock's version from the reply, and tries again.
	late := r.Version == 0 && g.node.clock.IsLate(r.Sent)
	if late && g.isOvertaken(hash, r.Key, r.Sent) {
		return written(g.node.clock.Now(), errSuperseded)
	}
	if late { // this node may not know the newer write
		r.Version = r.Sent
	}
	version, first, err := g.applyLocally(ctx, hash, r)
	switch {
	case late && errors.Is(err, errSuperseded):
		version = g.node.clock.Now()
	case err != nil:
	case first:
		version, err = g.forward(ctx, r, version)
	case r.Sent > 0 && r.Op != transport.Purge:
		// The writer has the version from a member that may have seen no write yet.
		version = max(version, g.flights.MinVersion(hash, r.Key))
	}
	return written(version, err)
}

// isOvertaken reports whether a write was sent a while ago, and the key was written since.
func (g *Group) isOvertaken(hash uint64, key string, sent uint64) bool {
	return g.node.clock.IsLate(sent) && g.flights.MinVersion(hash, key) >= sent
}

// serveHeld answers from the store alone, and not with a value that has expired.
func (g *Group) serveHeld(r transport.Request) transport.Response {
	if r.Peer && r.Version == anyVersion && g.cfg.Load == nil {
		return g.serveAnyVersion(r.Key)
	}
	a, ok := g.lookup(r.Key)
	if !ok || a.Absent || a.From == flight.FromStale || r.Peer && g.isProvisional(r.Key, &a) {
		return g.notCached(r.Key)
	}
	if r.Peer {
		var may bool
		if a.TTL, may = g.ttlForPeer(&a); !may {
			return g.notCached(r.Key)
		}
	}
	return response(a, nil, r.Peer)
}

func (g *Group) notCached(key string) transport.Response {
	return transport.Response{Code: transport.NotCached, Text: "not cached", Version: g.knowsWritesSince(g.space.Hash(key), key)}
}

// isProvisional reports whether an answer from the store may be outdated, because the origin lags
// behind a write. A member that peeks must not get it, as it would take it for confirmed.
func (g *Group) isProvisional(key string, a *flight.Answer) bool {
	return g.cfg.OriginLag > 0 && a.From == flight.FromHot && !hlc.IsWrite(a.Version) && g.flights.Lags(g.space.Hash(key), key)
}

// serveGet answers a member's Get. On a miss, it loads the key.
func (g *Group) serveGet(ctx context.Context, hash uint64, r transport.Request) transport.Response {
	v, rate := g.node.peers.View(), g.hotKeys.observe(hash, r.At.Sub(g.made))
	a, ok := g.lookup(r.Key)
	var err error
	switch {
	case !ok && len(v.Others) == 0 && !g.holds(r.Key):
		// The peer has met this node before this node has met any other. One of the others may hold
		// the key.
		return transport.Response{Code: transport.Unavailable, Text: "this member knows no other one yet"}
	case !ok:
		g.node.awaitJoined(ctx)
		v = g.node.peers.View()
		a, err = g.flights.Do(ctx, hash, r.Key, g.load(hash, r.Key, lru.Owned, g.holdersElsewhere(v, hash)))
	case r.Version > 0 && a.Version <= r.Version && g.cfg.Load != nil: // the peer cannot use it
		if newer, failed := g.reload(ctx, hash, r.Key, r.Version, true); !errors.Is(failed, errReloaded) {
			a, err = newer, failed
		}
	case g.isDue(&a):
		g.refreshIfDue(hash, r.Key, &a, func() float64 { return rate })
	}
	a.TTL, _ = g.ttlForPeer(&a)
	resp := response(a, err, true)
	resp.MinuteQPS = rate
	return resp
}

// takeCopy stores a copy that another member has sent as an entry of this node's own, unless this
// node is leaving.
func (g *Group) takeCopy(hash uint64, r transport.Request) transport.Response {
	var err error
	stored := g.node.handoff.Accept(func() {
		_, _, err = g.setLocally(hash, &r)
	})
	if !stored {
		return transport.Response{Code: transport.Unavailable, Text: "this member is leaving"}
	}
	if !g.node.peers.View().Holds(hash, g.cfg.Replicas) {
		g.node.handoff.Misplaced(&g.handoff, hash, r.Key)
	}
	resp := response(flight.Answer{}, err, r.Peer)
	resp.Version = r.Version
	return resp
}

// applyLocally makes a write on this node alone. It returns the version of the write, and whether
// this node sees the write for the first time.
func (g *Group) applyLocally(ctx context.Context, hash uint64, r transport.Request) (version uint64, first bool, err error) {
	switch r.Op {
	case transport.Set:
		if version, first, err = g.setLocally(hash, &r); err == nil {
			err = g.placeSet(ctx, hash, r.Key)
		}
	case transport.Remove:
		version, first = g.invalidateLocally(hash, r.Key, r.Version)
	case transport.RemovePrefix:
		version, first, err = g.removePrefixLocally(ctx, r.Key, r.Version)
	case transport.Purge:
		version, first = g.purgeLocally(r.Version)
	}
	return version, first, err
}

// written returns the reply to another member's write.
func written(version uint64, err error) transport.Response {
	resp := response(flight.Answer{}, err, true)
	resp.Version = version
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
	return transport.Response{Value: a.Data, TTL: a.TTL, Flags: a.Flags, Version: a.Version, Hit: hit, Source: string(sources[a.From])}
}
