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
	applied bool  // set before done is closed; see IsApplied
}

// BeginRemoveAll starts to invalidate the keys with prefix on all members, or all keys if prefix is
// empty. When the invalidation finishes, it calls the function ended with its version. It fails if
// ctx ends, or the group closes, before the invalidation can begin.
func (f *Fanout) BeginRemoveAll(ctx context.Context, prefix string, ended func(version uint64)) (*Invalidation, error) {
	if prefix != "" {
		// Wait for room before any writes are paused. All members remember roughly the same
		// prefixes, so the others probably have room too.
		if err := f.Store.AwaitRoom(ctx, prefix); err != nil {
			return nil, err
		}
	}
	if !f.Tenure.AwaitMembers(ctx) {
		if f.Context.Err() != nil {
			return nil, &message.Refusal{Code: message.NotNow, Text: "the group is closed"}
		}
		return nil, &message.UnreachableError{Err: ctx.Err()}
	}
	if err := f.awaitQuorum(ctx); err != nil {
		return nil, err
	}
	// A member that joins later gets no hold, so it must not become an owner before the
	// invalidation finishes. Tenure.Begin delays its takeover until running.End.
	r := &Invalidation{done: make(chan struct{})}
	running := f.Tenure.Begin()
	run := func(ctx context.Context) {
		defer close(r.done)
		version, isConfirmed, err := f.removeAll(ctx, prefix)
		if err == nil {
			err = f.checkRemovedAll(ctx, running, isConfirmed)
		}
		running.End()
		ended(version)
		r.err = err
		r.applied = err == nil || (message.IsUnreachable(err) && f.hasReadableJournal())
	}
	detached := func() {
		ctx, cancel := context.WithTimeout(f.Context, order.PropagationTimeout)
		defer cancel()
		run(ctx)
	}
	if f.view().IsAlone() || !f.Tasks.Go(detached) {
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

// RecordMissed records in this member's journal that the members named in missed lack an
// invalidation of key, so that they fetch it later. It returns false if one of them is not in the
// view, or if the journal cannot be fetched.
func (f *Fanout) RecordMissed(key string, version uint64, missed []string) bool {
	for _, name := range missed {
		p := f.view().Find(name)
		if p == nil || !f.hasReadableJournal() {
			return false
		}
		f.Claim.Missed(tenure.ID(p.ID), tenure.Write{Key: key, Version: version})
	}
	return true
}

// hasReadableJournal reports whether other members can ask this one for the writes that they
// missed.
func (f *Fanout) hasReadableJournal() bool {
	return f.Context.Err() == nil && !f.MemberState.IsSealed() && !f.MemberState.IsOffRing()
}

// removeAll asks all members to pause writes to the keys with prefix (see message.Hold), and then
// sends them the invalidation, with a version higher than any that they have issued.
//
// A member whose hold has failed pauses none, and does not report its version in advance. It may
// have entries with a higher version, and may fetch an old value from a member that lacks the
// invalidation. So if there is such a member, all members get the invalidation a second time.
//
// isConfirmed says that another member has acknowledged both the hold and the invalidation.
func (f *Fanout) removeAll(ctx context.Context, prefix string) (version uint64, isConfirmed bool, err error) {
	r := message.Propagation{Action: message.RemovePrefix, Key: prefix, Hold: f.Store.Clock.NowWrite()}
	if prefix == "" {
		r.Action = message.Purge
	}
	v := f.view()
	holding := f.hold(ctx, v, prefix, r.Hold)
	r.Version = f.Store.Clock.NowWrite()
	var confirmed atomic.Bool
	again, err := f.sendEach(v.Everyone(), slow.RemoveAll, func(p *peers.Peer) (uint64, error) {
		version, err := f.send(ctx, p, r)
		if !slices.Contains(holding, p) {
			return version, err
		}
		if err == nil && !p.IsSelf() {
			confirmed.Store(true)
		}
		return 0, err
	})
	rest := f.JoinedSince(v)
	if again > 0 {
		r.Version = max(r.Version, again)
		rest = f.view().Everyone()
	}
	_, missed := f.sendEach(rest, slow.RemoveAll, func(p *peers.Peer) (uint64, error) { return f.send(ctx, p, r) })
	f.notifyFailed(ctx, r)
	return r.Version, confirmed.Load(), message.Merge(err, missed)
}

// ServeHold handles another member's request to pause the writes to a prefix.
func (f *Fanout) ServeHold(m message.Hold) message.Ack {
	v := f.Peers.View()
	if m.Ring != v.Ring.Fingerprint() {
		f.otherRing.Note()
	}
	var initiator string
	if i := slices.IndexFunc(v.Others, func(p *peers.Peer) bool { return p.ID == m.From }); i >= 0 {
		initiator = v.Others[i].Name
	} else if m.Ring != v.Ring.Fingerprint() {
		f.otherRingOffRing.Note()
	}
	return message.Ack{Version: f.Store.KeyState.Holds.Add(initiator, m.Prefix, m.ID)}
}

// revokeUnreached is called after an invalidation of many keys. If the initiating member has a
// different ring, it may not know a member that has copies from this one. Then all copies are
// revoked.
func (f *Fanout) revokeUnreached() {
	if f.otherRing.IsWithin(keystate.MaxHold) {
		f.Near.RevokeAll()()
	}
}

// hold asks all members to pause writes to the keys with prefix, and returns the members that did.
// This member's clock advances past the version in each reply.
//
// The result includes members that lack the group. If such a member creates the group meanwhile, it
// has no older entries, and orders no write until the invalidation finishes.
func (f *Fanout) hold(ctx context.Context, v *peers.View, prefix string, id uint64) (holding []*peers.Peer) {
	f.Store.KeyState.Holds.Add("", prefix, id)
	// A recipient requires the sender's ring to match its own only if From is not in its view. A
	// sender without a quorum lease may still be in that view, so it sends 0 to force the check.
	from := f.MemberState.ID()
	if f.Tenure.Quorum.IsRequired() && !f.needsLease() {
		from = 0
	}
	holding = make([]*peers.Peer, len(v.Others)) // nil where the hold failed
	task.Each(len(v.Others), func(i int) {
		defer f.waited(v.Others[i], slow.RemoveAll, f.Slow.Now())
		hold := message.Hold{Prefix: prefix, ID: id, From: from, Ring: f.Peers.View().Ring.Fingerprint()}
		if hold.Send(ctx, v.Others[i], f.Entries.Name) {
			holding[i] = v.Others[i]
		}
	})
	return append(holding, peers.Self)
}
