package node

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/legacy"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/removal"
	"github.com/p2pcache/p2pcache/node/internal/snapshot"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
	"github.com/p2pcache/p2pcache/transport"
)

// handler serves requests from the network. A client's request applies to the whole cluster, a
// peer's to this node.
type handler Node

// MaxValueBytes implements transport.Handler.
func (h *handler) MaxValueBytes(group string) (int, bool) {
	g, ok := h.groups.find(group)
	switch {
	case ok:
		return g.cfg.MaxValueBytes, true
	case group == tenureGroup:
		return tenure.MaxQuestionBytes, true
	case group == snapshot.RequestGroup:
		return snapshot.MaxQuestionBytes, true
	case group == nearcache.RequestGroup:
		return nearcache.MaxMessageBytes, true
	}
	h.refused.Store(h.clock.Now())
	return DefaultMaxValueBytes, (*Node)(h).holdsClients() // the group may be there by the time that clients are served
}

// MaxKeyBytes implements transport.KeyLimiter.
func (h *handler) MaxKeyBytes() int {
	longest := 0
	for _, g := range h.groups.all() {
		longest = max(longest, g.cfg.MaxKeyBytes)
	}
	return longest
}

// ValueBytes implements transport.SizedHandler.
func (h *handler) ValueBytes(r *transport.Request) (bytes int, known bool) {
	g, ok := h.groups.find(r.Group)
	switch {
	case !ok:
		return 0, true
	case r.Peer && r.Nested: // the requests that hold the memory may wait for this one
		return 0, true
	case r.Op == transport.Get:
		return g.sizes.BytesOf(g.space.Hash(r.Key))
	}
	return g.sizes.Bytes()
}

// StartOrder implements transport.OrderHandler. It takes revocations and heartbeats, which never
// wait, and most writes. Serve has the reasons to refuse a request.
func (h *handler) StartOrder(r *transport.Request, reply transport.Replier) bool {
	if r.Group == nearcache.RequestGroup && (*Node)(h).errIfClosed() == nil {
		h.tenure.CheckPause(time.Now())
		reply.Reply(h.near.ServeRequest(r))
		return true
	}
	g, ok := h.groups.find(r.Group)
	if !ok || r.Version != 0 || g.closed() != nil || g.checkKey(r.Key) != nil {
		return false
	}
	h.clock.Observe(r.Sent) // so that the version of a write is above all that its writer knows
	return g.order.Start(r, reply)
}

