package node

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/groupcachehook"
	"github.com/p2pcache/p2pcache/node/internal/invalidation"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
	"github.com/p2pcache/p2pcache/transport"
)

// This file answers clients from outside the cluster. A client gets the text of an origin's error
// only if GroupConfig.ExposeErrors is set.

func (h *handler) serveClient(ctx context.Context, r *transport.Request) transport.Response {
	if err := h.awaitServing(ctx); err != nil && !h.keepsInvalidation(r) {
		if r.Op == transport.Set {
			h.RefusedWrite(ctx, r.Group, r.Key)
		}
		return responseTo(err, false)
	}
	g, ok := h.groups.findAny(r.Group)
	if !ok {
		return responseTo(unknownGroup(r.Group), false)
	}
	return clientRequest{g, r}.serve(ctx)
}

// RefusedWrite invalidates a key whose new value was refused before it reached the group. Package
// transport calls it too.
func (h *handler) RefusedWrite(ctx context.Context, group, key string) {
	h.serveClient(ctx, new(outdateRequest(group, key)))
}

// outdateRequest returns the request that follows a client's failure to store a value.
func outdateRequest(group, key string) transport.Request {
	change := message.Change{Op: message.Outdate}
	return transport.Request{Op: transport.Update, Group: group, Key: key, Change: new(change.Encode(message.NewID()))}
}

// holdsClients reports whether requests of clients must wait: see Config.HoldClients.
func (h *handler) holdsClients() bool {
	if h.cfg.HoldClients == nil {
		return false
	}
	select {
	case <-h.cfg.HoldClients:
		return false
	default:
		return true
	}
}

// awaitServing returns nil as soon as the node may serve a client. Members never wait like this:
// nodes that join each other at the same time would wait for each other.
func (h *handler) awaitServing(ctx context.Context) error {
	n := (*Node)(h)
	if !h.holdsClients() {
		return n.errIfClosed()
	}
	select {
	case <-n.cfg.HoldClients:
	case <-n.shuttingDown: // Leave would wait for this request until its time is up
		if h.holdsClients() {
			return ErrClosed
		}
	case <-n.ctx.Done():
	case <-ctx.Done():
	}
	return cmp.Or(n.errIfClosed(), ctx.Err()) // a client that has given up must not have its write applied
}

// keepsInvalidation is called for a request that has ended while clients were held. If it is an
// invalidation in a group with an origin, keepsInvalidation continues to wait, and reports whether
// the node may serve it then.
func (h *handler) keepsInvalidation(r *transport.Request) bool {
	if g, ok := h.groups.findAny(r.Group); !isInvalidation(r) || (ok && g.cfg.Load == nil) {
		return false
	}
	ctx, cancel := context.WithTimeout(h.ctx, invalidation.Patience(h.authority.Term()))
	defer cancel()
	err := h.awaitServing(ctx)
	g, ok := h.groups.findAny(r.Group) // it may have been created meanwhile
	if !ok || g.cfg.Load == nil {
		return false
	}
	if err != nil {
		g.retries.Abandon(r.Key, removesMany(r), fmt.Errorf("this member is not serving clients: %w", err))
	}
	return err == nil
}

func removesMany(r *transport.Request) bool {
	return r.Op == transport.RemovePrefix || r.Op == transport.Purge
}

func isInvalidation(r *transport.Request) bool {
	if r.Op == transport.Update {
		m := message.ReadUpdate(r)
		return m.IsInvalidation() || m.Op == message.Outdate
	}
	return r.Op == transport.Remove || removesMany(r)
}

