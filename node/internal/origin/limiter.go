package origin

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/meter"
)

const (
	// waitersPerSlot is how many calls may wait for each one that runs.
	waitersPerSlot = 10

	// In overload, all queued calls but the newest are refused once they have waited shortWait.
	shortWait = 100 * time.Millisecond
)

// limiter bounds how many calls run at once, and how many wait for a slot. Its methods may be
// called concurrently.
//
// A call that nobody waits for is unwanted: a refresh, or a load whose callers have left. It does
// not wait for a slot, and keeps its slot only while no other call waits.
//
// Slots are granted in FIFO order. If many calls are lost (see the type strain), the order becomes
// LIFO, because the newest call's callers have the most time left. If the losses continue, the
// origin is overloaded, and old calls are refused early. This is CoDel with adaptive LIFO (Maurer,
// "Fail at Scale", ACM Queue 13:8).
type limiter struct {
	slots    int
	expiry   *expiry.Policy
	refusals *meter.Refusals

	mu         sync.Mutex // guards following, and the state of each Call
	running    int        // calls that have a slot
	cancelling int        // running calls that were preempted, and have not returned yet
	closed     bool
	strain     strain
	hangs      hangs

	// Lists of *waiter, oldest first. Calls in resuming gave up their slot for a nested Get.
	waiting, resuming list.List

	// Lists of each *Call that has a slot and may be unwanted, and so preempted. Newest last.
	refreshes, abandoned list.List
}

// waiter is a call's entry in a queue for slots.
type waiter struct {
	place
	call  *Call
	since time.Time
	ready chan bool // receives true if a slot is granted, and false if the call is refused
}

// place is a position in a list. The zero value is in no list.
type place struct {
	in *list.List
	at *list.Element
}

func (p *place) enter(l *list.List, v any) { p.leave(); p.in, p.at = l, l.PushBack(v) }

// leave removes p from its list, and reports whether it was in one.
func (p *place) leave() bool {
	if p.in == nil {
		return false
	}
	p.in.Remove(p.at)
	*p = place{}
	return true
}

// HasSpareSlot reports whether an unwanted call would get a slot. A quarter of the slots is
// reserved for Gets, because preemption does not free the slot of a Loader that ignores its
// context.
func (l *limiter) HasSpareSlot() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.hasSpareLocked()
}

func (l *limiter) hasSpareLocked() bool {
	slots := l.slots - l.hangs.blocked
	return l.running < slots-slots/4 && !l.closed
}

// usableLocked returns how many slots may be taken now.
func (l *limiter) usableLocked() int { return min(l.strain.usable(l.slots), l.slots-l.hangs.blocked) }

// acquire gets a slot for c, waiting if necessary. It returns ErrOverloaded if the call is refused,
// or has no slot a tenth of LoadTimeout before its deadline. That margin lets the error reach other
// members that wait for the load, which would otherwise conclude that the origin is slow.
func (l *limiter) acquire(c *Call) error {
	c.run.SetListener(c) // first, because callers may leave at any time
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mustYieldLocked(c) {
		return ErrOverloaded
	}
	c.background = !c.run.IsWanted()
	if c.background && !l.hasSpareLocked() && c.run.Drop() {
		return ErrOverloaded
	}
	if !l.takeFreeLocked() && !l.awaitFirstSlotLocked(c) {
		if !l.closed && c.run.IsWanted() && l.hangs.blocked == 0 { // else more slots would not help
			l.refusals.NoSlot(l.slots)
		}
		return ErrOverloaded
	}
	l.holdLocked(c)
	c.startedAt = c.heldAt
	c.started.enter(&l.hangs.started, c)
	l.keepPatrollingLocked()
	return nil
}

func (l *limiter) awaitFirstSlotLocked(c *Call) bool {
	ctx, cancel := c.run.Limit(c)
	defer cancel()
	if end, ok := ctx.Deadline(); ok {
		ctx, cancel = context.WithDeadline(ctx, end.Add(-l.expiry.Times().LoadTimeout/10))
		defer cancel()
	}
	return l.awaitSlotLocked(ctx, &l.waiting, c)
}

// takeFreeLocked takes a slot if one is free and no other call waits.
func (l *limiter) takeFreeLocked() bool {
	if l.resuming.Len()+l.waiting.Len() > 0 || l.running >= l.usableLocked() {
		return false
	}
	l.running++
	l.strain.admit()
	return true
}

