package membership_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership"
)

func TestAMemberIsSettledOnceAllOthersKnowIt(t *testing.T) {
	t.Parallel()
	simulate(t, 0, func(s *simulation) {
		for i := range 4 {
			s.start(i, 0)
		}
		s.agree(5*time.Second, s.numbers()...)
		fresh := func(a netip.Addr) bool { return a == ipOf(0) || a == ipOf(4) }
		s.net.Cut(func(from, to netip.Addr) bool { return fresh(from) != fresh(to) })
		s.listen(4)
		var joining sync.WaitGroup
		joining.Go(func() { s.join(4, 0) })
		defer joining.Wait()
		time.Sleep(200 * time.Millisecond) // too short for a member to be taken for dead
		if got, others := s.members[4].Standing(), len(s.members[4].Snapshot().Members)-1; !got.Known || got.Settled || others != 4 {
			t.Errorf("its standing is %+v when one of %d others can know it", got, others)
		}
		s.net.Cut(nil)
		time.Sleep(3 * time.Second)
		if got := s.members[4].Standing(); !got.Settled {
			t.Errorf("its standing is %+v when all can know it", got)
		}
		s.agree(0, s.numbers()...)
	})
}

func TestWaitForJoinAcksIsBounded(t *testing.T) {
	t.Parallel()
	simulate(t, 0, func(s *simulation) {
		s.start(0)
		deaf, hears := make(chan struct{}), s.config(1, 1)
		hears.OnSnapshot = func(membership.Snapshot) { <-deaf }
		s.startAs(1, hears)
		defer close(deaf)
		s.join(1, 0)
		s.start(2, 0)
		if got := s.members[2].Standing(); !got.Known || got.Settled {
			t.Errorf("its standing is %+v when one of the others was told of nobody", got)
		}
		time.Sleep(28 * time.Second)
		s.members[2].Ask()
		time.Sleep(7 * time.Second)
		if got := s.members[2].Standing(); got.Settled {
			t.Errorf("its standing is %+v, and has been open anew for 7s", got)
		}
		time.Sleep(24 * time.Second)
		if got := s.members[2].Standing(); !got.Settled {
			t.Errorf("its standing is %+v after 31s", got)
		}
	})
}

// Package node relies on this: whatever a member sends to all, it reaches all that are settled.
// Either the sender knows them, or another member that knows them, and forwards it to those that
// joined recently.
func TestBroadcastReachesSettledMembers(t *testing.T) {
	t.Parallel()
	for seed := range uint64(2) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			simulate(t, 0, func(s *simulation) { restartAtRandom(s, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

// restartAtRandom lets five members leave or die, and restart at new addresses. Each joins through
// the next one.
func restartAtRandom(s *simulation, rnd *rand.Rand) {
	places := map[int]int{}
	for i := range 5 {
		s.start(i, 0)
		places[i] = i
	}
	s.agree(5*time.Second, s.numbers()...)
	w := watcher{s, map[[2]uint64]time.Time{}}
	for place := range 30 {
		w.watch(time.Duration(rnd.Int64N(int64(2 * time.Second))))
		i := rnd.IntN(5)
		if rnd.IntN(2) == 0 {
			s.leave(i)
		} else {
			s.kill(i)
		}
		if rnd.IntN(4) == 0 {
			w.watch(2 * time.Second)
		}
		s.listenAt(i, 5+place)
		s.join(i, places[(i+1)%5])
		places[i] = 5 + place
	}
	s.agree(10*time.Second, s.numbers()...)
}

// watcher watches which members know each other.
type watcher struct {
	s     *simulation
	since map[[2]uint64]time.Time // since when one member has known another, by their boot IDs
}

func (w watcher) watch(d time.Duration) {
	w.s.t.Helper()
	for began := time.Now(); time.Since(began) < d; time.Sleep(10 * time.Millisecond) {
		w.note()
		for i, c := range w.s.members {
			for j, from := range w.s.members {
				if i != j && c.Standing().Settled && !w.reaches(from, c) {
					w.s.t.Fatalf("%d is settled, and what %d says does not reach it", i, j)
				}
			}
		}
	}
}

func (w watcher) note() {
	for _, c := range w.s.members {
		for _, other := range w.s.members {
			pair := [2]uint64{c.Self().Boot, other.Self().Boot}
			switch _, was := w.since[pair]; {
			case !knows(c, other):
				delete(w.since, pair)
			case !was:
				w.since[pair] = time.Now()
			}
		}
	}
}

// reaches reports whether from knows to, or knows a member that has met to within the last seconds.
// That one forwards what it receives.
func (w watcher) reaches(from, to *membership.Cluster) bool {
	if knows(from, to) {
		return true
	}
	for _, via := range w.s.members {
		lately := time.Since(w.since[[2]uint64{via.Self().Boot, to.Self().Boot}]) < 5*time.Second
		if via != to && knows(from, via) && knows(via, to) && lately {
			return true
		}
	}
	return false
}

func knows(c, other *membership.Cluster) bool {
	return slices.Contains(c.Snapshot().Members, other.Self())
}
