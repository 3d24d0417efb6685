package tenure

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"
)

// cohort counts the running writes that began between two questions. A question begins a new
// cohort, so that it waits only for earlier writes.
type cohort struct {
	number uint64
	writes atomic.Int64
}

// cohorts has the writes that a member has begun and not ended. Its methods need Node.mu.
type cohorts struct {
	current atomic.Pointer[cohort]
	earlier []*cohort // includes all that still have writes
}

// next begins a cohort, and returns its number.
func (r *cohorts) next() uint64 {
	last := r.current.Load()
	r.current.Store(&cohort{number: last.number + 1}) // before the count is read: see TryBegin
	r.earlier = slices.DeleteFunc(append(r.earlier, last), func(e *cohort) bool { return e.writes.Load() == 0 })
	return last.number + 1
}

// hasBefore reports whether a write from before the cohort with a number is running.
func (r *cohorts) hasBefore(number uint64) bool {
	has := func(e *cohort) bool { return e.number < number && e.writes.Load() > 0 }
	return has(r.current.Load()) || slices.ContainsFunc(r.earlier, has)
}

// Running is a write that has begun. No other member is confirmed for its keys until it ends.
type Running struct {
	node   *Node
	cohort *cohort
	group  *Group // nil if Resign does not wait for it
}

func (n *Node) count(g *Group) Running {
	r := Running{n, n.state.running.current.Load(), g}
	r.cohort.writes.Add(1)
	if g != nil {
		g.running.Add(1)
	}
	return r
}

func (r Running) isOfCurrentCohort() bool { return r.node.state.running.current.Load() == r.cohort }

// End ends the write. Call it once. For the zero value, it does nothing.
func (r Running) End() {
	if r.node == nil {
		return
	}
	awaited := r.cohort.writes.Add(-1) == 0 && !r.isOfCurrentCohort()
	if g := r.group; g != nil && g.running.Add(-1) == 0 && g.resigned.Load() || awaited {
		r.node.mu.Lock()
		defer r.node.mu.Unlock()
		r.node.broadcastLocked()
	}
}

// Errors of Begin.
var (
	ErrChanged     = errors.New("the ring has changed")
	ErrUnconfirmed = errors.New("not all members have confirmed that the key is not theirs")
)

// TryBegin is Begin without a wait, a lock or an allocation. It returns false unless the member may
// order the writes of all its keys, and also for the moment in which the state handles an event.
//
// A write counts itself, and then checks that it may run. An event, a new cohort and Resign first
// make that check fail, and then read the count. So one side always sees the other.
func (g *Group) TryBegin(serial uint64) (Running, bool) {
	n := g.node
	n.CheckPause(time.Now())
	if serial == 0 || !g.opened.Load() {
		return Running{}, false
	}
	r := n.count(g)
	if n.admits.Load() == serial && !g.resigned.Load() && r.isOfCurrentCohort() {
		return r, true
	}
	r.End()
	return Running{}, false
}

// Begin returns once the member may order a write of the keys with hash, which it owns in the View
// with a serial. It fails with ErrChanged if there is another View by then, and with ErrUnconfirmed
// if ctx ends first.
func (g *Group) Begin(ctx context.Context, serial, hash uint64) (Running, error) {
	r, ok := g.TryBegin(serial)
	if ok {
		return r, nil
	}
	err := ErrUnconfirmed
	g.node.awaitForWrite(ctx, func(s *state) bool {
		switch {
		case s.view.Serial != serial || g.round == 0:
			err = ErrChanged
		case s.mayOrder(g.round, hash):
			r, err = g.node.count(g), nil
		default:
			return false
		}
		return true
	}, func(s *state, m *member) bool { return s.delaysOrder(m, g.round, hash) })
	return r, err
}

// Begin counts something as a running write that needs no confirmation.
func (n *Node) Begin() Running {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.count(nil)
}

// AwaitRunning waits until the writes have ended that run now. It returns false if ctx ends first.
func (n *Node) AwaitRunning(ctx context.Context) bool {
	n.mu.Lock()
	cohort := n.state.running.next()
	n.mu.Unlock()
	return n.awaitCohort(ctx, cohort)
}

func (n *Node) awaitCohort(ctx context.Context, cohort uint64) bool {
	return n.await(ctx, func(s *state) bool { return !s.running.hasBefore(cohort) })
}
