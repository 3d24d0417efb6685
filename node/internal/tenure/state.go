package tenure

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/hashring"
)

// ID identifies a process of a member.
type ID uint64

// Member is a member in a View.
type Member struct {
	ID     ID
	Name   string
	Addr   string
	Weight int
	OnRing bool // false if it is leaving

	// Ask sends a question and returns the answer. It must still work after the member has left
	// the View. It may fail with ErrGone or an *OldError.
	Ask func(ctx context.Context, question []byte) (answer []byte, err error)
}

// View is what a member knows of the cluster at one moment.
type View struct {
	Serial uint64 // differs for each View
	Self   Member
	Others []Member // the members that get this member's writes
	Off    []ID     // the members that have said that nobody reaches them

	Unreached bool // this member gets no writes, because the others cannot reach it
	Static    bool // the members were set by hand
}

// Timing has the times that depend on the profile of gossip.
type Timing struct {
	Pause time.Duration // gossip may take a member for dead that is silent for longer
	Term  time.Duration // the unit of all waits; at least Pause
}

const (
	silentTerms = 2 // a member is left out after so many terms without a message

	// objectingTerms is for how many terms objections count. A member that answers requests, but
	// whose gossip is lost, would object for ever.
	objectingTerms = 5

	// maxAbsent bounds the members outside the view that are remembered.
	maxAbsent = 1024

	// goneFor is how long a member is remembered that seems to be gone. A firewall refuses
	// connections too.
	goneFor = 10 * time.Minute
)

// state is the state machine of one member. Its methods take the time as an argument.
type state struct {
	Timing
	view    View
	viewSum uint64
	members map[ID]*member
	number  uint64    // the last one that was used for a question or a miss
	ticked  time.Time // when tick was last called
	local   local

	round     uint64 // the last round that has begun
	confirmed uint64 // the last round that has ended
	needed    uint64 // no write is ordered until this round has ended
	again     bool   // another round must follow

	// These last until all members have sent their logs in the round, or are left out.
	behind  bool // what this member holds may be old
	joining bool // others may not know this member

	met        bool      // there was another member in the view
	wasAlone   bool      // the others have never sent this member their writes
	holdsSince time.Time // it holds no value from before

	doubt   doubt
	asking  int            // questions without an answer
	budget  *rate.Limiter  // of questions
	claims  *hashring.Ring // see isContested; nil: it must be built
	running running
}

// local tells the state machine about the stores and the gossip of its member.
type local interface {
	holdsValues() bool
	hasWritten() bool
	suspected() time.Time // when gossip last told that another member suspects this one
}

// member is what is known of another member.
type member struct {
	Member // nothing but the ID if it is known only from an answer

	inView  bool
	arrived time.Time // when it came into the view
	unheard bool      // no message has come since
	absent  time.Time // when it left the view, or was last heard outside it
	gone    bool      // it has left, or its address refuses connections
	leftOut bool      // this member has gone on without its confirmation

	// unmetSince is set if the member was left out while this one joined. It may not know this one,
	// and so cannot tell which writes this one misses: all from then on.
	unmetSince time.Time

	confirmation confirmation
	missed       missed
	retry        retry

	seen   uint64 // the last missed.number of its own with which it has sent its log
	hasLog bool   // it has said that it has a newer log for this member

	passedOn bool // it has asked since this member began to leave: see windowToPassOn

	barrier struct{ round, epoch uint64 } // for its last question: see running
}

// confirmation is this member's wait for another one.
type confirmation struct {
	awaited  bool
	number   uint64 // an answer counts only if its question had this number
	departed bool   // the member has left the ring, so its keys wait for it
	tells    bool   // it has sent its log, and sends its writes: only earlier writes are awaited
	objects  bool   // its last answer was no confirmation

	silent, objecting time.Duration // for how long this member has waited, while it was running
}