// findForClient returns a group, or nil. If the group is missing while clients are held, it waits,
// because a group with a Gateway may still be created.
func (h *handler) findForClient(ctx context.Context, group string) (g *Group, err error) {
	g, ok := h.groups.find(group)
	if !ok && h.holdsClients() {
		err = h.awaitServing(ctx)
		g, _ = h.groups.find(group)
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
	err = h.awaitServing(r.Context())
	if err == nil {
		err = g.cfg.Gateway.ServeHTTP(w, r, key)
	}
	return clientRequest{group: g}.response(keystate.Answer{}, err), true
}

// clientRequest is a client's request for a group.
type clientRequest struct {
	group *Group
	*transport.Request
}

func (r clientRequest) serve(ctx context.Context) transport.Response {
	g := r.group
	switch {
	case g.options.Local && (r.Op == transport.Remove || removesMany(r.Request)):
		return r.write(ctx)
	case g.options.Local:
		return transport.Response{Code: transport.Unsupported, Text: errLocal.Error()}
	case g.cfg.Gateway != nil && !r.CachedOnly && !removesMany(r.Request):
		return r.passToGateway(ctx)
	case g.options.Show != nil && r.Op == transport.GetMany:
		return g.peekEach(ctx, r.Keys, r.show)
	case r.Op == transport.GetMany && r.CachedOnly:
		return g.peekEach(ctx, r.Keys, r.peek)
	case r.Op == transport.GetMany:
		return r.getMany(ctx)
	case r.Op == transport.Order:
		return transport.Response{Code: transport.BadRequest, Text: "this operation is reserved for members; clients must use the update operation"}
	}
	if err := g.checkKey(r.Key); err != nil {
		if r.isGet() {
			g.countFailure(r.Key, err)
		}
		return responseTo(err, false)
	}
	switch {
	case r.Op == transport.Get && g.options.Show != nil:
		return r.show(ctx, r.Key)
	case r.Op == transport.Get && r.CachedOnly:
		return r.peek(ctx, r.Key)
	case r.Op == transport.Get:
		return r.get(ctx)
	case r.Op == transport.Update && message.Op(r.Change.Op) == message.Outdate:
		g.outdate(ctx, r.Key)
		return transport.Response{}
	case r.Op == transport.Update:
		return r.update(ctx)
	}
	return r.write(ctx)
}

// isGet reports whether the request counts as a Get of one key.
func (r clientRequest) isGet() bool {
	if r.Op == transport.Update {
		return r.Change.Op == 0
	}
	return r.Op == transport.Get && !r.CachedOnly
}

// serveCachedToClient answers a Get with a fresh value from the store, and reports whether it
// could. It takes no clientRequest, with which r would escape to the heap like g.
func (g *Group) serveCachedToClient(r *transport.Request, resp *transport.Response) bool {
	if g.cfg.Gateway != nil || g.options.Show != nil || (*handler)(g.node).holdsClients() {
		return false
	}
	var v visibility.Verdict
	if !g.store.ReadChecked(r.Key, &v) || !v.IsPlainHit() || isTooLong(&v, r.MaxReply) {
		return false
	}
	resp.Value = v.Entry.Value
	resp.TTL = v.TTL
	resp.Version = v.Entry.Version
	resp.Flags, resp.Touched = keystate.FlagsOf(&v.Entry)
	resp.Hit = true
	resp.Source = v.From.String()
	if !r.CachedOnly {
		g.meter.CountHit(v.From, r.Key)
	}
	return true
}

// peek answers from the store alone, and never with a stale value.
func (r clientRequest) peek(ctx context.Context, key string) transport.Response {
	a, ok := r.group.store.Fresh(key)
	if !ok || a.Absent {
		return message.NotHeld()
	}
	return r.response(a, nil)
}

// show answers a Get in a group with inner.Options.Show.
func (r clientRequest) show(ctx context.Context, key string) transport.Response {
	if r.CachedOnly && !r.group.store.Has(key) {
		return message.NotHeld()
	}
	data, err := r.group.options.Show(ctx, key)
	return r.response(keystate.Answer{Data: data, From: keystate.FromPeer}, err)
}

func (r clientRequest) get(ctx context.Context) transport.Response {
	if pool := groupcachehook.Of(&r.group.node.cfg); pool != nil && r.Groupcache {
		if value, served, err := pool.ServeGet(ctx, r.Group, r.Key); served {
			return r.response(keystate.Answer{Data: value, From: keystate.FromOrigin}, err)
		}
	}
	if r.Part != nil {
		if resp, ok := r.fetchPart(ctx); ok {
			return resp
		}
	}
	var a keystate.Answer
	err := r.group.get(ctx, r.Key, &a)
	return r.response(a, err)
}

// getMany gets no more values at a time than the reply has room for, and omits the others. The
// client then asks for those again.
func (r clientRequest) getMany(ctx context.Context) transport.Response {
	g := r.group
	items := make([]transport.Response, len(r.Keys))
	call := manyCall{room: meter.NewRoom(&g.sizes, transport.MaxManyBytes)}
	for at := 0; at < len(r.Keys); {
		some := r.Keys[at:]
		// If the size is only an estimate, the first keys would miss the batch of LoadMany.
		_, known := g.sizes.Bytes()
		if fit := call.room.Fit(); fit > 0 && (known || g.cfg.LoadMany == nil) {
			some = some[:min(fit, len(some))]
		}
		g.getChunk(ctx, &call, some, func(i int, out *keystate.Outcome) { items[at+i] = r.response(out.Answer, out.Err) })
		at += len(some)
	}
	return transport.Response{Items: items}
}

// write continues if the client disconnects: the client may have changed the origin, and nobody
// else would remove the old value.
func (r clientRequest) write(ctx context.Context) transport.Response {
	g := r.group
	if r.Op == transport.Set || g.cfg.Load == nil { // the other writes are retried in the background
		ctx = context.WithoutCancel(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, max(g.loadTimeout(), writePatience))
	defer cancel()
	var err error
	switch r.Op {
	case transport.Set:
		err = g.Set(ctx, r.Key, Value{Data: r.Value, TTL: r.TTL})
	case transport.Remove:
		err = g.Remove(ctx, r.Key)
	case transport.RemovePrefix:
		err = g.RemovePrefix(ctx, r.Key)
	default:
		err = g.Purge(ctx)
	}
	return r.response(keystate.Answer{}, err)
}

// update continues if the client disconnects, so that it can ask for the answer again.
func (r clientRequest) update(ctx context.Context) transport.Response {
	g := r.group
	if r.Change.Op == 0 && g.options.Show != nil {
		data, err := g.options.Show(ctx, r.Key)
		result := r.resultOf(Item{Data: data}, err)
		return result.Encode()
	}
	if r.Change.Op == 0 { // a read that needs the CAS number
		item, err := g.getSharedItem(ctx, r.Key)
		result := r.resultOf(item, err)
		return result.Encode()
	}
	m, invalid := g.readUpdate(r.Request)
	if invalid != nil {
		return *invalid
	}
	if err := g.checkTagged(m.Key, &m.Change); err != nil {
		return responseTo(err, false)
	}
	result := g.order.ServeUpdate(ctx, &m, func() message.Result {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), g.loadTimeout())
		defer cancel()
		return r.resultOf(g.update(ctx, m.Key, &m.Change))
	})
	return result.Encode()
}

