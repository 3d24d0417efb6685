package task

import (
	"sync/atomic"
	"time"
)

// Moment says when something last happened. Its methods may be called concurrently.
type Moment struct{ at atomic.Pointer[time.Time] }

// Note notes that it happens now.
func (m *Moment) Note() { m.at.Store(new(time.Now())) }

// Time returns when Note was last called, or zero.
func (m *Moment) Time() time.Time {
	if at := m.at.Load(); at != nil {
		return *at
	}
	return time.Time{}
}

// IsWithin reports whether Note was called less than d ago.
func (m *Moment) IsWithin(d time.Duration) bool { return time.Since(m.Time()) < d }

// Event happens at most once. Unlike a channel that is closed, it allocates nothing unless somebody
// waits for it. The zero value has not happened. Its methods may be called concurrently.
type Event struct{ c atomic.Pointer[chan struct{}] }

// closed is the channel of all Events that have happened.
var closed = make(chan struct{})

func init() { close(closed) }

// Set makes the event happen, unless it has already.
func (e *Event) Set() {
	if c := e.c.Swap(&closed); c != nil && c != &closed {
		close(*c)
	}
}

// IsSet reports whether the event has happened.
func (e *Event) IsSet() bool { return e.c.Load() == &closed }

// Done returns a channel that is closed when the event happens.
func (e *Event) Done() <-chan struct{} {
	if e.c.Load() == nil {
		e.c.CompareAndSwap(nil, new(make(chan struct{})))
	}
	return *e.c.Load()
}
