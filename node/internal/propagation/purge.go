package propagation

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Purge and RemovePrefix first ask all members to pause writes to the affected keys (a hold). The
// invalidation gets a version above all that they have issued, and ends the holds.
//
// It is complete once all members of one open view have applied it in that view. No other process
// has a lease then, and the members of later views get their entries from these.

// Invalidation is a running invalidation of many keys. It continues whether or not a caller waits,
// because members hold back writes for it.
type Invalidation struct {
	done chan struct{}
	err  error // set before done is closed
}

// BeginRemoveAll starts to invalidate the keys with prefix on all members, or all keys if prefix is
// empty. It fails if ctx ends, or there is no quorum, before the invalidation can begin.
func (f *Fanout) BeginRemoveAll(ctx context.Context, prefix string) (*Invalidation, error) {
	if prefix != "" {
		// Wait for room before any writes are paused. All members remember roughly the same
		// prefixes, so the others probably have room too.
		if err := f.Store.AwaitRoom(ctx, prefix); err != nil {
			return nil, err
		}
	}
	if err := f.awaitReady(ctx); err != nil {
		return nil, err
	}
	r := &Invalidation{done: make(chan struct{})}
	run := func() {
		defer close(r.done)
		ctx, cancel := context.WithTimeout(f.Context, order.PropagationTimeout)
		defer cancel()
		r.err = f.removeAll(ctx, prefix)
	}
	if len(f.view().Others) == 0 || !f.Tasks.Go(run) {
		run()
	}
	return r, nil
}

// isReady reports whether v is open, or is the view of a cluster whose client this member is.
func (f *Fanout) isReady(v *peers.View) bool {
	return f.Authority.IsInCluster() && (v.IsOpen || !v.IsMember)
}

// awaitReady waits until the view is ready for an invalidation.
func (f *Fanout) awaitReady(ctx context.Context) error {
	switch {
	case f.Authority.AwaitView(ctx, f.isReady):
		return nil
	case f.Context.Err() != nil:
		return &message.Refusal{Code: message.NotNow, Text: "the group is closed"}
	case f.Authority.LacksQuorum():
		return message.NoQuorum(f.Authority.Err())
	}
	return &message.UnreachableError{Err: ctx.Err()}
}

// Wait returns the outcome of the invalidation, or a *message.UnreachableError if ctx ends first.
func (r *Invalidation) Wait(ctx context.Context) error {
	select {
	case <-r.done:
	case <-ctx.Done():
	}
	select {
	case <-r.done: // even if ctx has ended too
		return r.err
	default:
		return &message.UnreachableError{Err: ctx.Err()}
	}
}

// removeAll pauses the writes to the keys with prefix, and then invalidates them on all members.
//
// A member whose hold has failed does not report its version in advance, and may have entries with
// a higher one. So if it reports such a version, all members get the invalidation again. Otherwise
// the version must stay, or a write after the first round would be removed by the second one.
func (f *Fanout) removeAll(ctx context.Context, prefix string) error {
	r := message.Propagation{Action: message.RemovePrefix, Key: prefix, Hold: f.Store.Clock.NowWrite()}
	if prefix == "" {
		r.Action = message.Purge
	}
	mayBeAhead := f.hold(ctx, f.view(), prefix, r.Hold)
	r.Version = f.Store.Clock.NowWrite()
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		v := f.view() // the first round waits for no open view, because it ends the holds
		r.View = v.Tag
		newest, err := f.sendToAll(ctx, v, r, mayBeAhead)
		switch {
		case err == nil && newest == 0:
			return nil
		case err == nil:
			r.Version = max(r.Version, newest)
			mayBeAhead = func(*peers.Peer) bool { return false }
		case !task.Sleep(ctx, pause):
			return err
		}
		if err := f.awaitReady(ctx); err != nil {
			return err
		}
	}
}