// readUpdate returns the update in a client's request, with the group's TTL. If the update is
// invalid, it returns the reply instead.
func (g *Group) readUpdate(r *transport.Request) (m message.Update, invalid *transport.Response) {
	m = message.ReadUpdate(r)
	switch {
	case !m.Op.IsUpdate():
		return m, &transport.Response{Code: transport.BadRequest, Text: "unknown operation"}
	case m.ID == 0:
		text := "missing update id: each update must have a random, nonzero id"
		return m, &transport.Response{Code: transport.BadRequest, Text: text}
	}
	m.TTL = g.expiry.TTLOrDefault(m.TTL)
	return m, nil
}

// resultOf returns the outcome of an update as the client may see it. It has both an item and an
// error if the update was applied, but some members have missed it.
func (r clientRequest) resultOf(item Item, err error) message.Result {
	result := message.Result{Item: message.Item{Data: item.Data, Flags: item.Flags, TTL: item.TTL, Version: item.CAS}}
	if err != nil {
		failure := failureOf(err, r.group.cfg.ExposeErrors)
		result.Err = &message.Refusal{Code: failure.Code, Text: failure.Text}
	}
	return result
}

// passToGateway answers in a group that has a Gateway. A GetMany is told to ask for each key by
// itself.
func (r clientRequest) passToGateway(ctx context.Context) transport.Response {
	gateway := r.group.cfg.Gateway
	switch r.Op {
	case transport.GetMany:
		return transport.Response{Items: slices.Repeat([]transport.Response{responseTo(errOmitted, false)}, len(r.Keys))}
	case transport.Get:
		v, err := gateway.Get(ctx, r.Key)
		return r.response(keystate.Answer{Data: v.Data, TTL: v.TTL, From: keystate.FromPeer}, err)
	case transport.Remove:
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), writePatience) // see write
		defer cancel()
		return r.response(keystate.Answer{}, gateway.Remove(ctx, r.Key))
	}
	return transport.Response{Code: transport.Unsupported, Text: gateway.ReadOnly}
}

