package session

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// yields is how often a round lets other goroutines run before it writes. A reply wakes a caller,
// which then sends again, so one turn is too few. More than three gain nothing.
const yields = 3

// If goroutines that compute have all processors, each yield takes a time slice of Go's scheduler.
// After such a yield, the next hurriedRounds write without any.
const (
	timeSlice     = 10 * time.Millisecond
	hurriedRounds = 100
)

// Rounds merges the writes of the clients and servers of one process. While several calls are in
// flight, senders only queue their frames. A round then writes each connection once, after the
// goroutines that can run have had their turn. The zero value is ready to use.
//
// The two directions between a pair of members have a connection each. With 3 members, a single one
// saved a fifth of the segments, but only a twentieth of the time. Its reader could also not wait
// for room for a reply, because the other member's reader might be doing the same.
type Rounds struct {
	calls   atomic.Int64 // in flight, on the sessions of all clients
	hurried atomic.Int64 // if positive, how many more rounds do not yield

	mu  sync.Mutex   // guards due
	due []*coalescer // if there are any, a round has begun that has not taken them yet
}

// isBusy reports whether more frames are likely to follow the one that is queued now. The frames of
// a single caller are written at once.
func (r *Rounds) isBusy() bool { return r.calls.Load() > 1 }

// add has the next round flush a connection.
func (r *Rounds) add(c *coalescer) {
	r.mu.Lock()
	first := len(r.due) == 0
	r.due = append(r.due, c)
	r.mu.Unlock()
	if first {
		go r.run()
	}
}

// run is one round. It has a goroutine of its own, so that no frame depends on a sender that may
// block. It never blocks itself. The next round may begin while it writes.
func (r *Rounds) run() {
	r.awaitOthers(runtime.Gosched)
	var few [16]*coalescer
	r.mu.Lock()
	due := append(few[:0], r.due...)
	clear(r.due)
	r.due = r.due[:0]
	r.mu.Unlock()
	for _, c := range due {
		c.flush()
	}
}

// awaitOthers lets the goroutines that can run queue their frames.
func (r *Rounds) awaitOthers(yield func()) {
	if r.hurried.Add(-1) >= 0 {
		return
	}
	began := time.Now()
	for range yields {
		if yield(); time.Since(began) >= timeSlice {
			r.hurried.Store(hurriedRounds)
			return
		}
	}
}