// Serve implements transport.Handler.
func (h *handler) Serve(ctx context.Context, r transport.Request) transport.Response {
	n := (*Node)(h)
	if err := n.awaitServing(ctx, r.Peer); err != nil && !n.keepsRemoval(&r) {
		return responseTo(err, r.Peer)
	}
	n.tenure.CheckPause(time.Now())
	if !asksWhichHeld(&r) && !n.clock.Observe(r.Version) {
		return transport.Response{Code: transport.BadRequest, Text: "the write's timestamp is over 24 h ahead: check for clock skew"}
	}
	n.clock.Observe(r.Sent) // so that the version of a write is above all that its writer knows
	g, ok := n.groups.find(r.Group)
	if !ok && n.broadcast.NoteRefused(&r) {
		g, ok = n.groups.find(r.Group)
	}
	switch {
	case !ok && r.Peer && r.Group == identityGroup:
		return n.identify()
	case !ok && r.Peer && r.Group == legacy.RingGroup:
		return legacy.TellRing(ctx, n.peers.View(), &n.tenure, &n.clock)
	case !ok && r.Peer && r.Group == tenureGroup:
		return n.confirm(ctx, &r)
	case !ok && r.Peer && r.Group == snapshot.RequestGroup:
		return n.answerAboutStop(&r)
	case !ok && r.Peer && r.Group == nearcache.RequestGroup:
		return n.near.ServeRequest(&r)
	case !ok && !r.Peer && n.groups.hasLocal(r.Group):
		return n.serveLocal(ctx, r)
	case !ok:
		if r.Peer && r.IsWrite() {
			n.refused.Store(n.clock.Now())
		}
		return responseTo(fmt.Errorf("%w %q", ErrUnknownGroup, r.Group), r.Peer)
	}
	ctx = g.takeOutdated(ctx, &r)
	if r.Nested {
		ctx = keystate.Nested(ctx)
	}
	if r.Hint != 0 {
		ctx = keystate.WithHint(ctx, r.Hint)
	}
	switch {
	case g.cfg.Gateway != nil && !r.Peer && !r.CachedOnly && r.Op != transport.Purge && r.Op != transport.RemovePrefix:
		return serveGateway(ctx, &g.cfg, r)
	case asksWhichHeld(&r):
		return g.serveWhichHeld(r.Keys)
	case r.Op == transport.GetMany && !r.Peer && !r.CachedOnly:
		return transport.Response{Items: g.getManyFor(ctx, r.Keys)}
	case r.Op == transport.GetMany:
		return transport.Response{Items: h.serveMany(ctx, g, r)}
	case r.Op == transport.Order:
		return g.serveOrder(ctx, &r)
	}
	switch err := g.checkKey(r.Key); {
	case err != nil && !isRemovalOfPeer(&r):
		return responseTo(err, r.Peer)
	case r.Op == transport.Get && r.CachedOnly: // ServeCached has counted what a peer finds
		return g.serveHeld(ctx, r)
	case r.Op == transport.Update:
		return g.serveUpdate(ctx, r)
	case r.Peer:
		return g.servePeer(ctx, r)
	}
	return g.serveClient(ctx, r)
}

// isRemovalOfPeer reports whether a member asks to forget keys. They may be longer than this node
// allows: members that allow them may hold them, and the removal must not fail here.
func isRemovalOfPeer(r *transport.Request) bool {
	return r.Peer && (r.Op == transport.Remove || r.Op == transport.RemovePrefix)
}

// holdsClients reports whether requests of clients must wait: see Config.HoldClients.
func (n *Node) holdsClients() bool {
	if n.cfg.HoldClients == nil {
		return false
	}
	select {
	case <-n.cfg.HoldClients:
		return false
	default:
		return true
	}
}

// awaitServing returns nil as soon as the node may serve a request from the network. Members never
// wait: nodes that join each other at the same time would wait for each other.
func (n *Node) awaitServing(ctx context.Context, peer bool) error {
	if peer || !n.holdsClients() {
		return n.errIfClosed()
	}
	select {
	case <-n.cfg.HoldClients:
	case <-n.shuttingDown: // Leave would wait for this request until its time is up
		if n.holdsClients() {
			return ErrClosed
		}
	case <-n.ctx.Done():
	case <-ctx.Done():
	}
	return cmp.Or(n.errIfClosed(), ctx.Err()) // a client that has given up must not have its write made
}

// keepsRemoval is called for a request that has ended while clients were held. If it is a removal
// in a group with an origin, it waits on, and reports whether the node may serve it then.
func (n *Node) keepsRemoval(r *transport.Request) bool {
	many := r.Op == transport.RemovePrefix || r.Op == transport.Purge
	removes := many || r.Op == transport.Remove || r.Op == transport.Update && removal.IsUnconditional(r.Change)
	if g, ok := n.groups.findAny(r.Group); r.Peer || !removes || ok && g.cfg.Load == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(n.ctx, removal.Patience(n.tenure.Term()))
	defer cancel()
	err := n.awaitServing(ctx, false)
	g, ok := n.groups.findAny(r.Group) // it may have been made meanwhile
	if !ok || g.cfg.Load == nil {
		return false
	}
	if err != nil {
		g.removals.Abandon(r.Key, many, fmt.Errorf("the node serves no clients: %w", err))
	}
	return err == nil
}

