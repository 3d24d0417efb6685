package broadcast

import (
	"context"
	"errors"
	"slices"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// Removal is a removal of many keys that has begun. It goes on whether or not a caller waits,
// because members hold back writes for it.
type Removal struct {
	done chan struct{}
	err  error // set before done is closed
	made bool  // likewise
}

// BeginRemoveAll begins to make all members forget the keys that begin with a prefix, or all keys
// if that is empty. It calls ended with the version of the removal when that is over. It fails if
// ctx ends, or the group closes, before the removal can begin.
func (g *Group) BeginRemoveAll(ctx context.Context, prefix string, ended func(version uint64)) (*Removal, error) {
	if prefix != "" {
		// This comes first, so that no write is held back meanwhile. All members remember about the
		// same prefixes.
		if err := g.Store.AwaitRoom(ctx, prefix); err != nil {
			return nil, err
		}
	}
	if !g.Tenure.AwaitMembers(ctx) {
		if g.Context.Err() != nil {
			return nil, &order.Refusal{Code: order.NotNow, Text: "the group is closed"}
		}
		return nil, &order.UnreachableError{Err: ctx.Err()}
	}
	// A member that joins later holds no write back. It must not become an owner before the removal
	// is over.
	r, end := &Removal{done: make(chan struct{})}, g.Tenure.Begin().End
	run := func(ctx context.Context) {
		defer close(r.done)
		version, err := g.removeAll(ctx, prefix)
		end()
		ended(version)
		_, missed := errors.AsType[*order.UnreachableError](err)
		r.err, r.made = err, err == nil || missed && g.hasReadableLog()
	}
	detached := func() {
		ctx, cancel := context.WithTimeout(g.Context, order.TellTimeout)
		defer cancel()
		run(ctx)
	}
	if g.view().IsAlone() || !g.Tasks.Go(detached) {
		run(ctx)
	}
	return r, nil
}

// Wait returns the outcome of the removal, or an *order.UnreachableError if ctx ends first.
func (r *Removal) Wait(ctx context.Context) error {
	if r.isOver() {
		return r.err
	}
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return &order.UnreachableError{Err: ctx.Err()}
	}
}

// IsMade reports whether each member has the removal, or gets it from a log.
func (r *Removal) IsMade() bool { return r.isOver() && r.made }

// AwaitMade is Wait, but it returns nil if IsMade is true.
func (r *Removal) AwaitMade(ctx context.Context) error {
	err := r.Wait(ctx)
	if !r.IsMade() {
		return err
	}
	return nil
}

func (r *Removal) isOver() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// LogRemoval has this member's log bring the removal of a key to members that its owner has missed.
// It returns false if it does not know them all, or they cannot ask for the log.
func (g *Group) LogRemoval(key string, version uint64, missed []string) bool {
	for _, name := range missed {
		p := g.view().Find(name)
		if p == nil || !g.hasReadableLog() {
			return false
		}
		g.Log.Missed(tenure.ID(p.ID), tenure.Write{Key: key, Version: version})
	}
	return true
}

// hasReadableLog reports whether other members can ask this one for the writes that they missed.
func (g *Group) hasReadableLog() bool {
	return g.Context.Err() == nil && !g.Standing.IsSealed() && !g.Standing.IsOffRing()
}

// removeAll has all members hold back the writes of the keys, and then sends them the removal: see
// order.Group.Hold. Its version is above all that they have issued until then.
//
// A member of an earlier release holds nothing back, and does not tell its version before. It may
// have entries with a higher one, and may fetch an old value from a member that does not have the
// removal yet. So if there is such a member, all get the removal once more.
func (g *Group) removeAll(ctx context.Context, prefix string) (version uint64, err error) {
	r := transport.Request{Op: transport.RemovePrefix, Group: g.Cache.Name, Key: prefix, Sent: g.Store.Clock.NowWrite(), Peer: true}
	if prefix == "" {
		r.Op = transport.Purge
	}
	v := g.view()
	holding := g.hold(ctx, v, prefix, r.Sent)
	r.Version = g.Store.Clock.NowWrite()
	again, err := g.sendEach(v.Everyone(), slow.RemoveAll, func(p *peers.Peer) (uint64, error) {
		version, err := g.send(ctx, p, r)
		if slices.Contains(holding, p) {
			version = 0
		}
		return version, err
	})
	rest := g.JoinedSince(v)
	if again > 0 {
		r.Version, rest = max(r.Version, again), g.view().Everyone()
	}
	_, missed := g.sendEach(rest, slow.RemoveAll, func(p *peers.Peer) (uint64, error) { return g.send(ctx, p, r) })
	g.notifyFailed(ctx, r)
	return r.Version, order.Merge(err, missed)
}

// ServeHold answers a member that asks this one to hold back writes.
func (g *Group) ServeHold(r *transport.Request) transport.Response {
	v, remover := g.Peers.View(), ""
	if r.Change.CAS != v.Ring.Fingerprint() {
		g.otherRing.Note()
	}
	if i := slices.IndexFunc(v.Others, func(p *peers.Peer) bool { return p.ID == r.Sender }); i >= 0 {
		remover = v.Others[i].Name // earlier releases do not say who they are
	}
	return transport.Response{Version: g.Store.KeyState.HoldFor(remover, r.Key, r.Change.ID)}
}

// revokeUnreached is called after a removal of many keys. If the remover has another ring, it may
// not know a member that has copies from this one. Then all copies are revoked.
func (g *Group) revokeUnreached() {
	if g.otherRing.IsWithin(keystate.MaxHold) {
		g.Near.RevokeAll()()
	}
}

// hold has members hold back the writes of the keys with a prefix. It returns those that do. The
// clock observes the version in each reply.
//
// A member that lacks the group counts too. If it makes the group meanwhile, it has nothing from
// before the removal, and orders no write until that is over.
func (g *Group) hold(ctx context.Context, v *peers.View, prefix string, id uint64) (holding []*peers.Peer) {
	g.Store.KeyState.Hold(prefix, id)
	holding = make([]*peers.Peer, len(v.Others)) // nil for those that do not
	task.Each(len(v.Others), func(i int) {
		defer g.waited(v.Others[i], slow.RemoveAll, g.Slow.Now())
		resp, err := v.Others[i].Do(ctx, &transport.Request{
			Op: transport.Order, Group: g.Cache.Name, Key: prefix, Peer: true, Once: true, Sender: g.Standing.ID(),
			Change: &transport.Change{Op: uint8(order.Hold), ID: id, CAS: g.Peers.View().Ring.Fingerprint()},
		})
		if err == nil && (resp.Code == transport.OK || resp.Code == transport.UnknownGroup) {
			holding[i] = v.Others[i]
		}
	})
	return append(holding, peers.Self)
}
