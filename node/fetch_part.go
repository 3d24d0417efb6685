package node

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/transport"
)

// wholePause is for how long a group asks for no parts after a member has ignored that. Ordinary
// fetches are cheaper then, because callers share them and the store may keep a copy.
const wholePause = time.Minute

// fetchPart asks a key's owner for the part of the value that a client's request needs. It is no
// flight, and stores nothing. It returns false if the key should be got in the usual way.
func (g *Group) fetchPart(ctx context.Context, from *transport.Request) (transport.Response, bool) {
	now, hash := time.Now(), g.space.Hash(from.Key)
	owner := g.members.View().Owner(hash)
	if owner.IsSelf() || g.sizes.IsShort(hash) || g.store.Has(from.Key) || now.UnixNano() < g.wholeUntil.Load() {
		return transport.Response{}, false
	}
	r := transport.Request{
		Op: transport.Get, Group: g.name, Key: from.Key, Peer: true, Part: from.Part, MaxReply: transport.MaxValueBytes,
		At: now, Until: callerEnd(ctx, now.Add(g.keyState.MaxTime())), Trace: g.node.traceParent(ctx),
	}
	g.near.Borrow(owner, false, &r)
	var got transport.Response
	var out keystate.Outcome
	switch err := g.send(ctx, owner, &r, &got); {
	case err != nil && expired(ctx, r.Until) != nil:
		out.From, out.Err = keystate.FromPeerLoad, g.loadError(expired(ctx, r.Until))
	case err != nil || got.Lacks(r.Part) || !g.accepts(hash, r.Key, &got):
		return transport.Response{}, false
	case got.Whole != nil:
		g.sizes.Note(hash, int(got.Whole.Bytes))
		readAnswer(&got, &out.Answer)
	default:
		g.takeReply(hash, &got, &out)
		if len(got.Value) >= transport.MinCutValue {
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
