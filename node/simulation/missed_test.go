package simulation_test

import (
	"cmp"
	"slices"
	"time"
)

// This part of the model says when a Get may miss a confirmed write: the exceptions of "No stale
// reads after a write" in docs/trust.md. A write that is made during a partition is known on the
// writer's side. It is known everywhere once the sides have met.
//
// The functions take the number of the state that the Get has found, or 0 if it has found none.
// c.key.mu is held in all of them.

// whyMissed returns why a Get may miss the write of a state.
func (s *simulation) whyMissed(st *state, c call, found int) excuse {
	if s.originLags(st, c, found) {
		return "OriginLag"
	}
	if s.isQuorate(st.told, st.acked) {
		return s.whyMissedWithQuorum(st, c, found)
	}
	if why := s.whyUnknown(st, c, found); why != none {
		return why
	}
	return cmp.Or(
		when(s.diedWithHolders(st, c, found), "partition, holders crashed"),
		when(s.tookUnknown(st, c, found), "last to stop were down"),
		when(loadedInPause(c, found), "loaded in a pause"),
	)
}

// originLags reports whether a Get may return what a lagging origin has answered since a write. The
// values of a layer have their own loads, so any of them may be outdated within the lag.
func (s *simulation) originLags(st *state, c call, found int) bool {
	if st.acked+s.lag(st, c) < c.began {
		return false
	}
	return c.key.group.layer != nil || slices.ContainsFunc(c.key.loads, func(l *load) bool {
		isFound := l.number == found || (found == 0 && l.absent)
		return isFound && l.number < st.number && l.ended >= st.told
	})
}

// whyUnknown returns why a write may be unknown to the member of a Get, or to those that it has its
// values from.
//
// A member that was paused misses nothing. One that was cut off, or whose clock stood still, gets
// the journals of the others once it is back. So it misses nothing for long, unless all who know of
// the write are gone by then.
func (s *simulation) whyUnknown(st *state, c call, found int) excuse {
	if s.servedAlone(st, c, found) {
		return "unreached member alone"
	}
	if st.by.nameTaken && st.told < time.Duration(st.by.met.Load())+s.yielding {
		return "name taken"
	}
	recent := s.cuts(st.told-s.notice, st.acked)
	adrift := s.isAdrift(c.at, c) || s.isAdrift(st.by, c)
	if len(recent.all) == 0 || (!adrift && s.onlyPaused(st, c)) {
		return none
	}
	if s.clocks && s.mayBeReversed(st, c, found, recent) {
		return "partition, clocks differ"
	}
	cuts := s.openCuts(st.told, st.acked)
	switch {
	case len(cuts.all) == 0, s.sidesHaveMet(st, c), !adrift && s.hasMetOwner(st, c):
		return none
	case !adrift && s.minorityIsBack(st, c, recent):
		return when(!s.isRemembered(c.key.group, st, recent), "partition, no witness left")
	case cuts.separate(c.at, st.by):
		return "partition, other side"
	}
	// The Get is on the writer's side. A member that has seen the partition begin tells the other
	// side that it has missed writes, before it takes a value from there. A newcomer cannot, and
	// neither can a member that has lost the write's owner too.
	g := c.key.group
	newcomer := adrift || max(c.at.knowsSince(g), st.by.knowsSince(g)) >= cuts.from
	return when((newcomer || s.hasLostOwner(st, c)) && s.mayReachOtherSide(st, c, cuts), "partition, sides are meeting")
}

// hasLostOwner reports whether another partition keeps the member of a Get from the journal of the
// member that has ordered a write.
func (s *simulation) hasLostOwner(st *state, c call) bool {
	owner := st.route.owner
	return owner != nil && c.at != st.by && s.openCuts(c.began, c.ended).separate(c.at, owner)
}

// isAdrift reports whether others cannot reach a member, and the cluster has changed between its
// join and a Get. Such a member learns of changes only from those that it can reach itself.
func (s *simulation) isAdrift(m *member, c call) bool {
	return m.wrong != "" && s.troubled(time.Duration(m.met.Load())+time.Millisecond, c.ended)
}

// servedAlone reports whether a member that others cannot reach was a side of its own for a write
// or a Get. It pushes its journal when it meets the others. If clocks differ, either of two writes
// may be taken for newer.
func (s *simulation) servedAlone(st *state, c call, found int) bool {
	if s.isAdrift(st.by, c) && st.route.isolated && (s.clocks || !s.hasSettledWithAll(st, c)) {
		return true
	}
	if s.isAdrift(c.at, c) && c.key.routeOf(c.at, c.began).isolated {
		return true
	}
	if !s.clocks || found == 0 {
		return false
	}
	older := c.key.states[found-1]
	return older.by != nil && s.isAdrift(older.by, c) && older.route.isolated
}

