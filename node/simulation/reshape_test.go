package simulation_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// Groups close and resize at the worst moments.

// reshapeGroups has members resize, close and make groups until ctx ends.
func (s *simulation) reshapeGroups(ctx context.Context, random *rand.Rand) {
	for s.reshapes && !s.t.Failed() {
		if sleep(ctx, time.Duration(random.ExpFloat64()*float64(10*time.Second))); ctx.Err() != nil {
			return
		}
		healthy := s.healthy()
		if len(healthy) == 0 {
			continue
		}
		m, g := oneOf(random, healthy...), oneOf(random, s.groups...)
		switch n := random.IntN(6); {
		case n == 0 && g.origin:
			s.closeDuringLoads(fork(random), m, g)
		case n == 1:
			s.closeDuringPause(fork(random), m, g)
		default:
			s.resizeGroup(m, g, 1<<20+random.Int64N(3<<20))
		}
	}
}

// resizeGroup changes the size of a group on a member. All entries still fit.
func (s *simulation) resizeGroup(m *member, g *group, maxBytes int64) {
	made := m.groups[g.index].Load()
	if made == nil {
		return
	}
	s.timeline.add(s, "%s resizes %s to %d bytes", m.name, g.name, maxBytes)
	if err := made.Resize(maxBytes); err != nil && !errors.Is(err, node.ErrClosed) {
		s.broken("%s resizes a group: %v", m.name, err)
	}
}

// closeDuringLoads has a member close a group while it loads keys. Meanwhile, the keys are written
// through other members, and asked for at that one.
func (s *simulation) closeDuringLoads(random *rand.Rand, m *member, g *group) {
	s.purge(random, g)
	if g.mood.Load() == healthy {
		g.setMood(slow)
		defer g.setMood(healthy)
	}
	var calls sync.WaitGroup
	for _, k := range g.keys {
		own := fork(random)
		calls.Go(func() {
			s.get(own, m, k)
			s.write(own, k)
			s.get(own, m, k)
		})
	}
	time.Sleep(time.Duration(random.IntN(20_000)) * time.Microsecond)
	s.closeGroup(m, g, time.Duration(random.IntN(2000))*time.Millisecond)
	calls.Wait()
}

// closeDuringPause has a member miss writes in a pause. Before it is back, one or all of the others
// close the group, and make it again.
func (s *simulation) closeDuringPause(random *rand.Rand, m *member, g *group) {
	lasts := s.inTerms(4 * time.Second)
	s.pause(m, pause{lasts: lasts + 2*time.Second, deaf: random.IntN(3) > 0})
	var calls sync.WaitGroup
	for _, k := range g.keys {
		own := fork(random)
		calls.Go(func() {
			time.Sleep(lasts * 3 / 4)
			s.write(own, k)
		})
	}
	time.Sleep(lasts)
	others := slices.DeleteFunc(s.healthy(), func(other *member) bool { return other == m })
	random.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	for _, other := range others[:oneOf(random, min(1, len(others)), len(others))] {
		s.closeGroup(other, g, time.Duration(random.IntN(200))*time.Millisecond)
	}
	calls.Wait()
}
