package origin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// An origin is reported as failing if minFailures of its last maxOutcomes calls have failed, each
// for another subject. That is rare if one call in a hundred fails, and common if one in ten does.
const (
	minFailures = 3
	maxOutcomes = 20

	// The failures are forgotten after so many answers in a row. A warm cache makes few calls, so
	// one answer is enough once the last failure is recoveryTime old.
	answersToForget = 10
	recoveryTime    = 10 * time.Second

	// failingShownFor is for how long an origin that gets no further calls is reported.
	failingShownFor = 2 * time.Minute

	// maxErrorBytes bounds the text that each group keeps.
	maxErrorBytes = 512
)

// Failures describes the recent calls of a Loader.
type Failures struct {
	Failed, Calls int // both are zero unless the origin is failing

	// For these, expected errors are no failures.
	IsDown      bool // the latest calls have all failed
	FailsMostly bool // more than half of the calls have failed

	// LastError may contain secrets. It is also set for the probes of a broken member.
	LastError string
}

// outcomes has the results of the recent calls of an Origin. Its methods may be called
// concurrently.
type outcomes struct {
	cfg *Config

	mu        sync.Mutex // guards following
	recent    []outcome  // up to maxOutcomes, the latest last; no subject has two failures
	answers   int        // since the latest of the failures
	failedAt  time.Time
	lastError string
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
	if failed < minFailures || r.hasRecoveredLocked() || time.Since(r.failedAt) >= failingShownFor {
		return f
	}
	f.Failed, f.Calls = failed, len(r.recent)
	f.IsDown = inRow >= minFailures
	f.FailsMostly = unexpected >= minFailures && 2*unexpected > f.Calls
	return f
}

// noteFailedCall takes a call on this member that has ended with an error. ctx is that of the call.
func (r *outcomes) noteFailedCall(ctx context.Context, c *Call, err error) {
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
	case c.hasValues, errors.Is(err, ErrTooLarge): // the error concerns single keys
		r.noteAnswer(c.keys)
	case c.role == probing: // the callers' load was delegated, and has its own outcome
		text := errorText(err)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.lastError = text
	default:
		r.noteFailure(c.failedKeys, err)
	}
}

func (r *outcomes) noteAnswer(keys []string) {
	subject := r.cfg.subject(keys[0])
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetIfRecoveredLocked()
	r.addLocked(outcome{subject: subject})
	r.answers++
}

// noteFailure counts the first of some keys that was not failing in that way already.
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

// errorText returns the beginning of an error's text. It cuts between words, because a password in
// a part of a URL could not be recognized later.
func errorText(err error) string {
	if errors.Is(err, keystate.ErrGoexit) { // see Origin.call
		return "the loader panicked or called runtime.Goexit"
	}
	text := fmt.Sprint(err) // unlike err.Error(), this survives a nil pointer
	if len(text) <= maxErrorBytes {
		return text
	}
	return text[:strings.LastIndexByte(text[:maxErrorBytes], ' ')+1] + "..."
}