func newState(timing Timing, l local, now time.Time) *state {
	return &state{
		Timing: timing, local: l, members: make(map[ID]*member), ticked: now, holdsSince: now, wasAlone: true,
		number: rand.Uint64N(1 << 62), // on a static list, the next process has the same ID
		budget: rate.NewLimiter(questionsPerSecond, spareQuestions),
	}
}

func (s *state) nextNumber() uint64 { s.number++; return s.number }

// setView notes a change of the cluster.
func (s *state) setView(v View, now time.Time) {
	old, oldSum := s.view, s.viewSum
	s.view, s.viewSum, s.claims = v, uint64(v.Self.ID), nil
	s.budget.SetBurstAt(now, spareQuestions+2*len(v.Others))
	present, addrs := make(map[ID]bool, len(v.Others)), make(map[string]bool, len(v.Others))
	for _, next := range v.Others {
		s.viewSum += uint64(next.ID)
		present[next.ID], addrs[next.Addr] = true, true
		s.arrive(next, now)
	}
	for _, last := range old.Others {
		if !present[last.ID] {
			s.depart(s.members[last.ID], slices.Contains(v.Off, last.ID), now)
		}
	}
	for _, m := range s.members {
		if !m.inView && !m.gone && addrs[m.Addr] { // another process has its address
			m.gone = true
			s.leaveOut(m, now)
		}
	}
	switch {
	case !s.met && len(v.Others) > 0:
		s.meet(now)
	case v.Unreached != old.Unreached:
		s.behind, s.joining = true, true
		s.takeOverAgain(now)
	case v.Self.OnRing && !old.Self.OnRing, v.Static && s.viewSum != oldSum: // a new member may not ask
		s.takeOverAgain(now)
	}
	s.advance(now)
}

// arrive notes that a member is in the view.
func (s *state) arrive(next Member, now time.Time) {
	m := s.members[next.ID]
	if m == nil {
		m = s.add(next.ID, now)
	}
	wasOnRing := m.isOnRing()
	if m.Member = next; !m.inView {
		m.inView, m.arrived, m.unheard, m.gone = true, now, true, false
		m.retry.due, m.retry.pause, m.retry.failed = now, 0, false
		m.confirmation.silent, m.confirmation.objecting = 0, 0
		if m.missed.number != 0 { // until now
			s.miss(m, now)
		}
	}
	if m.confirmation.departed = m.confirmation.departed && !m.OnRing; wasOnRing && !m.OnRing {
		s.awaitDeparted(m, now)
	}
}

// add adds a member that this one has not heard of. A round that is under way needs its answer.
func (s *state) add(id ID, now time.Time) *member {
	m := &member{Member: Member{ID: id}, absent: now}
	s.members[id] = m
	if s.confirmed < s.round {
		s.await(m, now)
		s.suspect(m)
	}
	if s.wasAlone && !s.view.Unreached && s.local.hasWritten() {
		m.missed = missed{number: s.nextNumber(), since: s.holdsSince, alone: true}
	}
	return m
}

// depart notes that a member is no longer in the view. gone says that it cannot answer any more.
func (s *state) depart(m *member, gone bool, now time.Time) {
	m.inView, m.absent = false, now
	s.miss(m, now)
	if gone || !m.OnRing { // it has left in order
		m.gone = true
		s.leaveOut(m, now)
		return
	}
	s.awaitDeparted(m, now)
	s.noteDeparture(now)
}

func (m *member) isOnRing() bool { return m.inView && m.OnRing }

// meet takes over all keys when this member sees others for the first time.
func (s *state) meet(now time.Time) {
	holds := s.local.holdsValues()
	if !holds {
		s.holdsSince = now
	}
	// Nobody says whether the members of a static list are there. Gets must not wait for them.
	s.met, s.behind, s.joining = true, holds && !s.view.Static, true
	s.takeOverAgain(now)
}

// paused notes that the process did not run from one time until now.
func (s *state) paused(from, now time.Time) {
	s.ticked = now
	for _, m := range s.members {
		m.confirmation.silent, m.confirmation.objecting = 0, 0
	}
	s.beginAbsence(from, now)
	s.takeOverAgain(now)
	s.advance(now)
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
		if m.inView || !m.leftOut {
			s.await(m, now)
		}
	}
}

