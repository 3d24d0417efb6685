package task_test

import (
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/task"
)

func TestCloseWaitsForWhatRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s task.Scope
		var ended atomic.Int32
		for range 10 {
			if !s.Go(func() { time.Sleep(time.Second); ended.Add(1) }) {
				t.Fatal("an open group refuses a goroutine")
			}
		}
		if running := s.Close(time.Minute); running != 0 || ended.Load() != 10 {
			t.Errorf("%d still run, and %d have ended", running, ended.Load())
		}
		if s.Go(func() { t.Error("a closed group runs something") }) {
			t.Error("a closed group takes a goroutine")
		}
	})
}

func TestCloseGivesUpInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s task.Scope
		stop := make(chan struct{})
		defer close(stop)
		s.Go(func() { <-stop })
		began := time.Now()
		if running := s.Close(time.Second); running != 1 || time.Since(began) != time.Second {
			t.Errorf("%d still run after %v", running, time.Since(began))
		}
	})
}

func TestEachCallsAllWithinItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, n := range []int{0, 1, 2, 100} {
			called := make([]atomic.Bool, n)
			var running, most atomic.Int32
			task.EachUpTo(7, n, func(i int) {
				running.Add(1)
				time.Sleep(time.Second)
				most.CompareAndSwap(0, running.Load())
				time.Sleep(time.Second)
				running.Add(-1)
				if called[i].Swap(true) {
					t.Errorf("%d of %d is called twice", i, n)
				}
			})
			for i := range called {
				if !called[i].Load() {
					t.Errorf("%d of %d is not called", i, n)
				}
			}
			if int(most.Load()) != min(n, 7) {
				t.Errorf("of %d, %d run at a time", n, most.Load())
			}
		}
	})
}

func TestAParentWaitsForAndRefusesTheGoroutinesOfItsChild(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var parent task.Scope
		child := task.Scope{Parent: &parent}
		child.Go(func() { time.Sleep(time.Minute) })
		if running := parent.Close(time.Second); running != 1 {
			t.Errorf("the parent counts %d goroutines", running)
		}
		if child.Go(func() {}) {
			t.Error("the child of a closed group takes a goroutine")
		}
		if running := child.Close(time.Hour); running != 0 {
			t.Errorf("%d still run", running)
		}
	})
}

func TestIdleWorkersEndWithTheirScope(t *testing.T) {
	synctest.Test(t, func(*testing.T) { // it fails if a goroutine stays
		var parent task.Scope
		parent.Workers.MaxIdle = 2
		child := task.Scope{Parent: &parent}
		child.Go(runtime.Goexit)
		for range 5 {
			child.Go(func() { time.Sleep(time.Second) })
		}
		child.Close(time.Minute)
		parent.Close(0)
	})
}