// awaitSlotLocked reports whether it got a slot. It unlocks mu while c waits in the queue.
func (l *limiter) awaitSlotLocked(ctx context.Context, queue *list.List, c *Call) (got bool) {
	if l.takeFreeLocked() {
		return true
	}
	w := &waiter{call: c, since: time.Now(), ready: make(chan bool, 1)}
	w.enter(queue, w)
	l.dispatchLocked()
	if w.in == nil {
		return <-w.ready
	}
	c.waits = queue == &l.waiting
	l.mu.Unlock()
	select {
	case got = <-w.ready:
	case <-ctx.Done():
	}
	l.mu.Lock()
	c.waits = false
	if w.leave() {
		l.strain.lose(l.slots)
	}
	if got = got || len(w.ready) > 0 && <-w.ready; got && c.run.IsDropped() {
		l.running--
		l.dispatchLocked()
		return false
	}
	return got
}

// holdLocked marks c as holding a slot, which l.running must already count.
func (l *limiter) holdLocked(c *Call) {
	c.held = true
	c.heldAt = time.Now()
	if !c.run.IsWanted() {
		l.markUnwantedLocked(c)
	}
}

// NoteUnwanted implements keystate.Listener.
func (c *Call) NoteUnwanted() {
	l := &c.origin.limiter
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case c.held:
		l.markUnwantedLocked(c)
	case c.waits, l.closed:
		c.run.Drop()
	}
}

func (l *limiter) markUnwantedLocked(c *Call) {
	switch {
	case c.cancelled:
	case c.background:
		c.unwanted.enter(&l.refreshes, c)
	default:
		c.unwanted.enter(&l.abandoned, c)
	}
	l.preemptLocked()
}

// release frees the slot of a call whose Loader has returned. It suspends the
// call permanently, so a Get that the Loader started, and that ends later, does not reacquire the
// slot in resume. It returns the call's last silence, and whether it was hung.
func (l *limiter) release(c *Call, now time.Time) (silence time.Duration, wasHung bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	silence = c.silenceLocked(now)
	wasHung = l.finishLocked(c)
	switch err := c.Err(); {
	case err == nil:
		l.strain.end(l.slots, c.run.IsWanted())
	case errors.Is(err, context.DeadlineExceeded):
		l.strain.timeOut(l.slots)
	}
	l.suspendLocked(c)
	return silence, wasHung
}

// suspend frees the slot of a call whose Loader begins to wait for a Get.
func (l *limiter) suspend(c *Call) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.suspendLocked(c)
}

func (l *limiter) suspendLocked(c *Call) {
	c.gets++
	if !c.held {
		return
	}
	c.unwanted.leave()
	if c.cancelled {
		l.cancelling--
	}
	c.held, c.cancelled, l.running = false, false, l.running-1
	l.dispatchLocked()
}

// resume undoes suspend. After the Loader's last Get, it waits for a slot, or until ctx ends.
func (l *limiter) resume(ctx context.Context, c *Call) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c.gets--
	if c.gets > 0 || !l.awaitSlotLocked(ctx, &l.resuming, c) {
		return
	}
	// Meanwhile the Loader may have begun another Get, or got its slot back.
	if c.held || c.gets > 0 {
		l.running--
		l.dispatchLocked()
		return
	}
	l.holdLocked(c)
}

// dispatchLocked gives the free slots to calls that wait, and refuses those that will get none.
func (l *limiter) dispatchLocked() {
	answer := func(at *list.Element, got bool) {
		w := at.Value.(*waiter)
		w.leave()
		w.ready <- got
	}
	for ; l.running < l.usableLocked() && l.resuming.Len()+l.waiting.Len() > 0; l.running++ {
		next := l.waiting.Front()
		if l.strain.isHigh() {
			next = l.waiting.Back()
		}
		answer(cmp.Or(l.resuming.Front(), next), true)
		l.strain.admit()
	}
	for l.waiting.Len() > 1 {
		oldest := l.waiting.Front()
		isLate := l.strain.isOverload(l.slots) && time.Since(oldest.Value.(*waiter).since) > shortWait
		if !isLate && (l.waiting.Len()-1)/waitersPerSlot < l.slots {
			break
		}
		answer(oldest, false)
		l.strain.lose(l.slots)
	}
	l.preemptLocked()
}

