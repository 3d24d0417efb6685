package tenure

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// This file has all rules of the package that depend on View.Lends or View.Static.
//
// If members lend, a write reaches only the members that need it, and a new owner waits for leases
// to expire. If they broadcast, writes reach all, and there are no leases. A static list has no
// failure detection, and a restarted member keeps its ID.

// hasNewList reports whether a static list has changed. A new member on it may never send a
// question, so this member must begin the round.
func (s *state) hasNewList(oldSum uint64) bool { return s.roster.View.Static && s.roster.Sum != oldSum }

// tellsSidesApart reports whether sides.go applies. A static list does not show who is new.
func (s *state) tellsSidesApart() bool { return !s.roster.View.Static }

// fence blocks the keys of a crashed peer until the leases that it granted have expired.
func (s *state) fence(id ID, now time.Time) {
	if s.roster.View.Lends {
		s.ownership.Fence(id, now)
	}
}

// emptiedByStart returns the groups that peers must refill because this member may have restarted:
// all on a static list, where peers cannot detect a restart, and none with gossip.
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

// loadUnconfirmed is called before this member loads a key. Peers that have not confirmed yet may
// still write the key without knowing of the new entry, so it requests their writes from now on.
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

// isLatest reports whether message has its sender's newest list of groups, and if so records its
// time. Messages can be reordered, and the sender may have recreated a group in between.
func (s *state) isLatest(message *pb.Message) bool {
	p := s.roster.Peers[ID(message.From)]
	if p == nil || (message.GroupsAt < p.GroupsAt && !s.roster.View.Static) {
		return false
	}
	p.GroupsAt = message.GroupsAt
	return true
}

// admitted returns the serial of the view if TryBegin may succeed in it, or 0. It is always 0
// unless members lend, because writes in other clusters need more checks.
func (s *state) admitted() uint64 {
	if !s.roster.View.Lends || !s.isSettled() {
		return 0
	}
	return s.roster.View.Serial
}

// MustCatchUp reports whether member id is left out, and must get no requests until it has caught
// up. It is always false on a static list, where no other member takes over the keys.
func (n *Node) MustCatchUp(id ID) bool {
	if !n.IsLeftOut(id) {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return !n.state.roster.View.Static
}

// awaitArrival waits up to a quarter of a term for gossip to report the joiner id. A joiner asks
// before most members know it; if they all objected, its retries would exhaust its rate limit.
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
