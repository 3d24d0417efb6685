package broadcast

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/transport"
)

// Serve answers another member's Set, Remove, RemovePrefix or Purge. It must have a version.
func (g *Group) Serve(ctx context.Context, r transport.Request) transport.Response {
	switch {
	case r.Op == transport.Set && g.Standing.IsSealed():
		return Reply(0, ErrLeft)
	case r.Op == transport.Set && r.Sent > 0 && r.Version < g.RefusedUntil: // a hand-over brings it, if it is current
		r = removalFor(&r)
	case r.Op == transport.Set && !r.CachedOnly:
		return g.takeCopy(ctx, &r)
	case r.Op == transport.Set && !g.keeps(g.Store.Hash(r.Key)):
		r = removalFor(&r)
	}
	_, held := g.Store.Cache.Peek(r.Key)
	version, first, err := g.Apply(ctx, &r)
	switch {
	case err != nil:
	case first:
		version, err = g.Forward(ctx, r, version, held, true)
	case r.Sent > 0 && isOfOneKey(&r):
		// The version may be from a member that has seen no write yet.
		version = max(version, g.Store.KeyState.MinVersion(g.Store.Hash(r.Key), r.Key))
		version, err = g.Forward(ctx, r, version, true, false)
	}
	return Reply(version, err)
}

// keeps reports whether this member holds the keys with hash, or keeps a backup of them.
func (g *Group) keeps(hash uint64) bool {
	return g.view().Holds(hash, g.Cache.Replicas) || g.Cache.NeedsBackup(hash)
}

// takeCopy stores a value that another member has sent as an entry of this member's own, unless
// this member is leaving. It is a replica's copy of a write, or was handed over if it has no time.
func (g *Group) takeCopy(ctx context.Context, r *transport.Request) transport.Response {
	v, hash, isWrite, arrived := g.view(), g.Store.Hash(r.Key), r.Sent > 0, time.Now()
	if !isWrite && v.Holds(hash, g.Cache.Replicas) {
		// Until then, the owner may take writes without knowing this member. It tells the sender,
		// which still has the entry, and so passes them on.
		g.Log.AwaitTakeover(ctx, v.Serial, hash)
	}
	g.Handoff.ExpectStray(g.Cache.Store, hash)
	if !isWrite {
		g.Cache.AwaitHolders(ctx, hash)
	}
	if waited := time.Since(arrived); waited >= time.Millisecond {
		rest := expiry.Sent{TTL: r.TTL, Life: r.Life}.Aged(waited)
		r.TTL, r.Life = rest.TTL, rest.Life
	}
	before := g.Store.KeyState.State(hash, r.Key)
	var err error
	store := func() { _, _, err = g.Store.Set(hash, r) }
	// Once a member has drained, the next owners may have asked it for the key in vain.
	isDrained := !isWrite && g.view().IsDraining()
	if isDrained || !g.Handoff.Accept(func() { g.Snapshot.Receive(hash, store) }) {
		return transport.Response{Code: transport.Unavailable, Text: "this member is leaving"}
	}
	if !g.view().Holds(hash, g.Cache.Replicas) {
		g.Handoff.Misplaced(g.Cache, hash, r.Key)
	}
	if err == nil && g.Store.KeyState.State(hash, r.Key) != before {
		err = g.revoke(ctx, r.Key)
	}
	if err == nil && isWrite {
		g.tellBackups(ctx, g.view(), hash, *r) // if that fails, so does the removal that follows
		_, err = g.Forward(ctx, removalFor(r), r.Version, true, false)
	}
	return Reply(r.Version, err)
}

// revoke revokes the copies of a key that another member has written. This member may have lent the
// key while both took themselves for its owner.
func (g *Group) revoke(ctx context.Context, key string) error {
	if !g.Near.RevokeIfLent(ctx, key) {
		return ctx.Err()
	}
	return nil
}

// Apply makes a write on this member alone. It returns the version of the write, or a newer one,
// and whether this member sees the write for the first time.
func (g *Group) Apply(ctx context.Context, r *transport.Request) (version uint64, first bool, err error) {
	hash := g.Store.Hash(r.Key)
	switch r.Op {
	case transport.Set:
		version, first, err = g.Store.Set(hash, r)
		// The backup is noted after the Set, so the sweep at the end of the probation finds it.
		if err == nil && (!r.CachedOnly || !g.Cache.KeepAsBackup(hash, r.Key)) {
			err = g.place(ctx, hash, r.Key)
		}
	case transport.Remove:
		version, first = g.Store.Remove(hash, r.Key, r.Version)
	case transport.RemovePrefix:
		defer g.Store.KeyState.Release(r.Key, r.Sent)
		version, first, err = g.Store.RemovePrefix(ctx, r.Key, r.Version)
	case transport.Purge:
		defer g.Store.KeyState.Release("", r.Sent)
		version, first = g.Store.Purge(r.Version)
	}
	switch {
	case err != nil:
	case isOfOneKey(r):
		err = g.revoke(ctx, r.Key)
	default:
		g.revokeUnreached()
	}
	return version, first, err
}

// Forward sends a write that this member has applied to members that its owner may not know: see
// Audience.PassOn. It returns the highest of version and those in the replies.
func (g *Group) Forward(ctx context.Context, r transport.Request, version uint64, held, first bool) (uint64, error) {
	var unknown, withValue []*peers.Peer
	v := g.view()
	if isOfOneKey(&r) {
		unknown, withValue = g.audience(v).PassOn(v, g.Store.Hash(r.Key), held, first)
	} else {
		unknown = v.RecentJoiners()
	}
	if len(unknown) == 0 {
		return version, nil
	}
	r.At, r.Sent, r.CachedOnly = time.Time{}, 0, false // they are about the peer's request
	newest, err := g.sendEach(unknown, slow.Told, func(p *peers.Peer) (uint64, error) {
		if r.Op == transport.Set && !slices.Contains(withValue, p) {
			return g.send(ctx, p, removalFor(&r))
		}
		return g.SendOrRemove(ctx, p, r)
	})
	return max(newest, version), err
}

// Reply returns the reply to another member's write.
func Reply(version uint64, err error) transport.Response {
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
