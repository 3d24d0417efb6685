package simulation_test

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file has the exceptions of docs/trust.md that outlast the faults. Each needs its evidence
// for the key in question: a fault of other members, or at another time, excuses nothing.

// justJoined is for how long a new member's keys may still have entries at their previous holders.
const justJoined = 15 * time.Second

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
	if !p.confirmed {
		return false
	}
	if e.s.isQuorate(p.began, p.ended) {
		w := majorityWrite{p.by, e.sureHolders(p, p.by, p.began, p.ended), p.began, p.ended}
		mayBeReversed := e.clockWasBehind(p) && e.s.isInNewCluster(w, e.settled[0])
		return mayBeReversed || (!p.group.origin && e.s.mayBeUndone(w, e.s.now()))
	}
	switch {
	case e.tookName(p):
		return true
	case !e.wasOnOneSide(p):
		return false
	case p.group.partial:
		return e.knowersGone(p)
	case p.group.origin:
		return e.holdersDied(p) && e.knowersGone(p)
	default:
		return e.holdersDied(p) || e.clockWasBehind(p) || e.journalWasGivenUp(p)
	}
}

// journalWasGivenUp is the exception for a write in a group without an origin whose holders no
// longer expect the other side back. Either the partition has lasted an hour, or a holder
// has left while a firewall made the other side seem to have exited.
func (e evidence) journalWasGivenUp(p *probe) bool {
	met := firstAfter(e.met, p.ended)
	leftBehindFirewall := func(m *member) bool {
		left := m.endedAt()
		return left < met && e.s.any(p.began, left, func(t *trouble) bool { return t.rejects })
	}
	holders, _ := e.holdersOfWrite(p)
	tookHours := e.s.any(lastBefore(e.met, p.began), met, func(t *trouble) bool { return t.hours })
	return tookHours || slices.ContainsFunc(holders, leftBehindFirewall)
}

// tookName is the exception for a process that is started with the name of a live member.
func (e evidence) tookName(p *probe) bool {
	joined := time.Duration(p.by.met.Load())
	return p.by.nameTaken && (joined == 0 || p.began < joined+e.s.yielding)
}

// wasOnOneSide reports whether a probe was written in a partition, before the sides met.
func (e evidence) wasOnOneSide(p *probe) bool {
	if p.by.wrong != "" && e.mayHold(p.by, p, p.began, p.ended) {
		return true // an unreached member holds keys only while it serves alone
	}
	return e.s.isAlone(p.by, p.began) || e.s.any(lastBefore(e.met, p.began), p.ended, partitions)
}

// clockWasBehind is the exception for two writes within the difference of their clocks. The first
// one is the Set of the old value, so it does not apply to a loaded value.
func (e evidence) clockWasBehind(p *probe) bool {
	if p.group.origin {
		return false
	}
	filled := e.settled[0]
	holders, _ := e.holdersOfWrite(p)
	for _, fast := range e.members {
		for _, slow := range holders {
			if fast.from <= filled && p.began-filled < fast.process.clockError-slow.process.clockError {
				return true
			}
		}
	}
	return false
}

// holdersDied is the exception for a write whose owner and replicas on the writer's side crash
// before the sides meet.
func (e evidence) holdersDied(p *probe) bool {
	met := firstAfter(e.met, p.ended)
	died := func(m *member) bool { return e.diedWith(m, p, met) || e.staysAlone(m) }
	holders, sure := e.holdersOfWrite(p)
	if sure {
		return holdsForAll(holders, died)
	}
	return slices.ContainsFunc(holders, died)
}

// staysAlone reports whether an unreached member still serves alone, so that its side of a
// partition never meets the other. Nobody can find it, and all addresses that it knew may be dead.
func (e evidence) staysAlone(m *member) bool {
	spans := e.of[m]
	if m.wrong == "" || m.endedAt() != ongoing || len(spans) == 0 {
		return false
	}
	return slices.Equal(spans[len(spans)-1].names, []string{m.name})
}

