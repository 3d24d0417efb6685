package simulation_test

import (
	"net/netip"
	"slices"
	"testing"
	"time"
)

// This part of the model has the rules of "Unclean recovery" in docs/trust.md. They concern only
// groups without an origin.

// drawUnclean gives all members UncleanRecovery in half of the histories with a quorum.
func (s *simulation) drawUnclean() {
	s.quorum.unclean = s.random(3203).IntN(2) == 0
}

// recoversEntries reports whether members must keep their entries although they have lost their
// quorum within a time. They must if no fault but crashes can have excluded any of them.
func (s *simulation) recoversEntries(from, until time.Duration) bool {
	mayExclude := func(t *trouble) bool { return t.apart || t.raises || t.delays() }
	return s.quorum.unclean && !s.any(from-s.settling, until, mayExclude)
}

// majorityWrite is a write that a quorum has confirmed.
type majorityWrite struct {
	by           *member
	holders      []*member // that surely have it
	began, ended time.Duration
}

// mayBeUndone reports whether an unclean recovery before a time may have brought back the value
// that a write has replaced. A member must have been cut off from the write, and a new one must
// have started before any of the writer's side had met it again. That ends when it meets a holder.
// If the writer's side has never met that member, all of it is new, and none knows of an exclusion.
func (s *simulation) mayBeUndone(w majorityWrite, at time.Duration) bool {
	if !s.quorum.unclean {
		return false
	}
	all := s.everyone()
	isUnknownToWriter := func(m *member) bool {
		isInformed := s.hasMetAny(m, w.holders, w.ended, at)
		return m.from < w.began && m.endedAt() > w.began && !isInformed && s.isInNewCluster(w, m.from)
	}
	if slices.ContainsFunc(all, isUnknownToWriter) {
		return true
	}
	first := slices.IndexFunc(all, func(m *member) bool { return m.from > w.began })
	if first < 0 || all[first].from > at {
		return false
	}
	recovery := all[first].from // at the earliest
	var cutOff, witnesses []*member
	for _, m := range all[:first] {
		if s.wereApart(w.by, m, w.began-s.notice, w.ended) {
			cutOff = append(cutOff, m)
		} else if m.wrong == "" {
			witnesses = append(witnesses, m)
		}
	}
	return slices.ContainsFunc(cutOff, func(m *member) bool {
		isInformed := s.hasMetAny(m, witnesses, w.ended, recovery) || s.hasMetAny(m, w.holders, w.ended, at)
		return m.endedAt() > recovery && !isInformed
	})
}

// hasMetAny reports whether a member has reached one of some others within a time, for long enough
// to have found it again.
func (s *simulation) hasMetAny(m *member, others []*member, from, until time.Duration) bool {
	return slices.ContainsFunc(others, func(other *member) bool {
		last := min(until, m.endedAt(), other.endedAt()) - s.settling
		for at := from; at <= last; at += time.Second {
			if !s.wereApart(m, other, at, at+s.settling) {
				return true
			}
		}
		return false
	})
}

// A stale value is excused only if no member that knew of the write was reached.
func TestUncleanRecoveryExcusesOnlyUnwitnessedWrites(t *testing.T) {
	const second = time.Second
	for name, example := range map[string]struct {
		unclean                bool
		heals, crashes, starts time.Duration // the cut, the writer, and the new member
		want                   bool
	}{
		"the writer crashes first":    {true, 40 * second, 30 * second, 35 * second, true},
		"the writer is still cut off": {true, ongoing, ongoing, 35 * second, true},
		"the default":                 {false, 40 * second, 30 * second, 35 * second, false},
		"the writer was reached":      {true, 40 * second, 70 * second, 75 * second, false},
		"the writer returns":          {true, 40 * second, ongoing, 35 * second, false},
		"no member is new":            {true, 40 * second, 30 * second, 0, false},
	} {
		away, writer, newcomer := &member{}, &member{}, &member{from: example.starts}
		s := &simulation{notice: notice, settling: settling, members: []*member{away, writer, newcomer}}
		s.quorum.unclean = example.unclean
		for i, m := range s.members {
			m.process = &process{ip: ipOf(i)}
		}
		writer.ending.Store(example.crashes != ongoing)
		writer.until.Store(int64(example.crashes))
		s.troubles = []*trouble{{members: []netip.Addr{away.process.ip}, apart: true, from: 10 * second, until: example.heals}}
		w := majorityWrite{by: writer, holders: []*member{writer}, began: 20 * second, ended: 21 * second}
		if got := s.mayBeUndone(w, 100*second); got != example.want {
			t.Errorf("%s: a stale value is excused: %v, want %v", name, got, example.want)
		}
	}
}

// The member is cut off at 10 s. Two others start later, and one of them writes at 40 s.
func TestUncleanRecoveryExcusesWritesOfStrangers(t *testing.T) {
	const second = time.Second
	for name, example := range map[string]struct {
		peerStarts, heals time.Duration
		want              bool
	}{
		"it is still cut off":          {20 * second, ongoing, true},
		"it has reached the writer":    {20 * second, 50 * second, false},
		"the writer's peer has met it": {5 * second, ongoing, false},
	} {
		away, peer, writer := &member{}, &member{from: example.peerStarts}, &member{from: 30 * second}
		s := &simulation{notice: notice, settling: settling, members: []*member{away, peer, writer}}
		s.quorum.unclean = true
		for i, m := range s.members {
			m.process = &process{ip: ipOf(i)}
			m.met.Store(int64(m.from + 1))
		}
		s.troubles = []*trouble{{members: []netip.Addr{away.process.ip}, apart: true, from: 10 * second, until: example.heals}}
		w := majorityWrite{by: writer, holders: []*member{writer}, began: 40 * second, ended: 41 * second}
		if got := s.mayBeUndone(w, 100*second); got != example.want {
			t.Errorf("%s: a stale value is excused: %v, want %v", name, got, example.want)
		}
	}
}

// A crash ends the quorum.
func TestUncleanRecoveryExcusesNoReplicaLoss(t *testing.T) {
	c := mustParseCase(t, "3.leave-a.crash-b")
	runPart(t, c.seed(), func(s *simulation) {
		defer s.stopAll()
		s.useQuorum(c.quorum())
		s.quorum.unclean = true
		probes := c.play(s).probes
		probes.check()
		past := probes.evidence()
		for _, p := range probes.probes {
			if p.by == nil && p.group.replicas > 1 && past.excusesLoss(p) {
				s.t.Errorf("the loss of %v is excused\n%s", p, past.describe(p))
			}
		}
	})
}
