package tenure

import (
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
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

// Pushed returns from when on the question would have the logs of its sender.
func (q Question) Pushed() time.Time { return q.q.pushed.from }

// PassedOn returns from when on the answer would pass the logs of its sender on.
func (a Answer) PassedOn() time.Time { return a.passedOn }

// Answer is an answer. Its logs would have the writes from From on.
type Answer struct {
	a    *pb.Message
	From time.Time

	passedOn time.Time
}

func (a Answer) Witness() bool { return a.a.Witness }
func (a Answer) Vouches() bool { return a.a.Vouches }

// The values of State.Loss.
const (
	NoLoss     = noLoss
	LoseLoaded = loseLoaded
	LoseStrays = loseStrays
	LoseAll    = loseAll
)

func NewState(timing Timing, now time.Time) *State {
	s := &State{audience: new(Audience)}
	s.s = newState(timing, s, now)
	return s
}

func (s *State) holdsValues() bool    { return s.Holds }
func (s *State) hasWritten() bool     { return s.Wrote }
func (s *State) hasReplicas() bool    { return s.Replicates }
func (s *State) version() uint64      { return s.Version }
func (s *State) isDropping() bool     { return false }
func (s *State) lags() bool           { return s.Lags }
func (s *State) suspected() time.Time { return s.SuspectedAt }

func (s *State) lacking() []string { return nil }

func (s *State) SetView(v View, now time.Time) { s.s.setView(v, now) }
func (s *State) Paused(from, now time.Time)    { s.s.paused(from, now) }
func (s *State) AddGroup(now time.Time) uint64 { return s.s.addGroup(now) }
func (s *State) Miss(id ID, now time.Time)     { s.s.miss(s.s.members[id], now) }

func (s *State) MayOrder(round, hash uint64) bool { return s.s.mayOrder(round, hash) }
func (s *State) IsLeftOut(id ID) bool             { return s.s.isLeftOut(s.s.members[id]) }
func (s *State) IsBehind() bool                   { return s.s.phase.isBehind() }
func (s *State) Doubts() bool                     { return !s.s.doubt.since.IsZero() }
func (s *State) Loss() loss                       { return s.s.doubt.loss }
func (s *State) Spared() uint64                   { return s.s.doubt.spared }
func (s *State) Phase() string {
	return [...]string{"current", "joining", "joining behind", "behind", "doubting"}[s.s.phase]
}

func (s *State) IsOnProbation(id ID) bool { return s.s.members[id].isOnProbation() }

func (s *State) Members() int { return len(s.s.members) }

func (s *State) AwaitsLargerSide(now time.Time) bool { return s.s.awaitsLargerSide(now) }

func (s *State) ExpectsLog(now time.Time) bool { return s.s.expectsLog(now) }

func (s *State) MayLoad(round, hash uint64) bool { return s.s.mayLoad(round, hash) }
func (s *State) LosesLog(now time.Time) bool     { return s.s.losesLog(now) }
func (s *State) HasPassedOn(now time.Time) bool  { return s.s.hasPassedOn(now) }

func (s *State) MayGiveTo(id ID) bool   { return s.s.mayGiveTo(s.s.members[id]) }
func (s *State) MayTakeFrom(id ID) bool { return s.s.mayTakeFrom(s.s.members[id]) }
func (s *State) Gaps() int              { return len(s.s.gaps) }

const MaxAbsent = maxAbsent

func (s *State) AnnounceStrays(id ID, now time.Time) { s.s.announceStrays(s.s.members[id], now) }

// LookForStrays begins a sweep. foundNone ends it.
func (s *State) LookForStrays() (foundNone func()) {
	marked := s.s.straysMarked
	return func() { s.s.noStrays(marked) }
}

func (s *State) Audience(now time.Time) *Audience {
	s.audience = s.s.audience(s.audience, now)
	return s.audience
}

// SkipRound ends a round as if all members had confirmed.
func (s *State) SkipRound(now time.Time) {
	for _, m := range s.s.members {
		m.noteAlive(now)
		s.s.gaps[m.ID] = gap{since: now}
		m.isInherited, m.hadAnswered = true, true
		s.s.judge(m, pb.Verdict_CONFIRMS)
	}
	s.s.advance(now)
}

// Write begins a write.
func (s *State) Write() (end func()) {
	e := s.s.running.current.Load()
	e.writes.Add(1)
	return func() { e.writes.Add(-1) }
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
	a := s.s.answer(q.q.message, now)
	if a.Verdict == pb.Verdict_BUSY && !s.s.running.hasBefore(a.cohort) {
		a.Verdict = pb.Verdict_CONFIRMS
	}
	return Answer{a.Message, a.logs.from, a.earlierLogs.from}
}

func (s *State) Answered(q Question, a Answer, now time.Time) { s.s.answered(q.q, a.a, now) }
func (s *State) Failed(q Question, err error, now time.Time)  { s.s.failed(q.q, err, now) }

// Log is a log with its methods exported.
type Log struct {
	l        log
	Reserved int
}

func NewLog(most int, now time.Time) *Log {
	return &Log{l: log{most: most, born: now, away: func() absences { return absences{nobody, nobody} }}}
}

func (l *Log) Add(w Write, now time.Time) { grown, _ := l.l.add(w, now); l.Reserved += grown }
func (l *Log) Bytes() int                 { return l.l.bytes }

func (l *Log) Resize(most int) { l.Reserved += l.l.resize(most) }

// SetAway says when the first and the latest absence began.
func (l *Log) SetAway(first, latest time.Time) {
	l.l.away = func() absences { return absences{first.Sub(l.l.born), latest.Sub(l.l.born)} }
}

func (l *Log) Read(from, needed time.Time, bytes int) (writes []Write, lost uint64) {
	part, _ := l.l.read(window{from, needed}, &room{bytes, bytes})
	for _, w := range part.GetWrites() {
		writes = append(writes, Write{string(w.Key), w.Version, w.Prefix})
	}
	return writes, part.GetLost()
}

// Drops returns which old values a member drops that has been away since a time.
func (l *Log) Drops(since time.Time, bytes int) func(key string) bool {
	part, _ := l.l.read(window{since, since}, &room{bytes, bytes})
	var recorded filter
	for _, w := range part.GetWrites() {
		if sum := xxhash.Sum64(w.Key); w.Prefix {
			recorded.hashes = append(recorded.hashes, prefixHash(sum))
			recorded.addLength(uint32(len(w.Key)))
		} else {
			recorded.hashes = append(recorded.hashes, keyHash(sum))
		}
	}
	slices.Sort(recorded.hashes)
	keys := decodeFilter(part.GetFilter())
	return func(key string) bool {
		return recorded.has(key) || part.GetLost() != 0 && (keys == nil || keys.has(key))
	}
}

const MaxClosed = maxClosed