// holdersOfWrite returns the owner and the replicas on the writer's side. If the rings changed
// during the write, these are not sure: any one of them may have been the only holder.
func (e evidence) holdersOfWrite(p *probe) (holders []*member, sure bool) {
	holders = e.sureHolders(p, p.by, p.began, p.ended)
	if len(holders) > 0 {
		return holders, true
	}
	for _, m := range e.members {
		isOnRing := func(r *ring) bool { return slices.Contains(r.names, m.name) }
		isHolder := e.mayHold(m, p, p.began, p.ended) || e.heldWhileLeaving(m, p)
		hasTakenName := e.s.any(p.began, p.ended, func(t *trouble) bool { return t.usurper == m.process.ip })
		if isHolder && (hasTakenName || slices.ContainsFunc(e.during(p.by, p.began, p.ended), isOnRing)) {
			holders = append(holders, m)
		}
	}
	return holders, false
}

// heldWhileLeaving reports whether a member was leaving during a probe's write, and had held the
// probe until it began to leave. It may still have ordered that write.
func (e evidence) heldWhileLeaving(m *member, p *probe) bool {
	left := m.endedAt()
	wasLeaving := left < p.began && p.began < e.goneAt(m)
	return wasLeaving && e.mayHold(m, p, left, left)
}

// partitions reports whether a trouble makes sides. A paused member is one only if it gets no
// packets, or if its clock stands still.
func partitions(t *trouble) bool { return t.apart && (!t.pauses() || t.pause.deaf || t.pause.frozen) }

// separates reports whether two members may not reach each other in a trouble.
func separates(t *trouble, a, b *member) bool {
	inA, inB := t.concerns(a.process.ip), t.concerns(b.process.ip)
	return t.apart && a != b && (inA != inB || (inA && (t.mutual || t.pauses())))
}

// wereApart reports whether two members may not have reached each other at any moment of a time.
func (s *simulation) wereApart(a, b *member, from, until time.Duration) bool {
	return s.any(from, until, func(t *trouble) bool { return separates(t, a, b) })
}

