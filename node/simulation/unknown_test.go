package simulation_test

import (
	"slices"
	"strings"
	"time"
)

// This part of the model says when stops and starts are a partition. A member waits for the logs of
// those that ran when it stopped. But the members that have stopped last wait for nobody else. So
// they cannot know what others write while they are down, until these are back and have met them.

// meeting is how long members that have met may take to drop what the other one has replaced.
const meeting = 1500 * time.Millisecond

// noteLastStop notes who has stopped last, if no member runs any more. That is a trouble until one
// of them is back, because it answers to the others.
func (s *simulation) noteLastStop() {
	if s.snapshots == "" || len(s.healthy()) > 0 {
		return
	}
	var dirs []string
	for _, m := range s.everyone() {
		if m.wrong == "" && m.ended() == s.now() {
			dirs = append(dirs, m.dir)
		}
	}
	if dirs != nil {
		s.begin(&trouble{what: "the last to stop: " + strings.Join(dirs, ", "), last: dirs})
	}
}

// noteBack ends the troubles of noteLastStop for a member that has joined, if it still runs when it
// has had the time to meet the others.
func (s *simulation) noteBack(m *member, meets time.Duration) {
	back := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, t := range s.troubles {
			if slices.Contains(t.last, m.dir) && !m.ending.Load() {
				s.endLocked(t)
			}
		}
	}
	if meets == 0 {
		back()
	} else if s.snapshots != "" {
		time.AfterFunc(meets, back)
	}
}

// lastAreDown reports whether members that had stopped last were not back at some moment of a time.
func (s *simulation) lastAreDown(from, until time.Duration) bool {
	return s.any(from, until, func(t *trouble) bool { return t.last != nil })
}

// tookUnknown reports whether a Get may miss a write, because that was taken while the last members
// to stop were down. number is that of the state that the Get has found. c.key.mu is held.
func (s *simulation) tookUnknown(st *state, c call, number int) bool {
	if number >= st.number || !s.lastAreDown(st.told, st.acked) {
		return false
	}
	if s.clocksMayReverse(c.key, st, number) {
		return true
	}
	all := s.everyone()
	takers := slices.DeleteFunc(slices.Clone(all), func(m *member) bool { return m.wrong != "" || m.from > st.acked || m.ended() < st.told })
	// Once they have met, and nobody who has stopped last is missing, no later stop excuses
	// anything.
	for _, m := range all {
		for _, at := range []time.Duration{m.from - 1, m.ended() - 1} {
			if at > st.acked && at < c.began && !s.lastAreDown(at, at) && s.haveMet(all, takers, at, at) {
				return false
			}
		}
	}
	return !s.haveMet(all, takers, c.began, c.ended)
}

// haveMet reports whether the takers of a write, or their next processes, ran for all of a time,
// and had met all other members that ran then.
func (s *simulation) haveMet(all, takers []*member, from, until time.Duration) bool {
	for _, m := range all {
		if m.from <= until && m.ended() >= from-s.inTerms(meeting) && s.isAlone(m, from-s.inTerms(meeting)) {
			return false
		}
	}
	for _, taker := range takers {
		if !runsOn(all[slices.Index(all, taker):], from, until) {
			return false
		}
	}
	return !s.any(from-s.settling, until, func(t *trouble) bool { return t.apart })
}

// runsOn reports whether the first of some processes ran for all of a time, or one that has
// followed it in its directory. A crash or a lost snapshot in between ends the succession.
func runsOn(processes []*member, from, until time.Duration) bool {
	for _, m := range processes {
		if m.dir != processes[0].dir {
			continue
		}
		if m.ended() > until {
			return m.from <= from
		}
		if !m.saved.Load() {
			return false
		}
	}
	return false
}

// clocksMayReverse reports whether the version of an earlier write may be higher than that of a
// state. The earlier one is the Set of the state with a number, or any if nothing was found. k.mu
// is held.
func (s *simulation) clocksMayReverse(k *key, st *state, number int) bool {
	slowest, fastest := s.clockErrors()
	return slices.ContainsFunc(k.states[:st.number-1], func(earlier *state) bool {
		return (number == 0 || number == earlier.number && earlier.wasSet) &&
			slices.ContainsFunc(earlier.tries, func(t try) bool { return st.told-t.ended < fastest-slowest })
	})
}

// clockErrors returns the errors of the slowest and the fastest clock of all members.
func (s *simulation) clockErrors() (slowest, fastest time.Duration) {
	var errs []time.Duration
	for _, m := range s.everyone() {
		errs = append(errs, m.process.clockError)
	}
	return slices.Min(errs), slices.Max(errs)
}

// ended is when a member began to leave, or was killed. It is ongoing while the member runs.
func (m *member) ended() time.Duration {
	if !m.ending.Load() {
		return ongoing
	}
	return time.Duration(m.until.Load())
}