// mayBeReversed reports whether an earlier write may win against that of a state. The other side
// must have ordered it, with a clock that is ahead by more than the time between the two.
func (s *simulation) mayBeReversed(st *state, c call, found int, cuts cuts) bool {
	k, behind := c.key, s.clockBehind(st)
	if k.group.layer != nil {
		return true // the model does not see which keys a layer writes, nor who orders that
	}
	mayWin := func(t try) bool {
		sameOrder := t.route.owner != nil && t.route.owner == st.route.owner && !cuts.separate(t.by, st.by)
		return !sameOrder && st.told-t.ended < behind+time.Microsecond
	}
	if found > 0 && slices.ContainsFunc(k.states[found-1].tries, mayWin) {
		return true
	}
	if found > 0 && !k.group.origin {
		return false
	}
	// If any write wins, the key may be absent, or keep what was loaded after that write. While a
	// partition lets no request pass, only gossip of a recent purge can come from the other side.
	since, sealed := cuts.from-s.notice, s.isSealed(st.told-s.notice, c.ended)
	if sealed {
		since = st.told - s.notice
	}
	return slices.ContainsFunc(k.states[:st.number-1], func(earlier *state) bool {
		if sealed && !earlier.purged {
			return false
		}
		return slices.ContainsFunc(earlier.tries, func(t try) bool { return t.ended >= since && mayWin(t) })
	})
}

// clockBehind is how far the clock that has ordered a write may be behind that of another member.
func (s *simulation) clockBehind(st *state) time.Duration {
	slowest, fastest := s.clockErrors()
	if owner := st.route.owner; owner != nil {
		slowest = min(owner.process.clockError, st.by.process.clockError)
	}
	return fastest - slowest
}

// isSealed reports whether all that was wrong with the network in a time were cuts that let no
// request pass for all of it.
func (s *simulation) isSealed(from, until time.Duration) bool {
	return !s.any(from, until, func(t *trouble) bool {
		isTotalCut := t.total && t.steady(from, until)
		return (t.apart || t.delays()) && !isTotalCut
	})
}

// sidesHaveMet reports whether all members that were there for a write have met before a Get. No
// later fault makes the write unknown again.
func (s *simulation) sidesHaveMet(st *state, c call) bool {
	if s.isAlone(c.at, c.began) {
		return false
	}
	if len(s.settledWithin(st.acked, c.began)) > 0 {
		return s.hasSettledWithAll(st, c)
	}
	// A cluster that never reports that it has settled must not keep its excuse.
	since := c.began - s.settling
	return !s.wasApart(since, c.ended) && !s.disagreed(since, c.ended) && !s.lostMember(st.told-s.notice, c.ended)
}

// hasSettledWithAll reports whether the cluster has settled between a write and a Get, and has lost
// no member before that.
func (s *simulation) hasSettledWithAll(st *state, c call) bool {
	moments := s.settledWithin(st.acked, c.began)
	return len(moments) > 0 && !s.isAlone(c.at, c.began) && !s.lostMember(st.told-s.notice, moments[0].at)
}

// hasMetOwner reports whether the member of a Get has met the owner that has ordered a write, and
// that one has owned the key ever since. So it knows the write, whatever is wrong elsewhere.
func (s *simulation) hasMetOwner(st *state, c call) bool {
	k, owner, met := c.key, st.route.owner, c.began-s.inTerms(meeting)
	if owner == nil || k.ownedSince(owner) > st.told || k.routeOf(c.at, met).owner != owner {
		return false
	}
	isLossy := s.any(met-s.notice, c.ended, func(t *trouble) bool { return t.lossy })
	return !isLossy && !s.isAlone(c.at, met) && owner.observed.hasHad(c.at, met)
}

// minorityIsBack reports whether a write was made on the larger side, and the smaller one was back
// long before a Get.
func (s *simulation) minorityIsBack(st *state, c call, cuts cuts) bool {
	return cuts.few && !cuts.members[st.by.process.ip] && !s.any(c.began-s.settling, c.ended, cuts.goOn) && !s.isAlone(c.at, c.began)
}

// mayReachOtherSide reports whether a Get on the writer's side may have got a value from a member
// that has missed the write.
func (s *simulation) mayReachOtherSide(st *state, c call, cuts cuts) bool {
	if st.route.split || c.at.knowsSince(c.key.group) >= st.told {
		return true
	}
	return s.any(st.told-s.notice, st.acked, func(t *trouble) bool {
		return slices.Contains(cuts.all, t) && (!t.total || t.until <= c.ended)
	})
}

