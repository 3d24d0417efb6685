package bench

import (
	"errors"
	"flag"
	"iter"
	"runtime/debug"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

// turnTime is how long a system is measured without a break. In much shorter turns, it would spend
// most of the time on filling the processor's caches again.
const turnTime = 100 * time.Millisecond

// turns waits for each turn of a measurement: as many as fill -test.benchtime. So package testing
// runs the benchmark once, and b.N means nothing.
func turns() iter.Seq[int] {
	length, _ := time.ParseDuration(flag.Lookup("test.benchtime").Value.String()) // 0 for a count
	return func(yield func(int) bool) {
		for i := range max(1, int((length+turnTime-1)/turnTime)) {
			if awaitTurn(); !yield(i) {
				return
			}
		}
		awaitTurn() // the others have their last turns before this process prepares more
	}
}

// load is callers that make calls without a pause.
type load struct {
	callers []func() error
	calls   atomic.Int64  // made so far
	took    time.Duration // to make them
}

// newLoad calls caller once for each of the callers, for what that one calls.
func newLoad(callers int, caller func(n int) func() error) *load {
	l := &load{}
	for n := range callers {
		l.callers = append(l.callers, caller(n))
	}
	return l
}

// during makes calls until wait has returned. Each caller makes at least one.
func (l *load) during(b *testing.B, wait func()) {
	var over struct {
		_ [64]byte // no caller may write to the cache line
		atomic.Bool
		_ [64]byte
	}
	defer over.Store(true)
	var running errgroup.Group
	began := time.Now()
	for _, call := range l.callers {
		running.Go(func() error {
			for calls := int64(1); ; calls++ {
				if err := call(); err != nil || over.Load() {
					l.calls.Add(calls)
					return err
				}
			}
		})
	}
	wait()
	over.Store(true)
	if err := running.Wait(); err != nil { // a system that fails fast would look fast
		b.Fatal(err)
	}
	l.took += time.Since(began)
}

// run makes calls for one turn. If the garbage collector is marking at its end, the turn lasts until
// that is done. Otherwise the next system would pay for it.
func (l *load) run(b *testing.B) {
	l.during(b, func() {
		time.Sleep(turnTime)
		debug.SetGCPercent(debug.SetGCPercent(-1)) // switching it off waits for the marking
	})
}

// warmUp runs a turn that does not count.
func (l *load) warmUp(b *testing.B) {
	l.run(b)
	l.calls.Store(0)
	l.took = 0
}

// report reports a total for each call.
func (l *load) report(b *testing.B, total float64, unit string) {
	b.ReportMetric(total/float64(l.calls.Load()), unit)
}

func TestASystemThatFailsIsNotMeasured(t *testing.T) {
	result := testing.Benchmark(func(b *testing.B) {
		newLoad(2, func(int) func() error { return func() error { return errors.New("broken") } }).run(b)
	})
	if result.N != 0 {
		t.Errorf("measured %v", result)
	}
}
