package membership_test

import (
	"net/netip"
	"testing"
	"time"
)

// Suspected depends on the text of memberlist's log lines, which a new version may change.
func TestAMemberHearsThatItWasSuspected(t *testing.T) {
	t.Parallel()
	simulate(t, 0, func(s *simulation) {
		for i := range 3 {
			s.start(i, 0)
		}
		s.agree(5*time.Second, s.numbers()...)
		time.Sleep(5 * time.Second)
		if at := s.members[2].Suspected(); !at.IsZero() {
			t.Fatalf("a member that always answered was suspected at %v", at)
		}
		cut := time.Now()
		s.net.Cut(func(from, to netip.Addr) bool { return from == ipOf(2) })
		time.Sleep(3 * time.Second)
		if at := s.members[2].Suspected(); at.Before(cut) {
			t.Errorf("a member that has been silent since %v was last suspected at %v", cut, at)
		}
	})
}
