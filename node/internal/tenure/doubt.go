package tenure

import "time"

// After an absence, a member that does not answer may have ordered writes that nobody else knows.
// This member doubts what it holds only if somebody has noticed the absence. If all were paused
// together, nobody has, and a member that has died meanwhile costs no more than its own keys.

const (
	// longPauses times Timing.Pause is the shortest pause in which a write can succeed without
	// this member.
	longPauses = 2

	// doubtFor is how long values stay hidden for a silent member. Then they are dropped.
	doubtFor = 5 * time.Minute

	// togetherTerms is within how many terms members must leave the view to count as one partition.
	togetherTerms = 10
)

// loss says which values a member must drop, because it will never get a log.
type loss uint8

const (
	noLoss loss = iota

	// loseLoaded: the values that an origin can load again. Members of earlier releases have no
	// log, so each pause would lose all other values.
	loseLoaded
	loseAll
)

// doubt is what a member knows about the logs for its last absence.
type doubt struct {
	suspects map[ID]bool // whose logs are missing; true for a member of an earlier release

	pausedAt  time.Time // when a long pause began; zero if there was none
	wokeAt    time.Time
	replaced  bool // a member has said that it took over this member's keys
	witnessed bool

	since       time.Time // when it began to hide values; zero if it hides none
	loss        loss      // the caller resets it
	outnumbered bool      // most members have left the view together

	completeSince time.Time // this member's log has all writes from then on; zero before it has joined
}

// beginAbsence notes that writes may have missed this member from one time until now. The times are
// equal if it does not know since when.
func (s *state) beginAbsence(from, now time.Time) {
	d := &s.doubt
	// If this member is told of an absence, that may be a pause of which it had no proof.
	if told := from.Equal(now); d.witnessed || !s.behind && d.since.IsZero() && (!told || len(d.suspects) == 0) {
		d.suspects, d.pausedAt, d.replaced, d.witnessed = nil, time.Time{}, false, false
	}
	if d.wokeAt = now; d.pausedAt.IsZero() && now.Sub(from) >= longPauses*s.Pause {
		d.pausedAt = from
	}
	if d.suspects == nil {
		d.suspects = make(map[ID]bool)
	}
	s.behind = true
	for _, m := range s.members {
		if !m.leftOut {
			s.suspect(m)
		}
	}
}

// suspect notes that the log of a member is needed, if this member is back from an absence.
func (s *state) suspect(m *member) {
	if s.behind && s.doubt.suspects != nil {
		s.doubt.suspects[m.ID] = false
	}
}

// gotLog notes that no log of a member is missing any more.
func (s *state) gotLog(m *member, witness bool) {
	d := &s.doubt
	if delete(d.suspects, m.ID); witness {
		d.witnessed, d.outnumbered = true, false
	}
}

// wasNeverDead reports whether no member can have taken this one for dead during its pause. That is
// so if another member has had it in its view for so long: gossip would have told that one.
func (s *state) wasNeverDead(inView time.Duration, now time.Time) bool {
	d := &s.doubt
	return !d.replaced && !d.pausedAt.IsZero() && inView > now.Sub(d.pausedAt)
}

// gotNoLog notes the answer of a member of an earlier release.
//
// After a partition, only the smaller side drops what it holds. Otherwise each member that is
// paused for a moment would empty the whole cluster.
func (s *state) gotNoLog(m *member) {
	d := &s.doubt
	if _, ok := d.suspects[m.ID]; ok {
		d.suspects[m.ID] = true
	}
	if d.outnumbered && m.inView || s.wasAlone && s.behind {
		d.loss, d.outnumbered = max(d.loss, loseLoaded), false
	}
}

// noteDeparture is called after a member has left the view without a word.
func (s *state) noteDeparture(now time.Time) {
	away := 0
	for _, m := range s.members {
		if !m.inView && !m.gone && now.Sub(m.absent) < togetherTerms*s.Term {
			away++
		}
	}
	s.doubt.outnumbered = s.doubt.outnumbered || away > 1 && away > len(s.view.Others)
}

// endAbsence decides whether this member doubts what it holds. All members have answered, or are
// left out. It returns false if it is too early to tell.
func (s *state) endAbsence(now time.Time) bool {
	d := &s.doubt
	noticed := d.replaced || !d.pausedAt.IsZero() && s.local.suspected().After(d.pausedAt)
	switch {
	case len(d.suspects) == 0 || d.witnessed:
	case noticed:
		d.since = now
	case !d.pausedAt.IsZero() && now.Sub(d.wokeAt) < s.Term/4: // gossip from the pause may still be unread
		return false
	}
	if s.joining {
		d.completeSince = now
	}
	return true
}

// checkDoubt ends the doubt if all logs have come, or if one of them will never come.
func (s *state) checkDoubt(now time.Time) {
	d := &s.doubt
	if d.since.IsZero() {
		return
	}
	if d.witnessed {
		clear(d.suspects)
	}
	silent, lost := false, noLoss
	for id, old := range d.suspects {
		switch m := s.members[id]; {
		case old:
			lost = max(lost, loseLoaded)
		case m == nil || m.gone || now.Sub(d.since) > doubtFor:
			lost = loseAll
		default:
			silent = true
		}
	}
	if silent && lost != loseAll {
		return
	}
	if d.suspects, d.since = nil, (time.Time{}); lost != noLoss {
		d.loss, d.completeSince = max(d.loss, lost), now
	}
}

// isWitness reports whether this member knows all writes that another one has missed.
func (s *state) isWitness(m *member) bool {
	d := &s.doubt
	return m.missed.number != 0 && !m.missed.alone && !s.behind && !s.joining && d.since.IsZero() && !d.completeSince.After(m.missed.since)
}
