package node

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
	"github.com/p2pcache/p2pcache/transport"
)

// This file answers the Gets of members. Package transport first tries ServeCached, on the
// goroutine that has read the request. That answers clients too. If it cannot, serveGet follows.

// ServeCached implements transport.CachedHandler. It answers a Get if the store has the answer.
func (h *handler) ServeCached(r transport.Request) (resp transport.Response, held bool) {
	g, ok := h.prepareStore(&r)
	if !ok {
		return resp, false
	}
	var v visibility.Verdict
	g.store.ReadChecked(r.Key, &v)
	hash := g.space.Hash(r.Key)
	if v.Visible {
		held = g.serveEntry(&r, hash, r.Key, &v, &resp)
	} else {
		held = g.serveMissing(&r, hash, &resp)
	}
	if held && r.Peer {
		g.meter.Serve(1)
	}
	return resp, held
}

// serveMissing answers a member's Get of a key that is certainly missing, and reports whether it
// could. A member that knows no other one cannot: see serveGet.
func (g *Group) serveMissing(r *transport.Request, hash uint64, resp *transport.Response) bool {
	if !r.Peer || r.CachedOnly || g.checkKey(r.Key) != nil || len(g.members.View().Others) == 0 {
		return false
	}
	a, ok := g.loader.Missing(hash, r.Key)
	if ok {
		*resp = transport.Response{Code: transport.NotFound, Text: noOrigin, Version: a.Version, Source: string(sources[a.From])}
	}
	return ok
}

// ServeManyCached implements transport.CachedManyHandler. It answers the keys that the store holds.
func (h *handler) ServeManyCached(r transport.Request, items []transport.Response, missing []int) []int {
	g, ok := h.prepareStore(&r)
	if !ok {
		for i := range r.Keys {
			missing = append(missing, i)
		}
		return missing
	}
	before := len(missing)
	for from := 0; from < len(r.Keys); from += prefetchKeys {
		missing = g.serveEntries(&r, from, items, missing)
	}
	if r.Peer {
		g.meter.Serve(len(r.Keys) - (len(missing) - before))
	}
	return missing
}

// serveEntries is ServeManyCached for up to prefetchKeys keys, the first of which has the index
// from.
func (g *Group) serveEntries(r *transport.Request, from int, items []transport.Response, missing []int) []int {
	keys := r.Keys[from:min(from+prefetchKeys, len(r.Keys))]
	var hashes [prefetchKeys]uint64
	for i, key := range keys {
		hashes[i] = g.space.Hash(key)
		g.rates.Prefetch(hashes[i])
	}
	var v visibility.Verdict
	g.store.ReadManyChecked(keys, &v, func(i int, _ bool) {
		if !v.Visible || !g.serveEntry(r, hashes[i], keys[i], &v, &items[from+i]) {
			missing = append(missing, from+i)
		}
	})
	return missing
}

// Stores implements transport.StoringHandler.
func (h *handler) Stores(group, key string, value []byte) bool {
	g, ok := (*Node)(h).groups.find(group)
	if !ok || len(value) == 0 {
		return false
	}
	e, ok := g.store.Peek(key)
	return ok && len(e.Value) == len(value) && &e.Value[0] == &value[0]
}

// prepareStore returns the group of a request, and whether its store may answer the request. First
// it evicts what the request calls outdated, and looks for a pause of the process.
func (h *handler) prepareStore(r *transport.Request) (*Group, bool) {
	n := (*Node)(h)
	g, ok := n.groups.find(r.Group)
	if !ok {
		return nil, false
	}
	g.evictOutdated(r)
	if r.Version > 0 || n.ctx.Err() != nil || !r.Peer && (g.cfg.Gateway != nil || n.holdsClients()) {
		return nil, false
	}
	n.tenure.CheckPause(r.At)
	return g, true
}

