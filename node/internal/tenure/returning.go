package tenure

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// When a partition heals, this member may have a peer on its ring before that peer knows of the
// writes that it has missed. Versions do not show that the peer's values are stale, because
// tombstones expire and clocks differ. So Gets wait until the peer has fetched the journals of this
// side, which normally takes a few round trips.
//
// Gossip also brings the members of this side back to that peer one by one. A write that it orders
// meanwhile would miss the others. So writes wait until it has had the same view as this member.

// IsUnsynced reports whether member id may lack writes of its keys that were made on this side of a
// partition. It takes no lock.
func (n *Node) IsUnsynced(id ID) bool { return (*n.unsynced.Load())[id] }

// MayAsk waits while IsUnsynced is true, and reports whether a Get may then be sent to member id.
//
// With an origin, it waits until a term after the member's return, and for at most half of the time
// until deadline. If the member still lacks this member's own journal, the caller must load the key
// elsewhere. Without an origin, that would report a key as missing which may exist. So MayAsk then
// waits longer, and always returns true.
func (n *Node) MayAsk(ctx context.Context, id ID, hasOrigin bool, deadline time.Time) bool {
	if !n.IsUnsynced(id) {
		return true
	}
	patience, timeout := roster.ObjectingTerms*n.Term(), time.Until(deadline)
	if hasOrigin {
		patience, timeout = n.Term(), timeout/2
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var isReplaced bool
	n.await(ctx, func(s *state) bool {
		p := s.roster.Peers[id]
		isUnsynced := p != nil && s.missed.IsUnsynced(id)
		isReplaced = isUnsynced && s.missed.Misses.IsReplaced(id)
		switch {
		case !isUnsynced:
			return true
		case !p.InView(): // a newer view may have it
			return s.roster.View.Serial == n.cfg.Serial()
		default:
			return p.Failed || n.now().Sub(p.Arrived) > patience
		}
	})
	return !hasOrigin || !isReplaced
}

// MayLackOurSide reports whether member id has just come from the other side of a partition, and
// may not know all members of this side yet. It must be sent no write to order then.
func (n *Node) MayLackOurSide(id ID) bool {
	if !n.anyMayLack.Load() {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.mayLackOurSide(n.state.roster.Peers[id], n.now())
}

// mayLackOurSide holds for SilentTerms at most, because other faults may keep the views apart.
func (s *state) mayLackOurSide(p *roster.Peer, now time.Time) bool {
	if p == nil || !p.InView() || !p.MayLackPeers {
		return false
	}
	hasSide := len(s.roster.View.Others) > 1 && !s.roster.View.Static
	return hasSide && now.Sub(p.Arrived) < roster.SilentTerms*s.roster.Term
}

// knowsOurSide reports whether the writes that the sender of a message orders reach all members of
// this side. If a joiner's first round asks this member, the answer adds them to that round.
func (s *state) knowsOurSide(message *pb.Message) bool {
	isJoiningHere := message.IsNew && message.Round != 0
	return message.ViewSum == s.roster.Sum || isJoiningHere
}

// idSet is an immutable set of processes.
type idSet map[ID]bool

// unsyncedIDs returns the peers for which IsUnsynced is true. It reuses the argument last if
// nothing has changed.
func (s *state) unsyncedIDs(last *idSet) *idSet {
	count := 0
	hasAll := true
	for id := range s.roster.Peers {
		if s.missed.IsUnsynced(id) {
			count++
			hasAll = hasAll && (*last)[id]
		}
	}
	if hasAll && count == len(*last) {
		return last
	}
	ids := make(idSet, count)
	for id := range s.roster.Peers {
		if s.missed.IsUnsynced(id) {
			ids[id] = true
		}
	}
	return &ids
}
