package session

import (
	"runtime"
	"sync/atomic"
	"time"
)

const (
	// pollFor is how long a reader polls its socket before it waits. If client and server run on
	// one machine, most of what few callers wait for comes within this time. To wait takes as much
	// processor time as to poll, and another 5 to 10 µs until the reader runs again.
	// Polling for longer, with sched_yield, or while several callers wait gains next to nothing.
	// With 200 µs, a lone GetMany takes a tenth less time, but half as much processor time again.
	pollFor = 50 * time.Microsecond

	// maxPollPause limits how many waits in a row go by without polling after nothing has come.
	maxPollPause = 255
)

// busyPoll decides whether a reader polls its socket. From another machine, hardly anything comes
// within pollFor. The reader notices that, and then polls in one of maxPollPause waits. Only the
// goroutine that reads may use it.
type busyPoll struct {
	able  bool // there is more than one processor: the sender may need the only one
	on    bool // the reader wants to poll
	skip  int  // how many waits go by without polling from now on
	pause int  // what skip was set to last

	received *atomic.Uint64 // counts the reads that brought something, by all sessions of a server
}

func newBusyPoll(on bool, received *atomic.Uint64) *busyPoll {
	return &busyPoll{able: runtime.GOMAXPROCS(0) > 1, on: on, received: received}
}

// until calls read until that returns true, and reports whether it did. It gives up after pollFor,
// and for longer if another session receives something: that one needs the processor more.
func (p *busyPoll) until(read func() bool) bool {
	switch {
	case !p.able, !p.on:
		return false
	case p.skip > 0:
		p.skip--
		return false
	}
	before, began := p.received.Load(), time.Now()
	for time.Since(began) < pollFor {
		if read() {
			p.pause /= 2
			return true
		}
		if p.received.Load() != before {
			p.pause = maxPollPause
			break
		}
	}
	p.pause = min(2*p.pause+1, maxPollPause)
	p.skip = p.pause
	return false
}
