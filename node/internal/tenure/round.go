package tenure

import (
	"time"

	"github.com/p2pcache/p2pcache/hashring"
)

const (
	silentTerms = 2 // a member is left out after so many terms without a message

	// objectingTerms is for how many terms objections count. A member that answers requests, but
	// whose gossip is lost, would object for ever.
	objectingTerms = 5
)

// paused notes that the process did not run from one time until now.
//
// Pauses in a row count as one if the member has hardly run between them, and still lacks answers.
// Those who have not answered may not have heard of it since the first one began.
func (s *state) paused(from, now time.Time) {
	if d := &s.doubt; s.phase.isBehind() && s.ticked.Sub(d.wokeAt) < s.Pause {
		from = d.absentFrom
	}
	s.ticked = now
	for _, m := range s.members {
		m.confirmation.silent, m.confirmation.objecting = 0, 0
	}
	s.beginAbsence(from, now)
	s.takeOverAgain(now)
	if now.Sub(from) >= longPauses*s.Pause {
		s.awaitAbsent(now)
	}
	s.advance(now)
}

// awaitAbsent gives the members that were left out half a term to answer. They may have come back
// during a pause of this member, and have left it out in turn. Most of them are dead, so a longer
// wait would mostly be in vain.
func (s *state) awaitAbsent(now time.Time) {
	for _, m := range s.members {
		if m.mayReturn(now) && m.Ask != nil {
			s.await(m, now)
			m.confirmation.silent = silentTerms*s.Term - s.Term/2
		}
	}
}

// takeOverAgain begins a round that all keys wait for.
func (s *state) takeOverAgain(now time.Time) {
	s.beginRound(now)
	s.needed = s.round
}

// addGroup returns the round that the keys of a new group wait for. A round that is under way goes
// on, so that many new groups do not keep it from ending.
func (s *state) addGroup(now time.Time) (round uint64) {
	s.again, round = true, s.round+1
	s.advance(now)
	return round
}

func (s *state) beginRound(now time.Time) {
	s.round, s.again = s.round+1, false
	for _, m := range s.members {
		if m.inView() || !m.leftOut {
			s.await(m, now)
		}
	}
}

// await begins to wait for a new confirmation of a member.
func (s *state) await(m *member, now time.Time) {
	m.confirmation.begin(s.nextNumber())
	m.retry.due, m.retry.pause = now, 0
}

func (s *state) awaitDeparted(m *member, now time.Time) {
	s.await(m, now)
	m.confirmation.departed = true
}

// endWait ends the wait for a member.
func (s *state) endWait(m *member) {
	if m.confirmation.departed {
		s.claims = nil
	}
	m.confirmation.end()
}

// leaveOut goes on without the confirmation of a member. That counts as a miss, so this member
// keeps asking it.
func (s *state) leaveOut(m *member, now time.Time) {
	s.endWait(m)
	s.miss(m, now)
	m.leftOut, m.missed.replaced = true, m.missed.replaced || !m.isOnRing()
	s.openGap(m, now)
}

// tick lets time pass. Call it at least every tenth of a term.
func (s *state) tick(now time.Time) {
	s.chooseTerm()
	ran := min(max(now.Sub(s.ticked), 0), s.ownTerm/4)
	s.ticked = now
	for _, m := range s.members {
		if m.isFenced() && !now.Before(m.fence.until) {
			m.fence, s.claims = fence{}, nil
		}
		c := &m.confirmation
		if !c.isAwaited() || m.retry.reading {
			continue
		}
		// A member that this one has had no budget to ask is not silent.
		if m.retry.asking || m.retry.failed || m.Ask == nil {
			c.silent += ran
		}
		if c.objects {
			c.objecting += ran
		}
		if c.silent >= silentTerms*s.Term || c.objecting >= objectingTerms*s.Term {
			s.leaveOut(m, now)
		}
	}
	s.forget(now)
	s.forgetGaps(now)
	s.forgetLeft(now)
	s.watchProbations(now)
	s.advance(now)
}

func (m *member) isFenced() bool { return !m.fence.until.IsZero() }

// advance ends the round if nobody is awaited any more.
func (s *state) advance(now time.Time) {
	if s.again && s.confirmed == s.round {
		s.beginRound(now)
	}
	if s.phase.isBehind() || s.phase.isJoining() {
		if s.any(func(m *member) bool { return m.confirmation.lacks == agreement }) || !s.endAbsence(now) {
			return
		}
		s.phase.catchUp(&s.doubt)
		s.wasAlone = s.wasAlone && (s.view.Unreached || !s.met)
	}
	s.checkDoubt(now)
	if s.confirmed < s.round && !s.any(func(m *member) bool { return m.confirmation.isAwaited() || m.fence.inRound }) {
		s.confirmed = s.round
		s.advance(now)
	}
}

func (s *state) any(is func(*member) bool) bool {
	for _, m := range s.members {
		if is(m) {
			return true
		}
	}
	return false
}

// isLeftOut is Node.IsLeftOut. Nobody can fetch the log of a member that is unreached.
func (s *state) isLeftOut(m *member) bool {
	return m != nil && (m.leftOut || m.missed.replaced && !s.view.Unreached)
}

// expectsLog reports whether a member has a log for this one, or has just come and may have one, or
// waits until this member has fetched a third one. Until then, this member hands over nothing.
func (s *state) expectsLog(now time.Time) bool {
	return s.any(func(m *member) bool {
		waited := now.Sub(m.arrived)
		switch {
		case m.hasLog:
			return m.Ask != nil // else it cannot be fetched until gossip brings the member
		case m.presence == unheard:
			return waited < silentTerms*s.Term
		default:
			return m.presence == present && waited < objectingTerms*s.Term && !s.mayGiveTo(m)
		}
	})
}

// awaitsLargerSide reports whether this member was on the smaller side of a partition, and expects
// a log of the other side. That side asks it for keys again, and must not get old values. Unlike a
// member that is behind, it goes on ordering writes and vouching for logs.
func (s *state) awaitsLargerSide(now time.Time) bool {
	return now.Sub(s.doubt.metLargerSide) < objectingTerms*s.Term && s.expectsLog(now)
}

// mayOrder reports whether this member may order a write of a key that it owns by its ring. The
// key's group waits for a round.
func (s *state) mayOrder(round, hash uint64) bool {
	return s.confirmed >= max(s.needed, round) && !s.isContested(hash)
}

// isSettled reports whether mayOrder is true for all keys.
func (s *state) isSettled() bool {
	return s.confirmed == s.round && !s.again && !s.any((*member).contests)
}

func (m *member) contests() bool { return m.confirmation.departed || m.isFenced() }

// isContested reports whether a key belonged to a member that has left the ring, and has not
// confirmed that yet. This is so if the key is not this member's on a ring of all such members.
func (s *state) isContested(hash uint64) bool {
	if s.claims == nil {
		var departed []hashring.Member
		for _, m := range s.members {
			if m.contests() && m.Name != s.view.Self.Name {
				departed = append(departed, hashring.Member{Name: m.Name, Weight: m.Weight})
			}
		}
		if len(departed) > 0 {
			departed = append(departed, hashring.Member{Name: s.view.Self.Name, Weight: s.view.Self.Weight})
		}
		s.claims = hashring.New(departed...)
	}
	return s.claims.Len() > 0 && s.claims.Owner(hash) != s.claims.Index(s.view.Self.Name)
}
