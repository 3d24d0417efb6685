package node

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/transport"
)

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
		g.takeReply(hash, &reply, &out)
		if len(reply.Data) >= transport.MinCutValue {
			g.wholeUntil.Store(now.Add(wholeFor).UnixNano())
		}
	}
	out.Err = checkMiss(ctx, g, now, r.Key, &out.Answer, out.Err)
	countMiss(g, out.From, r.Key, time.Since(now), out.Err)
	resp := r.response(out.Answer, out.Err)
	if resp.Code == transport.OK {
		resp.Whole = whole
	}
	return resp, true
}
