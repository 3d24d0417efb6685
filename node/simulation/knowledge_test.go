package simulation_test

import (
	"slices"
	"time"
)

// This file has the one exception for a stale value in a group with an origin: every process that
// knew of the write, and every process that has since completed an exchange with one of those, has
// gone before meeting the others. In the end all members meet, so the exception applies exactly if
// no such process still runs.
//
// The model must never demand what no member can know, so it underestimates who knows of a write.
// It uses the faults, the lives of the processes, and the rings, which say when members have met.

// exchangeTime is for how long two members must be in contact to have surely exchanged what they
// know. It is also how long a member may need to notice that a partition has begun.
const exchangeTime = 3 * time.Second

// knowersGone reports whether all processes that knew of a probe's write may have gone.
func (e evidence) knowersGone(p *probe) bool {
	since := p.ended
	for _, t := range e.troublesDuring(p.began, p.ended) {
		if t.apart {
			since = max(since, t.from+exchangeTime)
		}
	}
	isLost := func(m *member) bool { return !e.outlives(m, since, make(map[*member]time.Duration)) }
	knowers, sure := e.firstKnowers(p)
	if sure {
		return holdsForAll(knowers, isLost)
	}
	return slices.ContainsFunc(knowers, isLost)
}

// firstKnowers returns the processes that knew of a write when it returned. If they are not sure,
// any one of them may have been the only one.
func (e evidence) firstKnowers(p *probe) (knowers []*member, sure bool) {
	if !p.group.partial {
		return e.holdersOfWrite(p)
	}
	// The ring of a group that some members lack is not recorded.
	rings := e.during(p.by, p.began, p.ended)
	for _, m := range e.members {
		isOnRing := func(r *ring) bool { return slices.Contains(r.names, m.name) }
		ran := m.from <= p.ended && e.goneAt(m) >= p.began
		if ran && (m == p.by || m.endedAt() <= p.ended || slices.ContainsFunc(rings, isOnRing)) {
			knowers = append(knowers, m)
		}
	}
	return knowers, false
}

// outlives reports whether what a member knows from a time on surely reaches one that runs in the
// end. tried has the earliest time from which each member is being tried, or was tried in vain.
func (e evidence) outlives(m *member, since time.Duration, tried map[*member]time.Duration) bool {
	if m.endedAt() == ongoing {
		return !e.staysAlone(m)
	}
	if earlier, ok := tried[m]; ok && earlier <= since {
		return false
	}
	tried[m] = since
	passesOn := func(other *member) bool {
		at := e.nextExchange(m, other, since)
		return at != ongoing && e.outlives(other, at, tried)
	}
	if slices.ContainsFunc(e.members, passesOn) || e.outlivesLeave(m, since, tried) {
		delete(tried, m)
		return true
	}
	return false
}

// outlivesLeave is outlives for what a member passes on when it leaves gracefully. Any one of the
// members that it reaches may be the only one to get it.
func (e evidence) outlivesLeave(m *member, since time.Duration, tried map[*member]time.Duration) bool {
	left, gone := m.endedAt(), e.goneAt(m)
	if m.killed.Load() || since > left {
		return false
	}
	reached := slices.DeleteFunc(slices.Clone(e.members), func(other *member) bool {
		return !e.haveMet(m, other, left, left) || !e.wereConnected(m, other, left, gone)
	})
	keeps := func(other *member) bool { return other.endedAt() > gone && e.outlives(other, gone, tried) }
	return len(reached) > 0 && holdsForAll(reached, keeps)
}

// nextExchange returns when two members had first been in contact for exchangeTime since a time.
// It returns ongoing if they never were.
func (e evidence) nextExchange(a, b *member, since time.Duration) time.Duration {
	// A contact begins at once, when a fault ends, or when a ring changes.
	starts := []time.Duration{since}
	for _, t := range e.troublesDuring(since, ongoing) {
		starts = append(starts, t.until)
	}
	for _, span := range slices.Concat(e.of[a], e.of[b]) {
		starts = append(starts, span.until)
	}
	slices.Sort(starts)
	latest := min(a.endedAt(), b.endedAt()) - exchangeTime
	for _, start := range starts {
		if start < since || start >= latest {
			continue
		}
		from, until := start+1, start+exchangeTime
		if e.haveMet(a, b, from, until) && e.wereConnected(a, b, from, until) {
			return until
		}
	}
	return ongoing
}

// haveMet reports whether two members were on each other's rings during all of a time.
func (e evidence) haveMet(a, b *member, from, until time.Duration) bool {
	has := func(m, other *member) bool {
		rings := e.during(m, from, until)
		isOnRing := func(r *ring) bool { return slices.Contains(r.names, other.name) }
		return m.wrong == "" && m.from <= from && len(rings) > 0 && holdsForAll(rings, isOnRing)
	}
	return a != b && has(a, b) && has(b, a)
}

// wereConnected reports whether two members ran and reached each other during all of a time.
func (e evidence) wereConnected(a, b *member, from, until time.Duration) bool {
	hinders := func(t *trouble) bool {
		concernsOne := t.concerns(a.process.ip) || t.concerns(b.process.ip)
		return separates(t, a, b) || (concernsOne && (t.lossy || t.slow))
	}
	lacksQuorum := e.s.mayLackQuorum(a, from, until) || e.s.mayLackQuorum(b, from, until)
	return !lacksQuorum && !e.s.any(from, until, hinders)
}
