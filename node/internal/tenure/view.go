package tenure

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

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
	Term   time.Duration // of its Timing; 0 if it does not tell, and must have that of this member
	OnRing bool          // false if it is leaving

	Entered time.Time // when it entered the ring, by its own clock

	// Ask sends a question and returns the answer. It must still work after the member has left
	// the View. It may fail with ErrGone or an *OldError.
	Ask func(ctx context.Context, question []byte) (answer []byte, err error)

	// Refusing returns for how long its address has refused connections. It may be nil.
	Refusing func() time.Duration

	// HasLeft reports whether it has announced that it has finished leaving. It may be nil.
	HasLeft func() bool
}

// View is what a member knows of the cluster at one moment.
type View struct {
	Serial uint64 // differs for each View
	Self   Member
	Others []Member // the members that get this member's writes
	Off    []ID     // the members that have said that nobody reaches them

	Ring *hashring.Ring // of the members that are OnRing; if nil, no former ring is used

	Unreached bool // this member gets no writes, because the others cannot reach it
	Static    bool // the members were set by hand
	Lends     bool // members lend copies, and a write goes only to those that need it
	WasFirst  bool // this member has met none that was on the ring before it
	Restoring bool // a group waits for its snapshot
}

const (
	// maxAbsent bounds the members outside the view that are remembered.
	maxAbsent = 1024

	// goneFor is how long a member is remembered that seems to be gone. A firewall refuses
	// connections too.
	goneFor = 10 * time.Minute
)

// setView notes a change of the cluster.
func (s *state) setView(v View, now time.Time) {
	old, oldSum := s.view, s.viewSum
	s.view, s.viewSum, s.claims = v, uint64(v.Self.ID), nil
	s.budget.SetBurstAt(now, spareQuestions+2*len(v.Others))
	listed, addrs := make(map[ID]bool, len(v.Others)), make(map[string]bool, len(v.Others))
	var newcomers []*member
	if !s.met && len(v.Others) > 0 && !s.local.holdsValues() {
		s.began, s.holdsSince, s.beganEmpty = now, now, true
	}
	for _, next := range v.Others {
		s.viewSum += uint64(next.ID)
		listed[next.ID], addrs[next.Addr] = true, true
		if m, arrived := s.arrive(next, now); arrived {
			newcomers = append(newcomers, m)
		}
	}
	s.chooseTerm()
	for _, last := range old.Others {
		if !listed[last.ID] {
			s.depart(s.members[last.ID], slices.Contains(v.Off, last.ID), now)
		}
	}
	// An unreached member that disappears may only be cut off, and then needs this side's logs.
	for _, id := range old.Off {
		if m := s.members[id]; m != nil && m.presence == gone && !slices.Contains(v.Off, id) {
			m.presence = away
		}
	}
	for _, m := range s.members {
		isExpected := m.presence == away || (m.presence == gone && !m.leftOut)
		if isExpected && addrs[m.Addr] { // another process has its address
			s.noteGone(m, now)
			s.leaveOut(m, now)
		}
	}
	s.mustYield = s.compareSides(old, newcomers, now)
	s.takeOverAfter(old, oldSum, now)
	s.endProbations(now)
	s.noteLacking()
	s.widenClaims(now)
	if len(newcomers) > 0 && s.mayHoldValues() {
		s.claimFromNewcomers(newcomers, now)
	}
	s.advance(now)
}

func (s *state) mayHoldValues() bool {
	return s.running.hasBefore(math.MaxUint64) || s.local.holdsValues()
}

// arrive notes that a member is in the view, and reports whether it was not before.
func (s *state) arrive(next Member, now time.Time) (m *member, arrived bool) {
	m, known := s.members[next.ID]
	if !known {
		m = s.add(next.ID, now)
	}
	wasOnRing := m.isOnRing()
	m.Member, arrived = next, !m.inView()
	if arrived {
		m.presence, m.arrived, m.forgotten = unheard, now, false
		m.isInherited, m.refuses, m.ended = false, false, time.Time{}
		m.retry.due, m.retry.pause, m.retry.failed = now, 0, false
		m.confirmation.silent, m.confirmation.objecting = 0, 0
		if m.ofLargerSide {
			m.ofLargerSide, s.doubt.metLargerSide = false, now
		}
		if known && m.missed.number != 0 { // until now
			s.miss(m, now)
		}
		s.keepGap(m)
	}
	m.confirmation.departed = m.confirmation.departed && !m.OnRing
	if wasOnRing && !m.OnRing {
		s.awaitDeparted(m, now)
	}
	return m, arrived
}

// add adds a member that this one has not heard of. A round that is under way needs its answer.
func (s *state) add(id ID, now time.Time) *member {
	m := &member{Member: Member{ID: id}, absent: now}
	s.members[id] = m
	if s.confirmed < s.round {
		s.await(m, now)
		s.needLog(m, newcomer)
	}
	if s.local.hasWritten() {
		number := s.nextNumber()
		m.missed = missed{number: number, began: now, since: now, unmet: number}
	}
	return m
}

// depart notes that a member is no longer in the view. off says that nobody reaches it.
func (s *state) depart(m *member, off bool, now time.Time) {
	m.presence, m.absent = afterDeparture[m.presence], now
	m.isInherited = false
	m.wasCutOff = !off && m.OnRing && !s.hasLeft(m.ID) && !m.saidItHasLeft()
	s.miss(m, now)
	s.openGap(m, now)
	if m.saidItHasLeft() {
		s.noteLeft(m.ID, now)
	}
	if !m.wasCutOff { // it has left in order
		s.noteGone(m, now)
		s.leaveOut(m, now)
		if !off {
			s.endGap(m, now)
		}
		return
	}
	s.announceStrays(m, now) // it may be alive, and go on as the owner
	s.awaitDeparted(m, now)
	s.noteDeparture(now)
	s.noteCutOff(m, now)
}

// hasEnded is isGone without the members that are only unreached, and may come back.
func (s *state) hasEnded(m *member) bool {
	hasItsAddress := func(other Member) bool { return other.Addr == m.Addr }
	isUnreached := slices.Contains(s.view.Off, m.ID) && !slices.ContainsFunc(s.view.Others, hasItsAddress)
	return m.isGone() && !isUnreached
}

func (m *member) saidItHasLeft() bool { return m.HasLeft != nil && m.HasLeft() }

func (m *member) isOnRing() bool { return m.inView() && m.OnRing }

// forget forgets members that are gone for long, and the oldest of too many absent ones.
func (s *state) forget(now time.Time) {
	if len(s.members) == len(s.view.Others) {
		return
	}
	var absent []*member
	named := s.mustNameLogs(now)
	maps.DeleteFunc(s.members, func(_ ID, m *member) bool {
		if m.inView() || m.confirmation.isAwaited() {
			return false
		}
		if m.isGone() && !named && now.Sub(m.absent) > goneFor {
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
