package pb

import "time"

// Millis returns a duration for a message. A negative one becomes 0.
func Millis(d time.Duration) uint64 { return uint64(max(d.Milliseconds(), 0)) }

// Duration is the inverse of Millis. It bounds what another member has sent.
func Duration(ms uint64) time.Duration { return time.Duration(min(ms, 1<<40)) * time.Millisecond }

// Age returns the milliseconds since a time. The monotonic clock stops while a machine sleeps, so
// the wall clock counts if it has advanced further.
func Age(since, now time.Time) uint64 { return Millis(max(now.Sub(since), now.Round(0).Sub(since))) }

// MeasuredAt returns the time from which the ages in a message count back. If both clocks of the
// sender were suspended, its ages are too low, and its wall clock is behind by as much. A clock
// that is merely slow makes the ages too high, which is safe.
func (m *Message) MeasuredAt(now time.Time) time.Time {
	if m.ClockMs == 0 { // the sender does not report its wall clock
		return now
	}
	return now.Add(-Duration(uint64(max(now.UnixMilli()-m.ClockMs, 0))))
}