// sendToAll sends an invalidation to all members of a view. It returns the highest version in the
// replies of those for which mayBeAhead is true, or 0.
func (f *Fanout) sendToAll(
	ctx context.Context, v *peers.View, r message.Propagation, mayBeAhead func(*peers.Peer) bool,
) (uint64, error) {
	versions, errs := make([]uint64, len(v.Others)+1), make([]error, len(v.Others)+1)
	_, errs[len(v.Others)] = f.applyRemoveAll(ctx, &r)
	if f.view().Tag != v.Tag || !f.isReady(v) {
		errs[len(v.Others)] = &message.UnreachableError{Err: message.ErrOtherView}
	}
	task.Each(len(v.Others), func(i int) {
		p := v.Others[i]
		defer f.Slow.Waited(p.Name, slow.RemoveAll, f.Slow.Now())
		ack, err := r.Send(ctx, p, f.Entries.Name)
		if err = cmp.Or(err, ack.Err); err != nil && !errors.Is(err, message.ErrNoGroup) {
			errs[i] = &message.UnreachableError{Members: []string{p.Name}, Err: err}
		}
		if mayBeAhead(p) {
			versions[i] = ack.Version
		}
	})
	return slices.Max(versions), message.Merge(errs...)
}

// serveRemoveAll applies another member's invalidation of many keys. It does so in any view,
// because writes wait for it, but acknowledges it only in the sender's.
func (f *Fanout) serveRemoveAll(ctx context.Context, r *message.Propagation) message.Ack {
	version, err := f.applyRemoveAll(ctx, r)
	if v := f.view(); err == nil && (v.Tag != r.View || !v.IsOpen) {
		err = message.ErrOtherView
	}
	return message.Ack{Version: version, Err: err}
}

// applyRemoveAll returns the version of the invalidation, or a newer one that this member knows.
func (f *Fanout) applyRemoveAll(ctx context.Context, r *message.Propagation) (version uint64, err error) {
	defer func() { f.Store.KeyState.Holds.Release(r.Key, r.Hold, err == nil) }()
	if r.Action == message.Purge {
		version = f.Store.Purge(r.Version)
	} else {
		version, err = f.Store.RemovePrefix(ctx, r.Key, r.Version)
	}
	if f.view().IsMember {
		f.Authority.NoteWrite()
	}
	return version, err
}

// ServeHold handles another member's request to pause the writes to a prefix.
func (f *Fanout) ServeHold(m message.Hold) message.Ack {
	var initiator string
	for _, p := range f.view().Others {
		if p.ID == m.From {
			initiator = p.Name
		}
	}
	return message.Ack{Version: f.Store.KeyState.Holds.Add(initiator, m.Prefix, m.ID)}
}

// holdPatience limits the wait for a member's hold, so that those of the others do not expire.
const holdPatience = keystate.MaxHold * 2 / 5

// hold asks all members to pause writes to the keys with prefix. This member's clock advances past
// the version in each reply. The result reports whether a member may have older entries with higher
// versions.
//
// A later joiner has none if this node is a member, because it acts only after this node's seal.
func (f *Fanout) hold(
	ctx context.Context, v *peers.View, prefix string, id uint64,
) (mayBeAhead func(*peers.Peer) bool) {
	f.Store.KeyState.Holds.Add("", prefix, id)
	ctx, cancel := context.WithTimeout(ctx, holdPatience)
	defer cancel()
	holds := make([]bool, len(v.Others))
	task.Each(len(v.Others), func(i int) {
		defer f.Slow.Waited(v.Others[i].Name, slow.RemoveAll, f.Slow.Now())
		holds[i] = message.Hold{Prefix: prefix, ID: id, From: v.ID}.Send(ctx, v.Others[i], f.Entries.Name)
	})
	holding := make(map[uint64]bool)
	for i, p := range v.Others {
		holding[p.ID] = holds[i]
	}
	return func(p *peers.Peer) bool {
		holds, wasAsked := holding[p.ID]
		return !holds && (wasAsked || !v.IsMember)
	}
}
