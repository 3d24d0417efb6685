package tenure

import (
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/ownership"
	"github.com/p2pcache/p2pcache/node/internal/tenure/quorum"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// This file connects package quorum to the other state machines.

// expireLease ends an expired quorum lease. It runs before each event, so none acts on that lease.
func (s *state) expireLease(now time.Time) {
	if s.quorum.Expire(now) {
		s.missed.LeaseLapsed(s.quorum.MayWrite, now)
	}
}

func (s *state) setMinMembers(size int, now time.Time) {
	if s.quorum.SetSize(size, now) {
		s.expireLease(now)
		s.quorum.Rejoin()
		s.ownership.TakeOverAll("the quorum was raised", now)
	}
	s.advance(now)
}

// decide acts on the replies to a poll.
func (s *state) decide(poll *quorum.Poll, now time.Time) {
	last, lapsed := s.quorum.Lease()
	size := s.quorum.LeaseSize()
	d := s.quorum.Decide(poll, now)
	for _, p := range d.Excluded {
		s.excluded = append(s.excluded, p.Label())
	}
	if d.IsNewLease {
		s.discoverGrantees(d.Grantees, now)
		if last > 0 || s.local.HoldsEntries() { // loads before the first lease store nothing
			s.missed.Excluded(size, lapsed, now)
		}
		s.ownership.TakeOverAll("this member has a quorum", now)
	}
	s.advance(now)
}

func (s *state) discoverGrantees(grantees []*pb.Member, now time.Time) {
	for _, other := range grantees {
		id := ID(other.Id)
		if s.roster.IsNews(id) && !s.roster.HasLeft(id) {
			s.discover(id, now).Term = pb.Duration(uint64(other.TermMs))
		}
		if s.roster.Peers[id] != nil && !s.roster.HasLeft(id) {
			s.missed.MayHaveWritten(id)
		}
	}
}

// hearOfExclusion treats this member as excluded if its lease has lapsed and a peer reports having
// replaced it. The next poll may be too late, because the peer stops vouching once this member has
// acknowledged its journal.
func (s *state) hearOfExclusion(message *pb.Message, now time.Time) {
	number, lapsed := s.quorum.Lease()
	hasLapsed := number > 0 && !s.quorum.HasLease() && !s.roster.View.Unreached
	if !hasLapsed || !message.Replaced || s.missed.IsExcluded() {
		return
	}
	s.missed.Excluded(s.quorum.LeaseSize(), lapsed, now)
	if s.missed.IsExcluded() {
		s.ownership.TakeOverAll("other members have excluded this member from the quorum", now)
	}
}

// hideBypass clears message.Replaced if the receiver is bypassed but not yet excluded. Until the
// exclusion, this member completes no write, so it has not replaced the receiver.
func (s *state) hideBypass(to ID, message *pb.Message) {
	message.Replaced = message.Replaced && !s.quorum.IsBypassed(to)
}

// limitVouching clears answer.Vouches in two cases if a quorum is required.
//
// If this member lost its lease before it could exclude the asker, it may have been excluded
// itself, by a quorum with members that neither of them knows. And if the asker seemed to be gone,
// the writes of its keys were recorded in only one journal.
func (s *state) limitVouching(to ID, answer *pb.Message) {
	if !s.quorum.IsRequired() || !answer.Vouches {
		return
	}
	mayBeExcluded := s.quorum.State() != quorum.Serving && s.quorum.IsBypassed(to)
	answer.Vouches = !mayBeExcluded && !s.missed.Misses.SeemedGone(to)
}

// hasLostPeer reports whether a peer is unresponsive or has disappeared, and so may have completed
// writes that this member has missed.
func (s *state) hasLostPeer() bool {
	return roster.Any(s.roster.Peers, func(p *roster.Peer) bool {
		if p.InView() {
			return p.Failed || p.LeftOut
		}
		return s.quorum.IsBypassed(p.ID)
	})
}

// bypassesBusyPeer reports whether a bypassed peer will confirm only once its running writes end.
func (s *state) bypassesBusyPeer() bool {
	return roster.Any(s.roster.Peers, func(p *roster.Peer) bool {
		isAnswering := p.InView() && !p.Failed
		return isAnswering && p.LeftOut && s.quorum.IsBypassed(p.ID) && s.ownership.IsBusy(p.ID)
	})
}

// hasAllAnswers reports whether each peer has sent its journal in the current round, or is left
// out. If this member was excluded, the peers that are left out must also have no quorum lease.
func (s *state) hasAllAnswers() bool {
	awaitsQuorum := s.missed.IsExcluded() && !s.quorum.BypassesNobody() && !s.roster.View.Unreached
	if awaitsQuorum && s.isLeavingWithoutQuorum() { // no exclusion will come before the snapshot
		awaitsQuorum = roster.Any(s.roster.Peers, func(p *roster.Peer) bool {
			return s.quorum.IsBypassed(p.ID) && !p.IsGone()
		})
	}
	return s.ownership.AllAgree() && !awaitsQuorum
}

// isConfirmed reports whether no round is blocking all of this member's keys.
func (s *state) isConfirmed() bool {
	present, _ := s.ownership.State()
	return present != ownership.TakingOverAll
}

// mayOrder reports whether this member may order a write of the keys with hash, which it owns on
// its ring. round is the result of addGroup for the keys' group.
func (s *state) mayOrder(round, hash uint64) bool {
	return s.quorum.MayAct() && s.ownership.MayOrder(round, hash)
}

// awaitsFirstLease reports whether this member has just joined, and will soon have a quorum.
func (s *state) awaitsFirstLease() bool {
	number, _ := s.quorum.Lease()
	return number == 0 && s.quorum.State() == quorum.Expecting
}