// sureHolders returns the members that a write through a member must have reached. They were the
// probe's owner and replicas all that time, by the writer's ring and by their own. A member that is
// just joining holds no replica yet.
func (e evidence) sureHolders(p *probe, writer *member, from, until time.Duration) (sure []*member) {
	for _, m := range e.members {
		if m.wrong != "" || m.endedAt() <= until || !e.hadJoined(m, from) || e.s.wereApart(writer, m, from-e.s.notice, until) {
			continue
		}
		if e.s.any(from, until, func(t *trouble) bool { return t.usurper.IsValid() && t.concerns(m.process.ip) }) {
			continue // even its own ring means another process by its name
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
// leaves in order passes it on to the next holders, if it knows that another side exists.
func (e evidence) diedWith(m *member, p *probe, before time.Duration) bool {
	if m.endedAt() >= before {
		return false
	}
	if !e.knowsEarlierMember(m, lastBefore(e.met, p.began)) {
		return true
	}
	successors := e.successors(m, p)
	holders := successors[:min(p.group.replicas, len(successors))]
	return holdsForAll(holders, func(next *member) bool { return e.diedWith(next, p, before) })
}

// knowsEarlierMember reports whether a member ran at a time, or has met one that did.
func (e evidence) knowsEarlierMember(m *member, at time.Duration) bool {
	return slices.ContainsFunc(e.members, func(earlier *member) bool {
		hasMet := func(span ringSpan) bool {
			return span.from+ringsEvery < earlier.endedAt() && slices.Contains(span.names, earlier.name)
		}
		return earlier.from <= at && (earlier == m || slices.ContainsFunc(e.of[m], hasMet))
	})
}

// successors returns the other members on the ring of a member that has ended, in the order in
// which they own a probe. It returns none if the member has crashed, or could not reach the next
// holders.
func (e evidence) successors(m *member, p *probe) (successors []*member) {
	left, spans := m.endedAt(), e.of[m]
	if m.killed.Load() || len(spans) == 0 {
		return nil
	}
	gone := e.goneAt(m)
	if e.s.mayLackQuorum(m, left, gone) {
		return nil
	}
	for _, name := range spans[len(spans)-1].owners[p.index] {
		if name == m.name {
			continue
		}
		i := slices.IndexFunc(e.members, func(next *member) bool {
			return next.name == name && next.from <= left && next.endedAt() > gone
		})
		if i >= 0 && !e.s.wereApart(m, e.members[i], left, gone) {
			successors = append(successors, e.members[i])
		} else if len(successors) < p.group.replicas {
			return nil
		}
	}
	return successors
}

// goneAt is when a member that has ended had finished leaving.
func (e evidence) goneAt(m *member) time.Duration {
	gone := m.endedAt()
	for _, t := range e.troublesDuring(gone, gone) {
		if t.ends && t.concerns(m.process.ip) {
			gone = max(gone, t.until)
		}
	}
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
		if e.lostHolders(p, p.began, max(holders, 1)) || e.missedItsHandoff(p) {
			return true
		}
	}
	oldMayWin := !p.confirmed || e.excusesStale(p)
	return oldMayWin && e.lostHolders(p, e.settled[0], e.holdersAt(p, e.settled[0]))
}

// missedItsHandoff is the exception for a value that an unreached member has accepted while it was
// alone, if that could not reach the others during all the time that it has for a handoff.
func (e evidence) missedItsHandoff(p *probe) bool {
	const handsOffFor = 15 * time.Second
	if p.by.wrong == "" || !e.mayHold(p.by, p, p.began, p.ended) {
		return false
	}
	spans := e.of[p.by]
	i := slices.IndexFunc(spans, func(span ringSpan) bool {
		return span.from+ringsEvery > p.ended && !slices.Contains(span.names, p.by.name)
	})
	if i < 0 {
		return false
	}
	back := spans[i].from
	return e.s.any(back, back+ringsEvery, func(t *trouble) bool {
		isCutOffHolder := func(m *member) bool { return separates(t, p.by, m) && e.mayHold(m, p, back, t.until) }
		return t.until > back+handsOffFor-slack && slices.ContainsFunc(e.members, isCutOffHolder)
	})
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
			case ended && len(e.successors(m, p)) == 0:
				crashed++
			case e.lostJournal(m, from, until), e.lostJournalWithQuorum(m, from, until), ended && e.leftWithoutJournal(m):
				dropped++
			case ended && len(e.successors(m, p)) < p.group.replicas:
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
	later := e.troublesDuring(from, ongoing) // in the order of their beginnings
	if len(later) == 0 {
		return ongoing
	}
	return firstAfter(e.settled, max(later[0].from, from))
}

// lostJournal is the exception for a member that was away while two members disappeared, or one
// that had just joined, or one without a witness on its ring, or one whose writes from the start of
// the absence were lost in an overflow. It also applies to an absence of hours.
func (e evidence) lostJournal(m *member, from, until time.Duration) bool {
	// A member finds out only after its return, so it also drops what was written since then.
	away := e.awaySince(m, lastBefore(e.settled, from+1), until)
	if away == ongoing {
		return false
	}
	if e.s.any(away, until, func(t *trouble) bool { return t.hours }) {
		return true // members keep a journal for an absent one for an hour
	}
	// A member that has ended shortly before seems to have disappeared during the absence.
	since := lastBefore(e.met, away)
	gone := slices.DeleteFunc(slices.Clone(e.members), func(other *member) bool {
		if other == m || other.endedAt() < since || other.endedAt() >= until {
			return true
		}
		return !e.disappeared(other) && !e.leftToNewWriters(other, away) && !e.leftOtherSide(other, m)
	})
	if len(gone) != 1 {
		return len(gone) > 1
	}
	isWitness := func(w *member) bool {
		ran := w.wrong == "" && w.from < since && w.endedAt() >= until && e.isOnLastRing(w, gone[0])
		return ran && !e.wasPaused(w, away, until) && !e.s.wereApart(w, gone[0], away, max(away, gone[0].endedAt()))
	}
	return gone[0].from > since-justJoined || e.s.overflowedAround(away) || !slices.ContainsFunc(e.members, isWitness)
}

// isOnLastRing reports whether a member was on the ring of another one when that ended. If not, it
// has no second journal of that one's writes.
func (e evidence) isOnLastRing(m, ended *member) bool {
	spans := e.of[ended]
	return len(spans) == 0 || slices.Contains(spans[len(spans)-1].names, m.name)
}

// leftWithoutJournal reports whether a member has left while it could not reach another one, which
// it had not reached since a pause or a time without a quorum either. It hands over no values that
// it hides.
func (e evidence) leftWithoutJournal(m *member) bool {
	left := m.endedAt()
	return slices.ContainsFunc(e.troublesDuring(left, left), func(t *trouble) bool {
		isCutFrom := func(other *member) bool {
			return other.from <= left && other.endedAt() > left && separates(t, m, other)
		}
		wasAway := e.wasPaused(m, t.from, left) || e.s.mayLackQuorum(m, t.from, left)
		return wasAway && slices.ContainsFunc(e.members, isCutFrom)
	})
}

// awaySince returns when a member was first paused, or cut off from another one, within a time. It
// returns ongoing if it never was.
func (e evidence) awaySince(m *member, from, until time.Duration) time.Duration {
	away := ongoing
	for _, t := range e.troublesDuring(from, until) {
		isAway := t.concerns(m.process.ip)
		if !t.pauses() {
			isAway = slices.ContainsFunc(e.members, func(other *member) bool { return other.from <= t.until && separates(t, m, other) })
		}
		if t.apart && isAway {
			away = min(away, t.from)
		}
	}
	return away
}

// troublesDuring returns the troubles that went on at any moment of a time.
func (e evidence) troublesDuring(from, until time.Duration) (during []*trouble) {
	e.s.mu.Lock()
	defer e.s.mu.Unlock()
	for _, t := range e.s.troubles {
		if t.during(from, until) {
			during = append(during, t)
		}
	}
	return during
}

func (e evidence) wasPaused(m *member, from, until time.Duration) bool {
	return e.s.any(from, until, func(t *trouble) bool { return t.pauses() && t.concerns(m.process.ip) })
}

// disappeared reports whether a member has ended without passing its journal on.
func (e evidence) disappeared(m *member) bool {
	return holdsForAll(e.probes, func(p *probe) bool { return len(e.successors(m, p)) == 0 })
}

// leftOtherSide reports whether a member has left while it was not in contact with a third one
// besides the absent member. For that third one, it has disappeared with its journal.
func (e evidence) leftOtherSide(m, absent *member) bool {
	left, gone := m.endedAt(), e.goneAt(m)
	return slices.ContainsFunc(e.members, func(third *member) bool {
		ran := third != m && third != absent && third.wrong == "" && third.from < left && third.endedAt() > gone
		return ran && e.s.wereApart(m, third, left, gone)
	})
}

// leftToNewWriters reports whether a member has passed its journal only to members that started
// after a time, and accepted writes alone. These cannot tell which writes an absent member needs.
func (e evidence) leftToNewWriters(m *member, since time.Duration) bool {
	isNewWriter := func(next *member) bool { return next.from > since && e.wroteAlone(next) }
	return holdsForAll(e.probes, func(p *probe) bool { return holdsForAll(e.successors(m, p), isNewWriter) })
}

// wroteAlone reports whether a write went through a member before that had met any other one.
func (e evidence) wroteAlone(m *member) bool {
	spans := e.of[m]
	if len(spans) == 0 || !slices.Equal(spans[0].names, []string{m.name}) {
		return false
	}
	met, first := spans[0].until, time.Duration(m.wrote.Load())
	isEarly := func(p *probe) bool { return p.by == m && p.began < met }
	return (first > 0 && first < met) || slices.ContainsFunc(e.probes, isEarly)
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
