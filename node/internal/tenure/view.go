package tenure

import (
	"math"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// setView applies a new view. It reports whether this member must yield: see sides.go.
func (s *state) setView(v View, now time.Time) (mustYield bool) {
	old, oldSum := s.roster.View, s.roster.Sum
	s.roster.SetView(v, now)
	s.missed.ViewChanged(old, now)
	s.quorum.ViewChanged(old, now)
	s.expireLease(now)
	isFirst := s.missed.BeginFirstRound(now)
	var arrived []*roster.Peer
	for _, m := range v.Others {
		if p, isNew := s.list(m, now); isNew {
			arrived = append(arrived, p)
		}
	}
	s.ownership.ViewChanged()
	s.removeUnlisted(old, now)
	if len(arrived) > 0 && s.tellsSidesApart() {
		mustYield = s.sides.meet(old, arrived, isFirst, s.missed.Gaps.WasAlone(), now)
	}
	s.takeOverAfter(old, oldSum, isFirst, now)
	s.strays.ViewChanged(now)
	if len(arrived) > 0 && (s.ownership.Writes.HasBefore(math.MaxUint64) || s.local.HoldsValues()) {
		s.strays.ClaimFrom(arrived, s.missed.State().IsJoining(), now)
	}
	s.advance(now)
	return mustYield
}

// takeOverAfter begins a round if the change from the view old needs one. isFirst is true if this
// member sees peers for the first time.
func (s *state) takeOverAfter(old View, oldSum uint64, isFirst bool, now time.Time) {
	v := &s.roster.View
	var why string
	switch {
	case isFirst:
		why = "this member has joined a cluster"
		s.missed.Join(why)
	case v.Unreached && !old.Unreached:
		why = "other members cannot reach this member"
		s.missed.ReachabilityChanged(why)
	case old.Unreached && !v.Unreached:
		why = "other members can reach this member"
		s.missed.ReachabilityChanged(why)
	case v.Self.OnRing && !old.Self.OnRing:
		why = "this member was added to the hash ring"
	case s.hasNewList(oldSum):
		why = "the member list has changed"
	default:
		return
	}
	s.ownership.TakeOverAll(why, now)
}

// list records that m is in the view. arrived is true if m was not in the previous view.
func (s *state) list(m Member, now time.Time) (p *roster.Peer, arrived bool) {
	p, known := s.roster.Peers[m.ID]
	if !known {
		p = s.discover(m.ID, now)
	}
	wasOnRing := p.IsOnRing()
	p.Member = m
	arrived = !p.InView()
	if arrived {
		p.Arrive(now)
		s.ownership.Arrived(m.ID)
		s.missed.Arrived(m.ID, known, now)
		p.MayLackPeers = s.missed.MayBePartitioned()
	}
	if wasOnRing && !m.OnRing {
		s.ownership.LeftRing(m.ID, now)
	}
	return p, arrived
}

// removeUnlisted handles the peers that are in the view old, but not in the current view.
func (s *state) removeUnlisted(old View, now time.Time) {
	v := &s.roster.View
	listed, addrs := make(map[ID]bool, len(v.Others)), make(map[string]bool, len(v.Others))
	for _, m := range v.Others {
		listed[m.ID] = true
		addrs[m.Addr] = true
	}
	for _, m := range old.Others {
		if !listed[m.ID] {
			s.depart(s.roster.Peers[m.ID], slices.Contains(v.Off, m.ID), now)
		}
	}
	// An unreachable peer that disappears may only be partitioned, and will need our journals.
	for _, id := range old.Off {
		if p := s.roster.Peers[id]; p != nil && p.Presence == roster.Gone && !slices.Contains(v.Off, id) {
			p.Presence = roster.Away
		}
	}
	for _, p := range s.roster.Peers {
		isExpected := p.Presence == roster.Away || (p.Presence == roster.Gone && !p.LeftOut)
		if isExpected && addrs[p.Addr] {
			s.noteGone(p, now)
			s.giveUpOn(p, "another process is using the member's address", now)
		}
	}
}

// depart records that p has left the view. isUnreached is true if p is listed in View.Off.
func (s *state) depart(p *roster.Peer, isUnreached bool, now time.Time) {
	isCutOff := !isUnreached && p.OnRing && !s.roster.HasLeft(p.ID) && !p.SaidItHasLeft()
	p.Depart(isCutOff, now)
	s.missed.Departed(p.ID, now)
	s.quorum.Bypass(p.ID)
	if isCutOff { // the peer may be alive, and still act as the owner of its keys
		s.strays.Announce(p.ID, now)
		s.ownership.LeftRing(p.ID, now)
		s.missed.CutOff(now)
		s.sides.noteCutOff(p.ID, now)
		return
	}
	if p.SaidItHasLeft() {
		s.noteLeft(p.ID, now)
	}
	s.noteGone(p, now)
	s.leaveOut(p, now)
	if !isUnreached {
		s.missed.Ended(p.ID, now)
	}
}

// noteGone notes that a peer cannot answer any more.
func (s *state) noteGone(p *roster.Peer, now time.Time) {
	if !p.IsGone() {
		s.fence(p.ID, now)
		s.missed.FoundGone(p.ID)
	}
	p.End()
}

// noteLeft records the graceful shutdown of a process. The process has finished its writes and
// revoked its copies, so nobody needs to wait for its confirmation or its leases.
func (s *state) noteLeft(id ID, now time.Time) {
	p := s.roster.Peers[id]
	if !s.roster.NoteLeft(id, now) || p == nil {
		return
	}
	s.ownership.Unfence(id)
	s.quorum.Left(id)
	if s.ownership.IsAwaited(id) {
		s.noteGone(p, now)
		s.leaveOut(p, now)
	}
}

// discover adds a process that may be running to the roster, and to the round if one is active.
func (s *state) discover(id ID, now time.Time) *roster.Peer {
	p := &roster.Peer{Member: Member{ID: id}, LastSeen: now}
	s.add(p)
	if s.ownership.InRound() {
		s.ownership.Await(id, now)
	}
	s.missed.Discovered(id, s.ownership.InRound(), now)
	return p
}

func (s *state) add(p *roster.Peer) {
	s.roster.Peers[p.ID] = p
	s.ownership.Add(p)
	s.missed.Add(p)
	s.strays.Add(p)
	s.quorum.Add(p)
}

func (s *state) forget(id ID, now time.Time) {
	delete(s.roster.Peers, id)
	s.ownership.Forget(id)
	s.missed.Forget(id)
	s.strays.Forget(id)
	s.quorum.Forget(id, now)
	delete(s.sides.cutOff, id)
}
