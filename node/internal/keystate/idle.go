package keystate

import (
	"context"
	"errors"
	"sync"
	"time"
)

// If Config.MaxTime is longer than Config.Timeout, it is the deadline of a Run, and Timeout becomes
// an idle timeout. A Run is idle while it neither reports progress nor waits for its own member.

// idleTimeout is the parent of the context of such a Run. It ends with DeadlineExceeded once the
// Run has been idle for too long.
type idleTimeout struct {
	context.Context
	cancel  context.CancelCauseFunc
	open    context.Context // once it has ended, the Run gets no more time
	timeout time.Duration

	mu    sync.Mutex // guards following
	timer *time.Timer
	end   time.Time // if the Run stays idle
	waits int       // how many of its waits are under way
}

// newIdleTimeout returns an idleTimeout that starts now. The caller must call its stop.
func newIdleTimeout(parent, open context.Context, now time.Time, timeout time.Duration) *idleTimeout {
	s := &idleTimeout{open: open, timeout: timeout, end: now.Add(timeout)}
	s.Context, s.cancel = context.WithCancelCause(parent)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timer = time.AfterFunc(timeout, s.check)
	return s
}

// Err implements context.Context.
func (s *idleTimeout) Err() error {
	if errors.Is(context.Cause(s.Context), context.DeadlineExceeded) {
		return context.DeadlineExceeded
	}
	return s.Context.Err()
}

// Value hides the embedded context from package context, which would otherwise cancel the children
// with that context's error. It uses AfterFunc and Err instead.
func (*idleTimeout) Value(any) any { return nil }

// AfterFunc is context.AfterFunc for s.
func (s *idleTimeout) AfterFunc(f func()) (stop func() bool) { return context.AfterFunc(s.Context, f) }

// check is called by the timer. Progress only moves end, which is cheaper than resetting the timer.
func (s *idleTimeout) check() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if left := s.leftLocked(); left <= 0 {
		s.cancel(context.DeadlineExceeded)
	} else if s.Context.Err() == nil {
		s.timer.Reset(left)
	}
}

func (s *idleTimeout) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cancel(nil)
	s.timer.Stop()
}

// left returns for how much longer the Run may be idle.
func (s *idleTimeout) left() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leftLocked()
}

func (s *idleTimeout) leftLocked() time.Duration {
	if s.waits > 0 {
		s.restartLocked()
	}
	return time.Until(s.end)
}

func (s *idleTimeout) restartLocked() {
	if s.Context.Err() == nil && s.open.Err() == nil {
		s.end = time.Now().Add(s.timeout)
	}
}

// Progress restarts the Run's idle timeout.
func (r *Run) Progress() { r.noteActivity(0) }

// BeginWait suspends the idle timeout until EndWait, because the Run's Loader waits for this
// member.
func (r *Run) BeginWait() { r.noteActivity(1) }

// EndWait undoes BeginWait.
func (r *Run) EndWait() { r.noteActivity(-1) }

func (r *Run) noteActivity(waits int) {
	if r == nil || r.idle == nil {
		return
	}
	s := r.idle
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.leftLocked() > 0 { // else the Run is about to end, and a wait within Limit may have failed
		s.restartLocked()
	}
	s.waits += waits
}

// SilentSince returns for how long after a time the Run has shown no progress.
func (r *Run) SilentSince(t time.Time) time.Duration {
	if r == nil || r.idle == nil {
		return time.Since(t)
	}
	return min(time.Since(t), r.idle.timeout-r.idle.left())
}

// Limit returns ctx with the deadline that the Run has if it stays idle. Some waits take a fraction
// of their context's remaining time, and that must not be a fraction of Config.MaxTime.
func (r *Run) Limit(ctx context.Context) (context.Context, context.CancelFunc) {
	if r == nil || r.idle == nil {
		return ctx, noCancel
	}
	return context.WithTimeout(ctx, r.idle.left())
}
