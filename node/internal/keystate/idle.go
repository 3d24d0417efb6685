package keystate

import (
	"context"
	"errors"
	"sync"
	"time"
)

// If Config.MaxTime is longer than Config.Timeout, it is the deadline of a Run, and Timeout limits
// only the Run's silence: the time in which it neither progresses nor waits for its own node.

// silence is the parent of the context of such a Run. It ends with DeadlineExceeded once the Run
// has been silent for too long.
type silence struct {
	context.Context
	cancel  context.CancelCauseFunc
	open    context.Context // once it has ended, the Run gets no more time
	timeout time.Duration

	mu    sync.Mutex // guards following
	timer *time.Timer
	end   time.Time // if the Run stays silent
	waits int       // how many of its waits are under way
}

// newSilence returns a silence that begins now. The caller must call its stop.
func newSilence(parent, open context.Context, now time.Time, timeout time.Duration) *silence {
	s := &silence{open: open, timeout: timeout, end: now.Add(timeout)}
	s.Context, s.cancel = context.WithCancelCause(parent)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timer = time.AfterFunc(timeout, s.check)
	return s
}

// Err implements context.Context.
func (s *silence) Err() error {
	if errors.Is(context.Cause(s.Context), context.DeadlineExceeded) {
		return context.DeadlineExceeded
	}
	return s.Context.Err()
}

// Value hides the embedded context from package context, which would end the children with the
// error of that. It uses AfterFunc and Err instead.
func (*silence) Value(any) any { return nil }

// AfterFunc is context.AfterFunc for s.
func (s *silence) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(s.Context, f) }

// check is called by the timer. Progress moves only end, because that is cheaper.
func (s *silence) check() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if left := s.leftLocked(); left <= 0 {
		s.cancel(context.DeadlineExceeded)
	} else if s.Context.Err() == nil {
		s.timer.Reset(left)
	}
}

func (s *silence) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cancel(nil)
	s.timer.Stop()
}

// left returns for how much longer the Run may be silent.
func (s *silence) left() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leftLocked()
}

func (s *silence) leftLocked() time.Duration {
	if s.waits > 0 {
		s.restartLocked()
	}
	return time.Until(s.end)
}

func (s *silence) restartLocked() {
	if s.Context.Err() == nil && s.open.Err() == nil {
		s.end = time.Now().Add(s.timeout)
	}
}

// Progress notes that the Run's Loader is getting on, so that its silence begins anew.
func (r *Run) Progress() { r.breakSilence(0) }

// BeginWait notes that the Run's Loader waits for the node until EndWait. That is no silence.
func (r *Run) BeginWait() { r.breakSilence(1) }

// EndWait undoes BeginWait.
func (r *Run) EndWait() { r.breakSilence(-1) }

func (r *Run) breakSilence(waits int) {
	if r == nil || r.silence == nil {
		return
	}
	s := r.silence
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.leftLocked() > 0 { // else the Run is about to end, and a wait within Limit may have failed
		s.restartLocked()
	}
	s.waits += waits
}

// Limit returns ctx with the deadline that the Run has if it stays silent. It is for waits that
// take a share of the time of their context, which must not be a share of Config.MaxTime.
func (r *Run) Limit(ctx context.Context) (context.Context, context.CancelFunc) {
	if r == nil || r.silence == nil {
		return ctx, nothing
	}
	return context.WithTimeout(ctx, r.silence.left())
}
