package setting_test

import (
	"math"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/setting"
)

func TestAWholeNumberMayHaveAnExponent(t *testing.T) {
	for text, want := range map[string]int{"1e+06": 1e6, "2.147483647e+09": math.MaxInt32, "1.5E1": 15} {
		if got, err := setting.ParseCount(math.MaxInt32)(text); err != nil || got != want {
			t.Errorf("%q: %d, error %v; want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"1.55e1", "1e-1", "-1e3", "1e10", "1e999", "e3", "1e3e3"} {
		if got, err := setting.ParseCount(math.MaxInt32)(text); err == nil {
			t.Errorf("%q: %d, want an error", text, got)
		}
	}
	if got, err := setting.ParseMinMembers("3e+00"); err != nil || got != 3 {
		t.Errorf("min-members: %d, error %v", got, err)
	}
	if got, err := setting.ParseGossipProfile("lan,probe-interval=2e+06us"); err != nil || got.ProbeInterval != 2*time.Second {
		t.Errorf("gossip-profile: %+v, error %v", got, err)
	}
}