// await begins to wait for a new confirmation of a member.
func (s *state) await(m *member, now time.Time) {
	c := &m.confirmation
	c.awaited, c.tells, c.number = true, false, s.nextNumber()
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
	m.confirmation.awaited, m.confirmation.departed = false, false
}

// leaveOut goes on without the confirmation of a member. That counts as a miss, so this member
// keeps asking it.
func (s *state) leaveOut(m *member, now time.Time) {
	s.endWait(m)
	s.miss(m, now)
	m.leftOut, m.missed.replaced = true, m.missed.replaced || !m.isOnRing()
	if s.wasAlone && m.unmetSince.IsZero() {
		m.unmetSince = s.holdsSince
	}
}

// tick lets time pass. Call it at least every tenth of a term.
func (s *state) tick(now time.Time) {
	ran := min(max(now.Sub(s.ticked), 0), s.Term/4)
	s.ticked = now
	for _, m := range s.members {
		c := &m.confirmation
		if !c.awaited || m.retry.reading {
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
	s.advance(now)
}

// forget forgets members that are gone for long, and the oldest of too many absent ones.
func (s *state) forget(now time.Time) {
	if len(s.members) == len(s.view.Others) {
		return
	}
	var absent []*member
	maps.DeleteFunc(s.members, func(_ ID, m *member) bool {
		if m.inView || m.confirmation.awaited {
			return false
		}
		if m.gone && now.Sub(m.absent) > goneFor {
			return true
		}
		absent = append(absent, m)
		return false
	})
	if len(absent) > maxAbsent {
		slices.SortFunc(absent, func(a, b *member) int { return b.absent.Compare(a.absent) })
		for _, m := range absent[maxAbsent:] {
			delete(s.members, m.ID)
		}
	}
}

// advance ends the round if nobody is awaited any more.
func (s *state) advance(now time.Time) {
	if s.again && s.confirmed == s.round {
		s.beginRound(now)
	}
	if s.behind || s.joining {
		if s.anyAwaited(func(c *confirmation) bool { return !c.tells }) || !s.endAbsence(now) {
			return
		}
		s.behind, s.joining, s.wasAlone = false, false, s.wasAlone && (s.view.Unreached || !s.met)
	}
	s.checkDoubt(now)
	if s.confirmed < s.round && !s.anyAwaited(func(*confirmation) bool { return true }) {
		s.confirmed = s.round
		s.advance(now)
	}
}

func (s *state) anyAwaited(counts func(*confirmation) bool) bool {
	for _, m := range s.members {
		if m.confirmation.awaited && counts(&m.confirmation) {
			return true
		}
	}
	return false
}

// isLeftOut is Node.IsLeftOut. Nobody can fetch the log of a member that is unreached.
func (s *state) isLeftOut(id ID) bool {
	m := s.members[id]
	return m != nil && (m.leftOut || m.missed.replaced && !s.view.Unreached)
}

// expectsLog reports whether a member has a log for this one, or has just come and may have one.
// Until then, this member must hand over nothing: the receiver may have joined after a write that
// this member has missed.
func (s *state) expectsLog(now time.Time) bool {
	for _, m := range s.members {
		if m.hasLog || m.inView && m.unheard && now.Sub(m.arrived) < silentTerms*s.Term {
			return true
		}
	}
	return false
}

// mayOrder reports whether this member may order a write of a key that it owns by its ring. The
// key's group waits for a round.
func (s *state) mayOrder(round, hash uint64) bool {
	return s.confirmed >= max(s.needed, round) && !s.isContested(hash)
}

// isContested reports whether a key belonged to a member that has left the ring, and has not
// confirmed that yet. This is so if the key is not this member's on a ring of all such members.
func (s *state) isContested(hash uint64) bool {
	if s.claims == nil {
		var departed []hashring.Member
		for _, m := range s.members {
			if m.confirmation.departed {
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
