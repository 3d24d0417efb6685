package simulation_test

import (
	"cmp"
	"slices"
	"time"
)

// This part of the model says when an entry may be gone or out of reach: the exceptions of "Data
// loss" in docs/trust.md. Faults excuse nothing while the member that has stored the entry
// keeps it, and the caller reaches that member.

// keeps reports whether a member must still have, and serve, what it has stored for the key at a
// time. It must if it has owned the key ever since, and has had no reason to doubt its entries.
//
// A member doubts after its own pause, and when it meets members that may have taken writes without
// it. It does not if it is on the larger side, and no journal is lost.
func (k *key) keeps(m *member, stored time.Duration) bool {
	s := k.group.s
	if m == nil || k.ownedSince(m) > stored || s.mayLackQuorum(m, stored, s.now()) {
		return false
	}
	s.observeRing(m)
	cuts := s.openCuts(stored, s.now())
	if slices.ContainsFunc(cuts.all, func(t *trouble) bool { return (t.pauses() || t.slow) && t.concerns(m.process.ip) }) {
		return false
	}
	meets, apartSince := s.meetsOthers(m, stored, cuts)
	if k.group.overflowedSince(apartSince) || s.lostMember(apartSince, s.now()) {
		// A journal may be lost. A member that has missed a request needs one without any cut.
		lossy := s.any(stored-s.notice, s.now(), func(t *trouble) bool { return t.lossy })
		return !meets && !lossy
	}
	return !meets || s.isOnLargerSide(m, stored, cuts)
}

// meetsOthers reports whether a member may have met others since a time that had gone on without
// it, and since when they may have done so.
func (s *simulation) meetsOthers(m *member, from time.Duration, cuts cuts) (meets bool, apartSince time.Duration) {
	apartSince = from - s.notice
	if m.observed.grewSince(from - s.inTerms(meeting)) {
		meets, apartSince = true, min(apartSince, s.unsettledSince(from))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range cuts.all {
		if t.until != ongoing {
			meets, apartSince = true, min(apartSince, t.from)
		}
		meets = meets || !t.total
	}
	return meets, apartSince
}

// isOnLargerSide reports whether most members are on a member's side of some cuts, and have been on
// its ring since a time and since these began.
func (s *simulation) isOnLargerSide(m *member, from time.Duration, cuts cuts) bool {
	from = min(from, cuts.from)
	running, with := s.running(), 0
	for _, other := range running {
		if other.wrong == "" && !cuts.separate(m, other) && m.observed.hasHad(other, from) {
			with++
		}
	}
	return 2*with > len(running)
}

// isAtHand reports whether a Get must find a state or a later one, because one member has stored
// them all and keeps them, and the Get reaches that member. c.key.mu is held.
func (s *simulation) isAtHand(st *state, c call) bool {
	k, owner := c.key, st.route.owner
	for _, later := range k.states[st.number:] {
		if slices.ContainsFunc(later.tries, func(t try) bool { return t.route.owner != owner }) {
			return false
		}
		// An attempt that is under way may reach any member.
		if later.acked == 0 && !s.isSealed(later.since-s.notice, c.ended) {
			return false
		}
	}
	return k.keeps(owner, st.told) && k.routeOf(c.at, c.began).owner == owner
}

// whyGone returns why a value without an origin may be gone since it was set, or out of reach. A
// member that needs a journal which has overflowed may drop any key. c.key.mu is held.
func (s *simulation) whyGone(st *state, c call) excuse {
	if s.any(c.began, c.ended, func(t *trouble) bool { return t.onDisk }) {
		return "in a snapshot"
	}
	g, unsettled := c.key.group, s.unsettledSince(c.began)
	overflowed := g.overflowedSince(s.lastSettledBefore(st.told)) // nobody needs an older journal
	why := cmp.Or(
		when(s.holdersMayHaveCrashed(g, st), "crashes"),
		when(s.any(unsettled, c.ended, func(t *trouble) bool { return t.apart && !t.pauses() }), "partition"),
		when(s.wasApart(unsettled, c.ended) && !s.waitsForPaused(st, c), "pause"),
		when(overflowed && s.troubled(s.unsettledSince(st.told), c.ended), "journal overflow"),
		when(s.mayHaveDroppedAll(s.unsettledSince(st.told), c.ended), "no quorum, and a crash"),
		when(s.crashedWithoutWitness(st), "a crash while all were paused"),
	)
	return when(why != none && !s.isAtHand(st, c), why)
}

// holdersMayHaveCrashed reports whether as many members have crashed as held a state, before the
// cluster had settled again. A writer that was cut off from all others cannot know that one of them
// has crashed before the write, and not after it.
func (s *simulation) holdersMayHaveCrashed(g *group, st *state) bool {
	from, now := st.told, s.now()
	if st.reach == 1 {
		from = min(from, s.cuts(st.told, st.acked).from)
	}
	holders, closed := min(least(g.variants, replicasOf), st.reach), int(s.without.Load())
	if s.crashesWithin(from, now)+closed < holders {
		return false
	}
	if s.wasApart(s.unsettledSince(st.told), now) {
		return true // a replica does not get an entry again that it has dropped
	}
	for _, settled := range s.settledWithin(st.acked, now) {
		if s.crashesWithin(from, settled.at) >= holders {
			return true
		}
		from, holders = settled.at, min(holders, settled.members)
	}
	return s.crashesWithin(from, now)+closed >= holders
}

// crashedWithoutWitness reports whether a member has crashed during or just before a pause of all
// others, which ended after a write. Its journal is lost: see "Members that return" in trust.md.
func (s *simulation) crashedWithoutWitness(st *state) bool {
	s.mu.Lock()
	crashes := slices.Clone(s.crashes)
	s.mu.Unlock()
	return slices.ContainsFunc(crashes, func(at time.Duration) bool {
		others := slices.DeleteFunc(s.everyone(), func(m *member) bool { return m.wrong != "" || m.from > at || m.endedAt() <= at })
		return len(others) > 0 && holdsForAll(others, func(m *member) bool {
			return s.any(max(at, st.told), at+s.notice, func(t *trouble) bool { return t.pauses() && t.concerns(m.process.ip) })
		})
	})
}

// crashesWithin counts how often what a member held may have gone with it within a time.
func (s *simulation) crashesWithin(from, until time.Duration) (count int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, at := range s.crashes {
		if at >= from && at <= until {
			count++
		}
	}
	return count
}

// keptLoad returns the key's last successful load if a member has made it, and must still have its
// result. Otherwise it returns nil. An owner on the smaller side keeps a loaded value only briefly,
// and one that has just taken over may not store it. A write that was held up may remove it late.
// k.mu is held.
func (k *key) keptLoad(m *member) *load {
	s, last := k.group.s, k.lastLoad()
	if last == nil || last.at != m || s.mayAwaitExclusion(last.began, s.now()) {
		return nil
	}
	from := last.began - s.notice
	if !s.isSealed(from, s.now()) || !k.keeps(m, from) || m.observed.grewSince(from) || !s.isOnLargerSide(m, from, s.openCuts(from, s.now())) {
		return nil
	}
	return last
}

// lastLoad returns the last successful load at a member that others can reach, or nil. k.mu is
// held.
func (k *key) lastLoad() *load {
	for _, l := range slices.Backward(k.loads) {
		if l.ok && l.at.wrong == "" {
			return l
		}
	}
	return nil
}
