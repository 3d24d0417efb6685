package keystate

import (
	"container/heap"
	"context"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/task"
)

// A context.WithDeadline for each Run would cost more than the rest of a quick load. So a Run is
// its own context, and one timer ends all Runs of a Table. If Config.MaxTime exceeds
// Config.Timeout, MaxTime limits the whole Run, and Timeout becomes an idle timeout. A Run is idle
// while it neither calls Progress nor is between BeginWait and EndWait.

// slowAfter is how long a Run takes before its first caller sets timers: see Caller.awaitQuick.
const slowAfter = 25 * time.Millisecond

// lifetime is a context without values that ends when Run.end is called.
type lifetime struct {
	deadline time.Time
	ended    task.Event
	err      error // set before ended

	mu    sync.Mutex      // guards following
	child context.Context // see cancelable
	onEnd func()          // cancels child
}

// Deadline implements context.Context.
func (l *lifetime) Deadline() (time.Time, bool) { return l.deadline, true }

// Done implements context.Context.
func (l *lifetime) Done() <-chan struct{} { return l.ended.Done() }

// Value implements context.Context.
func (*lifetime) Value(any) any { return nil }

// Err implements context.Context.
func (l *lifetime) Err() error {
	if !l.ended.IsSet() {
		return nil
	}
	return l.err
}

// AfterFunc saves package context a goroutine. It is called only within cancelable, which holds mu.
func (l *lifetime) AfterFunc(f func()) (stop func() bool) {
	l.onEnd = f
	return func() bool { return false }
}

// cancelable returns a standard context that ends with l, and with the same error. Package context
// needs one to cancel derived contexts without a goroutine for each.
func (l *lifetime) cancelable() context.Context {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.child == nil {
		l.child, _ = context.WithCancel(l) //nolint:govet // it is cancelled through onEnd
	}
	return l.child
}

// childValue is the Value of cancelable. Package context asks for it only after Done or Err.
func (l *lifetime) childValue(key any) any {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.child == nil {
		return nil
	}
	return l.child.Value(key)
}

// Deadline implements context.Context.
func (r *Run) Deadline() (time.Time, bool) { return r.life.Deadline() }

// Done implements context.Context.
func (r *Run) Done() <-chan struct{} { return r.life.cancelable().Done() }

// Err implements context.Context.
func (r *Run) Err() error {
	if !r.life.ended.IsSet() {
		return nil
	}
	return r.life.cancelable().Err()
}

// end ends the Run's context with err, unless it has ended already.
func (r *Run) end(err error) {
	l := &r.life
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended.IsSet() {
		return
	}
	l.err = err
	l.ended.Set()
	if l.onEnd != nil {
		l.onEnd()
	}
	r.loads.watchdog.remove(r)
	r.slowOrEnded.Set()
}

// check is called once the Run is slow, and again whenever it may have to end.
func (r *Run) check() {
	cfg := &r.loads.table.cfg
	left := r.timeLeft()
	switch untilDrop := cfg.DropAfter - time.Since(r.began); {
	case cfg.Context.Err() != nil:
		r.end(context.Canceled)
	case left <= 0:
		r.end(context.DeadlineExceeded)
	case untilDrop > 0:
		left = min(left, untilDrop)
	case cfg.DropAfter > 0:
		r.DropWhenUnwanted()
	}
	r.slowOrEnded.Set()
	r.loads.watchdog.add(r, time.Now().Add(left))
}

// watchdog calls Run.check at the right times. Its timer is not stopped when a Run ends, so a busy
// group sets it only once in each slowAfter.
type watchdog struct {
	group context.Context // all Runs end with it

	mu    sync.Mutex // guards following, and the checkAt and position of each Run
	runs  byCheck
	timer *time.Timer // nil before the first Run
	at    time.Time   // when the timer fires; zero if it is not set
}

