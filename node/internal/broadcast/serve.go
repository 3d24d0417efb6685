package broadcast

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/transport"
)

// Serve answers another member's Set, Remove, RemovePrefix or Purge.
func (g *Group) Serve(ctx context.Context, r transport.Request) transport.Response {
	switch {
	case r.Op == transport.Set && g.IsSealed():
		return reply(0, errLeft)
	case r.Version == 0:
		return g.serveUnordered(ctx, r)
	case r.Op == transport.Set && !r.CachedOnly:
		return g.takeCopy(&r)
	case r.Op == transport.Set && !g.view().Holds(g.Store.Hash(r.Key), g.Cache.Replicas):
		r = removalFor(&r)
	}
	version, first, err := g.apply(ctx, &r)
	switch {
	case err != nil:
	case first:
		version, err = g.forward(ctx, r, version)
	case r.Sent > 0 && (r.Op == transport.Set || r.Op == transport.Remove):
		// The version may be from a member that has seen no write yet.
		version = max(version, g.Store.Flights.MinVersion(g.Store.Hash(r.Key), r.Key))
	}
	return reply(version, err)
}

// takeCopy stores a copy that another member has sent as an entry of this member's own, unless this
// member is leaving.
func (g *Group) takeCopy(r *transport.Request) transport.Response {
	hash := g.Store.Hash(r.Key)
	var err error
	if !g.Handoff.Accept(func() { _, _, err = g.Store.Set(hash, r) }) {
		return transport.Response{Code: transport.Unavailable, Text: "this member is leaving"}
	}
	if !g.view().Holds(hash, g.Cache.Replicas) {
		g.Handoff.Misplaced(g.Cache, hash, r.Key)
	}
	return reply(r.Version, err)
}

// apply makes a write on this member alone. It returns the version of the write, or a newer one,
// and whether this member sees the write for the first time.
func (g *Group) apply(ctx context.Context, r *transport.Request) (version uint64, first bool, err error) {
	switch hash := g.Store.Hash(r.Key); r.Op {
	case transport.Set:
		if version, first, err = g.Store.Set(hash, r); err == nil {
			err = g.place(ctx, hash, r.Key)
		}
	case transport.Remove:
		version, first = g.Store.Remove(hash, r.Key, r.Version)
	case transport.RemovePrefix:
		defer g.Order.Release(r.Key, r.Sent)
		version, first, err = g.Store.RemovePrefix(ctx, r.Key, r.Version)
	case transport.Purge:
		defer g.Order.Release("", r.Sent)
		version, first = g.Store.Purge(r.Version)
	}
	return version, first, err
}

// forward sends a write that this member has applied to the members that it has met lately. Holders
// of the key get the value of a Set too. If they only forgot the old value, they would have none
// until the owner sends it, or for ever if the owner does not know them yet. forward returns the
// highest of version and those in the replies.
func (g *Group) forward(ctx context.Context, r transport.Request, version uint64) (uint64, error) {
	v := g.view()
	joiners := v.RecentJoiners()
	if len(joiners) == 0 {
		return version, nil
	}
	r.At, r.Sent, r.CachedOnly = time.Time{}, 0, false // they are about the peer's request
	holders := v.Holders(g.Store.Hash(r.Key), g.Cache.Replicas)
	newest, err := sendEach(joiners, func(p *peers.Peer) (uint64, error) {
		if r.Op == transport.Set && !slices.Contains(holders, p) {
			return g.send(ctx, p, removalFor(&r))
		}
		return g.sendOrRemove(ctx, p, r)
	})
	return max(newest, version), err
}

// reply returns the reply to another member's write.
func reply(version uint64, err error) transport.Response {
	resp := transport.Response{Version: version}
	var missed *order.UnreachableError
	var refused *order.Refusal
	switch {
	case err == nil:
		return resp
	case errors.As(err, &missed):
		resp.Code = transport.Unreachable
	case errors.As(err, &refused):
		resp.Code = refused.Code
	default: // it was not made in time. Unavailable would count as success.
		resp.Code = transport.Timeout
	}
	resp.Text = err.Error()
	return resp
}
