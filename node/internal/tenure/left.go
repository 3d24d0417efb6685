package tenure

import (
	"maps"
	"time"
)

// A member that has left in order has finished its writes and revoked its copies, so nobody needs
// its confirmation or the end of its leases. But it cannot say so any more, and gossip tells only
// those that have known it. So the answers in a round name the members that have left lately.

// leftTerms is for how many terms answers name a member that has left.
const leftTerms = 5

// noteLeft notes that a process has left in order, and ends any wait for it.
func (s *state) noteLeft(id ID, now time.Time) {
	if s.hasLeft(id) || len(s.left) >= maxAbsent || id == s.view.Self.ID {
		return
	}
	s.left[id] = now
	m := s.members[id]
	if m == nil {
		return
	}
	m.fence, s.claims = fence{}, nil
	if m.confirmation.isAwaited() {
		s.noteGone(m, now)
		s.leaveOut(m, now)
	}
}

func (s *state) hasLeft(id ID) bool {
	_, ok := s.left[id]
	return ok
}

// namedLeft returns the members that have left lately, for an answer.
func (s *state) namedLeft() (ids []uint64) {
	for id := range s.left {
		ids = append(ids, uint64(id))
	}
	return ids
}

// hearOfLeft notes the members that an answer names. Outside of a wait, that would only keep the
// news going round.
func (s *state) hearOfLeft(ids []uint64, now time.Time) {
	for _, id := range ids {
		m := s.members[ID(id)]
		if s.phase.isJoining() || (m != nil && (m.confirmation.isAwaited() || m.isFenced())) {
			s.noteLeft(ID(id), now)
		}
	}
}

func (s *state) forgetLeft(now time.Time) {
	maps.DeleteFunc(s.left, func(_ ID, at time.Time) bool { return now.Sub(at) > leftTerms*s.Term })
}
