package tenure

import (
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// The Loader of some groups generates its values. Members that run apart then load different values
// for a key, and the later one would win when they meet, although nobody has written the key. So
// when two sides meet, one yields: its members drop what they have loaded apart, before any entry
// moves. That is the smaller side, or of equal ones the side that entered its ring later.
//
// Each member decides from its own view, so both sides may yield, or neither. That only costs
// loads: to yield is to evict, and the journals carry the writes of both sides either way.

// sides decides whether this member yields.
type sides struct {
	r        *roster.Roster
	canYield bool // this member has had a group with a GroupConfig.Yield
	yielding int  // how many yields are under way

	partition time.Time        // when the last partition began
	cutOff    map[ID]time.Time // the value of partition for each peer that is cut off
	meeting   meeting
}

// meeting counts the members of another side, which gossip may bring one by one. It ends after
// roster.TogetherTerms, or when a peer is cut off.
type meeting struct {
	began        time.Time
	parted       time.Time // when the sides were cut off from each other; zero if they have never met
	ours, theirs side
	hasYielded   bool
}

// side describes members that have run together.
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

// meet notes the peers that have arrived since an old view, and reports whether this member must
// yield. It does so once in a meeting. isFirst says that it has seen no peer before.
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
		if isJoiner && !wasCutOff { // it is no side of its own, and yields by itself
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
	// A seed and its first joiners enter the ring within a moment, so their clocks cannot order
	// them.
	isJoining := isFirst && !v.WasFirst
	if isJoining {
		mt.began = now // else the next arrival would begin another meeting
	}
	// A member that waits for a restore yields to the cluster that has saved the snapshots.
	isRestarting := len(old.Others) == 0 && wasAlone && v.Restoring
	mt.hasYielded = isJoining || isRestarting || mt.ours.yieldsTo(mt.theirs)
	return mt.hasYielded
}

// ownSide leaves out the peers that have only just arrived. Members that join a cluster at the same
// time may see each other first, and have not run together for that.
func (s *sides) ownSide(v View, entered, now time.Time) side {
	ours := side{size: 1, entered: entered}
	for _, m := range v.Others {
		if now.Sub(s.r.Peers[m.ID].Arrived) >= s.r.Term {
			ours.add(m.Entered)
		}
	}
	return ours
}

// mayYieldTo reports whether a yield may drop entries that a process sends now. One that was cut
// off may see this member again before this one sees it.
func (s *sides) mayYieldTo(id ID) bool {
	_, isCutOff := s.cutOff[id]
	return s.yielding > 0 || (s.canYield && isCutOff)
}
