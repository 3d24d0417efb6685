package tenure

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// This file has all rules of the package that depend on View.Lends or View.Static.
//
// Where members lend, a write reaches only those that need it, and leases must end. Where they
// broadcast, neither holds. On a static list, nobody says whether a member is there, and a new
// process has the ID of the old one.

// hasNewList reports whether a static list has changed. A new member on it may never ask.
func (s *state) hasNewList(oldSum uint64) bool { return s.roster.View.Static && s.roster.Sum != oldSum }

// tellsSidesApart is false with a static list, which does not say who is new: see sides.go.
func (s *state) tellsSidesApart() bool { return !s.roster.View.Static }

// fence waits for the leases of a peer whose process is gone.
func (s *state) fence(id ID, now time.Time) {
	if s.roster.View.Lends {
		s.ownership.Fence(id, now)
	}
}

// emptiedByStart returns those of this member's groups whose entries the others believe it to have,
// although it may be a new process. Gossip would have told them.
func (s *state) emptiedByStart(groups []uint64) []uint64 {
	if s.roster.View.Static {
		return groups
	}
	return nil
}

// mayLoad reports whether this member may load a key that it holds by its ring.
func (s *state) mayLoad(round, hash uint64) bool {
	return !s.roster.View.Lends || (s.ownership.MayLoad(round, hash) && !s.awaitsFirstLease())
}

// loadUnconfirmed notes that this member loads a key, maybe without some confirmations. Those peers
// may go on writing the key without knowing of that, so it needs their writes from now on.
func (s *state) loadUnconfirmed(round, hash uint64, now time.Time) {
	if !s.roster.View.Lends || s.ownership.MayOrder(round, hash) {
		return
	}
	for id, p := range s.roster.Peers {
		if p.InView() && s.ownership.IsAwaited(id) {
			s.strays.RequestWrites(id, now)
		}
	}
}

// isLatest reports whether no later message of the same sender has listed its groups. Messages
// overtake each other, and the sender may have created a group again.
func (s *state) isLatest(message *pb.Message) bool {
	p := s.roster.Peers[ID(message.From)]
	if p == nil || (message.GroupsAt < p.GroupsAt && !s.roster.View.Static) {
		return false
	}
	p.GroupsAt = message.GroupsAt
	return true
}

// admitted returns the serial of the view if TryBegin may succeed in it, or 0. A write among
// members of earlier releases needs more checks.
func (s *state) admitted() uint64 {
	if !s.roster.View.Lends || !s.isSettled() {
		return 0
	}
	return s.roster.View.Serial
}

// MustCatchUp reports whether a member is left out, and must be asked nothing until it is back. On
// a static list, no other member takes its place.
func (n *Node) MustCatchUp(id ID) bool {
	if !n.IsLeftOut(id) {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return !n.state.roster.View.Static
}

// awaitArrival waits for a moment until gossip has brought a member that joins. That asks before
// most members know it. If they all objected, it would use up its rate limit with asking again.
func (n *Node) awaitArrival(ctx context.Context, id ID) {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Term/4)
	defer cancel()
	n.await(ctx, func(s *state) bool {
		p := s.roster.Peers[id]
		return s.roster.View.Static || (p != nil && p.InView())
	})
}

// AwaitMembers lets a write wait until this member knows all others. It returns false if ctx ends
// first.
func (n *Node) AwaitMembers(ctx context.Context) bool {
	knowsAll := func(s *state) bool { return s.roster.View.Static || n.hasJournals(s) }
	return n.awaitForWrite(ctx, knowsAll, n.state.ownership.Disagreeing)
}
