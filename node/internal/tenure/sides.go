package tenure

import (
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// The Loader of some groups generates its values, so partitioned members load different values for
// a key. When they meet, the later value would win, although nobody has written the key. So one
// side yields: its members drop the values loaded during the partition, before any handoff. The
// smaller side yields, or, if the sizes are equal, the side that entered its ring later.
//
// Each member decides from its own view, so both sides may yield, or neither. That only costs
// loads, because a yield is an eviction, and the journals carry both sides' writes either way.

// sides decides whether this member yields.
type sides struct {
	r        *roster.Roster
	canYield bool // this member has had a group with a ClaimConfig.Yield
	yielding int  // how many yields are under way

	partition time.Time        // when the last partition began
	cutOff    map[ID]time.Time // the value of partition for each peer that is cut off
	meeting   meeting
}

// meeting counts the members of the other side of a partition, which gossip may report one by one.
// It ends after roster.TogetherTerms, or when a peer is cut off.
type meeting struct {
	began        time.Time
	parted       time.Time // when the partition began; zero if the sides have never met
	ours, theirs side
	hasYielded   bool
}

// side describes the members on one side of a partition.
type side struct {
	size    int
	entered time.Time // when the first of them entered the ring
}

func (s *side) add(entered time.Time) {
	if s.size == 0 || entered.Before(s.entered) {
		s.entered = entered
	}
	s.size++
}

func (s side) yieldsTo(other side) bool {
	return s.size < other.size || (s.size == other.size && other.entered.Before(s.entered))
}

// noteCutOff notes that a peer has left the view without a graceful shutdown.
func (s *sides) noteCutOff(id ID, now time.Time) {
	if now.Sub(s.partition) > roster.TogetherTerms*s.r.Term {
		s.partition = now
	}
	s.cutOff[id] = s.partition
	s.meeting = meeting{}
}

// meet records the peers that have arrived since the view old, and reports whether this member must
// yield, which is at most once per meeting. isFirst is true if it has seen no peer before.
func (s *sides) meet(old View, arrived []*roster.Peer, isFirst, wasAlone bool, now time.Time) bool {
	v, mt, together := &s.r.View, &s.meeting, roster.TogetherTerms*s.r.Term
	entered := v.Self.Entered
	if v.Unreached { // it has yet to enter the ring
		entered = now
	}
	for _, p := range arrived {
		parted, wasCutOff := s.cutOff[p.ID]
		delete(s.cutOff, p.ID)
		isJoiner := (v.WasFirst || p.Entered.After(entered)) && now.Sub(p.Entered) < together
		if isJoiner && !wasCutOff { // a joiner is not a side, and yields in its own call of meet
			continue
		}
		if now.Sub(mt.began) > together {
			*mt = meeting{began: now, ours: s.ownSide(old, entered, now)}
		}
		mt.theirs.add(p.Entered)
		if wasCutOff && (mt.parted.IsZero() || parted.Before(mt.parted)) {
			mt.parted = parted
		}
	}
	if mt.hasYielded {
		return false
	}
	// A joiner always yields: it may enter the ring too soon after its seed for clocks to tell.
	isJoining := isFirst && !v.WasFirst
	if isJoining {
		mt.began = now // else the next arrival would begin another meeting
	}
	// A member that waits for a restore yields to the cluster that has saved the snapshots.
	isRestarting := len(old.Others) == 0 && wasAlone && v.Restoring
	mt.hasYielded = isJoining || isRestarting || mt.ours.yieldsTo(mt.theirs)
	return mt.hasYielded
}

// ownSide returns this member's side in v, without the peers that arrived within the last term.
// Members that join at the same time may see each other first, but do not form a side.
func (s *sides) ownSide(v View, entered, now time.Time) side {
	ours := side{size: 1, entered: entered}
	for _, m := range v.Others {
		if now.Sub(s.r.Peers[m.ID].Arrived) >= s.r.Term {
			ours.add(m.Entered)
		}
	}
	return ours
}

// mayYieldTo reports whether a yield may drop entries that process id sends now. That includes a
// cut-off peer, which may see this member return, and send entries, before the yield begins.
func (s *sides) mayYieldTo(id ID) bool {
	_, isCutOff := s.cutOff[id]
	return s.yielding > 0 || (s.canYield && isCutOff)
}
