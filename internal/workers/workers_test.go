package workers_test

import (
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/workers"
)

func TestNoFunctionWaitsForAnotherOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := workers.Pool{MaxIdle: 4}
		var ended atomic.Int64
		for range 3 { // with idle workers too
			ended.Store(0)
			for i := range 1000 {
				p.Go(func() {
					defer ended.Add(1)
					if i%3 == 0 {
						time.Sleep(time.Second)
					}
					if i%100 == 0 {
						runtime.Goexit()
					}
				})
			}
			time.Sleep(time.Second)
			if synctest.Wait(); ended.Load() != 1000 {
				t.Errorf("%d of 1,000 functions have ended after the time of one", ended.Load())
			}
		}
		p.Close()
	})
}

func TestCloseWaitsForAllFunctionsAndRefusesMore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := workers.Pool{MaxIdle: 4}
		var ended atomic.Int64
		for range 100 {
			p.Go(func() { time.Sleep(time.Second); ended.Add(1) })
		}
		if p.Close(); ended.Load() != 100 || p.Go(func() {}) {
			t.Errorf("%d of 100 have ended, or one more was taken", ended.Load())
		}
	})
}
