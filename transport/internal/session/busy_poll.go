package session

import (
	"runtime"
	"sync/atomic"
	"time"
)

const (
	// pollFor is how long a reader polls its socket before it waits. If client and server run on
	// one machine, most of what few callers wait for comes within this time. To wait takes as much
	// processor time as to poll, and then the reader must be woken. Without polling, the Get of a
	// single caller takes two thirds longer.
	// Polling for longer, with sched_yield, or while several callers wait gains next to nothing.
	pollFor = 50 * time.Microsecond

	// pollPerKey is how much longer a caller polls for each key of its GetMany, which the server
	// must look up first. If the server also polled longer, that would only cost processor time.
	pollPerKey = time.Microsecond

	// maxPollFor limits polling for many keys. After a longer wait, the wake-up hardly counts.
	maxPollFor = 150 * time.Microsecond

	// maxPollPause limits how many waits in a row go by without polling after nothing has come.
	maxPollPause = 255
)

// busyPoll decides whether a reader polls its socket. From another machine, hardly anything comes
// within pollFor. The reader notices that, and then polls in one of maxPollPause waits. Only the
// goroutine that reads may use it.
type busyPoll struct {
	able  bool // the process may use more than one core: the sender may need the only one
	on    bool // the reader wants to poll
	keys  int  // in the GetMany whose reply the reader waits for, or 0
	skip  int  // how many waits go by without polling from now on
	pause int  // what skip was set to last

	received *atomic.Uint64 // counts the reads that brought something, by all sessions of a server
}

func newBusyPoll(on bool, received *atomic.Uint64) *busyPoll {
	able := runtime.GOMAXPROCS(0) > 1 && cpuQuota() > 1
	return &busyPoll{able: able, on: on, received: received}
}

// attempt reads what has arrived, or arrives while the reader polls. It reports whether there was
// anything.
func (p *busyPoll) attempt(read func() bool) bool {
	if !read() && !p.until(read) {
		return false
	}
	p.received.Add(1)
	return true
}

// until calls read until that returns true, and reports whether it did. It gives up after a while,
// and for longer if another session receives something: that one needs the processor more.
func (p *busyPoll) until(read func() bool) bool {
	switch {
	case !p.able, !p.on:
		return false
	case p.skip > 0:
		p.skip--
		return false
	}
	limit := min(pollFor+time.Duration(p.keys)*pollPerKey, maxPollFor)
	before, began := p.received.Load(), time.Now()
	for time.Since(began) < limit {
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
