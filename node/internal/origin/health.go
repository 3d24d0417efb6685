package origin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/internal/clip"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// The error of a load does not show whether the key, this member or the origin is at fault, so a
// failed load is never retried on another member. Instead, a member passes through three stages:
//
//   - It is in doubt after different keys have failed or stalled in a row. Its next loads are
//     delegated to other members. That costs the origin nothing, because each load still runs once.
//   - If such a load returns a value, the member loads the same key as a probe. An answer ends the
//     doubt. After a failure, the member is broken.
//   - A broken member accepts no loads of others, and keeps probing until it gets answers again.
//     It does so even if its helpers fail too.

const (
	// minStreak is how many different keys must fail in a row to cause doubt. If single keys often
	// fail, short streaks are common, and each doubt costs a probe. So a successful probe triples
	// the required streak, up to maxStreak, for the duration toleranceLasts.
	minStreak      = 3
	maxStreak      = 24
	toleranceLasts = time.Minute

	// answersToRecover is how many answers since the last failed probe end the broken state. It
	// prevents flapping if the origin answers only now and then.
	answersToRecover = 3

	// A call has stalled after min(LoadTimeout/stallShare, longestStall) without progress, or after
	// 2*health.slowest if that is longer. The former leaves time for a probe to stall too, and then
	// for another member to load the key.
	stallShare   = 5
	longestStall = 5 * time.Second

	// brokenShownFor is how long after its last failed probe a member is reported as broken. The
	// report must expire, because an idle member cannot detect that its origin has recovered.
	brokenShownFor = 5 * time.Minute

	// brokenLogEvery is the minimum interval between warnings that this member is broken.
	brokenLogEvery = time.Minute
)

// State is what a member knows of its own access to the origin. A lower State is better. The
// numbers are part of the protocol.
type State uint8

// The states.
const (
	Works    State = iota
	Untested       // no answer yet, or some keys are failing, but fewer than minStreak
	Failing        // minStreak keys have failed or stalled since the last answer
	Unusable       // the member is broken, or cannot run loads for another reason
)

// role says what the outcome of a Call means for the health of its Origin.
type role uint8

const (
	unwatched role = iota
	ordinary
	probing  // another member has just got an answer for the key
	retrying // the key has just failed on another member
)

// health detects failed and stalled Loader calls on this member. It is safe for concurrent use.
type health struct {
	cfg   *Config
	slots *limiter

	mu         sync.Mutex    // guards following; lock it before limiter.mu
	streak     []uint64      // the subjects that have failed since the last answer
	answeredAt time.Time     // zero before the first answer
	slowest    time.Duration // decaying maximum of Call.silenceLocked over answered calls

	tolerated   int // replaces minStreak until toleranceLasts after toleratedAt
	toleratedAt time.Time

	isBroken bool
	answers  int // since the last failed probe
	failedAt time.Time
	loggedAt time.Time
}

// Doubts reports whether loads should be delegated, because this member is in doubt or broken.
func (o *Origin) Doubts() bool {
	if o.cfg.Delegate == nil {
		return false
	}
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
	if !h.toleratedAt.IsZero() && time.Since(h.toleratedAt) < toleranceLasts {
		return h.tolerated
	}
	return minStreak
}

// stallTimeLocked returns how long a call may make no progress before it counts as stalled.
func (h *health) stallTimeLocked() time.Duration {
	return max(min(h.cfg.Expiry.Times().LoadTimeout/stallShare, longestStall), 2*h.slowest)
}

// countFailingLocked counts the subjects that have failed or stalled, and may stop at the count
// enough. No call counts as stalled if the origin has answered within the stall time.
func (h *health) countFailingLocked(enough int) int {
	limit := h.stallTimeLocked()
	if time.Since(h.answeredAt) < limit {
		return len(h.streak)
	}
	failing, now := slices.Clone(h.streak), time.Now()
	h.slots.mu.Lock()
	defer h.slots.mu.Unlock()
	for at := h.slots.hangs.started.Front(); at != nil && len(failing) < enough; at = at.Next() {
		c := at.Value.(*Call)
		if now.Sub(c.startedAt) < limit {
			break
		}
		if c.role == ordinary && c.silenceLocked(now) >= limit {
			failing = h.cfg.addSubject(failing, c.keys)
		}
	}
	return len(failing)
}

// note records the outcome of a call that has ended now, after some silence.
func (h *health) note(c *Call, err error, now time.Time, silence time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	isCancelled := errors.Is(c.Err(), context.Canceled)
	isUnchanged := c.previous != nil && errors.Is(err, ErrUnchanged)
	switch {
	case c.inconclusive.Load():
	case err == nil, c.hasValues, isUnchanged, errors.Is(err, ErrTooLarge):
		h.noteAnswerLocked(now, silence)
		h.endStreakLocked(c)
	case errors.Is(err, ErrNotFound):
		h.noteAnswerLocked(now, silence)
		if c.role == probing { // in other calls, the Loader may not have asked the origin
			h.endStreakLocked(c)
		}
	case isCancelled && silence < h.stallTimeLocked(), h.cfg.isExpected(err), c.role == retrying:
	case c.role == probing:
		h.noteFailedProbeLocked(c, err)
	case len(h.streak) < maxStreak:
		h.streak = h.cfg.addSubject(h.streak, c.failedKeys)
	}
}

