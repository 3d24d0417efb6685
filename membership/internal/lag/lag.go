// Package lag measures how late a member's answers and timers are, so that it can wait longer.
//
// Without that, a slow cluster takes late answers for lost ones. It asks again, asks more members
// and suspects them, and all of that makes the answers later still. So there is one rule: each
// pause between requests, and each wait for an answer, is longer by a multiple of the lag.
//
// Only what arrives late counts. Silence does not, so a member that is dead or cut off is noticed
// as soon as ever.
package lag

import (
	"math"
	"sync"
	"time"
)

const (
	// maxLag limits the lag, and so the time in which a slow cluster notices a member that hangs.
	maxLag = 4 * time.Second

	// stretchMult times the lag is added to each wait. It allows for queues that are still growing.
	stretchMult = 4

	// Each answer leaves keptPerAnswer of the lag, unless it is later than that. A healthy member
	// gets five answers a second, so its lag ends within seconds. Without answers, the lag halves
	// in each halfLife.
	keptPerAnswer = 0.8
	halfLife      = 5 * time.Second

	// A lag shrinks without ever reaching zero, so one below noticeableLag counts as none. highLag
	// is the lag from which a failure says nothing about its cause.
	noticeableLag = 10 * time.Millisecond
	highLag       = 200 * time.Millisecond

	// recheckAfter is how often a wait that the lag has extended looks whether the lag has shrunk.
	recheckAfter = 250 * time.Millisecond
)

// Meter holds the lag of one member. Its methods may be called concurrently.
type Meter struct {
	tolerance time.Duration

	mu  sync.Mutex // guards the fields below
	lag time.Duration
	at  time.Time // when lag was set
}

// NewMeter returns a Meter without lag. Delays up to tolerance are usual, and do not count.
func NewMeter(tolerance time.Duration) *Meter { return &Meter{tolerance: tolerance} }

// Answered records that another member has answered after took.
func (m *Meter) Answered(took time.Duration) { m.record(took, keptPerAnswer) }

// Woke records that a timer has fired that was due at the given time. If it is late, this process
// was paused or had to wait for a processor.
func (m *Meter) Woke(due time.Time) { m.record(time.Since(due), 1) }

func (m *Meter) record(delay time.Duration, kept float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	rest := time.Duration(kept * float64(m.lagLocked()))
	m.lag, m.at = min(max(rest, delay-m.tolerance), maxLag), time.Now()
}

func (m *Meter) lagLocked() time.Duration {
	lag := float64(m.lag) * math.Exp2(-time.Since(m.at).Seconds()/halfLife.Seconds())
	return time.Duration(lag)
}

func (m *Meter) current() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lagLocked()
}

// IsNoticeable reports whether answers or timers have been late in the last seconds.
func (m *Meter) IsNoticeable() bool { return m.current() > noticeableLag }

// IsHigh reports whether this member or the others are so slow that attempts may fail just for
// that reason.
func (m *Meter) IsHigh() bool { return m.current() > highLag }

// Stretch returns how long to wait instead of d. It is d if there is no lag.
func (m *Meter) Stretch(d time.Duration) time.Duration { return d + stretchMult*m.current() }

// Until is time.Until for the end of a wait that the lag extends. If the result is positive, wait
// for that long and call Until again: the lag may have changed meanwhile.
func (m *Meter) Until(due time.Time) time.Duration {
	left := time.Until(due)
	return min(m.Stretch(left), max(left, recheckAfter))
}
