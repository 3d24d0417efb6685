package order

import (
	"sync"
	"time"
)

// A request may be on its way for longer than its writer waits. If the owner applied it then, it
// would replace writes that began after it had failed. So each request says when it expires.
//
// That time is a reading of the owner's own clock. Each reply has a reading, and the writer adds
// the time that has passed on its side since it got that reply. The owner's clock is at least that
// far by then. So only the rates of the clocks must agree. If a request expires too early, it is
// refused, and the writer asks again.

// clock counts nanoseconds while the process runs.
type clock struct {
	started time.Time
	first   uint64 // random, so that a reading of another process is far off
}

func (c *clock) at(t time.Time) uint64 { return c.first + uint64(t.Sub(c.started)) }

func (c *clock) now() uint64 { return c.at(time.Now()) }

// maxValidity is the longest time for which a request is valid.
const maxValidity = time.Hour

// left returns the time until a reading, which is negative if that has passed. ok is false if the
// reading is not of this clock.
func (c *clock) left(until uint64) (left time.Duration, ok bool) {
	now := c.now()
	return time.Duration(until - now), until >= c.first && until <= now+uint64(maxValidity)
}

// Clock returns a reading of this member's clock, for NoteClock at another member.
func (n *Node) Clock() uint64 { return n.clock.now() }

// NoteClock notes a reading of a member's clock that has just arrived, unless it is 0. The first
// write to that member then need not ask for one.
func (n *Node) NoteClock(m Member, reading uint64) {
	if reading != 0 {
		n.owners.put(m, ownerState{offset: reading - n.clock.now()})
	}
}

// owners is what a member has learned from the replies of others. The zero value knows nothing. Its
// methods may be called concurrently.
type owners struct {
	mu     sync.Mutex // guards byName
	byName map[string]ownerState
}

type ownerState struct {
	boot     uint64
	offset   uint64    // its clock less this member's, at least; 0: not known
	oldUntil time.Time // it counts as a member of an earlier release until then
}

// maxOwners bounds the members that are remembered. A member that is forgotten costs one request.
const maxOwners = 1 << 14

func (o *owners) get(m Member) ownerState {
	o.mu.Lock()
	defer o.mu.Unlock()
	if known := o.byName[m.Name]; known.boot == m.Boot {
		return known
	}
	return ownerState{}
}

func (o *owners) put(m Member, known ownerState) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byName == nil || len(o.byName) == maxOwners {
		o.byName = make(map[string]ownerState)
	}
	known.boot = m.Boot
	o.byName[m.Name] = known
}
