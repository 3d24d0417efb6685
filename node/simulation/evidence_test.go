package simulation_test

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file has the exceptions of docs/trust.md that outlast the faults. Each needs its evidence
// for the key in question: a fault of other members, or at another time, excuses nothing.

// evidence is what has happened to a cluster that has settled.
type evidence struct {
	*ringLog
	s       *simulation
	members []*member // all that ever were
	probes  []*probe
}

// evidence must not be called while the rings are watched.
func (c *convergence) evidence() evidence { return evidence{&c.rings, c.s, c.s.everyone(), c.probes} }

// excusesStale reports whether a probe may keep its old value although its write was confirmed.
func (e evidence) excusesStale(p *probe) bool {
	return p.confirmed && (e.tookName(p) || e.diedInPartition(p))
}

// tookName is the exception for a process that is started with the name of a live member.
func (e evidence) tookName(p *probe) bool {
	joined := time.Duration(p.by.met.Load())
	return p.by.nameTaken && (joined == 0 || p.began < joined+e.s.yielding)
}

// diedInPartition is the exception for a write on one side of a partition, whose owner and replicas
// on that side crash before the sides meet.
func (e evidence) diedInPartition(p *probe) bool {
	split, met := lastBefore(e.met, p.began), firstAfter(e.met, p.ended)
	if p.by.wrong == "" && !e.s.any(split, p.ended, partitions) {
		return false
	}
	died := func(m *member) bool { return e.diedWith(m, p, met) }
	if sure := e.sureHolders(p, p.by, p.began, p.ended); len(sure) > 0 {
		return holdsForAll(sure, died)
	}
	// The rings changed during the write, so any of these members may have been the only holder.
	return slices.ContainsFunc(e.members, func(m *member) bool { return e.mayHold(m, p, p.began, p.ended) && died(m) })
}

// partitions reports whether a trouble makes sides. A paused member is one only if it gets no
// packets.
func partitions(t *trouble) bool { return t.apart && (!t.pauses() || t.pause.deaf) }

// separates reports whether two members may not reach each other in a trouble.
func separates(t *trouble, a, b *member) bool {
	inA, inB := t.concerns(a.process.ip), t.concerns(b.process.ip)
	return t.apart && a != b && (inA != inB || (inA && (t.mutual || t.pauses())))
}

// wereApart reports whether two members may not have reached each other at any moment of a time.
func (e evidence) wereApart(a, b *member, from, until time.Duration) bool {
	return e.s.any(from, until, func(t *trouble) bool { return separates(t, a, b) })
}

// sureHolders returns the members that a write through a member must have reached. They were the
// probe's owner and replicas all that time, by the writer's ring and by their own. A member that is
// just joining holds no replica yet.
func (e evidence) sureHolders(p *probe, writer *member, from, until time.Duration) (sure []*member) {
	for _, m := range e.members {
		if m.wrong != "" || m.endedAt() <= until || !e.hadJoined(m, from) || e.wereApart(writer, m, from-e.s.notice, until) {
			continue
		}
		rings := append(e.during(writer, from, until), e.during(m, from, until)...)
		if holdsForAll(rings, func(r *ring) bool { return slices.Contains(r.holders(p), m.name) }) {
			sure = append(sure, m)
		}
	}
	return sure
}

// hadJoined reports whether a member was more than just joining at a time. One that has found no
// other member serves alone.
func (e evidence) hadJoined(m *member, at time.Duration) bool {
	return m.from < lastBefore(e.settled, at) || m.from < at-e.s.notice
}

// diedWith reports whether a member's knowledge of a probe has ended before a time. A member that
// leaves in order passes it on to the next holders.
func (e evidence) diedWith(m *member, p *probe, before time.Duration) bool {
	if m.endedAt() >= before {
		return false
	}
	heirs := e.heirs(m, p)
	return holdsForAll(heirs[:min(p.group.replicas, len(heirs))], func(heir *member) bool { return e.diedWith(heir, p, before) })
}

// heirs returns the other members on the ring of a member that has ended, in the order in which
// they own a probe. It returns none if the member has crashed, or could not reach the next holders.
func (e evidence) heirs(m *member, p *probe) (heirs []*member) {
	left, spans := m.endedAt(), e.of[m]
	if m.killed.Load() || len(spans) == 0 {
		return nil
	}
	gone := e.goneAt(m)
	for _, name := range spans[len(spans)-1].owners[p.index] {
		if name == m.name {
			continue
		}
		i := slices.IndexFunc(e.members, func(heir *member) bool { return heir.name == name && heir.from <= left && heir.endedAt() > gone })
		if i >= 0 && !e.wereApart(m, e.members[i], left, gone) {
			heirs = append(heirs, e.members[i])
		} else if len(heirs) < p.group.replicas {
			return nil
		}
	}
	return heirs
}

// goneAt is when a member that has ended had finished leaving.
func (e evidence) goneAt(m *member) time.Duration {
	gone := m.endedAt()
	e.s.any(gone, gone, func(t *trouble) bool {
		if t.ends && t.concerns(m.process.ip) {
			gone = max(gone, t.until)
		}
		return false
	})
	return gone
}

