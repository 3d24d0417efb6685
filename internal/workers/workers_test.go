package workers_test

import (
	"runtime"
	"sync"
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

// useStack needs about a KiB of stack for each level.
//
//go:noinline
func useStack(levels int) byte {
	var frame [1 << 10]byte
	frame[levels] = 1
	if levels > 0 {
		frame[0] = useStack(levels - 1)
	}
	return frame[levels/2]
}

// BenchmarkBurst compares a Pool with the go statement. An operation is a burst of 64 functions
// that each need 8 KiB of stack. With -cpu=1, the time is CPU time.
func BenchmarkBurst(b *testing.B) {
	const burst = 64
	pool := workers.Pool{MaxIdle: burst}
	defer pool.Close()
	for name, start := range map[string]func(func()){
		"pool": func(f func()) { pool.Go(f) },
		"go":   func(f func()) { go f() },
	} {
		b.Run(name, func(b *testing.B) {
			var running sync.WaitGroup
			work := func() {
				defer running.Done()
				useStack(8)
			}
			for b.Loop() {
				running.Add(burst)
				for range burst {
					start(work)
				}
				running.Wait()
			}
		})
	}
}
