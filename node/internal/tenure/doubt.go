package tenure

import (
	"maps"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// After an absence, a member that does not answer may have ordered writes that nobody else knows.
// This member doubts what it holds only if somebody has noticed the absence. If all were paused
// together, nobody has, and a member that has died meanwhile costs no more than its own keys.
//
// Two members log each write of an absent member's keys: see Audience. So one log may be missing,
// if a member vouches that no other one is. If all members are told of all writes, any number may
// be missing: a member that vouches is a witness then.
//
// That does not cover a member that has joined meanwhile. Its keys do not go back to the absent
// member, so it alone logs them. Nor does it cover the strays that the absent member had.

const (
	// longPauses times Timing.Pause is the shortest pause in which a write can succeed without
	// this member.
	longPauses = 2

	// doubtFor is how long values stay hidden for a silent member. Then they are dropped.
	doubtFor = 5 * time.Minute

	// togetherTerms is within how many terms members must leave the view to count as one partition.
	togetherTerms = 10
)

// loss says which values a member must drop, because it will never get a log.
type loss uint8

const (
	noLoss loss = 0

	// loseLoaded: the values that an origin can load again. Members of earlier releases have no
	// log, so each pause would lose all other values.
	loseLoaded loss = 1

	// loseStrays: the values of the keys that it did not hold when its absence began.
	loseStrays loss = 2

	loseAll = loseLoaded | loseStrays
)

// suspect is the kind of a member whose log is missing.
type suspect uint8

const (
	noSuspect suspect = iota
	loggedTwice
	oldRelease // it has no log
	newcomer   // no other log has its writes
	strayOwner // it owns strays of this member, whose writes no other log has
)

// doubt is what a member knows about the logs for its last absence.
type doubt struct {
	suspects map[ID]suspect // whose logs are missing
	tooYoung map[ID]bool    // whose logs begin after the first of the absences that count together
	lastSeen map[ID]uint64  // the version at which this member has found a suspect gone

	began      time.Time // when it noticed the first of the absences that count together
	pausedAt   time.Time // when a long pause began; zero if there was none
	absentFrom time.Time // when the last absence began, however short it was
	wokeAt     time.Time
	replaced   bool // a member has said that it took over this member's keys
	witnessed  bool
	vouched    bool

	since       time.Time // when it began to hide values; zero if it hides none
	foundGone   time.Time // when it found that a log which it cannot do without is gone
	loss        loss      // the caller resets it
	spared      uint64    // if not 0, the loss spares the values with a higher version
	outnumbered bool      // most members have left the view together

	metLargerSide time.Time // when a member of the larger side of a partition last came back
	completeSince time.Time // this member's log has all writes from then on; zero before it has joined
}

// beginAbsence notes that writes may have missed this member from one time until now. The times are
// equal if it does not know since when.
func (s *state) beginAbsence(from, now time.Time) {
	d := &s.doubt
	// If this member is told of an absence, that may be a pause of which it had no proof.
	unproven := from.Equal(now) && len(d.suspects) > 0
	goesOn := s.phase.isBehind() || s.phase == doubting || unproven
	if !goesOn {
		d.began = now
	}
	if d.witnessed || !goesOn {
		d.suspects, d.pausedAt, d.replaced, d.witnessed = nil, time.Time{}, false, false
	}
	d.vouched, d.absentFrom = false, from
	d.wokeAt = now
	if d.pausedAt.IsZero() && now.Sub(from) >= longPauses*s.Pause {
		d.pausedAt = from
	}
	if d.suspects == nil {
		d.suspects, d.tooYoung, d.lastSeen = make(map[ID]suspect), make(map[ID]bool), make(map[ID]uint64)
	}
	s.phase.fallBehind()
	for _, m := range s.members {
		switch {
		case m.leftOut:
		case m.presence == gone && from.Sub(m.absent) > silentTerms*s.Term: // a round would have left it out
		case !m.inView() || !m.strays.mine.some:
			s.needLog(m, loggedTwice)
		case m.arrived.After(d.began): // its keys were no strays then
			s.needLog(m, newcomer)
		default:
			s.needLog(m, strayOwner)
		}
	}
}

// forgetPause forgets a pause for which no log is missing, before the member is behind for another
// reason. Otherwise it would need the logs of all members that have ended since that pause.
func (s *state) forgetPause() {
	if d := &s.doubt; s.phase == current && len(d.suspects) == 0 {
		d.pausedAt, d.replaced = time.Time{}, false
	}
}

// gotLog notes that no log of a member is missing any more.
func (s *state) gotLog(m *member, witness bool) {
	d := &s.doubt
	delete(d.suspects, m.ID)
	if witness {
		d.witnessed, d.outnumbered = true, false
	}
}

// discountVouching removes from an answer what its sender cannot vouch for. The sender knows only
// of the writes that this member has missed since their last exchange. That may be a small part of
// the absence.
func (d *doubt) discountVouching(from ID, a *pb.Message) {
	if d.suspects == nil {
		return
	}
	if !a.HasPassedLogs && !a.Vouches && (a.Missed != 0 || d.suspects[from] == newcomer) {
		d.tooYoung[from] = true
	}
	if d.tooYoung[from] {
		a.Vouches, a.Witness = false, false
	}
}

// hearOfLogs notes what an answer says of the logs of members that have ended.
func (s *state) hearOfLogs(from *member, a *pb.Message, now time.Time) {
	d := &s.doubt
	// A member that broadcasts does not say that it passes its log on. It says how far that goes.
	from.logPassed, d.vouched = a.PassesLog || a.CompleteMs > 0, d.vouched || a.Vouches
	for _, other := range a.Members {
		id := ID(other.Id)
		if (other.LogPassed || other.LogLost) && s.isNews(id) {
			s.members[id] = &member{Member: Member{ID: id}, absent: now.Add(-duration(other.AbsentMs)), presence: gone, leftOut: true}
		}
		m := s.members[id]
		if m == nil {
			continue
		}
		s.dateEnd(m, other, now)
		switch {
		case other.LogPassed:
			m.logPassed = m.logPassed || a.PassesLog
			if a.Vouches || a.HasPassedLogs {
				m.logFetched = true
				s.gotLog(m, false)
			}
		case m.logFetched: // only the sender lacks it
		case m.hadAnswered && m.isGone() && m.absent.Before(d.absentFrom): // the sender has noticed late
		case !other.LogLost || m.inView() || !m.leftOut || d.suspects[id] != noSuspect:
		case m.hadAnswered:
			s.needLog(m, loggedTwice)
		default:
			s.needLog(m, newcomer)
		}
	}
}

// dateEnd takes the time at which a member has ended from one that has seen it. After an absence,
// this member notices that late. A member that has only lost contact with it may be too early, so
// its time counts only if this one was paused then.
func (s *state) dateEnd(m *member, told *pb.Member, now time.Time) {
	d, at := &s.doubt, now.Add(-duration(told.AbsentMs))
	wasPaused := !d.pausedAt.IsZero() && at.After(d.pausedAt) && at.Before(d.wokeAt)
	if told.AbsentMs > 0 && (told.LogPassed || (told.LogLost && wasPaused)) {
		m.ended = at
	}
}

// mayLack reports whether this member can do without the logs of the suspects for which lacks is
// true.
func (d *doubt) mayLack(lacks func(ID) bool) bool {
	count := 0
	for id, kind := range d.suspects {
		if !lacks(id) {
			continue
		}
		count++
		if kind == newcomer || kind == strayOwner {
			return false
		}
	}
	return count == 0 || d.witnessed || d.vouched && count == 1
}

func (d *doubt) mayLackAll() bool { return d.mayLack(func(ID) bool { return true }) }

// lossWithoutLogs returns what this member must drop for the suspects for which lacks is true.
func (d *doubt) lossWithoutLogs(lacks func(ID) bool) loss {
	var kinds []suspect
	for id, kind := range d.suspects {
		if lacks(id) {
			kinds = append(kinds, kind)
		}
	}
	if d.vouched && slices.Equal(kinds, []suspect{strayOwner}) {
		return loseStrays
	}
	return loseAll
}

// lastVersion returns the version at which all suspects were gone, or 0 if that is not known. They
// have replaced no later value. That matters if the proof of an absence comes much later.
func (d *doubt) lastVersion() (last uint64) {
	for id := range d.suspects {
		if d.lastSeen[id] == 0 {
			return 0
		}
		last = max(last, d.lastSeen[id])
	}
	return last
}

// wasNeverDead reports whether no member can have taken this one for dead during its pause. That is
// so if another member has had it in its view for so long: gossip would have told that one.
func (s *state) wasNeverDead(inView time.Duration, now time.Time) bool {
	d := &s.doubt
	return !d.replaced && !d.pausedAt.IsZero() && inView > now.Sub(d.pausedAt)
}

// gotNoLog notes the answer of a member of an earlier release.
//
// After a partition, only the smaller side drops what it holds. Otherwise each member that is
// paused for a moment would empty the whole cluster.
func (s *state) gotNoLog(m *member) {
	d := &s.doubt
	if _, ok := d.suspects[m.ID]; ok {
		d.suspects[m.ID] = oldRelease
	}
	if d.outnumbered && m.inView() || s.wasAlone && s.phase.isBehind() {
		d.loss, d.spared, d.outnumbered = d.loss|loseLoaded, 0, false
	}
}

// endAbsence decides whether this member doubts what it holds. All members have answered, or are
// left out. It returns false if it is too early to tell.
func (s *state) endAbsence(now time.Time) bool {
	d := &s.doubt
	noticed := d.replaced || !d.pausedAt.IsZero() && s.local.suspected().After(d.pausedAt)
	switch {
	case d.mayLackAll():
		clear(d.suspects)
	case noticed:
		d.since = now
	case !d.pausedAt.IsZero() && now.Sub(d.wokeAt) < s.Term/4: // gossip from the pause may still be unread
		return false
	}
	if s.phase.isJoining() {
		d.completeSince = now
	}
	return true
}

// mayDrop reports whether this member is back from an absence, and does not know yet whether it
// keeps its older values. A drop cannot tell those from the ones that others hand back to it.
func (s *state) mayDrop() bool {
	d := &s.doubt
	isOpen := (s.phase == behind && d.replaced) || s.phase == doubting
	return isOpen || d.loss != noLoss || s.local.isDropping()
}

// awaitsSuccessor reports whether a drop must wait for a moment. Members that are gone may have
// left in order, and passed their logs to one that has yet to answer: a silent suspect, or any
// member if this one has reached none.
func (s *state) awaitsSuccessor(someAreSilent bool, now time.Time) bool {
	d := &s.doubt
	if d.foundGone.IsZero() {
		d.foundGone = now
	}
	isReached := func(m *member) bool { return m.presence == present && m.hadAnswered }
	return now.Sub(d.foundGone) < objectingTerms*s.Term && (someAreSilent || !s.any(isReached))
}

// awaitsVoucher reports whether a drop is needless if a silent member in the view vouches. A member
// that is cut off may find that a process has ended before it reaches those that have seen it end.
func (s *state) awaitsVoucher(isGone func(ID) bool, now time.Time) bool {
	ifVouched := s.doubt
	ifVouched.vouched = true
	isSilent := func(m *member) bool { return m.inView() && m.leftOut && !m.isGone() }
	return ifVouched.mayLack(isGone) && s.any(isSilent) && now.Sub(s.doubt.since) <= doubtFor
}

// checkDoubt ends the doubt if all logs have come, or if one of them will never come.
func (s *state) checkDoubt(now time.Time) {
	d := &s.doubt
	// The proof of an absence may come later, when the member that vouches now no longer can.
	if s.phase == current && d.mayLackAll() {
		clear(d.suspects)
	}
	if s.phase != doubting {
		return
	}
	maps.DeleteFunc(d.lastSeen, func(id ID, _ uint64) bool { return s.members[id] != nil && !s.hasEnded(s.members[id]) })
	isGone := func(id ID) bool {
		m := s.members[id]
		return d.suspects[id] != oldRelease && (m == nil || s.hasEnded(m) || now.Sub(d.since) > doubtFor)
	}
	isSilent := func(id ID) bool { return d.suspects[id] != oldRelease && !isGone(id) }
	someAreSilent := slices.ContainsFunc(slices.Collect(maps.Keys(d.suspects)), isSilent)
	lost := noLoss
	switch {
	case d.mayLackAll():
	case !d.mayLack(isGone):
		if someAreSilent && d.lossWithoutLogs(isGone) == loseStrays {
			return // their logs may still save all other values
		}
		if s.awaitsSuccessor(someAreSilent, now) || s.awaitsVoucher(isGone, now) {
			return
		}
		lost = d.lossWithoutLogs(func(ID) bool { return true })
	case someAreSilent:
		return // they may still answer
	default:
		lost = loseLoaded
	}
	if lost != noLoss {
		if d.loss == noLoss {
			d.spared = d.lastVersion()
		}
		d.loss, d.completeSince = d.loss|lost, now
	}
	d.suspects, d.since, d.foundGone = nil, time.Time{}, time.Time{}
	s.phase.catchUp(d)
}
