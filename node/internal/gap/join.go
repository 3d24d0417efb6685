package gap

import (
	"time"

	"github.com/p2pcache/p2pcache/membership"
)

// IsJoining reports whether acknowledgements are missing, and the node stores nothing because of
// that.
func (t *Tracker) IsJoining() bool {
	if t.members == nil || t.members.IsSettled() {
		return false
	}
	s := t.members.Standing()
	return !s.Settled && t.partialRound.Load() != s.Times
}

// HasJoined reports whether all members have acknowledged the node and tell it of writes.
func (t *Tracker) HasJoined() bool {
	if t.members == nil {
		return true
	}
	s := t.members.Standing()
	return s.Settled && t.joinedRound.Load() == s.Times
}

// OnJoined is called once all members have acknowledged the node.
func (t *Tracker) OnJoined(s membership.Standing) {
	if !t.resolvePause(s.Since) {
		t.Missed()
		t.joinedAt.Store(t.clock.Now())
	}
	t.joinedRound.Store(s.Times)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.meeting = false
}

// checkJoin ends the state Joining if acknowledgements are missing for long. The node then stores
// what it gets, but does not trust it.
func (t *Tracker) checkJoin() {
	s := t.members.Standing()
	switch {
	case s.Settled:
		t.unacked = time.Time{}
	case t.unacked.IsZero():
		t.unacked = time.Now()
	case s.Known && time.Since(t.unacked) > patientJoin*t.members.Patience():
		t.Suspect(afterJoin) // first: what is stored from now on is not trusted
		t.partialRound.Store(s.Times)
	}
}
