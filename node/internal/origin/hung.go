package origin

import (
	"container/list"
	"errors"
	"slices"
	"time"
)

// Go cannot stop a Loader that ignores its context. A call is hung once it has outlived its context
// by a LoadTimeout, and it then gives up its slot. A Loader that is merely slow has returned by
// then, so MaxLoads still protects a slow origin.
//
// Each hung call keeps a goroutine, and often a connection. So beyond MaxLoads hung calls, their
// slots are blocked. One is unblocked after each pause, as a probe, and the pauses grow. All are
// unblocked as soon as a call returns without having hung.
//
// A hot key that always hangs would take each slot, and then each probe. So a key that has hung
// does not get the last free slot, until one of its calls returns.

const (
	// patrolEvery is how often the running calls are checked.
	patrolEvery = time.Second

	// leastGrace replaces a shorter LoadTimeout as the time for which a call may outlive its context.
	leastGrace = 5 * time.Second

	// longestProbePause bounds the time to find an origin that has recovered. At this rate, a day
	// of probes leaves 1,440 hung calls.
	longestProbePause = time.Minute
)

var errHung = errors.New("the loader did not return after cancellation")

// hangs is the part of a limiter that deals with hung calls. limiter.mu guards it.
type hangs struct {
	started      list.List // each *Call whose Loader runs, and is not hung; oldest first
	isPatrolling bool      // a call of patrol is due

	count  int             // hung calls that have not returned
	lastAt time.Time       // when a call was last found hung
	keys   map[string]bool // of hung calls, unless a call for the key has returned since

	blocked int           // slots that no call gets; at most limiter.slots
	pause   time.Duration // before the next probe
	probeAt time.Time
}

// finishLocked is called when a call's Loader has returned. It reports whether the call was hung.
func (l *limiter) finishLocked(c *Call) (wasHung bool) {
	h := &l.hangs
	for i := 0; len(h.keys) > 0 && i < len(c.keys); i++ {
		delete(h.keys, c.keys[i])
	}
	wasBlocked := h.blocked > 0
	wasHung = !c.started.leave()
	if wasHung {
		h.count--
		h.blocked = max(h.blocked-1, 0)
	} else {
		h.blocked = 0
		h.pause = 0
	}
	if wasBlocked {
		l.dispatchLocked()
	}
	return wasHung
}

// mustYieldLocked reports whether a call may hang again, and would leave no slot for other keys.
func (l *limiter) mustYieldLocked(c *Call) bool {
	if len(l.hangs.keys) == 0 || l.usableLocked()-l.running >= min(2, l.slots) {
		return false
	}
	return slices.ContainsFunc(c.keys, func(key string) bool { return l.hangs.keys[key] })
}

// keepPatrollingLocked schedules the next patrol. An idle limiter has no timer.
func (l *limiter) keepPatrollingLocked() {
	h := &l.hangs
	if !h.isPatrolling && !l.closed && h.started.Len()+h.blocked > 0 {
		h.isPatrolling = true
		time.AfterFunc(patrolEvery, l.patrol)
	}
}

// patrol takes the slots from the calls that have become hung, and lets a probe through if one is
// due.
func (l *limiter) patrol() {
	l.mu.Lock()
	now := time.Now()
	l.hangs.unblockProbe(now)
	hung := l.hangs.takeHung(now, max(l.expiry.Times().LoadTimeout, leastGrace))
	for _, c := range hung {
		l.hangs.add(c, now, l.slots)
		l.suspendLocked(c)
	}
	l.dispatchLocked()
	l.hangs.isPatrolling = false
	l.keepPatrollingLocked()
	l.mu.Unlock()
	for _, c := range hung {
		c.origin.noteHung(c)
	}
}

// takeHung removes the calls that have outlived their contexts by grace from h.started. It skips a
// call that waits for a Get, because the load of that Get is the one that hangs.
func (h *hangs) takeHung(now time.Time, grace time.Duration) (hung []*Call) {
	for at := h.started.Front(); at != nil; at = at.Next() {
		c := at.Value.(*Call)
		switch {
		case c.gets > 0 || c.Err() == nil:
		case c.endedAt.IsZero():
			c.endedAt = now
		case now.Sub(c.endedAt) >= grace:
			hung = append(hung, c)
		}
	}
	for _, c := range hung {
		c.started.leave()
	}
	return hung
}

func (h *hangs) add(c *Call, now time.Time, slots int) {
	if h.keys == nil {
		h.keys = make(map[string]bool)
	}
	for _, key := range c.keys {
		h.keys[key] = true
	}
	h.count++
	h.lastAt = now
	if h.count <= slots {
		return
	}
	if h.blocked == 0 {
		h.scheduleProbe(now)
	}
	h.blocked = min(h.blocked+1, slots)
}

func (h *hangs) unblockProbe(now time.Time) {
	if h.blocked > 0 && !now.Before(h.probeAt) {
		h.blocked--
		h.scheduleProbe(now)
	}
}

func (h *hangs) scheduleProbe(now time.Time) {
	h.pause = min(h.pause+patrolEvery, longestProbePause)
	h.probeAt = now.Add(h.pause)
}

// noteHung counts a hung call as a failed load. Its Loader still runs, and may change c.failedKeys.
func (o *Origin) noteHung(c *Call) {
	o.cfg.Meter.Load(time.Since(c.startedAt), true)
	o.fails.Store(true)
	o.outcomes.noteFailure(c.keys, errHung)
	if c.role == ordinary {
		o.health.noteHung(c)
	}
	if c.run != nil { // a result that comes hours later must not be cached with a full TTL
		o.cfg.KeyState.Loads.Restart(c.run)
	}
}

// Hung describes the calls of a Loader that have not returned long after their contexts ended.
type Hung struct {
	Calls   int
	Blocked int       // slots that are not used, so that Calls grows slowly
	LastAt  time.Time // when the latest call became hung
}

// Hung returns the hung calls. o may be nil.
func (o *Origin) Hung() Hung {
	if o == nil {
		return Hung{}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return Hung{Calls: o.hangs.count, Blocked: o.hangs.blocked, LastAt: o.hangs.lastAt}
}