// noteHung counts a hung call as failed. It has lost its slot, so it no longer counts as stalled.
func (h *health) noteHung(c *Call) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.streak) < maxStreak {
		h.streak = h.cfg.addSubject(h.streak, c.keys)
	}
}

func (h *health) noteAnswerLocked(now time.Time, silence time.Duration) {
	h.answeredAt = now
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

// noteFailedProbeLocked marks the member as broken and returns true, unless the member was not
// broken before and the origin answered another call during the probe.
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

// watchProbe counts the probe c as failed once it has made no progress for both the duration least
// and the stall time. If the member thereby becomes broken, the hanging calls are restarted, so
// that they are delegated before their callers time out. Call stop when the probe ends.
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
		return h.slots.hanging(h.stallTimeLocked() / 2)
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

// hanging returns the Runs of the ordinary calls that are queued, or have been silent for limit.
func (l *limiter) hanging(limit time.Duration) (runs []*keystate.Run) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for at := l.hangs.started.Front(); at != nil; at = at.Next() {
		if c := at.Value.(*Call); c.role == ordinary && c.silenceLocked(time.Now()) >= limit {
			runs = append(runs, c.run)
		}
	}
	for at := l.waiting.Front(); at != nil; at = at.Next() {
		if c := at.Value.(*waiter).call; c.role == ordinary {
			runs = append(runs, c.run)
		}
	}
	return runs
}

func (l *limiter) silence(c *Call) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return c.silenceLocked(time.Now())
}

// silenceLocked returns for how long a call has waited for the origin without progress. It is 0
// while the call waits for a slot or for a Get. The caller must hold limiter.mu.
func (c *Call) silenceLocked(now time.Time) time.Duration {
	if !c.held {
		return 0
	}
	return c.run.Silence(now.Sub(c.heldAt))
}

// An origin is reported as failing if minFailures of its last maxOutcomes calls have failed, each
// for a different subject. That is rare at an error rate of 1%, and common at 10%.
//
// A member may own fewer keys than that. So an origin is also reported from answerWithin after a
// failure until its next answer, which a busy origin that works gives sooner.
const (
	minFailures  = 3
	maxOutcomes  = 20
	answerWithin = 2 * time.Second

	// Failures are forgotten after answersToForget answers in a row. A warm cache makes few calls,
	// so one answer is enough once the last failure is recoveryTime old.
	answersToForget = 10
	recoveryTime    = 10 * time.Second

	// failingShownFor is how long failures count as recent. An idle member cannot detect that its
	// origin has recovered, so older ones are never critical.
	failingShownFor = 2 * time.Minute

	// maxErrorBytes limits the length of Failures.LastError.
	maxErrorBytes = 512
)

// Failures describes the recent calls of a Loader.
type Failures struct {
	Failed, Calls int // both are zero unless the origin is failing

	// IsDown and FailsMostly do not count expected errors (see Config.Expected) as failures.
	IsDown      bool // the latest calls have all failed
	FailsMostly bool // more than half of the calls have failed

	// Age is the time since the last failure, in whole minutes.
	Age time.Duration

	// LastError is the text of a recent failure, which may be a probe's. It may contain secrets.
	LastError string
}

// outcomes records the results of an Origin's recent calls. It is safe for concurrent use.
type outcomes struct {
	cfg *Config

	mu        sync.Mutex // guards following
	recent    []outcome  // up to maxOutcomes, the latest last; no subject has two failures
	answers   int        // answers since the latest failure in recent
	failedAt  time.Time
	lastError string

	unanswered unanswered
}

// unanswered has the unexpected failures since the latest answer, whatever their subjects.
type unanswered struct {
	calls       int
	first, last time.Time
}

func (u *unanswered) add(now time.Time) {
	if u.calls == 0 {
		u.first = now
	}
	u.calls++
	u.last = now
}

type outcome struct {
	subject          uint64
	failed, expected bool
}

// Failures returns what the recent calls say about the origin. o may be nil.
func (o *Origin) Failures() Failures {
	if o == nil {
		return Failures{}
	}
	r := &o.outcomes
	r.mu.Lock()
	defer r.mu.Unlock()
	f := Failures{LastError: r.lastError}
	var failed, unexpected, inRow int
	for _, call := range r.recent {
		switch {
		case !call.failed:
			inRow = 0
		case call.expected:
			failed++
		default:
			failed++
			unexpected++
			inRow++
		}
	}
	switch u := r.unanswered; {
	case failed >= minFailures && !r.hasRecoveredLocked() && time.Since(r.failedAt) < failingShownFor:
		f.Failed, f.Calls = failed, len(r.recent)
		f.IsDown = inRow >= minFailures
		f.FailsMostly = unexpected >= minFailures && 2*unexpected > f.Calls
		f.Age = min(time.Since(r.failedAt), time.Since(u.last)).Truncate(time.Minute)
	case u.calls > 0 && time.Since(u.first) >= answerWithin:
		f.Failed, f.Calls = u.calls, u.calls
		f.Age = time.Since(u.last).Truncate(time.Minute)
	}
	return f
}