// onlyPaused reports whether nothing but pauses has kept members apart from a write to a Get, and
// each member could see its pause. The users of a paused member go on here, unlike real ones, so
// their calls do not count. A member that was still off the ring when all on it were paused serves
// alone, like one side of a partition. So does a member that got nothing during its pause, if the
// writer has ended or is paused itself: nothing tells it of its absence.
func (s *simulation) onlyPaused(st *state, c call) bool {
	return !s.paused(st.by, st.told, st.acked) && !s.paused(c.at, c.began, c.ended) &&
		!s.any(st.told, st.acked, func(t *trouble) bool { return t.concerns(c.at.process.ip) && slices.Contains(t.unknown, st.by) }) &&
		!s.any(st.told-s.settling, c.ended, func(t *trouble) bool { return t.apart && (!t.pauses() || t.pause.frozen) }) &&
		(!s.any(st.told, c.ended, func(t *trouble) bool { return t.pauses() && t.pause.deaf }) ||
			!s.endedMember(st.told, c.ended) && !s.paused(st.by, c.began-s.notice, c.ended))
}

// isRemembered reports whether a member that was told of a write was still there, and in reach,
// when those that were cut off were back, and had got the logs.
func (s *simulation) isRemembered(g *group, st *state, c cuts) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.members, func(m *member) bool {
		until := time.Duration(m.until.Load())
		return m.wrong == "" && !c.members[m.process.ip] && m.knowsSince(g) < st.told && (until == 0 || until > c.until+s.settling) &&
			!slices.ContainsFunc(s.troubles, func(t *trouble) bool {
				return t.apart && t.concerns(m.process.ip) && t.during(c.until, c.until+s.settling)
			})
	})
}

// diedWithHolders reports whether the state with a number is from the other side of a partition,
// and all who knew a write may have crashed before the sides met. c.key.mu is held.
func (s *simulation) diedWithHolders(st *state, c call, number int) bool {
	cuts := s.cuts(st.told-s.notice, st.acked)
	if number == 0 || len(cuts.members) == 0 || s.onlyPaused(st, c) {
		return false
	}
	if owner := st.route.owner; owner != nil && !owner.ending.Load() && owner.knowsSince(c.key.group) < st.told {
		return false
	}
	across := func(m *member, began, ended time.Duration) bool {
		return ended >= cuts.from && began-s.settling <= cuts.until && cuts.between(m.process.ip, st.by.process.ip)
	}
	written := slices.ContainsFunc(c.key.states[number-1].tries, func(t try) bool { return across(t.by, t.began, t.ended) })
	loaded := slices.ContainsFunc(c.key.loads, func(l *load) bool { return l.began < st.acked && across(l.at, l.began, l.ended) })
	s.mu.Lock()
	defer s.mu.Unlock()
	crashes := 0
	for _, at := range s.crashes {
		if at >= st.told && at-s.settling <= cuts.until {
			crashes++
		}
	}
	return (written || loaded) && crashes >= min(least(c.key.group.variants, replicasOf), st.reach)
}

// tied reports whether two writes were made at the same moment on both sides of a partition. Then
// nothing tells which of them was the last one. A write may have been made just before it
// returned. An unreached member that serves alone is a side, too.
func (s *simulation) tied(a, b *state) bool {
	return b.acked > 0 && !s.isQuorate(b.told, b.acked) && slices.ContainsFunc(a.tries, func(t try) bool {
		if b.told-t.ended >= time.Microsecond {
			return false
		}
		oneIsAlone := t.by != b.by && (t.route.isolated || b.route.isolated)
		return oneIsAlone || s.cuts(t.began-s.notice, b.acked).between(t.by.process.ip, b.by.process.ip)
	})
}

// lag is for how long after a write the origin's replicas may give what was there before. A member
// that has not heard of the write, as it has just joined, takes all keys for just written. So
// does a member whose table of lags is full.
func (s *simulation) lag(st *state, c call) time.Duration {
	lag := most(c.key.group.variants, originLagOf)
	if lag > 0 && (s.troubled(st.told-s.settling, c.ended) || c.key.triesWithin(st.told-lag, st.acked+lag) >= fewestLags) {
		return 2 * lag
	}
	return lag
}

// triesWithin counts the attempts to write the key within a time. k.mu is held.
func (k *key) triesWithin(from, until time.Duration) (count int) {
	for _, st := range k.states {
		for _, t := range st.tries {
			if t.ended >= from && t.began <= until {
				count++
			}
		}
	}
	return count
}
