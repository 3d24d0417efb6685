package node

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
	"github.com/p2pcache/p2pcache/transport"
)

// This file answers peeks: Gets that ask only for what this node holds.

// heldPatience is how long a peek in a group without an origin waits for a hidden entry. A member
// that takes much longer to say what it holds counts as paused.
const heldPatience = 400 * time.Millisecond

// serveHeld answers from the store alone. Only a member that asks for that gets a value after its
// TTL.
func (g *Group) serveHeld(ctx context.Context, r transport.Request) transport.Response {
	if r.Version > 0 { // the sender has found the key outdated: see broadcast.Group.DropOutdated
		if e, ok := g.store.Peek(r.Key); ok && !e.Absent && !nearcache.IsCopy(&e) {
			return transport.Response{}
		}
		return notCached()
	}
	if g.cfg.Load == nil {
		g.store.AwaitLogs(ctx, r.Key, heldPatience)
	}
	if r.Stale {
		var resp transport.Response
		var v visibility.Verdict
		g.store.PeekChecked(r.Key, &v)
		if g.serveWithLife(&r, r.Key, &v, &resp) {
			return resp
		}
		return notCached()
	}
	a, ok := g.store.Lookup(r.Key)
	if !ok || a.Absent || a.From == keystate.FromStale || r.Peer && g.isProvisional(r.Key, &a) {
		return notCached()
	}
	if r.Peer {
		var may bool
		if a.TTL, may = g.expiry.TTLForPeer(&a); !may {
			return notCached()
		}
	}
	return response(a, nil, r.Peer)
}

// serveWithLife answers a peek that accepts a stale value with the store's entry, and reports
// whether it could.
func (g *Group) serveWithLife(r *transport.Request, key string, v *visibility.Verdict, resp *transport.Response) bool {
	if !v.Visible || v.Entry.Absent || isTooLong(r, v) {
		return false
	}
	var a keystate.Answer
	v.Answer(&a)
	if g.isProvisional(key, &a) {
		return false
	}
	*resp = response(a, nil, true)
	resp.Life = g.expiry.Send(g.store.LifeForPeek(v)).Life
	return true
}

// notCached must have no version: members of earlier releases take one for the promise that the
// key was not written since.
func notCached() transport.Response {
	return transport.Response{Code: transport.NotCached, Text: "not cached"}
}

// isProvisional reports whether an answer from the store may be outdated, because the origin lags
// behind a write. A member that peeks must not get it, as it would take it for confirmed.
func (g *Group) isProvisional(key string, a *keystate.Answer) bool {
	return g.cfg.OriginLag > 0 && a.From == keystate.FromCopy && !hlc.IsWrite(a.Version) && g.keyState.Lags(g.space.Hash(key), key)
}
