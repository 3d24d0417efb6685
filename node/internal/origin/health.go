package origin

import (
	"container/list"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// The error of a load does not say whether the key, this member or the origin is at fault. So no
// failed load is repeated. Instead, a member passes through three stages:
//
//   - It is in doubt after some keys have failed or stalled in a row. Its next loads are delegated
//     to other members. That costs the origin nothing, because each load still runs once.
//   - If such a load returns a value, the member loads the same key as a probe. An answer ends the
//     doubt. After a failure, the member is broken.
//   - A broken member accepts no loads of others, and keeps probing until it gets answers again.

const (
	// minStreak is how many failures in a row cause doubt: of different keys, or of the same one.
	minStreak = 3

	// Where errors of single keys are common, so are short streaks, and each doubt would cost a
	// probe. So after a harmless streak, one that is twice as long is tolerated for toleranceLasts,
	// up to maxStreak.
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
	Untested       // no call has ended yet
	Failing        // a call has failed or stalled since the last answer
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

	mu         sync.Mutex     // guards following; it is taken before the limiter's
	calls      list.List      // of the ordinary *Call that are queued or running, the oldest first
	failures   map[string]int // of each key since the last answer
	answeredAt time.Time      // zero before the first answer
	slowest    time.Duration  // about the longest silence of the recent calls that were answered

	harmless      int // the longest streak that has lately ended by itself
	harmlessUntil time.Time

	isBroken bool
	answers  int // in a row, while it is broken
	failedAt time.Time
	loggedAt time.Time
}

// Doubts reports whether the load of a key should be delegated.
func (o *Origin) Doubts(key string) bool {
	h := &o.health
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.isBroken || h.failures[key] >= minStreak {
		return true
	}
	missing := h.streakLimitLocked() - len(h.failures)
	return h.countStalledLocked(missing) >= missing
}

// State returns what this member knows of its own access to the origin.
func (o *Origin) State() State {
	h := &o.health
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.isBroken:
		return Unusable
	case len(h.failures) > 0 || h.countStalledLocked(1) > 0:
		return Failing
	case h.answeredAt.IsZero():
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
	if h.harmless > 0 && time.Now().After(h.harmlessUntil) {
		h.harmless = 0
	}
	return min(minStreak+2*h.harmless, maxStreak)
}

// stallTimeLocked returns after which silence a call has stalled.
func (h *health) stallTimeLocked() time.Duration {
	return max(min(h.cfg.Expiry.Times().LoadTimeout/stallShare, longestStall), 2*h.slowest)
}

// countStalledLocked counts up to most calls that have stalled. None has while others are answered.
func (h *health) countStalledLocked(most int) (count int) {
	limit := h.stallTimeLocked()
	if h.calls.Len() == 0 || time.Since(h.answeredAt) < limit {
		return 0
	}
	for at := h.calls.Front(); at != nil && count < most; at = at.Next() {
		c := at.Value.(*Call)
		if time.Since(c.queuedAt) < limit {
			break
		}
		if h.slots.silence(c) >= limit {
			count++
		}
	}
	return count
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
	case c.inconclusive.Load(), errors.Is(err, ErrOverloaded), errors.Is(err, keystate.ErrCycle):
	case err == nil, c.hasValues, isUnchanged, errors.Is(err, ErrTooLarge):
		h.noteAnswerLocked(silence)
		h.endStreakLocked(c)
	case errors.Is(err, ErrNotFound):
		h.noteAnswerLocked(silence)
		if c.role == probing { // otherwise the Loader may have refused the key by itself
			h.endStreakLocked(c)
		}
	case isCancelled && !hasStalled:
	case c.role == probing:
		h.noteFailedProbeLocked(c, err)
	default:
		h.noteFailureLocked(c.key, hasStalled)
	}
}

func (h *health) noteAnswerLocked(silence time.Duration) {
	h.answeredAt = time.Now()
	h.slowest = max(silence, h.slowest-h.slowest/8)
}

func (h *health) endStreakLocked(c *Call) {
	streak := len(h.failures)
	clear(h.failures)
	if h.isBroken {
		h.recoverLocked()
		return
	}
	if streak == 0 {
		return
	}
	limit := h.streakLimitLocked()
	wasOutage := streak >= limit && c.role != probing
	if !wasOutage && streak >= h.harmless {
		h.harmless = min(streak, limit)
		h.harmlessUntil = time.Now().Add(toleranceLasts)
	}
}

func (h *health) recoverLocked() {
	h.answers++
	if h.answers < answersToRecover {
		return
	}
	h.isBroken = false
	h.harmless = 0
	h.loggedAt = time.Time{}
	h.cfg.Log.Info().Str("group", h.cfg.Group).Str("member", h.cfg.Member).Msg("the origin works on this member again")
}

func (h *health) noteFailureLocked(key string, hasStalled bool) {
	h.answers = 0
	if len(h.failures) >= maxStreak {
		return
	}
	if h.failures == nil {
		h.failures = make(map[string]int)
	}
	h.failures[key]++
	if hasStalled { // its callers must not wait as long twice more
		h.failures[key] = minStreak
	}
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