// noteFailedCall records a Loader call on this member that failed.
func (r *outcomes) noteFailedCall(c *Call, err error) {
	switch {
	case errors.Is(c.Err(), context.Canceled):
	case c.hasValues, errors.Is(err, ErrTooLarge): // the error concerns single keys
		r.noteAnswer(c.keys)
	case c.role == probing, c.role == retrying: // the delegated load has its own outcome
		text := errorText(err)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.lastError = text
	default:
		r.noteFailure(c.failedKeys, err)
	}
}

func (r *outcomes) noteAnswer(keys []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unanswered = unanswered{}
	if r.answers >= maxOutcomes && len(r.recent) == maxOutcomes { // recent has only answers
		return
	}
	r.forgetIfRecoveredLocked()
	r.addLocked(outcome{subject: r.cfg.subject(keys[0])})
	r.answers++
}

// noteFailure records one failure, for the first key whose latest outcome is not the same failure.
func (r *outcomes) noteFailure(keys []string, err error) {
	text := errorText(err)
	failure := outcome{failed: true, expected: r.cfg.isExpected(err)}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetIfRecoveredLocked()
	for _, key := range keys {
		failure.subject = r.cfg.subject(key)
		if r.latestLocked(failure.subject) == failure {
			continue
		}
		r.recent = slices.DeleteFunc(r.recent, func(old outcome) bool { return old.failed && old.subject == failure.subject })
		r.addLocked(failure)
		r.answers = 0
		break
	}
	if r.answers == 0 { // otherwise a key that keeps failing would prevent the recovery
		r.failedAt = time.Now()
	}
	if !failure.expected {
		r.unanswered.add(time.Now())
	}
	if !failure.expected || r.unanswered.calls == 0 { // an expected error does not explain an outage
		r.lastError = text
	}
}

// latestLocked returns the latest outcome of a subject, or the zero outcome.
func (r *outcomes) latestLocked(subject uint64) outcome {
	for _, call := range slices.Backward(r.recent) {
		if call.subject == subject {
			return call
		}
	}
	return outcome{}
}

func (r *outcomes) addLocked(call outcome) {
	if len(r.recent) == maxOutcomes {
		r.recent = slices.Delete(r.recent, 0, 1)
	}
	r.recent = append(r.recent, call)
}

func (r *outcomes) forgetIfRecoveredLocked() {
	if slices.ContainsFunc(r.recent, func(call outcome) bool { return call.failed }) && r.hasRecoveredLocked() {
		r.recent = r.recent[:0]
	}
}

func (r *outcomes) hasRecoveredLocked() bool {
	return r.answers >= answersToForget || (r.answers > 0 && time.Since(r.failedAt) >= recoveryTime)
}

// errorText returns an error's text, truncated to about maxErrorBytes. It drops a cut word that
// has a colon, because a password in a truncated URL could not be recognized and redacted later.
// Other words stay, because some languages have no spaces.
func errorText(err error) string {
	if errors.Is(err, keystate.ErrGoexit) { // see Origin.call
		return "the loader panicked or called runtime.Goexit"
	}
	text := fmt.Sprint(err) // unlike err.Error(), this survives a nil pointer
	if len(text) <= maxErrorBytes {
		return text
	}
	text = clip.Text(text, maxErrorBytes)
	if word := strings.LastIndexByte(text, ' ') + 1; strings.Contains(text[word:], ":") {
		text = text[:word]
	}
	return text + "..."
}

// One failing key does not show that the origin is failing. So health and outcomes count distinct
// subjects, not calls. A subject is a key, or all keys that Config.Subject maps to one string.

// subject returns the hash of a key's subject.
func (c *Config) subject(key string) uint64 {
	if c.Subject != nil {
		key = c.Subject(key)
	}
	return c.Space.Hash(key)
}

// addSubject appends to known the first subject of a failed call's keys that it lacks. It adds at
// most one, because a single key can fail a whole batch.
func (c *Config) addSubject(known []uint64, keys []string) []uint64 {
	for _, key := range keys {
		if s := c.subject(key); !slices.Contains(known, s) {
			return append(known, s)
		}
	}
	return known
}

// isExpected reports whether an error is one that a working origin causes too.
func (c *Config) isExpected(err error) bool {
	is := func(target error) bool { return errors.Is(err, target) }
	return is(ErrOverloaded) || slices.ContainsFunc(c.Expected, is)
}

// blame returns the keys of a batch that have failed, and the first of their errors. Expected
// errors count only if there are no others.
func (c *Config) blame(keys []string, results []Result) (failed []string, first error) {
	for _, expected := range []bool{false, true} {
		for i, r := range results {
			if r.Err == nil || errors.Is(r.Err, ErrNotFound) || c.isExpected(r.Err) != expected {
				continue
			}
			if first == nil {
				first = r.Err
			}
			failed = append(failed, keys[i])
		}
		if first != nil {
			break
		}
	}
	return failed, first
}
