package order

import (
	"sync"
	"sync/atomic"
	"time"
)

// A request may be on its way for longer than its writer waits. If the owner applied it then, it
// would replace writes that began after it had failed. So each request says when it expires.
//
// That time is a reading of the owner's own clock. Each reply has a reading, and the writer adds
// the time that has passed on its side since it got that reply. The sum is a lower bound on the
// owner's clock, so only the rates of the clocks must agree. If a request expires too early, it is
// refused, and the writer retries.

// clock counts nanoseconds while the process runs.
type clock struct {
	started time.Time
	first   uint64 // random, so that a reading of another process is far off
}

func (c *clock) at(t time.Time) uint64 { return c.first + uint64(t.Sub(c.started)) }

func (c *clock) now() uint64 { return c.first + uint64(time.Since(c.started)) }

// maxValidity is the longest time for which a request is valid.
const maxValidity = time.Hour

// timeOf returns the time of a reading. ok is false if the reading is not of this clock.
func (c *clock) timeOf(reading uint64, now time.Time) (t time.Time, ok bool) {
	return c.started.Add(time.Duration(reading - c.first)), reading >= c.first && reading <= c.at(now)+uint64(maxValidity)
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

// knownOwners is what a member has learned from the replies of others. The zero value knows
// nothing. Its methods may be called concurrently.
type knownOwners struct {
	byName sync.Map     // of *knownOwner
	added  atomic.Int64 // counts the insertions into byName
}

type ownerState struct {
	offset   uint64    // lower bound on its clock minus this member's; 0: unknown
	oldUntil time.Time // it counts as a member of an earlier release until then
}

// knownOwner is the ownerState of one process. Each reply renews its offset.
type knownOwner struct {
	boot     uint64
	offset   atomic.Uint64
	oldUntil time.Time
}

// maxOwners bounds the members that are remembered. A member that is forgotten costs one request.
const maxOwners = 1 << 14

func (o *knownOwners) find(m Member) *knownOwner {
	if found, ok := o.byName.Load(m.Name); ok && found.(*knownOwner).boot == m.Boot {
		return found.(*knownOwner)
	}
	return nil
}

func (o *knownOwners) get(m Member) ownerState {
	if known := o.find(m); known != nil {
		return ownerState{known.offset.Load(), known.oldUntil}
	}
	return ownerState{}
}

func (o *knownOwners) put(m Member, state ownerState) {
	if known := o.find(m); known != nil && known.oldUntil.Equal(state.oldUntil) {
		known.offset.Store(state.offset)
		return
	}
	if o.added.Add(1)%maxOwners == 0 {
		o.byName.Clear()
	}
	known := &knownOwner{boot: m.Boot, oldUntil: state.oldUntil}
	known.offset.Store(state.offset)
	o.byName.Store(m.Name, known)
}
