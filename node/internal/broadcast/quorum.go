package broadcast

import (
	"context"
	"errors"
	"slices"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// With a quorum, a write succeeds only if each member that it has missed is known to have no lease:
// see package quorum. An owner relies on the recipients of a write to forward it, so they check
// that too. Without a quorum, the checks in this file always pass.

var (
	errOtherRing = &message.UnreachableError{
		Err: errors.New("cannot confirm that the invalidation reached all members: the member that sent it is not on the hash ring"),
	}
	errUnheard = &message.UnreachableError{
		Err: errors.New("cannot accept the handoff of a key yet: its owner or a replica does not know that this member needs its writes"),
	}
)

// needsLease is false for a member that is off the ring or has left. It gets no lease, and no owner
// relies on it.
func (g *Group) needsLease() bool {
	return g.Tenure.Quorum.IsRequired() && !g.Standing.IsOffRing() && !g.Standing.IsSealed()
}

func (g *Group) awaitQuorum(ctx context.Context) error {
	if !g.needsLease() {
		return nil
	}
	return g.Tenure.Quorum.Await(ctx)
}

// checkForwarded returns nil if this member may acknowledge another one's write. An initiator
// without a lease cannot tell whether its invalidation of many keys has reached all members, so its
// ring must be that of the recipients.
func (g *Group) checkForwarded(ctx context.Context, action message.Action) error {
	if g.needsLease() && !action.IsOfOneKey() && g.otherRingOffRing.IsWithin(keystate.MaxHold) {
		return errOtherRing
	}
	return g.awaitQuorum(ctx)
}

// checkHandoff returns nil if all writes of the keys with hash will reach this member, so that it
// may store an entry of one.
func (g *Group) checkHandoff(ctx context.Context, hash uint64) error {
	if !g.Tenure.Quorum.IsRequired() {
		return nil
	}
	if err := g.Tenure.Quorum.AwaitServing(ctx); err != nil {
		return err
	}
	isUnaware := func(p *peers.Peer) bool { return !p.IsSelf() && g.Tenure.Unheard(tenure.ID(p.ID)) > 0 }
	if g.Cache.IsElsewhere(hash) && slices.ContainsFunc(g.view().Holders(hash, g.Cache.Replicas), isUnaware) {
		return errUnheard
	}
	return nil
}