// add has a Run checked at a time, unless it has ended.
func (w *watchdog) add(r *Run, at time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if r.life.ended.IsSet() {
		return
	}
	r.checkAt = at
	heap.Push(&w.runs, r)
	switch {
	case w.timer == nil:
		w.timer = time.AfterFunc(time.Until(at), w.checkDue)
		context.AfterFunc(w.group, w.checkDue)
	case w.at.IsZero() || at.Before(w.at):
		w.timer.Reset(time.Until(at))
	default:
		return
	}
	w.at = at
}

func (w *watchdog) remove(r *Run) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if r.position > 0 {
		heap.Remove(&w.runs, r.position-1)
	}
}

func (w *watchdog) checkDue() {
	for r := w.takeDue(); r != nil; r = w.takeDue() {
		r.check()
	}
}

// takeDue removes and returns a Run that is due. If there is none, it sets the timer for the next.
func (w *watchdog) takeDue() *Run {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.runs) == 0 {
		w.at = time.Time{}
		w.timer.Stop()
		return nil
	}
	if left := time.Until(w.runs[0].checkAt); left > 0 && w.group.Err() == nil {
		w.at = w.runs[0].checkAt
		w.timer.Reset(left)
		return nil
	}
	return heap.Pop(&w.runs).(*Run)
}

// byCheck is a heap.Interface that has the Run with the earliest checkAt first.
type byCheck []*Run

func (h *byCheck) Len() int           { return len(*h) }
func (h *byCheck) Less(i, j int) bool { return (*h)[i].checkAt.Before((*h)[j].checkAt) }

func (h *byCheck) Swap(i, j int) {
	runs := *h
	runs[i], runs[j] = runs[j], runs[i]
	runs[i].position, runs[j].position = i+1, j+1
}

func (h *byCheck) Push(r any) {
	*h = append(*h, r.(*Run))
	r.(*Run).position = len(*h)
}

func (h *byCheck) Pop() any {
	last := len(*h) - 1
	r := (*h)[last]
	r.position = 0
	(*h)[last] = nil
	*h = (*h)[:last]
	return r
}

// idleTimeout is the state of a Run that may outlast Config.Timeout.
type idleTimeout struct {
	timeout time.Duration

	mu    sync.Mutex // guards following
	end   time.Time  // when the Run ends if it stays idle
	waits int        // calls of BeginWait without a matching EndWait
}

// timeLeft returns the time until the Run ends, if it makes no progress.
func (r *Run) timeLeft() time.Duration {
	if r.idle != nil {
		return min(time.Until(r.life.deadline), r.idleLeft())
	}
	return time.Until(r.life.deadline)
}

// idleLeft returns for how much longer the Run may be idle.
func (r *Run) idleLeft() time.Duration {
	r.idle.mu.Lock()
	defer r.idle.mu.Unlock()
	if r.idle.waits > 0 {
		r.restartIdleLocked()
	}
	return time.Until(r.idle.end)
}

// restartIdleLocked gives the Run more time, unless it has ended or its group is closing.
func (r *Run) restartIdleLocked() {
	if !r.life.ended.IsSet() && r.loads.table.cfg.Storing.Err() == nil {
		r.idle.end = time.Now().Add(r.idle.timeout)
	}
}

// Progress restarts the Run's idle timeout.
func (r *Run) Progress() { r.noteActivity(0) }

// BeginWait suspends the idle timeout until EndWait, while the Run waits for memory, a Get or a
// delegated load.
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
	// Never revive an expired Run: a wait under Limit may have timed out.
	if s.waits > 0 || time.Until(s.end) > 0 {
		r.restartIdleLocked()
	}
	s.waits += waits
}

// Silence returns the time since the Run's last progress, but no more than limit.
func (r *Run) Silence(limit time.Duration) time.Duration {
	if r == nil || r.idle == nil {
		return limit
	}
	return min(limit, r.idle.timeout-r.idleLeft())
}

// Limit returns ctx with the deadline that the Run has if it stays idle. Some waits take a fraction
// of their context's remaining time, and that must not be a fraction of Config.MaxTime.
func (r *Run) Limit(ctx context.Context) (context.Context, context.CancelFunc) {
	if r == nil || r.idle == nil {
		return ctx, noCancel
	}
	return context.WithTimeout(ctx, r.idleLeft())
}