// preemptLocked drops an unwanted call for each call that waits: first refreshes, and then the
// loads that were abandoned last.
func (l *limiter) preemptLocked() {
	for l.closed || l.cancelling < l.resuming.Len()+l.waiting.Len() {
		next := l.refreshes.Back()
		if next == nil && (l.closed || l.strain.mayCancel(l.slots)) {
			next = l.abandoned.Back()
		}
		if next == nil {
			return
		}
		c := next.Value.(*Call)
		c.unwanted.leave()
		if !c.run.Drop() {
			continue // a new caller has joined the load
		}
		c.cancelled, l.cancelling = true, l.cancelling+1
		if !c.background {
			l.strain.cancel(l.slots)
		}
	}
}

// Close cancels all unwanted calls, including those that become unwanted later.
func (l *limiter) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	l.preemptLocked()
}

const (
	// lossWeight is how many calls must get a slot to make up for one that is lost.
	lossWeight = 4

	// overloadAfter is how long losses must continue before they count as overload. A short burst
	// does not count, because a batch whose caller leaves loses all its calls at once.
	overloadAfter = 300 * time.Millisecond

	// strainEnds is how long after the last loss strain.isHigh becomes false.
	strainEnds = time.Second

	// probeEvery is how often an abandoned load may be cancelled in overload if strain.credit is 0.
	probeEvery = 500 * time.Millisecond

	// minUsable is how many slots stay usable, however many loads time out: see strain.withheld.
	minUsable = 16
)

// strain distinguishes overload from a queue that is merely long, as in a warm-up. It tracks lost
// calls, which are those that were dropped, were refused, or timed out in the queue.
type strain struct {
	level               int // rises by lossWeight per lost call, falls by 1 per granted slot
	firstLoss, lastLoss time.Time

	credit     int // how many abandoned loads may be cancelled in overload
	lastCancel time.Time
	withheld   int // slots that are not used in overload, because loads have timed out
}

func (s *strain) lose(slots int) {
	if !s.isHigh() {
		*s = strain{firstLoss: time.Now()}
	}
	s.level, s.lastLoss = min(s.level+lossWeight, 2*overloadLevel(slots)), time.Now()
}

func (s *strain) admit() { s.level = max(s.level-1, 0) }

// mayCancel reports whether an abandoned load may be preempted. An origin may keep working on a
// cancelled load. If it is too slow for all callers, each new load then slows it further, and none
// finishes. So in overload, only loads that finish in time earn the credit to cancel others.
func (s *strain) mayCancel(slots int) bool {
	return !s.isOverload(slots) || s.credit > 0 || time.Since(s.lastCancel) >= probeEvery
}

// end records a load that returned before its context ended. inTime means that callers still wait.
func (s *strain) end(slots int, inTime bool) {
	s.withheld = max(s.withheld-1, 0)
	if inTime {
		s.credit = min(s.credit+2, slots)
	}
}

// timeOut records a load that timed out. The origin may still be working on it, so in overload one
// slot is withheld until another load returns.
func (s *strain) timeOut(slots int) { s.withheld = min(s.withheld+1, max(slots-minUsable, 0)) }

// usable returns how many slots may be taken now.
func (s *strain) usable(slots int) int {
	if s.withheld > 0 && s.isOverload(slots) {
		return slots - s.withheld
	}
	return slots
}

// cancel counts an abandoned load as lost: it may have got its slot just before its callers left.
func (s *strain) cancel(slots int) {
	s.lose(slots)
	s.credit, s.lastCancel = max(s.credit-1, 0), time.Now()
}

// isHigh reports whether recent losses exceed one for every lossWeight calls that got a slot.
func (s *strain) isHigh() bool { return s.level > 0 && time.Since(s.lastLoss) < strainEnds }

func (s *strain) isOverload(slots int) bool {
	return s.isHigh() && s.level >= overloadLevel(slots) && s.lastLoss.Sub(s.firstLoss) >= overloadAfter
}

// overloadLevel returns the strain.level at which overload begins. It exceeds the number of slots,
// so that overload does not end just because all running calls return at once.
func overloadLevel(slots int) int { return min(slots, math.MaxInt32) + 2*lossWeight }
