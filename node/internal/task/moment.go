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

// IsClosed reports whether c is closed, without blocking. Nothing may be sent on c. It is false for
// a nil channel.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
