package tenure

import (
	"hash/maphash"
	"math/rand/v2"
	"time"

	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/hashring"
)

// Timing has the times that depend on the profile of gossip.
type Timing struct {
	Pause time.Duration // gossip may take a member for dead that is silent for longer
	Term  time.Duration // the unit of all waits; at least Pause
}

// LeaseOf returns for how long others may serve the copies of a member with a term after its last
// word. It is short because writes wait for that long after the member has crashed.
func LeaseOf(term time.Duration) time.Duration { return term / 2 }

// state is the state machine of one member. Its methods take the time as an argument.
type state struct {
	Timing  // its Term is the longest one among the members: see chooseTerm
	ownTerm time.Duration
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

	phase      phase
	met        bool      // there was another member in the view
	wasAlone   bool      // the others have never sent this member their writes
	started    time.Time // its log has no earlier write
	began      time.Time // it has stored nothing before
	beganEmpty bool      // it held nothing when it met the first other member

	gaps       map[ID]gap // has all members in the view
	holdsSince time.Time  // no entry is from before, whichever members have held it

	lentAt       time.Time // when View.Lends was last true
	straysMarked uint64    // grows whenever a running sweep may overlook a stray
	misplaced    bool      // it may have entries of keys that it holds on no former ring
	lacking      []string  // see local

	left map[ID]time.Time // when it has learned that a process has left in order
	seed maphash.Seed     // for Audience.sum

	parted     time.Time // when the first member of the last partition was cut off
	meeting    meeting
	hasMetSide bool // another member has been in its view
	canYield   bool // it has had a group with a GroupConfig.Yield
	mustYield  bool // by the last change of the view
	yields     int  // that are under way

	doubt   doubt
	asking  int            // questions without an answer
	budget  *rate.Limiter  // of questions
	claims  *hashring.Ring // see isContested; nil: it must be built
	running cohorts
}

// local tells the state machine about the stores and the gossip of its member.
type local interface {
	holdsValues() bool // or is loading some
	hasWritten() bool
	hasReplicas() bool    // in any group
	lacking() []string    // the sorted names of the members that lack a group
	version() uint64      // of the moment
	isDropping() bool     // a loss
	lags() bool           // its timers or the answers of others are very late
	suspected() time.Time // when gossip last told that another member suspects this one
}

// member is what is known of another member.
type member struct {
	Member // nothing but the ID if it is known only from an answer

	presence
	arrived time.Time // when it came into the view
	absent  time.Time // when it left the view, or was last heard outside it
	ended   time.Time // as another member has told it, or zero: see dateEnd
	parted  time.Time // state.parted when it was cut off; zero once it is back
	leftOut bool      // this member has gone on without its confirmation

	forgotten    bool // an operator has said that it is gone, and it has not come back since
	ofLargerSide bool // it has left the view together with most members, and has not come back since

	saidReplaced bool // in its last message

	hadAnswered bool // ever
	wasCutOff   bool // when it last left the view, it did so without a word
	isInherited bool // this member has inherited its gaps since it came into the view
	refuses     bool // it has said that it takes no entries of this member yet

	confirmation confirmation
	missed       missed
	lastMissed   period // the last misses that it has acknowledged
	retry        retry
	strays       strays
	probation    probation
	fence        fence

	groupsAt uint64 // the pb.Message.GroupsAt with which it has last told its replicas

	seen        uint64 // the last missed.number of its own with which it has sent its log
	highestSeen uint64 // of all values of seen
	hasLog      bool   // it has said that it has a newer log for this member
	hadLog      bool   // see Node.HasHadLog

	passedOn   bool // it has asked since this member began to leave: see windowToPassOn
	logPassed  bool // it has left, and this member has its log
	logFetched bool // it has left, and another member has sent what this one needs of its log

	barrier struct{ round, cohort uint64 } // for its last question: see cohort
}

// fence is the wait for the end of the leases that a member has granted before it crashed. The zero
// value is no wait.
type fence struct {
	until   time.Time
	inRound bool // the round waits, and not only the member's keys
}

func newState(timing Timing, l local, now time.Time) *state {
	s := &state{
		Timing: timing, ownTerm: timing.Term, local: l, members: make(map[ID]*member), ticked: now,
		wasAlone: true, started: now, began: now, gaps: make(map[ID]gap), holdsSince: now,
		left: make(map[ID]time.Time), seed: maphash.MakeSeed(),
		number: rand.Uint64N(1 << 62), // on a static list, the next process has the same ID
		budget: rate.NewLimiter(questionsPerSecond, spareQuestions),
	}
	s.running.current.Store(new(cohort))
	return s
}

// chooseTerm takes the longest term of the members that may still act. A member with a longer term
// than this one grants longer leases, and overlooks longer pauses of its process. So it must not
// be left out any sooner than it would leave out others.
func (s *state) chooseTerm() {
	s.Term = s.ownTerm
	for _, m := range s.members {
		if m.inView() || m.confirmation.isAwaited() {
			s.Term = max(s.Term, m.Term)
		}
	}
}

func (s *state) nextNumber() uint64 { s.number++; return s.number }