// response returns the reply to a request that has ended with a and err.
func (r clientRequest) response(a keystate.Answer, err error) transport.Response {
	if err != nil {
		return responseTo(err, r.group.cfg.ExposeErrors)
	}
	if a.Absent {
		resp := responseTo(ErrNotFound, false)
		resp.Version = a.Version
		resp.Source = a.From.String()
		return resp
	}
	hit := a.From != keystate.FromPeer && a.From != keystate.FromPeerLoad && a.From != keystate.FromOrigin
	return transport.Response{
		Value: a.Data, TTL: a.TTL, Flags: a.Flags, Touched: a.Touched, Version: a.Version,
		Hit: hit, Source: a.From.String(), NoStore: a.NoStore, Private: a.Private,
	}
}

// wholeFor is how long a group stops requesting ranges after a member has answered with a whole
// value. Ordinary fetches are cheaper then, because callers share them and the store may keep a
// copy.
const wholeFor = time.Minute

// fetchPart asks a key's owner for the part of the value that a client's request needs. It bypasses
// singleflight, and stores nothing. It returns false if an ordinary Get is needed.
func (r clientRequest) fetchPart(ctx context.Context) (transport.Response, bool) {
	g, now := r.group, time.Now()
	hash := g.space.Hash(r.Key)
	owner := g.members.View().Owner(hash)
	if owner.IsSelf() || g.sizes.IsShort(hash) || g.store.Has(r.Key) || now.UnixNano() < g.wholeUntil.Load() {
		return transport.Response{}, false
	}
	route := g.routeTo(ctx, owner, callerEnd(ctx, now.Add(g.keyState.MaxTime())))
	m := message.Get{At: now}
	g.near.Borrow(owner, false, &m)
	var reply message.GetReply
	whole := m.SendPart(ctx, &route, r.Key, r.Part, &reply)

	var out keystate.Outcome
	switch late := expired(ctx, route.Deadline); {
	case reply.Status == message.StatusNoReply && late != nil:
		out.From, out.Err = keystate.FromPeerLoad, g.loadError(late)
	case !g.accepts(hash, r.Key, &reply):
		return transport.Response{}, false
	case whole != nil:
		g.sizes.Note(hash, int(whole.Bytes))
		reply.Answer(&out.Answer)
	default:
		g.fillOutcome(hash, &reply, &out)
		if len(reply.Data) >= transport.MinCutValue {
			g.wholeUntil.Store(now.Add(wholeFor).UnixNano())
		}
	}
	out.Err = g.checkMiss(ctx, &out.Answer, out.Err)
	g.countMiss(out.From, r.Key, time.Since(now), out.Err)
	resp := r.response(out.Answer, out.Err)
	if resp.Code == transport.OK {
		resp.Whole = whole
	}
	return resp, true
}
