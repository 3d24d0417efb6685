package origin

import (
	"container/list"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// The error of a load does not say whether the key, this member or the origin is at fault. So no
// failed load is repeated. Instead, a member passes through three stages:
//
//   - It is in doubt after different keys have failed or stalled in a row. Its next loads are
//     delegated to other members. That costs the origin nothing, because each load still runs once.
//   - If such a load returns a value, the member loads the same key as a probe. An answer ends the
//     doubt. After a failure, the member is broken.
//   - A broken member accepts no loads of others, and keeps probing until it gets answers again.

const (
	// minStreak is how many different keys must fail in a row to cause doubt. Where errors of single
	// keys are common, so are short streaks, and each doubt costs a probe. So a probe that ends the
	// doubt triples the number for toleranceLasts, up to maxStreak.
	minStreak      = 3
	maxStreak      = 24
	toleranceLasts = time.Minute

	// answersToRecover keeps a member whose origin answers now and then from flapping.
	answersToRecover = 3

	// A call stalls after a silence of 1/stallShare of LoadTimeout, or of longestStall. That leaves
	// time for a probe to stall too, and then for another member to load the key.
	stallShare   = 5
	longestStall = 5 * time.Second

	// brokenShownFor is for how long after its last failure a member counts as broken in its
	// statistics. Without loads, it cannot tell that its origin works again.
	brokenShownFor = 5 * time.Minute

	// brokenLogEvery is the time between the reminders in the log.
	brokenLogEvery = time.Minute
)

// State is what a member knows of its own access to the origin. A lower State is better. The
// numbers are part of the protocol.
type State uint8

// The states.
const (
	Works    State = iota
	Untested       // no call has ended yet, or too few keys have failed to tell
	Failing        // minStreak keys have failed or stalled since the last answer
	Unusable       // the member is broken, or cannot run loads for another reason
)

// role says what the outcome of a Call means for the health of its Origin.
type role uint8

const (
	unwatched role = iota
	ordinary
	probing // another member has just got an answer for the key
)

// health watches the calls of an Origin. Its methods may be called concurrently.
type health struct {
	cfg   *Config
	slots *limiter

	mu         sync.Mutex    // guards following; it is taken before the limiter's
	calls      list.List     // of the ordinary *Call that are queued or running, the oldest first
	streak     []uint64      // the subjects that have failed since the last answer
	answeredAt time.Time     // zero before the first answer
	slowest    time.Duration // about the longest silence of the recent calls that were answered

	tolerated   int // replaces minStreak for toleranceLasts
	toleratedAt time.Time

	isBroken bool
	answers  int // since the last failed probe
	failedAt time.Time
	loggedAt time.Time
}

// Doubts reports whether loads should be delegated.
func (o *Origin) Doubts() bool {
	h := &o.health
	h.mu.Lock()
	defer h.mu.Unlock()
	limit := h.streakLimitLocked()
	return h.isBroken || h.countFailingLocked(limit) >= limit
}

// State returns what this member knows of its own access to the origin.
func (o *Origin) State() State {
	h := &o.health
	h.mu.Lock()
	defer h.mu.Unlock()
	switch failing := h.countFailingLocked(minStreak); {
	case h.isBroken:
		return Unusable
	case failing >= minStreak:
		return Failing
	case failing > 0, h.answeredAt.IsZero():
		return Untested
	}
	return Works
}

// IsBroken reports whether the origin has lately failed on this member, and answered on another
// one. o may be nil.
func (o *Origin) IsBroken() bool {
	if o == nil {
		return false
	}
	h := &o.health
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.isBroken && time.Since(h.failedAt) < brokenShownFor
}

// streakLimitLocked returns how many different keys must fail in a row to cause doubt.
func (h *health) streakLimitLocked() int {
	if time.Since(h.toleratedAt) < toleranceLasts {
		return h.tolerated
	}
	return minStreak
}

// stallTimeLocked returns after which silence a call has stalled.
func (h *health) stallTimeLocked() time.Duration {
	return max(min(h.cfg.Expiry.Times().LoadTimeout/stallShare, longestStall), 2*h.slowest)
}

// countFailingLocked counts the subjects that have failed or stalled, until it has enough. No call
// has stalled while others are answered.
func (h *health) countFailingLocked(enough int) int {
	limit := h.stallTimeLocked()
	if h.calls.Len() == 0 || time.Since(h.answeredAt) < limit {
		return len(h.streak)
	}
	failing := slices.Clone(h.streak)
	for at := h.calls.Front(); at != nil && len(failing) < enough; at = at.Next() {
		c := at.Value.(*Call)
		if time.Since(c.queuedAt) < limit {
			break
		}
		if h.slots.silence(c) >= limit {
			failing = h.cfg.addSubject(failing, c.keys)
		}
	}
	return len(failing)
}

// watch lists an ordinary call until unwatch.
func (h *health) watch(c *Call) {
	h.mu.Lock()
	defer h.mu.Unlock()
	c.queuedAt = time.Now()
	c.watched.enter(&h.calls, c)
}

func (h *health) unwatch(c *Call) {
	h.mu.Lock()
	defer h.mu.Unlock()
	c.watched.leave()
}

// note takes the outcome of a call that still has its slot. ctx is that of the call.
func (h *health) note(ctx context.Context, c *Call, err error) {
	silence := h.slots.silence(c)
	h.mu.Lock()
	defer h.mu.Unlock()
	hasStalled := silence >= h.stallTimeLocked()
	isCancelled := errors.Is(ctx.Err(), context.Canceled)
	isUnchanged := c.previous != nil && errors.Is(err, ErrUnchanged)
	switch {
	case c.inconclusive.Load():
	case err == nil, c.hasValues, isUnchanged, errors.Is(err, ErrTooLarge):
		h.noteAnswerLocked(silence)
		h.endStreakLocked(c)
	case errors.Is(err, ErrNotFound):
		h.noteAnswerLocked(silence)
		if c.role == probing { // otherwise the Loader may have refused the key by itself
			h.endStreakLocked(c)
		}
	case isCancelled && !hasStalled, h.cfg.isExpected(err):
	case c.role == probing:
		h.noteFailedProbeLocked(c, err)
	case len(h.streak) < maxStreak:
		h.streak = h.cfg.addSubject(h.streak, c.failedKeys)
	}
}

func (h *health) noteAnswerLocked(silence time.Duration) {
	h.answeredAt = time.Now()
	h.slowest = max(silence, h.slowest-h.slowest/8)
}

func (h *health) endStreakLocked(c *Call) {
	if h.isBroken {
		h.recoverLocked()
	} else if c.role == probing {
		h.tolerated = min(3*h.streakLimitLocked(), maxStreak)
		h.toleratedAt = time.Now()
	}
	h.streak = nil
}

func (h *health) recoverLocked() {
	h.answers++
	if h.answers < answersToRecover {
		return
	}
	h.isBroken = false
	h.toleratedAt = time.Time{}
	h.loggedAt = time.Time{}
	h.cfg.Log.Info().Str("group", h.cfg.Group).Str("member", h.cfg.Member).Msg("the origin works on this member again")
}

// noteFailedProbeLocked reports whether the member is broken now. It is not if another call was
// answered during the probe.
func (h *health) noteFailedProbeLocked(c *Call, cause error) bool {
	if !h.isBroken && h.answeredAt.After(c.queuedAt) {
		return false
	}
	h.isBroken = true
	h.answers = 0
	h.failedAt = time.Now()
	if time.Since(h.loggedAt) >= brokenLogEvery {
		h.loggedAt = h.failedAt
		h.cfg.Log.Warn().Str("group", h.cfg.Group).Str("member", h.cfg.Member).Err(cause).
			Msg("the origin fails on this member but works on others; delegating loads to them; check this member's credentials and network")
	}
	return true
}

var errStalled = errors.New("the origin is not responding")

// watchProbe treats a probe as failed once it has been silent for least, and has stalled. It then
// restarts the calls that hang, so that they are delegated before their callers time out. stop must
// be called when the probe has ended.
func (h *health) watchProbe(c *Call, least time.Duration) (stop func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	limit := max(least, h.stallTimeLocked())
	isOver := false
	var timer *time.Timer
	hanging := func() []*keystate.Run {
		h.mu.Lock()
		defer h.mu.Unlock()
		if isOver {
			return nil
		}
		if left := limit - h.slots.silence(c); left > 0 {
			timer.Reset(left)
			return nil
		}
		wasBroken := h.isBroken
		if !h.noteFailedProbeLocked(c, errStalled) || wasBroken {
			return nil
		}
		return h.hangingLocked()
	}
	timer = time.AfterFunc(limit, func() {
		for _, run := range hanging() {
			h.cfg.KeyState.Loads.Restart(run)
		}
	})
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		isOver = true
		timer.Stop()
	}
}

// hangingLocked returns the Runs of the ordinary calls that are silent, or are queued behind those.
func (h *health) hangingLocked() (runs []*keystate.Run) {
	for at := h.calls.Front(); at != nil; at = at.Next() {
		c := at.Value.(*Call)
		if h.slots.isQueued(c) || h.slots.silence(c) >= h.stallTimeLocked()/2 {
			runs = append(runs, c.run)
		}
	}
	return runs
}

func (l *limiter) isQueued(c *Call) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return c.waits
}

// silence returns for how long a call has waited for the origin without progress. It is 0 while the
// call waits for a slot or for a Get.
func (l *limiter) silence(c *Call) time.Duration {
	l.mu.Lock()
	held, since := c.held, c.heldAt
	l.mu.Unlock()
	if !held {
		return 0
	}
	return c.run.SilentSince(since)
}
