package membership_test

import (
	"net/netip"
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
