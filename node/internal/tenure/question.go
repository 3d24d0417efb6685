package tenure

import (
	"errors"
	"math/rand/v2"
	"time"

	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// ErrGone means that the process of a member has ended.
var ErrGone = errors.New("the member is gone")

// OldError means that a member is of an earlier release, which has no log.
type OldError struct {
	Confirms bool // it has the same ring, and no earlier writes under way
}

// Error implements error.
func (*OldError) Error() string { return "the member is of an earlier release" }

// A slow cluster must not cause more questions. A member has one open question for each other
// member at most, pauses longer after each, and has a budget for all together.
const (
	// These bound the questions to one member, whatever has prompted them. An event may end the
	// pause after a question, but nothing refills this limiter.
	questionsPerMember = 10 // in a second
	sparePerMember     = 64

	maxAsking          = 64
	questionsPerSecond = 50
	spareQuestions     = 512 // and two for each member

	// maxAskingLate replaces maxAsking while the member lags. Most questions open a connection. If
	// all members of a large cluster did that at once after a pause, the work would pause them
	// again.
	maxAskingLate = 2

	// The pause after a question doubles from firstPause. It is a quarter of a term at most while
	// keys or entries wait for the answer, and idleTerms otherwise.
	firstPause = 4 * time.Millisecond
	idleTerms  = 5

	// askAbsentFor is how long a silent member outside the view is asked. If it comes back later,
	// gossip tells that.
	askAbsentFor = time.Minute
)

// retry says when a member is asked next.
type retry struct {
	asking  bool // a question is open
	reading bool // its answer has come, and the log in it is being applied
	failed  bool // the last question got no answer
	due     time.Time
	pause   time.Duration
	limiter *rate.Limiter // nil before the first question
}

// question is a message for a member.
type question struct {
	to      Member
	message *pb.Message
	sent    time.Time
	gap     gap    // that its answer fills
	pushed  window // the part of the logs that the message still lacks
}

// questions returns the questions that are due, and when the next one will be. That is zero if
// there is none. For each question, the caller must call answered or failed.
func (s *state) questions(now time.Time) (due []question, next time.Time) {
	most := maxAsking
	if s.local.lags() {
		most = maxAskingLate
	}
	for _, awaited := range []bool{true, false} { // keys wait for the first kind
		for _, m := range s.members {
			switch {
			case m.confirmation.isAwaited() != awaited || m.retry.asking || !s.needsQuestion(m, now):
			case m.retry.due.After(now):
				if next.IsZero() || m.retry.due.Before(next) {
					next = m.retry.due
				}
			case m.retry.limiter != nil && m.retry.limiter.TokensAt(now) < 1:
			case s.asking >= most || m.retry.limiter != nil && !s.budget.AllowN(now, 1):
				return due, time.Time{}
			default:
				if m.retry.limiter == nil { // it needs no budget, so that a join is quick at any size
					m.retry.limiter = rate.NewLimiter(questionsPerMember, sparePerMember)
				}
				m.retry.limiter.AllowN(now, 1)
				s.asking++
				m.retry.asking = true
				due = append(due, s.newQuestion(m, now))
			}
		}
	}
	return due, next
}

func (s *state) needsQuestion(m *member, now time.Time) bool {
	switch {
	case m.Ask == nil:
		return false
	case m.confirmation.isAwaited() || m.hasLog || m.inView() && m.strays.pending:
		return true
	case m.presence == unheard && now.Sub(m.arrived) > s.Term/4: // a joiner would have asked by now
		return true
	case m.presence == unheard && m.missed.unmet == m.missed.number:
		return false
	case s.isCatchingUp(m):
		return true
	}
	return m.missed.number != 0 && (m.inView() || !m.isGone() && now.Sub(m.absent) < askAbsentFor)
}

func (s *state) newQuestion(m *member, now time.Time) question {
	q := question{to: m.Member, message: s.questionFor(m, now), sent: now, gap: s.gapOf(m.ID)}
	q.pushed = s.windowToPush(m, now)
	q.message.PushesLog = !q.pushed.from.IsZero()
	return q
}

func (s *state) questionFor(m *member, now time.Time) *pb.Message {
	q := s.messageFor(m, now)
	q.HasKeys, q.HasReceiver, q.Unreached = s.view.Self.OnRing, m.isOnRing(), s.view.Unreached
	q.ViewSum = s.viewSum
	s.requestGap(q, s.gapOf(m.ID), now)
	if m.refuses { // it does not ask for them if this member is not in its view
		q.Gaps = s.describeGaps(now)
	}
	if !s.doubt.completeSince.IsZero() {
		q.CompleteMs = millis(now.Sub(s.doubt.completeSince))
	}
	if s.phase.isBehind() && !s.doubt.pausedAt.IsZero() {
		q.PausedMs = millis(now.Sub(s.doubt.pausedAt))
	}
	if !m.strays.since.IsZero() {
		q.StraysMs = ageMs(m.strays.since.Add(-s.Term), now) // with the time that the question takes
	}
	if m.confirmation.isAwaited() || m.leftOut {
		q.Round = m.confirmation.number
	}
	return q
}

// messageFor returns what both a question and an answer tell a member.
func (s *state) messageFor(m *member, now time.Time) *pb.Message {
	message := &pb.Message{
		From: uint64(s.view.Self.ID), Missed: m.missed.number, Replaced: m.missed.replaced, Seen: m.seen,
		LacksGaps: !m.isInherited && s.checksGaps(), IsNew: s.isNew(),
		MayDrop: s.mayDrop() || s.mayYield(m), ClockMs: now.UnixMilli(),
	}
	m.strays.mine.addTo(message)
	return message
}

// hear notes what both a question and an answer tell of their sender. hasLog says that the
// message has the log for the misses that it reports.
func (s *state) hear(m *member, message *pb.Message, hasLog bool, now time.Time) {
	if s.hasLeft(m.ID) && !m.inView() { // its last messages do not mean that it may return
		return
	}
	m.noteAlive(now)
	s.acknowledged(m, message.Seen, now)
	s.hearOfGaps(m, message, now)
	m.strays.theirs.hear(message)
	isRepeated := m.saidReplaced
	m.saidReplaced = message.Replaced
	if message.Missed == 0 || s.hasApplied(m, message.Missed) {
		return
	}
	if !hasLog && !m.hasLog {
		m.hasLog, m.retry.due = true, now
	}
	switch {
	case !message.Replaced:
	case s.phase.isBehind():
		s.doubt.replaced = true
	case isRepeated && s.view.Unreached && !m.inView():
		// Two unreached members say so for as long as they are outside each other's views.
	case !s.knowsOfPartition(m):
		s.beginAbsence(now, now)
		s.doubt.replaced = true
		s.takeOverAgain(now)
	}
}

// knowsOfPartition reports whether this member has itself lost contact with one that says that it
// has replaced it. That is also so for a member that has joined the other side meanwhile, unless a
// pause of this member still lacks its proof.
func (s *state) knowsOfPartition(m *member) bool {
	if m.leftOut || (m.wasCutOff && s.gapOf(m.ID).isOpen()) {
		return true
	}
	if m.hadAnswered || len(s.doubt.suspects) > 0 {
		return false
	}
	return s.any(func(other *member) bool {
		return other.wasCutOff && (other.leftOut || m.arrived.Sub(other.arrived) < togetherTerms*s.Term)
	})
}

func (m *member) noteAlive(now time.Time) {
	m.presence, m.absent, m.confirmation.silent = afterMessage[m.presence], now, 0
	m.ended = time.Time{}
}

// noteApplied notes that the log which a member has sent with a missed.number has been applied.
func (m *member) noteApplied(number uint64) {
	m.seen, m.hasLog = number, false
	m.highestSeen = max(m.highestSeen, number)
}

// reading notes that the answer to a question has come. To apply its log may take long, and that is
// not the member's silence.
func (s *state) reading(q question) {
	if m := s.members[q.to.ID]; m != nil {
		m.retry.reading = true
	}
}

// answered notes the answer to a question. Its logs must have been applied.
func (s *state) answered(q question, a *pb.Message, now time.Time) {
	m := s.endQuestion(q, false, now)
	if m == nil {
		return
	}
	s.hear(m, a, true, now)
	// A member that objects may not know this one, and so not what it has missed.
	m.hadLog = m.hadLog || q.message.WasAlone || a.Verdict != pb.Verdict_OBJECTS
	m.hadAnswered = true
	m.noteApplied(a.Missed)
	s.fillGap(m, q, a)
	if q.message.StraysNumber == m.strays.mine.number {
		m.strays.pending, m.strays.since = false, time.Time{}
	}
	if since := now.Add(-duration(a.CompleteMs)); a.CompleteMs > 0 && since.Before(s.doubt.completeSince) {
		s.doubt.completeSince = since
	}
	s.doubt.discountVouching(m.ID, a)
	s.hearOfLeft(a.Left, now)
	if q.message.Round == m.confirmation.number {
		s.gotLog(m, a.Witness || s.wasNeverDead(duration(a.InViewMs), now))
		s.hearOf(a.Members, now)
		s.judge(m, a.Verdict)
	} else if a.Witness { // the member does not send this log again
		s.gotLog(m, true)
	}
	s.hearOfLogs(m, a, now)
	s.inheritFromAnswer(m, q, a, now)
	if len(a.EarlierLogs) > 0 {
		s.passOnGaps(q.sent)
	}
	s.advance(now)
}

// judge notes a member's verdict in the current round.
func (s *state) judge(m *member, verdict pb.Verdict) {
	c := &m.confirmation
	c.note(verdict)
	if !c.objects {
		m.leftOut, c.objecting = false, 0
		s.endWait(m)
	}
}

// hearOf adds the members that an answer names. A round does not wait for those that the sender has
// left out. But they miss this member's writes too.
func (s *state) hearOf(named []*pb.Member, now time.Time) {
	for _, other := range named {
		id := ID(other.Id)
		if s.confirmed == s.round || !s.isNews(id) || other.MissedMs == 0 && (other.LogPassed || other.LogLost) {
			continue
		}
		if s.hasLeft(id) {
			continue
		}
		m := s.add(id, now)
		m.Term = duration(uint64(other.TermMs))
		if other.MissedMs > 0 {
			m.Name, m.Weight, m.absent = string(other.Name), int(other.Weight), now.Add(-duration(other.AbsentMs))
			s.gotLog(m, false)
			s.leaveOut(m, now.Add(-duration(other.MissedMs)))
		}
	}
}

// isNews reports whether this member has not heard of another one, and has room to remember it.
func (s *state) isNews(id ID) bool {
	return s.members[id] == nil && id != s.view.Self.ID && len(s.members) < len(s.view.Others)+2*maxAbsent
}

// failed notes that a question has got no answer of this release.
func (s *state) failed(q question, err error, now time.Time) {
	old, isOld := errors.AsType[*OldError](err)
	m := s.endQuestion(q, !isOld, now)
	switch {
	case m == nil:
		return
	case isOld:
		s.answeredByOld(m, q, old.Confirms, now)
	case errors.Is(err, ErrGone):
		s.noteGone(m, now)
		m.hasLog = false
		if m.confirmation.isAwaited() {
			s.leaveOut(m, now)
		}
	default:
		m.hasLog = false // it says so again if it is there
	}
	s.advance(now)
}

func (s *state) answeredByOld(m *member, q question, confirms bool, now time.Time) {
	m.noteAlive(now)
	s.gotNoLog(m)
	m.strays.pending, m.hadLog, m.hadAnswered = false, true, true
	s.fillGap(m, q, &pb.Message{Verdict: pb.Verdict_CONFIRMS}) // there is no log to wait for
	s.inheritFromAnswer(m, q, nil, now)
	if q.message.Round == m.confirmation.number {
		verdict := pb.Verdict_OBJECTS
		if confirms {
			verdict = pb.Verdict_CONFIRMS
		}
		s.judge(m, verdict)
	}
	if !m.leftOut && m.inView() { // it has its own rules for missed writes
		m.missed = missed{}
	}
}

// endQuestion sets when the receiver of a question is asked again, and returns it. It returns nil
// if the member was forgotten meanwhile.
func (s *state) endQuestion(q question, failed bool, now time.Time) *member {
	s.asking--
	m := s.members[q.to.ID]
	if m == nil {
		return nil
	}
	longest := idleTerms * s.Term
	if m.confirmation.isAwaited() || (s.isCatchingUp(m) && !failed) {
		longest = s.Term / 4
	}
	r := &m.retry
	r.asking, r.reading, r.failed = false, false, failed
	r.pause = min(max(2*r.pause, firstPause), longest)
	r.due = now.Add(r.pause - rand.N(r.pause/4))
	return m
}

func millis(d time.Duration) uint64 { return uint64(max(d.Milliseconds(), 0)) }

// duration is the inverse of millis. It bounds what another member has sent.
func duration(ms uint64) time.Duration { return time.Duration(min(ms, 1<<40)) * time.Millisecond }
