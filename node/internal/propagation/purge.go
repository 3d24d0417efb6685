package propagation

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// Invalidation is a running invalidation of many keys. It continues whether or not a caller waits,
// because members hold back writes for it.
type Invalidation struct {
	done    chan struct{}
	err     error // set before done is closed
	applied bool  // likewise
}

// BeginRemoveAll begins to invalidate the keys with a prefix on all members, or all keys if that is
// empty. It calls ended with the version of the invalidation when that is over. It fails if ctx
// ends, or the group closes, before the invalidation can begin.
func (g *Group) BeginRemoveAll(ctx context.Context, prefix string, ended func(version uint64)) (*Invalidation, error) {
	if prefix != "" {
		// This comes first, so that no write is held back meanwhile. All members remember about the
		// same prefixes.
		if err := g.Store.AwaitRoom(ctx, prefix); err != nil {
			return nil, err
		}
	}
	if !g.Tenure.AwaitMembers(ctx) {
		if g.Context.Err() != nil {
			return nil, &message.Refusal{Code: message.NotNow, Text: "the group is closed"}
		}
		return nil, &message.UnreachableError{Err: ctx.Err()}
	}
	if err := g.awaitQuorum(ctx); err != nil {
		return nil, err
	}
	// A member that joins later holds no write back. It must not become an owner before the
	// invalidation is over.
	r := &Invalidation{done: make(chan struct{})}
	running := g.Tenure.Begin()
	run := func(ctx context.Context) {
		defer close(r.done)
		version, isConfirmed, err := g.removeAll(ctx, prefix)
		if err == nil {
			err = g.checkRemovedAll(ctx, running, isConfirmed)
		}
		running.End()
		ended(version)
		r.err = err
		r.applied = err == nil || (message.IsUnreachable(err) && g.hasReadableJournal())
	}
	detached := func() {
		ctx, cancel := context.WithTimeout(g.Context, order.PropagationTimeout)
		defer cancel()
		run(ctx)
	}
	if g.view().IsAlone() || !g.Tasks.Go(detached) {
		run(ctx)
	}
	return r, nil
}

// Wait returns the outcome of the invalidation, or a *message.UnreachableError if ctx ends first.
func (r *Invalidation) Wait(ctx context.Context) error {
	if r.isOver() {
		return r.err
	}
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return &message.UnreachableError{Err: ctx.Err()}
	}
}

// IsApplied reports whether each member has the invalidation, or gets it from a journal.
func (r *Invalidation) IsApplied() bool { return r.isOver() && r.applied }

// AwaitApplied is Wait, but it returns nil if IsApplied is true.
func (r *Invalidation) AwaitApplied(ctx context.Context) error {
	err := r.Wait(ctx)
	if !r.IsApplied() {
		return err
	}
	return nil
}

func (r *Invalidation) isOver() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// RecordMissed records in this member's journal that some members have missed the invalidation of a
// key, so that they fetch it later. It returns false if it does not know them all, or they cannot
// fetch the journal.
func (g *Group) RecordMissed(key string, version uint64, missed []string) bool {
	for _, name := range missed {
		p := g.view().Find(name)
		if p == nil || !g.hasReadableJournal() {
			return false
		}
		g.GroupTenure.Missed(tenure.ID(p.ID), tenure.Write{Key: key, Version: version})
	}
	return true
}

// hasReadableJournal reports whether other members can ask this one for the writes that they
// missed.
func (g *Group) hasReadableJournal() bool {
	return g.Context.Err() == nil && !g.MemberState.IsSealed() && !g.MemberState.IsOffRing()
}

// removeAll has all members hold back the writes of the keys, and then sends them the invalidation:
// see message.Hold. Its version is above all that they have issued until then.
//
// A member of an earlier release holds nothing back, and does not report its version in advance. It
// may have entries with a higher one, and may fetch an old value from a member that does not have
// the invalidation yet. So if there is such a member, all get the invalidation once more.
//
// isConfirmed says that another member has acknowledged both the hold and the invalidation.
func (g *Group) removeAll(ctx context.Context, prefix string) (version uint64, isConfirmed bool, err error) {
	r := message.Propagation{Action: message.RemovePrefix, Key: prefix, Hold: g.Store.Clock.NowWrite()}
	if prefix == "" {
		r.Action = message.Purge
	}
	v := g.view()
	holding := g.hold(ctx, v, prefix, r.Hold)
	r.Version = g.Store.Clock.NowWrite()
	var confirmed atomic.Bool
	again, err := g.sendEach(v.Everyone(), slow.RemoveAll, func(p *peers.Peer) (uint64, error) {
		version, err := g.send(ctx, p, r)
		if !slices.Contains(holding, p) {
			return version, err
		}
		if err == nil && !p.IsSelf() {
			confirmed.Store(true)
		}
		return 0, err
	})
	rest := g.JoinedSince(v)
	if again > 0 {
		r.Version = max(r.Version, again)
		rest = g.view().Everyone()
	}
	_, missed := g.sendEach(rest, slow.RemoveAll, func(p *peers.Peer) (uint64, error) { return g.send(ctx, p, r) })
	g.notifyFailed(ctx, r)
	return r.Version, confirmed.Load(), message.Merge(err, missed)
}

// ServeHold answers a member that asks this one to hold back writes.
func (g *Group) ServeHold(m message.Hold) message.Ack {
	v := g.Peers.View()
	if m.Ring != v.Ring.Fingerprint() {
		g.otherRing.Note()
	}
	var initiator string
	if i := slices.IndexFunc(v.Others, func(p *peers.Peer) bool { return p.ID == m.From }); i >= 0 {
		initiator = v.Others[i].Name
	} else if m.Ring != v.Ring.Fingerprint() {
		g.otherRingOffRing.Note()
	}
	return message.Ack{Version: g.Store.KeyState.Holds.Add(initiator, m.Prefix, m.ID)}
}

// revokeUnreached is called after an invalidation of many keys. If the initiating member has a
// different ring, it may not know a member that has copies from this one. Then all copies are
// revoked.
func (g *Group) revokeUnreached() {
	if g.otherRing.IsWithin(keystate.MaxHold) {
		g.Near.RevokeAll()()
	}
}

// hold asks the members to hold back the writes of the keys with a prefix. It returns those that
// do. The clock observes the version in each reply.
//
// A member that lacks the group counts too. If it creates the group meanwhile, it has nothing from
// before the invalidation, and orders no write until that is over.
func (g *Group) hold(ctx context.Context, v *peers.View, prefix string, id uint64) (holding []*peers.Peer) {
	g.Store.KeyState.Holds.Add("", prefix, id)
	// Recipients insist on their own ring only if they do not find the sender in their view. One
	// without a lease may still be there, so it does not name itself.
	from := g.MemberState.ID()
	if g.Tenure.Quorum.IsRequired() && !g.needsLease() {
		from = 0
	}
	holding = make([]*peers.Peer, len(v.Others)) // nil for those that do not
	task.Each(len(v.Others), func(i int) {
		defer g.waited(v.Others[i], slow.RemoveAll, g.Slow.Now())
		hold := message.Hold{Prefix: prefix, ID: id, From: from, Ring: g.Peers.View().Ring.Fingerprint()}
		if hold.Send(ctx, v.Others[i], g.Entries.Name) {
			holding[i] = v.Others[i]
		}
	})
	return append(holding, peers.Self)
}
