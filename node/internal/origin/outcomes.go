package origin

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// An origin is reported as failing if minFailures of its last maxOutcomes calls have failed. That
// is rare if one call in a hundred fails, and common if one in ten does.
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
	Failed, Calls int  // both are zero unless the origin is failing
	IsDown        bool // the latest calls have all failed

	// LastError may contain secrets. It is also set for the probes of a broken member.
	LastError string
}

// outcomes has the results of the recent calls of an Origin. Its methods may be called
// concurrently.
type outcomes struct {
	mu        sync.Mutex // guards following
	failed    uint32     // a bit for each call, the lowest for the latest
	calls     int        // up to maxOutcomes
	failedAt  time.Time
	lastError string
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
	failed := bits.OnesCount32(r.failed)
	if failed < minFailures || r.hasRecoveredLocked() || time.Since(r.failedAt) >= failingShownFor {
		return f
	}
	f.Failed, f.Calls = failed, r.calls
	f.IsDown = bits.TrailingZeros32(^r.failed) >= minFailures
	return f
}

// noteFailedCall takes a call on this member that has ended with an error. ctx is that of the call.
func (r *outcomes) noteFailedCall(ctx context.Context, c *Call, err error) {
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
	case c.hasValues, errors.Is(err, ErrTooLarge): // the error concerns single keys
		r.noteAnswer()
	case c.role == probing: // the callers' load was delegated, and has its own outcome
		text := errorText(err)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.lastError = text
	default:
		r.noteFailure(err)
	}
}

func (r *outcomes) noteAnswer() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.addLocked(0)
}

func (r *outcomes) noteFailure(err error) {
	text := errorText(err)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.addLocked(1)
	r.failedAt, r.lastError = time.Now(), text
}

func (r *outcomes) addLocked(bit uint32) {
	if r.failed != 0 && r.hasRecoveredLocked() {
		r.failed, r.calls = 0, 0
	}
	r.failed = (r.failed<<1 | bit) & (1<<maxOutcomes - 1)
	r.calls = min(r.calls+1, maxOutcomes)
}

func (r *outcomes) hasRecoveredLocked() bool {
	answers := bits.TrailingZeros32(r.failed)
	return answers >= answersToForget || (answers > 0 && time.Since(r.failedAt) >= recoveryTime)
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
