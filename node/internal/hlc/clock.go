// Package hlc issues versions that order events on different machines: a hybrid logical clock
// (Kulkarni et al., 2014).
//
// A version is the time in nanoseconds since 1970 at which it was issued, or a bit more than the
// highest version that the clock has issued or observed. So an event that happens after another one
// has a higher version, however wrong the machines' clocks are, if a message passed between the
// two.
package hlc

import (
	"sync/atomic"
	"time"
)

const (
	// maxAhead is how far ahead of this machine's clock an observed version may be. A version that
	// is years ahead would keep all clocks of the cluster ahead.
	maxAhead = 24 * time.Hour

	// noticedAhead is how far ahead a version must be to change the clock's pace. Machines' clocks
	// always differ by a bit.
	noticedAhead = 50 * time.Millisecond

	// lateAfter is how long a write may be on its way without being late.
	lateAfter = 10 * time.Millisecond

	// writeBit is set in the versions of writes, and not in those of loads.
	writeBit = 1
)

// Clock issues versions. The zero value is ready to use. Its methods may be called concurrently.
type Clock struct {
	// Error is how far this machine's clock is ahead. Only simulations set it, before any other
	// use.
	Error time.Duration

	last  atomic.Uint64           // no version that was issued or observed is higher
	ahead atomic.Pointer[reading] // the last version that was observed far ahead of the time; or nil
}

// reading is an observed version, and when it was observed.
type reading struct {
	version uint64
	at      time.Time
}

// Now issues a version for something that was loaded.
func (c *Clock) Now() uint64 { return c.NowAt(time.Now()) }

// NowAt is Now for a caller that has just read the time.
func (c *Clock) NowAt(now time.Time) uint64 { return c.issue(now, 0) }

// NowWrite issues a version for a write.
func (c *Clock) NowWrite() uint64 { return c.issue(time.Now(), writeBit) }

// IsWrite reports whether a version was issued for a write.
func IsWrite(version uint64) bool { return version&writeBit != 0 }

// NextWrite returns the lowest version of a write that is above a version.
func NextWrite(version uint64) uint64 { return (version + 1) | writeBit }

// PreviousWrite returns the highest version of a write that is below the version of a load.
func PreviousWrite(version uint64) uint64 { return version - 1 }

func (c *Clock) issue(now time.Time, bit uint64) uint64 {
	for {
		last := c.last.Load()
		v := max(last+1, c.read(now))&^writeBit | bit
		if v <= last {
			v += 2
		}
		if c.last.CompareAndSwap(last, v) {
			return v
		}
	}
}

// read is what the clock shows at a time. After a version that was far ahead, it advances at half
// the time's pace until the time has caught up. So the difference of two versions still tells how
// much later one was issued, to a factor of two.
func (c *Clock) read(now time.Time) uint64 {
	shows := uint64(now.Add(c.Error).UnixNano())
	if r := c.ahead.Load(); r != nil {
		shows = max(shows, r.version+uint64(max(0, now.Sub(r.at)/2)))
	}
	return shows
}

// Since returns how long ago a version was issued.
func (c *Clock) Since(version uint64) time.Duration {
	return time.Duration(max(0, int64(c.read(time.Now())-version)))
}

// IsLate reports whether a write was sent a while ago. Its sender tells the version of that moment;
// 0 means that it does not tell.
func (c *Clock) IsLate(sent uint64) bool { return sent > 0 && c.Since(sent) > lateAfter }

// Observe notes another machine's version: all versions that are issued later are higher. It
// returns false, and notes nothing, if the version is more than a day ahead.
func (c *Clock) Observe(v uint64) bool {
	if v <= c.last.Load() {
		return true // this is the usual case, and to read the time takes longer
	}
	now := time.Now()
	if v > uint64(now.Add(c.Error+maxAhead).UnixNano()) {
		return false
	}
	if v > c.read(now)+uint64(noticedAhead) {
		c.ahead.Store(&reading{v, now})
	}
	for last := c.last.Load(); v > last; last = c.last.Load() {
		if c.last.CompareAndSwap(last, v) {
			break
		}
	}
	return true
}
