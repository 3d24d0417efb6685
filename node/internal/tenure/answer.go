package tenure

import (
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

const (
	// earlierTerms is how many terms before a member's first miss the log for it begins. Gossip may
	// have told another owner earlier that the member is dead, and that owner may be gone by now.
	earlierTerms = 3

	// mayReturnFor is how long a member that was left out is expected back. Answers name it.
	mayReturnFor = time.Hour
)

// missed says which writes another member has missed. The zero value means none.
type missed struct {
	number   uint64    // changes with each miss
	began    time.Time // of the first miss
	since    time.Time // of the first miss that it has not acknowledged
	replaced bool      // this member has acted as the owner of its keys

	// unmet is not 0 if this member had writes before it heard of the other one. Only that one knows
	// which of them it needs. unmet equals number if there was no other miss.
	unmet uint64

	// sent is the first answer with the log for a number.
	sent struct {
		number uint64
		at     time.Time
		inView bool // so the member is told of all later writes
	}
}

// period is a span of time.
type period struct{ from, until time.Time }

// miss notes that a member misses the writes that are logged at a time, and maybe later ones.
func (s *state) miss(m *member, at time.Time) {
	if m.missed.number == 0 {
		m.missed.began, m.missed.since = at, at
		m.retry.pause = 0
	}
	m.missed.number = s.nextNumber()
	m.missed.began, m.missed.since = earlier(m.missed.began, at), earlier(m.missed.since, at)
}

// noteSent notes that a message has the log for the misses so far.
func (m *member) noteSent(now time.Time) {
	if missed := &m.missed; missed.number != 0 && missed.sent.number != missed.number {
		missed.sent.number, missed.sent.at, missed.sent.inView = missed.number, now, m.inView()
	}
}

// acknowledged notes that a member has applied the log that was sent with a number.
func (s *state) acknowledged(m *member, number uint64, now time.Time) {
	sent := m.missed.sent
	if number == 0 || number != sent.number {
		return
	}
	if number == m.missed.number && m.inView() && !m.leftOut {
		m.lastMissed, m.missed = period{m.missed.began, now}, missed{}
		return
	}
	m.missed = missed{
		number: s.nextNumber(), began: m.missed.began, since: sent.at,
		replaced: m.missed.replaced && !sent.inView,
	}
}

// missedAround returns when the first of the absences began that had not ended at a time. A member
// notices a partition later than its other side does, and its clock may have stood still. So an
// inherited gap may begin earlier than the asker says.
func (s *state) missedAround(at time.Time) time.Time {
	first := at
	for _, m := range s.members {
		if m.missed.number != 0 {
			first = earlier(first, m.missed.began)
		}
		if m.lastMissed.until.After(at) {
			first = earlier(first, m.lastMissed.from)
		}
	}
	return first
}

// window is the part of the logs that an answer has. The zero value is no part.
type window struct {
	from   time.Time
	needed time.Time // the logs are incomplete if they have lost a write from this time on
}

// join returns the smallest window that includes both.
func (w window) join(other window) window {
	if w.from.IsZero() {
		return other
	}
	return window{earlier(w.from, other.from), earlier(w.needed, other.needed)}
}

// draft is an answer that still lacks its logs.
type draft struct {
	*pb.Message
	logs, earlierLogs window

	// If the verdict is BUSY, it becomes a confirmation once no write from before cohort is
	// running.
	cohort uint64
}

// answer answers a question.
func (s *state) answer(q *pb.Message, now time.Time) draft {
	m, known := s.members[ID(q.From)]
	if !known {
		m = &member{} // gossip alone adds members, and addresses
	}
	if q.PushesLog { // the caller has applied it
		m.noteApplied(q.Missed)
	}
	if known {
		s.hear(m, q, q.PushesLog, now)
		m.hadLog = m.hadLog || (!m.hasLog && !s.wasAlone && !s.gapOf(m.ID).isRequested())
		s.advance(now)
	}
	// The asker repeats its request until it has an answer, so a join needs no acknowledgement.
	if q.WasAlone && m.missed.unmet == m.missed.number {
		m.missed = missed{}
	}
	if q.Gaps != nil && !m.isInherited {
		m.isInherited = s.tryInherit(ID(q.From), q, now)
	}
	a := s.messageFor(m, now)
	if q.LacksGaps {
		a.Gaps = s.describeGaps(now)
	}
	if m.inView() && !s.phase.isBehind() {
		a.InViewMs = millis(min(now.Sub(m.arrived), now.Sub(s.doubt.wokeAt)))
	}
	switch sameKeys := q.HasKeys && s.view.Self.OnRing && (!q.HasReceiver || !m.isOnRing()); {
	case sameKeys, !m.inView() && !q.Unreached:
		a.Verdict, m.barrier.round = pb.Verdict_OBJECTS, 0
	case q.Round == 0 || !q.HasKeys:
		a.Verdict = pb.Verdict_CONFIRMS
	default:
		if m.barrier.round != q.Round {
			m.barrier.round, m.barrier.cohort = q.Round, s.running.next()
		}
		a.Verdict = pb.Verdict_BUSY
	}
	a.Members = s.named(q.ViewSum != s.viewSum, now)
	if q.Round != 0 {
		a.Left = s.namedLeft()
	}
	earlier := s.describeLogs(a, m, q, now)
	return draft{a, s.windowFor(m, q, now), earlier, m.barrier.cohort}
}

// awaitsLogs reports whether a member has missed writes lately, and may still ask for them.
func (m *member) awaitsLogs(now time.Time) bool {
	return !m.isGone() && m.missed.number != 0 && now.Sub(m.missed.since) < mayReturnFor
}

// hasPassedOn reports whether a leaving member may go: no log is needed, or all have asked for it.
func (s *state) hasPassedOn(now time.Time) bool {
	isNeeded := s.mustPassOnForUnreached() || s.any(func(m *member) bool { return s.wouldMissLog(m, now) })
	return !isNeeded || !s.any(func(m *member) bool { return m.isOnRing() && !m.passedOn })
}

// losesLog reports whether a leaving member has writes that a member which is away needs, and that
// no other one has taken over.
func (s *state) losesLog(now time.Time) bool {
	isNeeded := s.any(func(m *member) bool { return !m.inView() && m.awaitsLogs(now) })
	isTaken := s.any(func(m *member) bool { return m.isOnRing() && m.passedOn })
	return isNeeded && !isTaken && s.local.hasWritten()
}

// mayReturn reports whether a member was left out lately, and is not known to be gone.
func (m *member) mayReturn(now time.Time) bool {
	return m.presence == away && m.leftOut && now.Sub(m.missed.since) < mayReturnFor
}

// windowFor returns the writes that the sender of a question may have missed.
func (s *state) windowFor(m *member, q *pb.Message, now time.Time) (w window) {
	measured := measuredAt(q, now)
	born, missed := measured.Add(-duration(q.AgeMs)), &m.missed
	m.noteSent(now)
	if missed.number != 0 && missed.unmet != missed.number {
		w = window{missed.since.Add(-earlierTerms * s.Term), missed.since}
	}
	// A member that was unreached all along was sent no write, and no miss was noted for it.
	neverTold := q.Unreached && m.ID == 0
	if missed.unmet != 0 || q.WasAlone || neverTold {
		w = w.join(window{born, born})
	}
	if q.Inherited {
		w = w.join(window{s.missedAround(born).Add(-earlierTerms * s.Term), born})
	}
	if q.StraysMs > 0 {
		// No loss counts: that would cost all values, for a few strays.
		w = w.join(window{measured.Add(-duration(q.StraysMs)), now.Add(s.Term)})
	}
	return w
}

// windowToPush returns the writes that a question must have. Nobody can fetch the log of an
// unreached member, which has ordered writes if it has served alone.
func (s *state) windowToPush(m *member, now time.Time) window {
	if !s.view.Unreached || m.missed.number == 0 {
		return window{}
	}
	m.noteSent(now)
	switch {
	case m.missed.unmet == 0:
		return window{m.missed.since.Add(-earlierTerms * s.Term), m.missed.since}
	case s.wasAlone && s.phase.isJoining():
		return window{s.started, s.started}
	default:
		// It may have inherited a gap, but has probably just joined. Lost records would cost it all
		// that was handed over to it, so they do not count.
		return window{s.started, now.Add(s.Term)}
	}
}

// named returns the members that an answer names. Those in the view are left out of the answer if
// the asker has the same view.
func (s *state) named(withView bool, now time.Time) (named []*pb.Member) {
	for _, m := range s.members {
		switch {
		case m.isGone():
		case m.inView() && withView, !m.inView() && m.confirmation.isAwaited() && m.Ask != nil:
			named = append(named, &pb.Member{Id: uint64(m.ID), TermMs: uint32(m.Term.Milliseconds())})
		case m.mayReturn(now):
			ms := 1 + millis(now.Sub(m.missed.since))
			named = append(named, &pb.Member{Id: uint64(m.ID), MissedMs: ms, AbsentMs: m.absentMs(now), Name: []byte(m.Name), Weight: uint32(m.Weight)})
		}
	}
	return named
}

// absentMs dates the end of a member. Without it, a member that hears of that would take it for
// new, and tell those that were away only afterwards that they lack a log.
func (m *member) absentMs(now time.Time) uint64 {
	if m.inView() {
		return 0
	}
	return millis(now.Sub(m.absentSince()))
}

func (m *member) absentSince() time.Time {
	if m.ended.IsZero() {
		return m.absent
	}
	return earlier(m.ended, m.absent)
}

// awaySince returns since when the sender of a question was away. That is now if it was not.
func awaySince(m *member, q *pb.Message, now time.Time) time.Time {
	since := now.Add(-duration(q.PausedMs))
	if m.missed.number != 0 && m.missed.since.Before(since) {
		return m.missed.since
	}
	return since
}

// namedLogs says what has become of the logs of the members that have ended since a time. If this
// member passes its log on, it also names all those whose logs are in it.
func (s *state) namedLogs(since, now time.Time, passing bool) (named []*pb.Member) {
	for _, m := range s.members {
		if (!m.inView() && m.absentSince().After(since)) || (passing && m.logPassed) {
			named = append(named, &pb.Member{Id: uint64(m.ID), LogPassed: m.logPassed, LogLost: !m.logPassed, AbsentMs: m.absentMs(now)})
		}
	}
	return named
}
