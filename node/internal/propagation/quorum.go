package propagation

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// If a quorum is configured, a write succeeds only if each member that missed it is known to have
// no quorum lease: see package quorum. An owner relies on recipients to forward a write, so they
// make the same check. If no quorum is configured, the checks in this file always pass.

var (
	errOtherRing = &message.UnreachableError{
		Err: errors.New("cannot confirm that the invalidation reached all members: the member that sent it is not on the hash ring"),
	}
	errUnconfirmed = &message.UnreachableError{
		Err: fmt.Errorf("%w: this member is not on the hash ring, and no other member has confirmed the invalidation", message.ErrNoQuorum),
	}
	errUnheard = &message.UnreachableError{
		Err: errors.New("cannot accept the handoff of a key yet: its owner or a replica does not know that this member needs its writes"),
	}
)

// needsLease reports whether this member needs a quorum lease. A member that is off the ring or has
// left needs none: it is granted no lease, and no owner relies on it.
func (f *Fanout) needsLease() bool {
	return f.Tenure.Quorum.IsRequired() && !f.MemberState.IsOffRing() && !f.MemberState.IsSealed()
}

func (f *Fanout) awaitQuorum(ctx context.Context) error {
	if !f.needsLease() {
		return nil
	}
	return f.Tenure.Quorum.Await(ctx)
}

// checkRemovedAll returns nil if an invalidation of many keys may succeed, once all members in the
// view have it. An initiator without a lease may know too few members, or none. It relies on the
// lease of a recipient: see checkForwarded.
func (f *Fanout) checkRemovedAll(ctx context.Context, running tenure.Running, isConfirmed bool) error {
	switch {
	case f.needsLease():
		return running.AwaitQuorum(ctx)
	case f.Tenure.Quorum.IsRequired() && !isConfirmed:
		return errUnconfirmed
	}
	return nil
}

// checkForwarded returns nil if this member may acknowledge another member's write. An initiator
// without a quorum lease cannot know whether its invalidation of many keys reached all members, so
// its ring must match the recipient's. A recipient without a lease cannot know either, so it
// returns ErrLeft, which neither fails nor confirms the invalidation.
func (f *Fanout) checkForwarded(ctx context.Context, action message.Action) error {
	switch {
	case action.IsOfOneKey() || !f.Tenure.Quorum.IsRequired():
	case !f.needsLease():
		return message.ErrLeft
	case f.otherRingOffRing.IsWithin(keystate.MaxHold):
		return errOtherRing
	}
	return f.awaitQuorum(ctx)
}

// checkHandoff returns nil if all writes of the keys with hash will reach this member, so that it
// may store a handed-off entry for such a key.
func (f *Fanout) checkHandoff(ctx context.Context, hash uint64) error {
	if !f.Tenure.Quorum.IsRequired() {
		return nil
	}
	if err := f.Tenure.Quorum.AwaitServing(ctx); err != nil {
		return err
	}
	isUnaware := func(p *peers.Peer) bool { return !p.IsSelf() && f.Tenure.Unheard(tenure.ID(p.ID)) > 0 }
	if f.Entries.IsElsewhere(hash) && slices.ContainsFunc(f.view().Holders(hash, f.Entries.Replicas), isUnaware) {
		return errUnheard
	}
	return nil
}