// serveOrder answers a member that asks this node to order a write, or to help with that.
func (g *Group) serveOrder(ctx context.Context, r *transport.Request) transport.Response {
	switch op, err := order.Op(r.Change.Op), g.checkKey(r.Key); {
	case !r.Peer:
		return transport.Response{Code: transport.BadRequest, Text: "the operation is for members: send an update"}
	case op == handoff.BatchOp:
		return handoff.ServeBatch(ctx, r, (*handler)(g.node))
	case op == order.Hold:
		return g.broadcast.ServeHold(r)
	case err != nil && op != order.Remove: // see isRemovalOfPeer
		return responseTo(err, true)
	}
	return g.order.Serve(ctx, r)
}

// findForClient returns a group, or nil. If the group is missing while clients are held, it waits,
// because one with a Gateway may be yet to come.
func (h *handler) findForClient(ctx context.Context, group string) (g *Group, err error) {
	n := (*Node)(h)
	g, ok := n.groups.find(group)
	if !ok && n.holdsClients() {
		err = n.awaitServing(ctx, false)
		g, _ = n.groups.find(group)
	}
	return g, err
}

// KeyWithQuery implements transport.QueryHandler.
func (h *handler) KeyWithQuery(ctx context.Context, group, key, query string) (string, *transport.Response) {
	g, err := h.findForClient(ctx, group)
	if err != nil {
		return "", new(responseTo(err, false))
	}
	err = transport.ErrQuery
	if g != nil && g.cfg.Gateway != nil && g.cfg.Gateway.KeyWithQuery != nil {
		key, err = g.cfg.Gateway.KeyWithQuery(key, query)
	}
	if err != nil {
		return "", &transport.Response{Code: transport.BadRequest, Text: err.Error()}
	}
	return key, nil
}

// ServeStream implements transport.StreamHandler.
func (h *handler) ServeStream(w http.ResponseWriter, r *http.Request, group, key string) (resp transport.Response, served bool) {
	g, err := h.findForClient(r.Context(), group)
	if err != nil {
		return responseTo(err, false), true
	}
	if g == nil || g.cfg.Gateway == nil {
		return resp, false
	}
	err = (*Node)(h).awaitServing(r.Context(), false)
	if err == nil {
		err = g.cfg.Gateway.ServeHTTP(w, r, key)
	}
	return response(keystate.Answer{}, err, g.cfg.ExposeErrors), true
}

// serveGateway answers a client's request for one key of a group that has a Gateway. A GetMany is
// told to ask for each key by itself.
func serveGateway(ctx context.Context, cfg *GroupConfig, r transport.Request) transport.Response {
	switch r.Op {
	case transport.GetMany:
		return transport.Response{Items: slices.Repeat([]transport.Response{responseTo(errOmitted, false)}, len(r.Keys))}
	case transport.Get:
		v, err := cfg.Gateway.Get(ctx, r.Key)
		return response(keystate.Answer{Data: v.Data, TTL: v.TTL, From: keystate.FromPeer}, err, cfg.ExposeErrors)
	case transport.Remove:
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), writePatience) // see serveWrite
		defer cancel()
		return response(keystate.Answer{}, cfg.Gateway.Remove(ctx, r.Key), cfg.ExposeErrors)
	}
	return transport.Response{Code: transport.Unsupported, Text: cfg.Gateway.ReadOnly}
}

// getManyFor answers a client's GetMany. It gets no more values at a time than the reply has room
// for, and omits the others. The client then asks for those one by one.
func (g *Group) getManyFor(ctx context.Context, keys []string) []transport.Response {
	items, room := make([]transport.Response, len(keys)), meter.NewRoom(&g.sizes, transport.MaxManyBytes)
	call := manyCall{room: room, meter: &g.meter}
	for at := 0; at < len(keys); {
		some := keys[at:]
		// With a guess, the first keys would be loaded apart from the others.
		_, known := g.sizes.Bytes()
		if fit := room.Fit(); fit > 0 && (known || g.cfg.LoadMany == nil) {
			some = some[:min(fit, len(some))]
		}
		g.getChunk(ctx, &call, some, func(i int, r *keystate.Outcome) { items[at+i] = response(r.Answer, r.Err, g.cfg.ExposeErrors) })
		at += len(some)
	}
	return items
}

