package tenure

import (
	"math"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/missed"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// State is the state machine with its methods exported. Tests set what it asks of its member.
type State struct {
	s        *state
	audience *Audience

	Holds, Wrote, Lags bool
	Replicates         bool
	Version            uint64
	SuspectedAt        time.Time
}

// Question is a question with its receiver.
type Question struct{ q question }

func (q Question) To() ID { return q.q.to.ID }

// Pushed returns from when on the question would have the journals of its sender.
func (q Question) Pushed() time.Time { return q.q.Pushed.From }

// PassedOn returns from when on the answer would pass the journals of its sender on.
func (a Answer) PassedOn() time.Time { return a.passedOn }

// Answer is an answer. Its journals would have the writes from From on.
type Answer struct {
	a    *pb.Message
	From time.Time

	passedOn time.Time
}

func (a Answer) Witness() bool { return a.a.Witness }
func (a Answer) Vouches() bool { return a.a.Vouches }

// The values of State.Loss.
const (
	NoLoss     = missed.Values(0)
	LoseStrays = missed.Strays
	LoseAll    = missed.All
)

func NewState(timing Timing, now time.Time) *State {
	s := &State{audience: new(Audience)}
	s.s = newState(timing, 0, fakeLocal{s}, now)
	return s
}

type fakeLocal struct{ *State }

func (l fakeLocal) HoldsEntries() bool   { return l.Holds }
func (l fakeLocal) HoldsValues() bool    { return l.Holds }
func (l fakeLocal) HasWritten() bool     { return l.Wrote }
func (l fakeLocal) HasUnshared() bool    { return l.Wrote }
func (l fakeLocal) HasReplicas() bool    { return l.Replicates }
func (l fakeLocal) Version() uint64      { return l.State.Version }
func (l fakeLocal) IsDropping() bool     { return false }
func (l fakeLocal) Lags() bool           { return l.State.Lags }
func (l fakeLocal) Suspected() time.Time { return l.SuspectedAt }

func (l fakeLocal) Lacking() []string { return nil }

func (s *State) SetView(v View, now time.Time) { s.s.setView(v, now) }
func (s *State) Paused(from, now time.Time)    { s.s.paused(from, now) }
func (s *State) AddGroup(now time.Time) uint64 { return s.s.addGroup(now) }
func (s *State) Miss(id ID, now time.Time)     { s.s.missed.Misses.Note(id, now) }

func (s *State) MayOrder(round, hash uint64) bool { return s.s.ownership.MayOrder(round, hash) }
func (s *State) IsLeftOut(id ID) bool             { return s.s.isLeftOut(s.s.roster.Peers[id]) }
func (s *State) IsBehind() bool                   { return s.s.missed.State().IsBehind() }
func (s *State) Doubts() bool                     { return s.s.missed.State() == missed.Doubting }
func (s *State) Loss() missed.Values              { return s.s.missed.Loss().Values }
func (s *State) Spared() uint64                   { return s.s.missed.Loss().UpTo }
func (s *State) StateName() string                { return s.s.missed.State().String() }

func (s *State) IsOnProbation(id ID) bool { return s.s.strays.IsOnProbation(id) }

func (s *State) Members() int { return len(s.s.roster.Peers) }

func (s *State) AwaitsLargerSide(now time.Time) bool { return s.s.missed.AwaitsLargerSide(now) }

func (s *State) MayLackOurSide(id ID, now time.Time) bool {
	return s.s.mayLackOurSide(s.s.roster.Peers[id], now)
}

func (s *State) ExpectsJournal(now time.Time) bool { return s.s.missed.ExpectsJournal(now) }

func (s *State) MayLoad(round, hash uint64) bool { return s.s.mayLoad(round, hash) }
func (s *State) LosesJournal(now time.Time) bool { return s.s.missed.LosesJournal(now) }
func (s *State) HasPassedOn(now time.Time) bool  { return s.s.missed.HasPassedOn(now) }

func (s *State) MayGiveTo(id ID) bool   { return s.s.missed.Gaps.MayGiveTo(id) }
func (s *State) MayTakeFrom(id ID) bool { return s.s.missed.Gaps.MayTakeFrom(id) }
func (s *State) Gaps() int              { return s.s.missed.Gaps.Len() }

func (s *State) InheritsUntil(id ID) time.Time { return s.s.missed.Gaps.InheritsUntil(id) }

// Debts returns the members whose journals keep entries from leaving, and those that hide entries.
func (s *State) Debts() (withhold, hide []string) {
	for _, d := range s.s.missed.Debts.Open() {
		withhold = append(withhold, d.Member)
		if d.Hides {
			hide = append(hide, d.Member)
		}
	}
	return withhold, hide
}

// TakeDrops returns the members for whose journals entries were given up since the last call.
func (s *State) TakeDrops() []string { return membersOf(s.s.missed.Debts.TakeDue().Drop) }

// WithholdsAll reports whether a debt keeps even the newest entries from other members.
func (s *State) WithholdsAll() bool {
	u := unproven{debts: s.s.missed.Debts.Open()}
	_, _, until := u.versions(0)
	return until == math.MaxUint64
}

// TakeHides returns the members for whose journals all entries were hidden since the last call.
func (s *State) TakeHides() []string { return membersOf(s.s.missed.Debts.TakeDue().Hide) }

// Restore passes the contacts of a snapshot from another state to this one.
func (s *State) Restore(from *State, now time.Time) {
	s.s.missed.RestoreContacts(from.s.missed.LostContacts(now), now)
}

const MaxAbsent = roster.MaxAbsent

func (s *State) AnnounceStrays(id ID, now time.Time) { s.s.strays.Announce(id, now) }

// LookForStrays begins a sweep. foundNone ends it.
func (s *State) LookForStrays() (foundNone func()) {
	marked := s.s.strays.BeginSweep()
	return func() { s.s.strays.FoundNone(marked) }
}

func (s *State) Audience(now time.Time) *Audience {
	s.audience = s.s.audience(s.audience, now)
	return s.audience
}

// SkipRound ends a round as if all members had confirmed.
func (s *State) SkipRound(now time.Time) {
	for _, p := range s.s.roster.Peers {
		s.s.noteAnswer(p, s.s.newQuestion(p, now), &pb.Message{Verdict: pb.Verdict_CONFIRMS}, now)
	}
}

// Write begins a write.
func (s *State) Write() (end func()) {
	e := s.s.ownership.Writes.Current()
	e.Running.Add(1)
	return func() { e.Running.Add(-1) }
}

// SkipRound is State.SkipRound.
func (n *Node) SkipRound() { n.change(func(s *state, now time.Time) { (&State{s: s}).SkipRound(now) }) }

// Lock takes the lock of the state.
func (n *Node) Lock() (unlock func()) { n.mu.Lock(); return n.mu.Unlock }

// Step lets time pass, and returns the questions that are due.
func (s *State) Step(now time.Time) (all []Question) {
	s.s.tick(now)
	due, _ := s.s.questions(now)
	for _, q := range due {
		all = append(all, Question{q})
	}
	return all
}

func (s *State) Answer(q Question, now time.Time) Answer {
	a := s.s.answer(q.q.Message, now)
	if a.Verdict == pb.Verdict_BUSY && !s.s.ownership.Writes.HasBefore(a.cohort) {
		a.Verdict = pb.Verdict_CONFIRMS
	}
	if s.Wrote && !a.Requested.From.IsZero() {
		a.Logs = []*pb.Log{{}}
	}
	return Answer{a.Message, a.Requested.From, a.PassedOn.From}
}

func (s *State) Answered(q Question, a Answer, now time.Time) { s.s.answered(q.q, a.a, now) }
func (s *State) Failed(q Question, err error, now time.Time)  { s.s.failed(q.q, err, now) }

// Reporter returns a function that journals what has changed since its last call.
func (s *State) Reporter(logger zerolog.Logger) func(now time.Time) {
	r := newReporter(zerolog.Nop())
	r.report(s.s, s.s.roster.Ticked)
	r.logger = logger
	return func(now time.Time) { r.report(s.s, now) }
}

func (s *State) GotIncomplete(from ID, now time.Time) { s.s.missed.GotIncomplete(from, now) }

// HoldSince notes that the member restores entries that are as old as a time.
func (s *State) HoldSince(from time.Time) { s.s.missed.Gaps.HoldSince(from) }