// excusesLoss reports whether a probe's value may be lost. That takes the loss of all its holders
// between two moments at which the cluster had settled.
func (e evidence) excusesLoss(p *probe) bool {
	if p.group.origin || (p.confirmed && !p.isSet) {
		return false
	}
	if p.by != nil && p.isSet {
		holders := len(e.sureHolders(p, p.by, p.began, p.ended))
		if e.lostHolders(p, p.began, max(holders, 1)) {
			return true
		}
	}
	return !p.confirmed && e.lostHolders(p, e.settled[0], e.holdersAt(p, e.settled[0]))
}

// holdersAt counts the holders of a probe at a moment at which the cluster had settled.
func (e evidence) holdersAt(p *probe, at time.Duration) (count int) {
	for _, m := range e.members {
		if m.wrong == "" && m.from <= at && e.mayHold(m, p, at, at) {
			count++
		}
	}
	return min(count, p.group.replicas)
}

// lostHolders reports whether a value may be lost that so many members held at a time.
func (e evidence) lostHolders(p *probe, from time.Duration, holders int) bool {
	dropped := 0 // a replica does not get an entry again that it has dropped
	for from != ongoing {
		until := e.nextSettled(from)
		crashed, left := 0, 0
		for _, m := range e.members {
			if !e.mayHold(m, p, from, until) {
				continue
			}
			switch ended := m.endedAt() < until; {
			case ended && len(e.heirs(m, p)) == 0:
				crashed++
			case e.lostJournal(m, from, until) || e.unreachedTogether(m, from, until):
				dropped++
			case ended && len(e.heirs(m, p)) < p.group.replicas:
				left++ // no member was there to take its place
			}
		}
		if crashed+dropped > 0 && crashed+dropped+left >= holders {
			return true
		}
		from, holders = until, e.holdersAt(p, until)
	}
	return false
}

// nextSettled returns the first moment at which the cluster had settled after the next trouble.
func (e evidence) nextSettled(from time.Duration) time.Duration {
	next := ongoing
	e.s.any(from, ongoing, func(t *trouble) bool {
		next = min(next, max(t.from, from))
		return false
	})
	if next == ongoing {
		return ongoing
	}
	return firstAfter(e.settled, next)
}

// lostJournal is the exception for a member that was away while two members disappeared, or one
// that had just joined, or the only one that ran all that time.
func (e evidence) lostJournal(m *member, from, until time.Duration) bool {
	away := ongoing
	e.s.any(from, until, func(t *trouble) bool {
		if slices.ContainsFunc(e.members, func(other *member) bool { return other.from <= t.until && separates(t, m, other) }) &&
			(!t.pauses() || t.concerns(m.process.ip)) {
			away = min(away, t.from)
		}
		return false
	})
	if away == ongoing {
		return false
	}
	// A member that has ended shortly before seems to have disappeared during the absence.
	since := lastBefore(e.met, away)
	disappeared, witnesses := 0, 0
	for _, other := range e.members {
		switch {
		case other == m, other.from > until, other.endedAt() < since:
		case other.endedAt() >= until:
			ran := other.wrong == "" && other.from < since && !e.wasPaused(other, away, until)
			if ran && e.wereApart(m, other, away, until) {
				witnesses++
			}
		case !e.disappeared(other):
		case other.from > since-e.s.notice:
			return true
		default:
			disappeared++
		}
	}
	return disappeared >= 2 || (disappeared == 1 && witnesses == 0)
}

func (e evidence) wasPaused(m *member, from, until time.Duration) bool {
	return e.s.any(from, until, func(t *trouble) bool { return t.pauses() && t.concerns(m.process.ip) })
}

// disappeared reports whether a member has ended without passing its journal on.
func (e evidence) disappeared(m *member) bool {
	return holdsForAll(e.probes, func(p *probe) bool { return len(e.heirs(m, p)) == 0 })
}

// unreachedTogether is the exception for members that are unreached at the same time.
func (e evidence) unreachedTogether(m *member, from, until time.Duration) bool {
	return e.s.any(from, until, func(t *trouble) bool { return t.offRing && t.concerns(m.process.ip) && len(t.members) > 1 })
}

// describe tells of a probe's write, and of its holders by the ring of each member.
func (e evidence) describe(p *probe) string {
	var b strings.Builder
	if p.by != nil {
		fmt.Fprintf(&b, "    its write (a Set: %v) went through %s from %.4f to %.4f (confirmed: %v), to %v; all had met at %.2f\n",
			p.isSet, p.by.name, p.began.Seconds(), p.ended.Seconds(), p.confirmed,
			namesOf(e.sureHolders(p, p.by, p.began, p.ended)), firstAfter(e.met, p.ended).Seconds())
	}
	for _, m := range e.members {
		var last []string
		var changes string
		for _, span := range e.of[m] {
			if holders := span.holders(p); !slices.Equal(holders, last) {
				changes += fmt.Sprintf(" %.1f %v", span.from.Seconds(), holders)
				last = holders
			}
		}
		if changes != "" {
			fmt.Fprintf(&b, "    its holders for %s:%s\n", m.name, changes)
		}
	}
	return b.String()
}

func namesOf(members []*member) (names []string) {
	for _, m := range members {
		names = append(names, m.name)
	}
	return names
}

// holdsForAll reports whether a condition holds for all elements.
func holdsForAll[T any](elements []T, holds func(T) bool) bool {
	return !slices.ContainsFunc(elements, func(element T) bool { return !holds(element) })
}