// serveClient answers a client from outside the cluster. The client gets the text of an origin's
// error only if GroupConfig.ExposeErrors is set.
func (g *Group) serveClient(ctx context.Context, r transport.Request) transport.Response {
	var a keystate.Answer
	var err error
	switch {
	case r.Op != transport.Get:
		err = g.serveWrite(ctx, r)
	case r.Groupcache:
		a, err = g.getHere(ctx, r.Key)
	default:
		if r.Part != nil {
			if resp, ok := g.fetchPart(ctx, &r); ok {
				return resp
			}
		}
		err = g.get(ctx, r.Key, &a)
	}
	return response(a, err, g.cfg.ExposeErrors)
}

// getHere loads a key on this node, even if a peer owns it. A peer that runs golang/groupcache has
// another ring. If this node asked a member in turn, the two could wait for each other.
func (g *Group) getHere(ctx context.Context, key string) (a keystate.Answer, err error) {
	var v visibility.Verdict
	if g.store.ReadChecked(key, &v) && g.serveHit(ctx, key, &v, &a) { // it may be stale, or due for a refresh
		g.store.CountHit(a.From, key)
		return a, nil
	}
	started, hash := time.Now(), g.space.Hash(key)
	a, err = g.loader.One(ctx, started, hash, key, load.Plan{Kind: lru.Owned})
	g.meter.Miss(a.From, key, time.Since(started))
	return a, err
}

// serveWrite makes a client's write. The write goes on if the client disconnects: the client may
// have changed the origin, and nobody else would remove the old value.
func (g *Group) serveWrite(ctx context.Context, r transport.Request) error {
	if r.Op == transport.Set || g.cfg.Load == nil { // the other writes go on by themselves
		ctx = context.WithoutCancel(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, max(g.loadTimeout(), writePatience))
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

// serveUpdate answers a request for an update, of a client or of a member of an earlier release.
// The update goes on if a client disconnects, so that it can ask for the answer again.
func (g *Group) serveUpdate(ctx context.Context, r transport.Request) transport.Response {
	c := r.Change
	switch {
	case c.Op == 0 && !r.Peer:
		item, err := g.GetItem(ctx, r.Key)
		return g.updated(c, item, err)
	case !order.Op(c.Op).IsUpdate():
		return transport.Response{Code: transport.BadRequest, Text: "no such operation"}
	case c.ID == 0:
		return transport.Response{Code: transport.BadRequest, Text: "the update has no id: give each update a random number that is not 0"}
	}
	c.TTL = g.expiry.Life(c.TTL)
	if r.Peer {
		return g.legacy.ServeOldUpdate(ctx, &r)
	}
	return g.order.ServeUpdate(ctx, &r, func() transport.Response {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), g.loadTimeout())
		defer cancel()
		item, err := g.write(ctx, r.Key, c, g.loadTimeout())
		return g.updated(c, itemAfter(item), g.writeError(err))
	})
}

// updated returns the reply to a client's request for an update. There is an item in spite of an
// error if only some members were not told.
func (g *Group) updated(c *transport.Change, item Item, err error) transport.Response {
	resp := order.Reply(c, order.Item{Data: item.Data, Flags: item.Flags, TTL: item.TTL, Version: item.CAS}, nil)
	if err != nil {
		failed := responseTo(err, g.cfg.ExposeErrors)
		resp.Code, resp.Text = failed.Code, failed.Text
	}
	return resp
}

// servePeer answers a member from this node's store, or by a load. A Get never waits for a fetch,
// so that nodes whose rings differ cannot wait for each other.
func (g *Group) servePeer(ctx context.Context, r transport.Request) transport.Response {
	switch {
	case r.Op == transport.Get:
		g.meter.Serve(1)
		return g.serveGet(ctx, g.space.Hash(r.Key), r)
	case r.Version == 0:
		return g.legacy.ServeUnordered(ctx, r)
	}
	return g.broadcast.Serve(ctx, r)
}
