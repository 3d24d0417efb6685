package simulation_test

import (
	"cmp"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/membership/view"
)

// This part of the model has the exceptions of docs/trust.md. No history has false evidence, a
// clock that drifts, MinMembers 1, UncleanRecovery or RestoreWithout, so nothing here excuses
// those.

// whyMissed returns why a Get may miss the write of a state. found is the number of the state that
// it has found, or 0. c.key.mu is held.
func (s *simulation) whyMissed(st *state, c call, found int) excuse {
	return cmp.Or(when(s.originLags(st, c, found), "OriginLag"), s.whyUnknown(st, c, c.key.group.origin))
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

// lag is for how long after a write the origin's replicas may give what was there before. A member
// that has not heard of the write, as it has just joined, takes all keys for just written. So
// does a member whose table of lags is full.
func (s *simulation) lag(st *state, c call) time.Duration {
	lag := most(c.key.group.variants, originLagOf)
	if lag > 0 && (s.troubled(st.told-s.settling, c.ended) || c.key.writesWithin(st.told-lag, st.acked+lag) >= fewestLags) {
		return 2 * lag
	}
	return lag
}

// writesWithin counts the attempts to write the key within a time. k.mu is held.
func (k *key) writesWithin(from, until time.Duration) (count int) {
	for _, w := range k.writes {
		count += oneIf(w.ended >= from && w.began <= until)
	}
	return count
}

// whyUnknown returns why a write and a Get may have been in different clusters. Once those have
// merged, the write is known if it is an invalidation, and a member that knew of it has survived.
func (s *simulation) whyUnknown(w *state, c call, hasOrigin bool) excuse {
	s.observe()
	s.mu.Lock()
	defer s.mu.Unlock()
	reader, writer := &c.at.observed, &w.by.observed
	switch {
	case c.at == w.by && reader.isLone && reader.aloneUntil == ongoing:
	case reader.wasAlone(c.began):
		return seedless
	case !writer.wasAlone(w.told):
	case c.began <= writer.mergedAt:
		return seedless
	case !hasOrigin:
		return merge
	}
	if why := s.whyRestoredLocked(w, c, hasOrigin); why != none {
		return why
	}
	for _, p := range s.periods {
		switch {
		case p.split == none, w.acked < p.splitAt, w.told > p.until:
		case c.began <= p.until:
			return p.split
		case !hasOrigin:
			return merge
		case slices.ContainsFunc(s.members, func(m *member) bool { return m.endedAt() >= w.told && m.endedAt() <= p.until }):
			return deadLoser
		}
	}
	return none
}

// The reasons for two clusters.
const (
	seedless        excuse = "a member without seeds"
	newSeeds        excuse = "most seeds have restarted"
	hiddenSuccessor excuse = "a hidden successor"
)

// What a merge does not repair.
const (
	merge     excuse = "a merge keeps the winner's values"
	deadLoser excuse = "a merge loses the invalidations of the dead"
)

// lastStop is a time in which the members that have stopped last are down. They restore their
// snapshots without waiting for a cluster that others found meanwhile.
type lastStop struct {
	span
	dirs []string
}

// noteLastStopLocked begins a lastStop if no member stays.
func (s *simulation) noteLastStopLocked() {
	if s.snapshots == "" || slices.ContainsFunc(s.runningLocked(), func(m *member) bool { return m.wrong == "" }) {
		return
	}
	stop := &lastStop{span: span{s.now(), ongoing}}
	for _, m := range s.members {
		if !m.process.isDead() {
			stop.dirs = append(stop.dirs, m.dir)
		}
	}
	s.lastStops = append(s.lastStops, stop)
}

// noteBackLocked ends each lastStop whose members all agree with the others.
func (s *simulation) noteBackLocked(agreed []*member) {
	isBack := func(dir string) bool {
		return slices.ContainsFunc(agreed, func(m *member) bool { return m.dir == dir })
	}
	for _, stop := range s.lastStops {
		if stop.until == ongoing && holdsForAll(stop.dirs, isBack) {
			stop.until = s.now()
		}
	}
}

// whyRestoredLocked is whyUnknown for a write during a lastStop. Its cluster meets the restored one
// once all members are back.
func (s *simulation) whyRestoredLocked(w *state, c call, hasOrigin bool) excuse {
	if !slices.ContainsFunc(s.lastStops, func(stop *lastStop) bool { return stop.from <= w.acked && w.told <= stop.until }) {
		return none
	}
	i := slices.IndexFunc(s.troubles, func(t *trouble) bool { return t.onDisk && t.during(w.told, w.acked) })
	switch {
	case i < 0:
		return none
	case c.began <= s.troubles[i].until:
		return seedless
	case !hasOrigin:
		return merge
	}
	isFaulty := func(l loss) bool { return l.member == nil && s.troubles[i].during(l.at, l.at) }
	return when(slices.ContainsFunc(s.periods, func(p *period) bool { return slices.ContainsFunc(p.losses, isFaulty) }), deadLoser)
}

// whySplitLocked returns why a member may found a second cluster now.
func (s *simulation) whySplitLocked(m *member, running []*member) excuse {
	isApart := func(t *trouble) bool { return t.apart && t.until >= s.period().from }
	if m.wrong != "" || !slices.ContainsFunc(s.troubles, isApart) {
		return none
	}
	hasServed := func(other *member) bool { return other.observed.hasServed }
	if seeds := m.observed.seeds.Load(); seeds != nil && !hasServed(m) {
		fresh := 0
		for _, other := range running {
			fresh += oneIf(!hasServed(other) && slices.Contains(*seeds, other.gossipAddr()))
		}
		return when(2*fresh > len(*seeds) && slices.ContainsFunc(running, hasServed), newSeeds)
	}
	known := m.authority.View().Agreed.Last().Members
	ended, hasSuccessor := 0, false
	for _, other := range s.members {
		isKnown := slices.ContainsFunc(known, func(listed view.Member) bool { return listed.ID.Process == other.observed.process })
		ended += oneIf(isKnown && other.ending.Load())
		hasSuccessor = hasSuccessor || (!isKnown && !other.ending.Load() && hasServed(other))
	}
	return when(2*ended >= len(known) && hasSuccessor, hiddenSuccessor)
}

// mayCancel reports whether a write and an earlier one may have removed each other's values. Each
// is in the journal of another cluster's snapshot, and the later one has the slower clock.
func (s *simulation) mayCancel(st *state, c call) bool {
	return s.clocks && s.snapshots != "" && st.acked > 0 && s.whyUnknown(st, c, c.key.group.origin) == merge
}

// subject is a key of a group without an origin.
type subject struct {
	group, key string
	replicas   int // the fewest that a member may ask for
}

func (g *group) subject(key string) subject {
	return subject{g.name, key, least(g.variants, replicasOf)}
}

// whyGone returns why a Get may not find a value that was set at a time.
func (s *simulation) whyGone(k subject, set time.Duration, c call) excuse {
	mayNotAnswer := func(t *trouble) bool { return t.delays() && !t.harmless }
	isUnreachable := c.at.wrong != "" || s.any(c.began-s.notice, c.ended, mayNotAnswer)
	return cmp.Or(
		when(s.any(c.began, c.ended, func(t *trouble) bool { return t.onDisk }), "in a snapshot"),
		s.whyLostAll(k, set),
		when(k.replicas == 1 && isUnreachable && !s.isInMajority(c.at, c.began, c.ended), "no replica, and no answer"),
		when(s.wasAlone(c.at, c.began), seedless),
	)
}

// whyLostAll returns why all holders may have lost a value since a time. Losses count together
// until the cluster has settled.
func (s *simulation) whyLostAll(k subject, set time.Duration) excuse {
	s.observe()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.periods {
		if p.until < set {
			continue
		}
		if why := cmp.Or(p.split, s.whyLostLocked(p, k, set)); why != none {
			return why
		}
	}
	return none
}

func (s *simulation) whyLostLocked(p *period, k subject, set time.Duration) excuse {
	losses := slices.DeleteFunc(slices.Clone(p.losses), func(l loss) bool { return l.group != allGroups && l.group != k.group })
	if !slices.ContainsFunc(losses, func(l loss) bool { return l.at+l.lease >= set }) {
		return none
	}
	lost := make(map[*member]int)
	for _, l := range losses {
		lost[l.member]++
	}
	if lost[nil] > 0 {
		return "a faulty stop"
	}
	left, crashed, joined, excluded := 0, 0, 0, 0
	for _, m := range s.members {
		if ended := m.endedAt(); ended >= p.from && ended <= p.until && ended != ongoing {
			left, crashed = left+oneIf(lost[m] == 0), crashed+oneIf(lost[m] > 0)
		}
		isExcluded := func(l loss) bool { return l.member == m && l.group == allGroups }
		excluded += oneIf(m.endedAt() >= p.until && slices.ContainsFunc(losses, isExcluded))
		joined += oneIf(m.from >= p.from && m.from <= p.until)
	}
	isApart := func(t *trouble) bool { return t.delays() && t.during(p.from, p.until) }
	if 2*(crashed+left) > len(p.members)-excluded && slices.ContainsFunc(s.troubles, isApart) {
		return "most members died unseen"
	}
	holders, ringSize := p.holders(k)
	if joined == 0 && ringSize == len(p.members) {
		keeps := func(m *member) bool { return lost[m] == 0 && m.endedAt() >= p.until }
		if slices.ContainsFunc(holders, keeps) {
			return none
		}
	}
	return when(len(losses) >= min(k.replicas, ringSize-left), "all holders lost it")
}
