package membership_test

import (
	"net/netip"
	"testing"
	"time"
)

func TestProbeSaysWhetherAProcessAnswers(t *testing.T) {
	t.Parallel()
	simulate(t, 0, func(s *simulation) {
		for i := range 2 {
			s.start(i, 0)
		}
		s.agree(5*time.Second, s.numbers()...)
		ctx, c, other := s.t.Context(), s.members[0], s.members[1].Self()
		if !c.Probe(ctx, other.Name, other.Boot) {
			t.Error("a running member has not answered")
		}
		if c.Probe(ctx, other.Name, other.Boot-1) || c.Probe(ctx, "stranger", other.Boot) {
			t.Error("an earlier process or a stranger has answered")
		}
		s.net.Cut(func(from, _ netip.Addr) bool { return from == ipOf(1) })
		if c.Probe(ctx, other.Name, other.Boot) {
			t.Error("a member that is cut off has answered")
		}
	})
}