// serveEntry answers for a key with a visible entry, and reports whether it could. The key is valid
// only during the call. resp must be zero.
func (g *Group) serveEntry(r *transport.Request, hash uint64, key string, v *visibility.Verdict, resp *transport.Response) bool {
	e := &v.Entry
	switch {
	case r.Stale:
		return g.serveWithLife(r, key, v, resp)
	case e.Absent || v.Stage >= expiry.Stale || isTooLong(r, v):
		return false
	case v.Stray && (!r.Peer || isForOwner(r)): // only a member that cannot reach the owner may get it
		return false
	}
	ttl, rate := v.TTL, 0.0
	if r.Peer && !r.CachedOnly {
		rate = g.rateFor(hash, r.At)
	}
	if v.Stage == expiry.Due || r.CachedOnly || e.Mark != 0 { // few Gets are of these kinds
		var ok bool
		if ttl, ok = g.ttlInReply(r, hash, key, v, rate); !ok {
			return false
		}
		resp.Flags, resp.Touched = keystate.FlagsOf(e)
	}
	resp.Value, resp.TTL, resp.Version = e.Value, ttl, e.Version
	resp.Hit, resp.Source, resp.MinuteQPS = true, string(sources[v.From]), rate
	switch {
	case r.CachedOnly:
	case !r.Peer:
		g.store.CountHit(v.From, key)
	case v.Stage == expiry.Fresh:
		g.near.LendValue(r, hash, key, resp)
	}
	return true
}

func isTooLong(r *transport.Request, v *visibility.Verdict) bool {
	return r.MaxReply > 0 && len(v.Entry.Value) > r.MaxReply
}

// ttlInReply returns the TTL with which serveEntry may answer, or false if Serve must answer. Only
// that has the request's context, which a refresh needs.
func (g *Group) ttlInReply(r *transport.Request, hash uint64, key string, v *visibility.Verdict, rate float64) (time.Duration, bool) {
	var a keystate.Answer
	v.Answer(&a)
	switch {
	case !r.Peer:
		return a.TTL, !a.Due
	case r.CachedOnly && g.isProvisional(key, &a):
		return 0, false
	case !r.CachedOnly && a.Due && g.needsRefresh(hash, key, &a, rate):
		return 0, false
	case !mayStoreAsOwner(r):
		return a.TTL, true
	}
	ttl, ok := g.expiry.TTLForPeer(&a)
	return ttl, ok || !r.CachedOnly
}

// serveGet answers a member's Get. On a miss, it loads the key.
func (g *Group) serveGet(ctx context.Context, hash uint64, r transport.Request) transport.Response {
	arrived := g.instant()
	v, rate := g.members.View(), g.rateFor(hash, r.At)
	a, ok := g.store.Lookup(r.Key)
	if !ok && len(v.Others) > 0 {
		g.node.awaitJoined(ctx)
	}
	var err error
	switch {
	case g.mustRefuse(&r, hash):
		ageOfRing := time.Since(g.members.View().Since)
		return transport.Response{Code: notOwner, Text: g.node.name + " does not own the key", Waited: ageOfRing}
	case !ok && len(v.Others) == 0 && !g.store.Has(r.Key):
		// The peer has met this node before this node has met any other. One of the others may hold
		// the key.
		return transport.Response{Code: transport.Unavailable, Text: "this member knows no other one yet"}
	case !ok:
		a, err = g.loader.One(ctx, waitingSince(&r), hash, r.Key, g.forPeer(g.members.View(), hash))
	case r.Version > 0 && a.Version <= r.Version && g.cfg.Load != nil: // the peer cannot decode it
		newer := g.loader.Reload(ctx, []load.Unusable{{Key: r.Key, Version: r.Version, Keep: true}})[0]
		if !errors.Is(newer.Err, load.ErrReloaded) {
			a, err = newer.Answer, newer.Err
		}
	case a.MayNeedRefresh() && g.needsRefresh(hash, r.Key, &a, rate):
		g.loader.Refresh(ctx, r.Key)
	}
	resp := g.replyToPeer(&r, hash, r.Key, rate, &a, err)
	resp.LoadAge = g.loadAge(arrived, &a)
	return resp
}

// waitingSince returns when the caller of a request began to wait, apart from the request's way.
func waitingSince(r *transport.Request) time.Time {
	if r.At.IsZero() {
		return time.Now().Add(-r.Waited)
	}
	return r.At.Add(-r.Waited)
}

