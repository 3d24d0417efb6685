package tenure

import (
	"errors"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/missed"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// ErrGone means that the process of a member has ended.
var ErrGone = errors.New("the request failed because the other member is no longer running")

// OldError means that a member runs an earlier release, which has no journal.
type OldError struct {
	Confirms bool // it has the same ring, and no earlier writes under way
}

// Error implements error.
func (*OldError) Error() string { return "the member runs an earlier release" }

// question is a message for a peer.
type question struct {
	missed.Question
	to Member
}

// questions returns the questions that are due, and when the next one will be. That is zero if it
// is unknown. For each question, the caller must call answered or failed.
func (s *state) questions(now time.Time) (all []question, next time.Time) {
	var awaited, others []*roster.Peer // keys wait for the first kind
	for id, p := range s.roster.Peers {
		switch {
		case p.Ask == nil || p.Progress != roster.Idle:
		case s.isAwaited(id):
			awaited = append(awaited, p)
		case s.strays.NeedsQuestion(id) || s.missed.NeedsQuestion(id, now):
			others = append(others, p)
		}
	}
	due, next := s.roster.Due(append(awaited, others...), s.local.Lags(), now)
	for _, p := range due {
		all = append(all, s.newQuestion(p, now))
	}
	return all, next
}

// isAwaited reports whether keys wait for the answer of a peer.
func (s *state) isAwaited(id ID) bool {
	return s.ownership.IsAwaited(id) || (s.quorum.IsBypassed(id) && s.roster.Peers[id].InView())
}

func (s *state) newQuestion(p *roster.Peer, now time.Time) question {
	q := s.newMessage(p.ID)
	q.Unreached = s.roster.View.Unreached
	q.ViewSum = s.roster.Sum
	if since := s.strays.UnheardSince(p.ID); !since.IsZero() {
		q.StraysMs = pb.Age(since.Add(-s.roster.Term), now) // with the time that the question takes
	}
	s.ownership.Ask(p.ID, q)
	asked := s.missed.Ask(p.ID, q, now)
	s.hideBypass(p.ID, q)
	return question{asked, p.Member}
}

// newMessage begins a question or an answer for a process.
func (s *state) newMessage(to ID) *pb.Message {
	message := &pb.Message{From: uint64(s.roster.View.Self.ID)}
	message.MayDrop = s.tellsSidesApart() && s.sides.mayYieldTo(to)
	s.strays.Tell(to, message)
	return message
}

// hear notes what both a question and an answer say about their sender.
func (s *state) hear(p *roster.Peer, message *pb.Message, isQuestion bool, now time.Time) {
	if s.roster.HasLeft(p.ID) && !p.InView() { // its last messages do not mean that it may return
		return
	}
	p.Hear(now)
	s.ownership.Heard(p.ID)
	s.strays.Hear(p.ID, message)
	s.hearOfExclusion(message, now)
	if s.missed.Hear(p.ID, message, isQuestion, now) {
		s.ownership.TakeOverAll(p.Label()+" has taken over the keys of this member", now)
	}
}

// draft is an answer that still lacks its journals.
type draft struct {
	*pb.Message
	missed.Reply
	cohort uint64 // see ownership.Machine.Verdict
}

// answer answers a question. Its sender may be unknown, because only gossip brings addresses.
func (s *state) answer(q *pb.Message, now time.Time) draft {
	p := s.roster.Peers[ID(q.From)]
	if p != nil {
		s.hear(p, q, true, now)
		s.advance(now)
	}
	a := draft{Message: s.newMessage(ID(q.From))}
	a.Reply = s.missed.Answer(q, a.Message, now)
	s.hideBypass(ID(q.From), a.Message)
	s.limitVouching(ID(q.From), a.Message)
	s.askAgain(a.AskAgain, now)
	a.Verdict, a.cohort = s.ownership.Verdict(q)
	if p != nil && p.InView() && q.Round != 0 && a.Verdict != pb.Verdict_OBJECTS {
		s.quorum.Confirmed(p.ID, now)
	}
	a.Members = append(s.named(q.ViewSum != s.roster.Sum, now), a.Members...)
	if q.Round != 0 { // gossip reports a graceful shutdown only to those that have known the process
		a.Left = s.roster.Left()
	}
	return a
}

func (s *state) askAgain(ids []ID, now time.Time) {
	for _, id := range ids {
		s.ownership.Await(id, now)
	}
}

// named returns the peers that the asker's round must know of. withView is false if the asker has
// the same view.
func (s *state) named(withView bool, now time.Time) (named []*pb.Member) {
	for id, p := range s.roster.Peers {
		mayStillOrder := !p.InView() && s.ownership.IsAwaited(id) && p.Ask != nil
		switch {
		case p.IsGone():
		case mayStillOrder || (p.InView() && withView):
			named = append(named, &pb.Member{Id: uint64(id), TermMs: uint32(p.Term.Milliseconds())})
		case s.missed.Misses.MayReturn(id, now):
			named = append(named, s.missed.Misses.Describe(id, now))
		}
	}
	return named
}

// reading notes that the answer to a question has come. To apply its journals may take long, and
// that is not the peer's silence.
func (s *state) reading(q question) {
	if p := s.roster.Peers[q.to.ID]; p != nil && p.Progress == roster.Asking {
		p.Progress = roster.Reading
	}
}

// finish ends a question. It returns the receiver, or nil if that was forgotten meanwhile.
func (s *state) finish(q question, failed bool, now time.Time) *roster.Peer {
	isUrgent := s.isAwaited(q.to.ID) || (!failed && s.missed.Gaps.IsCatchingUp(q.to.ID))
	return s.roster.Finish(q.to.ID, failed, isUrgent, now)
}

// answered notes the answer to a question. Its journals must have been applied.
func (s *state) answered(q question, a *pb.Message, now time.Time) {
	if p := s.finish(q, false, now); p != nil {
		s.noteAnswer(p, q, a, now)
	}
}

func (s *state) noteAnswer(p *roster.Peer, q question, a *pb.Message, now time.Time) {
	s.hear(p, a, false, now)
	p.HasAnswered = true
	inRound := s.ownership.Counts(p.ID, q.Message)
	s.strays.Answered(p.ID, q.Message)
	s.missed.Answered(p.ID, q.Question, a, inRound, now)
	s.hearOfLeft(a.Left, now)
	if inRound {
		s.hearOfOthers(a.Members, now)
		s.ownership.Answered(p.ID, a.Verdict)
	}
	s.addEnded(a.Members, now)
	s.missed.HearOfEnded(p.ID, a, now)
	s.askAgain(s.missed.Inherit(p.ID, q.Question, a, now), now)
	s.advance(now)
}

// hearOfLeft notes the graceful shutdowns in an answer, if that ends a wait. Otherwise members
// would keep telling each other of them.
func (s *state) hearOfLeft(ids []uint64, now time.Time) {
	for _, id := range ids {
		if s.missed.State().IsJoining() || s.ownership.IsAwaited(ID(id)) || s.ownership.IsFenced(ID(id)) {
			s.noteLeft(ID(id), now)
		}
	}
}

// hearOfOthers adds the processes that an answer names to the round. The round does not wait for
// those that the sender has left out, but they miss this member's writes too.
func (s *state) hearOfOthers(named []*pb.Member, now time.Time) {
	for _, other := range named {
		id := ID(other.Id)
		hasEnded := s.roster.HasLeft(id) || (other.MissedMs == 0 && (other.LogPassed || other.LogLost))
		if !s.ownership.InRound() || !s.roster.IsNews(id) || hasEnded {
			continue
		}
		p := s.discover(id, now)
		p.Term = pb.Duration(uint64(other.TermMs))
		if other.MissedMs > 0 {
			p.Name = string(other.Name)
			p.Weight = int(other.Weight)
			p.LastSeen = now.Add(-pb.Duration(other.AbsentMs))
			s.missed.HeardOfAbsent(id)
			s.leaveOut(p, now.Add(-pb.Duration(other.MissedMs)))
		}
	}
}

// addEnded adds the processes that an answer names because of their journals.
//
// With a quorum, one that the sender expects back counts as away, so that a member which was
// excluded waits for its journal instead of dropping its entries.
func (s *state) addEnded(named []*pb.Member, now time.Time) {
	for _, other := range named {
		id := ID(other.Id)
		if (!other.LogPassed && !other.LogLost) || !s.roster.IsNews(id) {
			continue
		}
		p := &roster.Peer{Member: Member{ID: id}, Presence: roster.Gone, LastSeen: now.Add(-pb.Duration(other.AbsentMs))}
		mayReturn := func(same *pb.Member) bool { return same.Id == other.Id && same.MissedMs > 0 }
		if s.quorum.IsRequired() && slices.ContainsFunc(named, mayReturn) {
			p.Presence = roster.Away
		}
		s.add(p)
		s.ownership.LeaveOut(id)
	}
}

// failed notes that a question has got no answer of this release.
func (s *state) failed(q question, err error, now time.Time) {
	old, isOld := errors.AsType[*OldError](err)
	p := s.finish(q, !isOld, now)
	switch {
	case p == nil:
		return
	case isOld:
		s.answeredByOld(p, q, old.Confirms, now)
	case errors.Is(err, ErrGone):
		s.missed.Failed(p.ID)
		s.noteGone(p, now)
		if s.ownership.IsAwaited(p.ID) {
			s.giveUpOn(p, "connection refused", now)
		}
	default:
		s.missed.Failed(p.ID)
	}
	s.advance(now)
}

func (s *state) answeredByOld(p *roster.Peer, q question, confirms bool, now time.Time) {
	p.Hear(now)
	p.HasAnswered = true
	s.ownership.Heard(p.ID)
	if s.ownership.Counts(p.ID, q.Message) {
		verdict := pb.Verdict_OBJECTS
		if confirms {
			verdict = pb.Verdict_CONFIRMS
		}
		s.ownership.Answered(p.ID, verdict)
	}
	s.strays.AnsweredByOld(p.ID)
	s.missed.AnsweredByOld(p.ID, q.Question, now)
}
