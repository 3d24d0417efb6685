// Package uptime is the clock of TTLs. Like Go's monotonic clock, it ignores changes of the system
// time. Unlike that clock on Linux and macOS, it advances while the machine is suspended.
package uptime

import (
	"math"
	"sync/atomic"
	"time"
)

// CheckEvery is how often a Clock in use asks the kernel for suspends, which takes system calls. A
// suspend cannot hide between two checks: the monotonic clock runs for longer than this while the
// kernel stops and starts the devices, and no process runs meanwhile.
const CheckEvery = time.Millisecond

// Clock measures the time since its Init. Its other methods may be called concurrently, and take no
// lock.
type Clock struct {
	started time.Time
	before  time.Duration // the machine was suspended for at most this long before Init

	suspended atomic.Int64 // for how long since Init

	// These are monotonic times since Init.
	resumed atomic.Int64 // when suspended last grew
	due     atomic.Int64 // of the next check
}

// Init starts the clock.
func (c *Clock) Init() {
	c.started = time.Now()
	c.before = suspendedAtMost() + time.Duration(simulated.Load())
}

// Instant is a reading of the monotonic clock that several checks share, because each read takes as
// long as a cache hit. The zero value reads the clock at its first use.
type Instant struct {
	base    time.Time
	elapsed time.Duration // since base
	isRead  bool
}

// Since is time.Since, as of the instant.
func (i *Instant) Since(t time.Time) time.Duration {
	if i.isRead {
		return i.elapsed + i.base.Sub(t)
	}
	*i = Instant{base: t, elapsed: time.Since(t), isRead: true}
	return i.elapsed
}

// Started returns when Init was called.
func (c *Clock) Started() time.Time { return c.started }

// Now returns the time since Init.
func (c *Clock) Now() time.Duration { return c.After(time.Since(c.started)) }

// After is Now for a caller that has just read the monotonic time since Started.
func (c *Clock) After(running time.Duration) time.Duration {
	if int64(running) >= c.due.Load() {
		c.check()
	}
	return running + time.Duration(c.suspended.Load())
}

// At returns the reading that is as far from Now as t is from time.Now, but at most 146 years.
func (c *Clock) At(t time.Time) time.Duration {
	now := time.Now()
	return c.After(now.Sub(c.started)) + min(t.Sub(now), math.MaxInt64/2)
}

// TimeOf is the inverse of At.
func (c *Clock) TimeOf(reading time.Duration) time.Time {
	now := time.Now()
	return now.Add(reading - c.After(now.Sub(c.started)))
}

// ReadAt returns a time that is no earlier than the one at which Now returned a reading. It differs
// from TimeOf only if the machine has been suspended since.
func (c *Clock) ReadAt(reading time.Duration) time.Time {
	running := reading - time.Duration(c.suspended.Load())
	return c.started.Add(max(running, time.Duration(c.resumed.Load())))
}

// check stores resumed, suspended and due in that order, and readers load them in the reverse one.
func (c *Clock) check() {
	due := time.Since(c.started) + CheckEvery // first, in case of a suspend during the check
	suspended := int64(suspendedAtLeast()-c.before) + simulated.Load()
	if suspended > c.suspended.Load() {
		raise(&c.resumed, int64(time.Since(c.started)))
		raise(&c.suspended, suspended)
	}
	c.due.Store(int64(due))
}

func raise(highest *atomic.Int64, to int64) {
	for old := highest.Load(); to > old; old = highest.Load() {
		if highest.CompareAndSwap(old, to) {
			return
		}
	}
}

// The kernel's two clocks cannot be read at once. The order of the reads decides the sign of the
// error, so that a delay between them never passes for a suspend.

func suspendedAtLeast() time.Duration {
	all := withSuspends()
	return all - withoutSuspends()
}

func suspendedAtMost() time.Duration {
	running := withoutSuspends()
	return withSuspends() - running
}

// simulated is the sum of the calls of SimulateSuspend.
var simulated atomic.Int64

// SimulateSuspend makes all clocks of the process count a suspend of slightly less than d. Like a
// real one, it takes some monotonic time. It is for tests that do not run in parallel with others.
func SimulateSuspend(d time.Duration) {
	simulated.Add(int64(d))
	time.Sleep(CheckEvery)
}
