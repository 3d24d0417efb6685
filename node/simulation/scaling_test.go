package simulation_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// This file has the changes of an autoscaler or a deploy, in which several members come or go at
// once.

// together calls each change on a goroutine of its own, and waits for all. They begin within a time
// that it draws, so that one change meets each stage of another.
func together(random *rand.Rand, changes ...func()) {
	spread := oneOf(random, time.Millisecond, 30*time.Millisecond, 500*time.Millisecond)
	var all sync.WaitGroup
	for _, change := range changes {
		after := time.Duration(random.Int64N(int64(spread)))
		all.Go(func() {
			time.Sleep(after)
			change()
		})
	}
	all.Wait()
}

// joins returns the starts of up to count members on new machines, as far as there is room.
func (s *simulation) joins(random *rand.Rand, count int) (changes []func()) {
	const firstMachine, machines = 200, 50 // beyond those of disturb and startShared
	for range min(count, machines-s.scaled) {
		i := firstMachine + s.scaled
		s.scaled++
		how := launch{name: fmt.Sprintf("n%d", i), ip: ipOf(i), clockError: s.clockError(random), without: s.leftOut(random)}
		how.inWave = true
		changes = append(changes, func() { s.start(how) })
	}
	return changes
}

// leaves returns the orderly leaves of up to count members. Two members stay, and one that has each
// shared group.
func (s *simulation) leaves(random *rand.Rand, count int) (changes []func()) {
	members := s.healthy()
	count = min(count, len(members)-2)
	for _, g := range s.shared {
		if having := s.having(g); len(having) > 0 {
			members = slices.DeleteFunc(members, func(m *member) bool { return m == having[0] })
		}
	}
	random.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	for _, m := range members[:max(min(count, len(members)), 0)] {
		changes = append(changes, func() { s.leave(m) })
	}
	return changes
}

// scale has many members join, or many leave, or some join while others leave. No member fails.
func (s *simulation) scale(random *rand.Rand, most int) {
	count := 2 + random.IntN(most-1)
	switch isLarge := len(s.running()) > mostMembers/2; {
	case random.IntN(3) == 0:
		together(random, append(s.leaves(random, count/2), s.joins(random, count/2)...)...)
	case isLarge:
		together(random, s.leaves(random, 2*count)...)
	default:
		together(random, s.joins(random, count)...)
	}
}

// crashLoop has two members join, and crash within seconds.
func (s *simulation) crashLoop(random *rand.Rand) {
	before := s.running()
	together(random, s.joins(random, 2)...)
	time.Sleep(time.Duration(random.IntN(5000)) * time.Millisecond)
	var crashes []func()
	for _, m := range s.running() {
		if !slices.Contains(before, m) {
			crashes = append(crashes, func() { s.kill(m) })
		}
	}
	together(random, crashes...)
}
