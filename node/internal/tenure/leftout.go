package tenure

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// IsLeftOut reports whether this member has stopped waiting for member id, and id has not confirmed
// or caught up since. Its entries may then be stale, and a write that it orders may reach nobody.
// IsLeftOut takes no lock.
func (n *Node) IsLeftOut(id ID) bool { return (*n.leftOut.Load())[id] }

// AwaitCaughtUp reports whether member id has the writes of its keys that were ordered while it was
// away. Until then, no value may be taken from it. Versions cannot show that such a value is stale,
// because tombstones expire and clocks differ.
//
// A member normally catches up within a few round trips of its return, so AwaitCaughtUp waits for
// that until a term after the return. It leaves the caller half of the time until deadline.
func (n *Node) AwaitCaughtUp(ctx context.Context, id ID, deadline time.Time) (caughtUp bool) {
	if !n.MustCatchUp(id) {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, time.Until(deadline)/2)
	defer cancel()
	n.await(ctx, func(s *state) bool {
		p := s.roster.Peers[id]
		caughtUp = p == nil || !s.isReplaced(p)
		if caughtUp {
			return true
		}
		if !p.InView() { // unless SetView is about to report its return
			return s.roster.View.Serial == n.cfg.Serial()
		}
		return n.now().Sub(p.Arrived) > s.roster.Term
	})
	return caughtUp
}

// isLeftOut implements Node.IsLeftOut.
func (s *state) isLeftOut(p *roster.Peer) bool { return p != nil && (p.LeftOut || s.isReplaced(p)) }

// isReplaced reports whether this member has acted as the owner of p's keys, and p has yet to fetch
// those writes. It is false while this member is unreachable, because p cannot fetch them then.
func (s *state) isReplaced(p *roster.Peer) bool {
	return s.missed.Misses.IsReplaced(p.ID) && !s.roster.View.Unreached
}

// idSet is an immutable set of processes.
type idSet map[ID]bool

// leftOutIDs returns the peers for which isLeftOut is true. It reuses the argument last if nothing
// has changed.
func (s *state) leftOutIDs(last *idSet) *idSet {
	count := 0
	hasAll := true
	for id, p := range s.roster.Peers {
		if s.isLeftOut(p) {
			count++
			hasAll = hasAll && (*last)[id]
		}
	}
	if hasAll && count == len(*last) {
		return last
	}
	ids := make(idSet, count)
	for id, p := range s.roster.Peers {
		if s.isLeftOut(p) {
			ids[id] = true
		}
	}
	return &ids
}
