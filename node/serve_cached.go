package node

import (
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/transport"
)

// ServeCached implements transport.CachedHandler. It answers a Get if the store has the answer.
func (h *handler) ServeCached(r transport.Request) (resp transport.Response, held bool) {
	g, ok := h.cachedGroup(&r)
	var e lru.Entry
	held = ok && g.store.Read(r.Key, &e) && g.serveEntry(&r, r.At.Sub(g.made), g.space.Hash(r.Key), r.Key, &e, &resp)
	if held && r.Peer {
		g.counts.served.add(1)
	}
	return resp, held
}

// ServeManyCached implements transport.CachedManyHandler. It answers the keys that the store holds.
func (h *handler) ServeManyCached(r transport.Request, items []transport.Response, missing []int) []int {
	g, ok := h.cachedGroup(&r)
	if !ok {
		for i := range r.Keys {
			missing = append(missing, i)
		}
		return missing
	}
	before, now := len(missing), time.Now() // r.At is old if earlier replies had to wait
	for from := 0; from < len(r.Keys); from += prefetchKeys {
		missing = g.serveEntries(&r, now, from, items, missing)
	}
	if r.Peer {
		g.counts.served.add(uint64(len(r.Keys) - (len(missing) - before)))
	}
	return missing
}

// serveEntries is ServeManyCached for up to prefetchKeys keys, the first of which has the index
// from.
func (g *Group) serveEntries(r *transport.Request, now time.Time, from int, items []transport.Response, missing []int) []int {
	keys, age := r.Keys[from:min(from+prefetchKeys, len(r.Keys))], r.At.Sub(g.made)
	var hashes [prefetchKeys]uint64
	for i, key := range keys {
		hashes[i] = g.space.Hash(key)
		g.hotKeys.prefetch(hashes[i])
	}
	var e lru.Entry
	g.store.ReadManyAt(now, keys, &e, func(i int, held bool) {
		if !held || !g.serveEntry(r, age, hashes[i], keys[i], &e, &items[from+i]) {
			missing = append(missing, from+i)
		}
	})
	return missing
}

// cachedGroup returns the group of a request, and whether its store may answer the request.
func (h *handler) cachedGroup(r *transport.Request) (*Group, bool) {
	n := (*Node)(h)
	g, ok := n.groups.find(r.Group)
	if !ok || r.Version > 0 || n.ctx.Err() != nil || !r.Peer && n.holdsClients() {
		return nil, false
	}
	n.tenure.CheckPause(r.At)
	return g, true
}

// serveEntry answers for a key with the store's entry, and reports whether it could. age is that of
// the group when the request arrived. The key is valid only during the call. resp must be zero.
func (g *Group) serveEntry(
	r *transport.Request, age time.Duration, hash uint64, key string, e *lru.Entry, resp *transport.Response,
) bool {
	// Most Gets of members take this shortcut.
	if r.Peer && !r.CachedOnly && r.MaxReply == 0 && e.Mark == 0 && g.isTrustedValue(e) && g.needsNoRefresh(e) {
		resp.Value, resp.TTL, resp.Version, resp.Hit, resp.Source = e.Value, g.freshFor(e), e.Version, true, string(SourceLocal)
		resp.MinuteQPS = g.rateFor(hash, age)
		g.loans.LendValue(r, hash, key, resp)
		return true
	}
	var a flight.Answer
	if !g.answerIfCurrent(key, e, &a) || a.Absent || r.MaxReply > 0 && len(a.Data) > r.MaxReply || a.From == flight.FromStale ||
		!r.Peer && g.isDue(&a) || r.Peer && r.CachedOnly && g.isProvisional(key, &a) ||
		(!r.Peer || r.Sender != 0) && g.handoff.IsStray(key, e) {
		return false
	}
	ttl := a.TTL
	if r.Peer && a.Mark != 0 {
		var may bool
		if ttl, may = g.ttlForPeer(&a); !may && r.CachedOnly {
			return false
		}
	}
	resp.Value, resp.TTL, resp.Flags, resp.Touched, resp.Version = a.Data, ttl, a.Flags, a.Touched, a.Version
	resp.Hit, resp.Source = true, string(sources[a.From])
	switch {
	case r.CachedOnly:
	case r.Peer:
		resp.MinuteQPS = g.rateFor(hash, age)
		if g.isDue(&a) {
			g.refreshForPeer(hash, strings.Clone(key), &a, resp.MinuteQPS)
		} else {
			g.loans.LendValue(r, hash, key, resp)
		}
	default:
		g.countHit(a.From, key)
	}
	return true
}