// serveMany answers each key of a member's GetMany as a Get of its own. A request has at most twice
// the time of a load. So serveMany begins loads only in the first third of that, and each has all
// of its own time. It omits the other keys, and the member asks for them again.
func (h *handler) serveMany(ctx context.Context, g *Group, r transport.Request) []transport.Response {
	items := make([]transport.Response, len(r.Keys))
	missing, room := h.ServeManyCached(r, items, nil), meter.NewRoom(&g.sizes, transport.MaxManyBytes)
	if len(missing) == 0 {
		return items
	}
	for i := range items {
		if items[i].Hit {
			room.Add(len(items[i].Value))
		}
	}
	began := time.Now()
	ctx, cancel := beforeDeadline(ctx, g, r.Keys)
	defer cancel()
	timeOfRequest := 2 * g.loadTimeout()
	isLate := func() bool { return ctx.Err() != nil || time.Since(began) > timeOfRequest/3 }
	if r.Peer && !r.CachedOnly && g.cfg.LoadMany != nil && len(g.members.View().Others) > 0 { // see serveGet
		var cold []int
		cold, missing = g.sortMissing(ctx, &r, missing)
		for some := range slices.Chunk(cold, g.loader.KeysAtOnce()) {
			if isLate() { // those with a stand-in are answered one by one
				missing = append(missing, some...)
			} else {
				missing = append(missing, g.serveCold(ctx, &r, items, some, room)...)
			}
		}
	}
	g.loader.Each(ctx, r.Keys, missing, func(i int) {
		item, get := &items[i], r
		if isLate() && !g.loader.HasStandIn(r.Keys[i]) || !room.Enter() {
			*item = responseTo(errOmitted, r.Peer)
			return
		}
		defer func() { room.Leave(len(item.Value)) }()
		get.Op, get.Keys, get.Key = transport.Get, nil, r.Keys[i]
		*item = h.Serve(ctx, get)
	})
	omitInterrupted(ctx, items)
	return items
}

// omitInterrupted omits the items that have failed only because the time of their request is up.
func omitInterrupted(ctx context.Context, items []transport.Response) {
	cause := context.Cause(ctx)
	for i := range items {
		code := items[i].Code
		if code == transport.Unavailable && errors.Is(cause, errOmitted) || code == transport.Timeout && errors.Is(cause, context.DeadlineExceeded) {
			items[i] = responseTo(errOmitted, true)
		}
	}
}

// beforeDeadline returns a context that ends with the cause errOmitted after nine tenths of the
// time of ctx, if the store has some of keys by then. So their values reach the caller of a GetMany
// before its deadline, even if other keys are slow.
func beforeDeadline(ctx context.Context, g *Group, keys []string) (_ context.Context, cancel func()) {
	end, limited := ctx.Deadline()
	if !limited {
		return ctx, func() {}
	}
	keys = slices.Clone(keys) // the timer's function may outlast the request
	ctx, omit := context.WithCancelCause(ctx)
	timer := time.AfterFunc(time.Until(end)/10*9, func() {
		if slices.ContainsFunc(keys, func(key string) bool { _, ok := g.store.Lookup(key); return ok || g.loader.HasStandIn(key) }) {
			omit(errOmitted)
		}
	})
	return ctx, func() { timer.Stop(); omit(nil) }
}

// sortMissing divides the missing keys of a member's GetMany into those that must be loaded or
// loaded again, and the others. It starts one refresh for all that need it.
func (g *Group) sortMissing(ctx context.Context, r *transport.Request, missing []int) (cold, others []int) {
	g.node.awaitJoined(ctx)
	var due []string
	for _, i := range missing {
		key, hash := r.Keys[i], g.space.Hash(r.Keys[i])
		a, held := g.store.Lookup(key)
		switch refused := g.checkKey(key) != nil || g.mustRefuse(r, hash); {
		case !refused && (!held || a.Version <= r.Version):
			cold = append(cold, i)
			continue
		case !refused && a.MayNeedRefresh() && g.needsRefresh(hash, key, &a, 0):
			due = append(due, key)
		}
		others = append(others, i)
	}
	g.loader.Refresh(ctx, due...)
	return cold, others
}

