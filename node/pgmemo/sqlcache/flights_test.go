package sqlcache

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestSlowOrHungLoadIsRetriedByFewCallers(t *testing.T) {
	for _, test := range []struct {
		first, others time.Duration // the times of the loads
		loads         int32
	}{
		{first: 50 * time.Millisecond, others: 50 * time.Millisecond, loads: 1},
		{first: 90 * time.Second, others: 90 * time.Second, loads: 10},
		{first: time.Hour, others: time.Millisecond, loads: 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			var f flights
			var loads atomic.Int32
			var isCached atomic.Bool
			var callers sync.WaitGroup
			for range 100 {
				callers.Go(func() {
					land, hasWaited := f.join(t.Context(), "key", 100*time.Millisecond)
					defer land()
					if isCached.Load() {
						return
					}
					loads.Add(1)
					if hasWaited {
						time.Sleep(test.others)
					} else {
						time.Sleep(test.first)
					}
					isCached.Store(true)
				})
			}
			callers.Wait()
			if got := loads.Load(); got != test.loads {
				t.Errorf("%+v: got %d loads", test, got)
			}
		})
	}
}
