package simulation_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"
)

// This file changes MinMembers on members that run. No change leaves less than a majority while
// anything is wrong, so none excuses a stale value, and none by itself a lost one.

// drawQuorumChanges lets MinMembers change in half of the histories with a quorum.
func (s *simulation) drawQuorumChanges() {
	random := s.random(3202)
	if random.IntN(2) == 0 {
		s.quorum.changes = random
	}
}

func (s *simulation) setMinMembers(m *member, count int) {
	m.process.running()
	err := m.SetMinMembers(count)
	if err != nil && !m.ending.Load() {
		s.broken("%s sets MinMembers to %d: %v", m.name, count, err)
	}
	s.timeline.add(s, "%s has MinMembers %d", m.name, count)
}

// reintroduceQuorum turns the quorum off on each member, and then on again. Call it while nothing
// is wrong.
func (s *simulation) reintroduceQuorum() {
	random := s.quorum.changes
	if random == nil {
		return
	}
	for _, count := range []int{0, s.quorum.size} {
		for _, m := range s.healthy() {
			s.setMinMembers(m, count)
			time.Sleep(durationBelow(random, time.Second))
		}
	}
	time.Sleep(s.notice)
}

// raiseQuorum has some or all members need one more grant, for a while or until ctx ends.
func (s *simulation) raiseQuorum(ctx context.Context, random *rand.Rand) {
	raised := s.healthy()
	if random.IntN(2) == 0 {
		raised = slices.DeleteFunc(raised, func(*member) bool { return random.IntN(2) == 0 })
	}
	lasts := durationBelow(random, oneOf(random, 100*time.Millisecond, 20*time.Second))
	hosts := hostsOf(raised)
	end := s.begin(&trouble{what: "a larger quorum on " + list(hosts), members: hosts, raises: true})
	var changes []func()
	for _, m := range raised {
		changes = append(changes, func() {
			s.setMinMembers(m, s.quorum.size+1)
			sleep(ctx, lasts)
			s.setMinMembers(m, s.quorum.size)
		})
	}
	s.closing.Go(func() {
		defer end()
		together(random, changes...)
	})
}

// mostNeeded returns the highest MinMembers that a member has had within a time.
func (s *simulation) mostNeeded(m *member, from, until time.Duration) int {
	isRaised := s.any(from, until, func(t *trouble) bool { return t.raises && t.concerns(m.process.ip) })
	return s.quorum.size + oneIf(isRaised)
}