// serveCold answers some keys of a member's GetMany with what LoadMany returns. It returns those
// that must be loaded one by one.
func (g *Group) serveCold(ctx context.Context, r *transport.Request, items []transport.Response, cold []int, room *meter.Room) (alone []int) {
	arrived := g.instant()
	keys := make([]string, len(cold))
	for n, i := range cold {
		keys[n] = r.Keys[i]
	}
	for n, result := range g.loadForPeer(ctx, waitingSince(r), keys, r.Version) {
		if errors.Is(result.Err, keystate.ErrAlone) || errors.Is(result.Err, load.ErrReloaded) {
			alone = append(alone, cold[n])
			continue
		}
		item, hash := &items[cold[n]], g.space.Hash(keys[n])
		rate := g.rateFor(hash, r.At)
		if room.Take(len(result.Data)) {
			*item = g.replyToPeer(r, hash, keys[n], rate, &result.Answer, result.Err)
			item.LoadAge = g.loadAge(arrived, &result.Answer)
		} else {
			*item = responseTo(errOmitted, r.Peer)
		}
		g.meter.Serve(1)
	}
	return alone
}

// loadForPeer loads keys together. If the peer cannot decode their values up to a version, it loads
// those again that the store has.
func (g *Group) loadForPeer(ctx context.Context, since time.Time, keys []string, version uint64) []keystate.Result {
	v := g.members.View()
	results := g.loader.Together(ctx, since, keys, func(hash uint64) load.Plan { return g.forPeer(v, hash) })
	var indices []int
	var unusable []load.Unusable
	for i, r := range results {
		if version > 0 && r.Err == nil && !r.Absent && r.Version <= version {
			indices, unusable = append(indices, i), append(unusable, load.Unusable{Key: keys[i], Version: version, Keep: true})
		}
	}
	for n, r := range g.loader.Reload(ctx, unusable) {
		results[indices[n]] = r
	}
	return results
}

// mayStoreAsOwner reports whether the sender of a Get may keep the value as its own, and so serve
// it after its TTL. A member that asks the key's owner keeps a copy at most.
func mayStoreAsOwner(r *transport.Request) bool { return !isForOwner(r) || r.CachedOnly }

// replyToPeer returns the reply to a member's Get that has ended with a and err. rate is the
// result of rateFor.
func (g *Group) replyToPeer(r *transport.Request, hash uint64, key string, rate float64, a *keystate.Answer, err error) transport.Response {
	lendable := !a.MayNeedRefresh()
	if mayStoreAsOwner(r) {
		a.TTL, _ = g.expiry.TTLForPeer(a)
	}
	if err == context.DeadlineExceeded { //nolint:errorlint // the request's own, and not a Loader's
		err = errOwnerLate
	}
	resp := response(*a, err, true)
	resp.Causes = causesOf(err, g.cfg.Errors)
	if resp.Code == transport.NotFound && g.cfg.Load == nil {
		resp.Text = noOrigin
	}
	if a.Until.After(r.At) && !r.At.IsZero() && g.near.ActsAsOwner(hash) {
		resp.Waited = a.Until.Sub(r.At) // for so long after the request, the answer was current
	}
	resp.MinuteQPS = rate
	if a.From == keystate.FromStale {
		// A peer would keep a copy of a hot key, and is not told the source of a hit.
		resp.MinuteQPS, resp.Hit = 0, false
	}
	if lendable {
		g.near.LendValue(r, hash, key, &resp)
	}
	return resp
}

// response returns the reply to a request that ended with a and err. expose says whether the reply
// has the text of an origin's error.
func response(a keystate.Answer, err error, expose bool) transport.Response {
	if err == nil && a.Absent {
		resp := responseTo(ErrNotFound, expose)
		resp.Version, resp.Source = a.Version, string(sources[a.From])
		return resp
	}
	if err != nil {
		return responseTo(err, expose)
	}
	hit := a.From != keystate.FromPeer && a.From != keystate.FromPeerLoad && a.From != keystate.FromOrigin
	return transport.Response{
		Value: a.Data, TTL: a.TTL, Flags: a.Flags, Touched: a.Touched, Version: a.Version, Hit: hit, Source: string(sources[a.From]),
		NoStore: a.NoStore, Private: a.Private,
	}
}
