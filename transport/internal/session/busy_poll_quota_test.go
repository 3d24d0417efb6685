package session_test

import (
	"math"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/p2pcache/p2pcache/transport/internal/session"
)

func TestAReaderPollsOnlyWithAQuotaAboveOneCore(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	synctest.Test(t, func(t *testing.T) {
		for cores, want := range map[float64]bool{0.25: false, 1: false, 1.5: true, math.Inf(1): true} {
			session.SetCPUQuota(t, cores)
			polled := session.NewPoll(new(atomic.Uint64), 0)(func() bool { return true })
			if polled != want {
				t.Errorf("polled with a quota of %v cores: %v, want %v", cores, polled, want)
			}
		}
	})
}
