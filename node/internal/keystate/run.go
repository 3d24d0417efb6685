package keystate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/cause"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Run is one call of a Load or a LoadMany, and the context of that call. It has neither the
// cancellation nor the values of the caller that began it, except as Config.Values and Inherited
// say. It ends after Config.Timeout. For longer Runs, see deadline.go.
//
// IsWanted returns true for a nil *Run. The methods may be called concurrently.
type Run struct {
	life   lifetime
	caller context.Context
	idle   *idleTimeout // nil unless the Run may take longer than Config.Timeout
	work   work

	checkAt     time.Time  // see watchdog
	position    int        // its index in watchdog.runs plus 1, or 0
	slowOrEnded task.Event // the Run has taken slowAfter, or has ended

	// Config.Values runs a user's code, so it is called on first use: newRun may hold a lock.
	valuesOnce sync.Once
	values     context.Context // set by valuesOnce; may be nil

	began   time.Time
	loads   *Loads // nil in a context of Nested
	keys    []Key
	flights []*Flight
	parent  *Run                   // the Run whose Loader began this Run, or nil
	names   func() map[string]bool // returns the set of key names; nil for a single key

	// The slice memory has room for all flights. With the three arrays, a Run of a single key takes
	// one allocation.
	memory    []loadFlight
	oneMemory [1]loadFlight
	oneKey    [1]Key
	oneFlight [1]*Flight

	waiters  atomic.Int32 // the callers waiting for any of its flights; negative after Drop
	kept     atomic.Bool  // keep was called
	timedOut atomic.Bool  // callers have stopped waiting for a Loader that ignores its context
	nests    atomic.Bool  // its Loader has waited for a Get
	returned atomic.Bool  // its Loader has returned

	isReviewed    atomic.Bool // a goroutine will review the Run until it ends
	restarted     atomic.Bool // see Loads.Restart
	dropsUnwanted atomic.Bool // see DropWhenUnwanted

	review  atomic.Pointer[Review]     // nil until the Loader sets one
	remote  atomic.Pointer[[]string]   // see SetRemote
	reviews atomic.Pointer[time.Timer] // starts the goroutine that reviews it

	mayNest task.Event // nests is set, or another member was asked to run its Loader

	mu       sync.Mutex // guards following
	listener Listener
	waitsFor []*Flight // the loads on this node that its Loader waits for
}

// work is the function that a Run calls. Exactly one field is set.
type work struct {
	one  Load
	many LoadMany
}

// loadFlight is the memory of a load's flight.
type loadFlight struct {
	flight Flight
	shared shared
}

// runKey is the context key of the innermost *Run.
type runKey struct{}

// Inherited is embedded in a context key whose value passes from a caller to the loads that it
// begins on this member. Such a value may save work, but must not decide a load's result.
type Inherited struct{}

func (Inherited) inherited() {}

// RunOf returns the Run that a Loader's context belongs to, or nil.
func RunOf(ctx context.Context) *Run {
	r, _ := ctx.Value(runKey{}).(*Run)
	return r
}

// Nested returns a context for a Get that a load on another member waits for.
func Nested(ctx context.Context) context.Context { return context.WithValue(ctx, runKey{}, new(Run)) }

// Detached returns a context with the values of ctx, but without its cancellation or its Run. Use
// it for work that a Loader starts but does not wait for.
func Detached(ctx context.Context) context.Context {
	return context.WithValue(context.WithoutCancel(ctx), runKey{}, nil)
}

// hintKey is the key of a uint8 in the context of a Get: see node.WithHint.
type hintKey struct{}

// WithHint returns a context for Gets with a hint.
func WithHint(ctx context.Context, hint uint8) context.Context {
	return context.WithValue(ctx, hintKey{}, hint)
}

// HintOf returns the hint that WithHint has put in ctx, or 0.
func HintOf(ctx context.Context) uint8 {
	hint, _ := ctx.Value(hintKey{}).(uint8)
	return hint
}

// Hint returns the hint of the Get that has begun the Run, or 0.
func (r *Run) Hint() uint8 {
	if r == nil || r.caller == nil {
		return 0
	}
	return HintOf(r.caller)
}

// newRun returns a Run for up to so many keys, which ends at deadline. If Config.MaxTime exceeds
// the timeout, the Run has an idleTimeout instead, and ends after MaxTime at the latest.
func (ls *Loads) newRun(caller context.Context, w work, keys int, now, deadline time.Time) *Run {
	r := &Run{caller: caller, work: w, began: now, loads: ls, parent: RunOf(caller)}
	r.memory, r.keys, r.flights = r.oneMemory[:], r.oneKey[:0], r.oneFlight[:0]
	if keys > 1 {
		r.memory, r.keys, r.flights = make([]loadFlight, keys), make([]Key, 0, keys), make([]*Flight, 0, keys)
	}
	r.life.deadline = deadline
	if timeout := ls.table.Timeout(); ls.table.cfg.MaxTime > timeout {
		r.idle = &idleTimeout{timeout: timeout, end: now.Add(timeout)}
		r.life.deadline = now.Add(ls.table.cfg.MaxTime)
	}
	return r
}

// addFlight adds a key to a Run that has not begun, and returns its flight.
func (r *Run) addFlight(k Key) *Flight {
	memory := &r.memory[len(r.flights)]
	f := &memory.flight
	f.kind, f.hash, f.key = load, k.Hash, k.Name
	f.shared = &memory.shared
	f.ctx, f.cancel, f.run = r, noCancel, r
	r.keys = append(r.keys, k)
	r.flights = append(r.flights, f)
	return f
}

// mayRunInline reports whether a Loader's Get with ctx can run its load on the Loader's goroutine.
// That Get must return at the parent Run's deadline, so an inline load gets that deadline instead
// of a full timeout. This is allowed if it shortens the load's timeout by at most 1 %.
func (ls *Loads) mayRunInline(ctx context.Context, parent *Run, deadline time.Time) bool {
	if parent == nil || parent.loads == nil || parent.idle != nil || ctx.Done() != parent.Done() {
		return false
	}
	end, _ := parent.Deadline()
	lost := deadline.Sub(end)
	return lost >= 0 && lost <= ls.table.Timeout()/100 && ls.table.MaxTime() == ls.table.Timeout()
}

// Value implements context.Context. It checks r.life before the other values, because package
// context uses Value to find the parent that cancels a derived context.
func (r *Run) Value(key any) any {
	switch key.(type) {
	case runKey:
		return r
	case hintKey: // the Loader's own Gets must not inherit the hint
		return nil
	case interface{ inherited() }:
		return r.caller.Value(key)
	}
	if v := r.life.childValue(key); v != nil {
		return v
	}
	r.valuesOnce.Do(r.deriveValues)
	if r.values == nil {
		return nil
	}
	return r.values.Value(key)
}

func (r *Run) deriveValues() {
	if derive := r.loads.table.cfg.Values; derive != nil {
		r.values = derive(r.caller)
	}
}

// Version returns the version that the loaded value of the Run's i-th key gets.
func (r *Run) Version(i int) uint64 { return r.flights[i].version }

// MarkUnsafe notes that the writes of one of the Run's keys may not detach its load. The outcome is
// then not stored, and callers that have joined the load wait for the next one. Call it before that
// load ends.
func (r *Run) MarkUnsafe(hash uint64) {
	for _, f := range r.flights {
		if f.hash == hash {
			f.unsafe.Store(true)
		}
	}
}

// PatientUntil returns until when the Run's Loader may wait for a lease or a view in its own Gets,
// which is no later than limit. Those waits only let it cache its result, so they leave half of the
// time of each caller that still waits for it. r may be nil.
func (r *Run) PatientUntil(limit time.Time) time.Time {
	now := time.Now()
	for ; r != nil && r.caller != nil; r = r.parent {
		if slices.ContainsFunc(r.flights, func(f *Flight) bool { return f.unsafe.Load() }) {
			return now // its caller has waited in vain already
		}
		end, ok := r.caller.Deadline()
		if half := r.began.Add(end.Sub(r.began) / 2); ok && end.After(now) && half.Before(limit) {
			limit = half
		}
	}
	return limit
}

// join counts one more caller that waits for a flight. It returns false if the Run was dropped.
func (r *Run) join() bool {
	for n := r.waiters.Load(); n >= 0; n = r.waiters.Load() {
		if r.waiters.CompareAndSwap(n, n+1) {
			return true
		}
	}
	return false
}

// leave undoes join.
func (r *Run) leave() {
	if r.waiters.Add(-1) != 0 || r.life.ended.IsSet() {
		return
	}
	if r.dropsUnwanted.Load() {
		r.Drop()
	}
	r.mu.Lock()
	listener := r.listener
	r.mu.Unlock()
	if listener != nil {
		listener.NoteUnwanted()
	}
}

// keep adds an artificial waiter, so that Drop cannot cancel the Run until it or the given context
// ends. A caller that has a stale value calls it before leaving. Otherwise slow loads would be
// dropped to free their origin slots for each other, and no stale value would ever be replaced.
func (r *Run) keep(open context.Context) {
	if !r.kept.Swap(true) && r.join() {
		stop := context.AfterFunc(open, r.leave)
		context.AfterFunc(r, func() { stop() })
	}
}

// IsWanted reports whether any caller waits for the Run.
func (r *Run) IsWanted() bool { return r == nil || r.waiters.Load() > 0 }

// Listener is told, with no lock held, whenever the last waiter of a Run leaves.
type Listener interface{ NoteUnwanted() }

// SetListener replaces the Run's Listener. r may be nil.
func (r *Run) SetListener(l Listener) {
	if r != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.listener = l
	}
}

// DropWhenUnwanted calls Drop now, and whenever the last waiter leaves.
func (r *Run) DropWhenUnwanted() {
	r.dropsUnwanted.Store(true)
	r.Drop()
}

// Drop cancels the Run if it has no waiters, and reports whether it is dropped now. If the Loader
// still returns a value, that value is used. Otherwise later callers begin a new Run.
func (r *Run) Drop() bool {
	if r != nil && r.waiters.CompareAndSwap(0, -1) {
		r.end(context.Canceled)
	}
	return r.IsDropped()
}

// IsDropped reports whether Drop has cancelled the Run.
func (r *Run) IsDropped() bool { return r != nil && r.waiters.Load() < 0 }

// HasCaused reports whether the error of the Run's Loader is only the result of Drop. Such an error
// says nothing about the origin. Any other may be an answer that came just before.
func (r *Run) HasCaused(err error) bool { return r.IsDropped() && errors.Is(err, context.Canceled) }

// A Loader may Get other keys. Such a Get is nested. Three rules keep it from waiting for itself:
//
//   - It does not wait for a LoadMany that waits for a Get too, because that Get may be for another
//     key of the batch. It loads its key by itself instead. Nor does it wait for the fetch of a
//     caller that would wait for such a LoadMany: see Mode.
//   - If it runs within a LoadMany, it puts no key of that batch into another batch. In a cycle,
//     each batch would begin the next one.
//   - All other waits are true dependencies. If they form a cycle on one node, the Get fails.

// ErrCycle means that a Loader's Get depends on the key being loaded. It is node.ErrCycle.
var ErrCycle = cause.Sentinel("a loader waits for its own key")

// ErrRetryUnshared means that the caller must retry the key by itself, outside any LoadMany. It is
// returned if the caller must not wait for a shared or batched load, and a load may return it too.
// Do then retries, whereas DoMany returns the error.
var ErrRetryUnshared = errors.New("cannot get the key from a shared or batched load")

// NoteGet must be called before the Run's Loader waits for a Get.
func (r *Run) NoteGet() {
	if r != nil {
		r.nests.Store(true)
		r.NoteMayGet()
	}
}

// Nests reports whether NoteGet was called. r may be nil.
func (r *Run) Nests() bool { return r != nil && r.nests.Load() }

// NoteMayGet must be called before another member runs the Run's Loader. The remote Loader may Get
// another key of the same batch, without a call of NoteGet on this member.
func (r *Run) NoteMayGet() { r.mayNest.Set() }

// NoteReturn must be called if the Run's Loader has returned but its flights end later. They can no
// longer be part of a cycle, so a nested Get may then wait for them.
func (r *Run) NoteReturn() { r.returned.Store(true) }

// isWithinBatchOf reports whether r or an ancestor of r loads a key as part of a batch of ls.
func (r *Run) isWithinBatchOf(ls *Loads, key string) bool {
	for ; r != nil; r = r.parent {
		if r.names != nil && r.loads == ls && r.names()[key] {
			return true
		}
	}
	return false
}

func (r *Run) collectNames() map[string]bool {
	names := make(map[string]bool, len(r.keys))
	for _, k := range r.keys {
		names[k.Name] = true
	}
	return names
}

// isNesting reports whether f is part of a batch whose running Loader may be waiting for a Get.
func (f *Flight) isNesting() bool {
	// Once the Loader runs, no more keys are added.
	return f.run.mayNest.IsSet() && len(f.run.keys) > 1 && !f.run.returned.Load() && !f.isDone()
}

// ExplainTimeout adds a hint about cycles to err if the Run has timed out and its Loader called
// Get, unless err has the hint already. err need not wrap context.DeadlineExceeded.
func (r *Run) ExplainTimeout(err error) error {
	const cause = "loaders on several members may be waiting for each other in a cycle"
	if r == nil || !r.nests.Load() {
		return err
	}
	timedOut := r.timeLeft() <= 0 || errors.Is(err, context.DeadlineExceeded)
	if !timedOut || strings.Contains(err.Error(), "in a cycle") {
		return err
	}
	return fmt.Errorf("%w: %s", err, cause)
}

// waitFor records that the Run's Loader waits for f, until stopWaiting is called. It returns
// ErrCycle if f waits for the Run. If two Loaders close a cycle at once, at least one detects it,
// because each searches for a cycle only after it has recorded its own wait.
func (r *Run) waitFor(f *Flight) error {
	r.mu.Lock()
	r.waitsFor = append(r.waitsFor, f)
	r.mu.Unlock()
	path := r.pathFrom(f, make(map[*Run]bool))
	if path == nil {
		return nil
	}
	var names []string
	for _, step := range append(path, path[0]) {
		cfg := &step.run.loads.table.cfg
		names = append(names, fmt.Sprintf("%s %q", cfg.Name, cfg.Keys.ForError(step.key)))
	}
	slices.Reverse(names)
	return fmt.Errorf("%w: %s", ErrCycle, strings.Join(names, " needs "))
}

// pathFrom returns the flights by which f waits for r, or nil. The flight of r comes first, and f
// last.
func (r *Run) pathFrom(f *Flight, seen map[*Run]bool) []*Flight {
	switch {
	case f.isDone() || seen[f.run]:
		return nil
	case f.run == r:
		return []*Flight{f}
	}
	seen[f.run] = true
	f.run.mu.Lock()
	next := slices.Clone(f.run.waitsFor)
	f.run.mu.Unlock()
	for _, other := range next {
		if path := r.pathFrom(other, seen); path != nil {
			return append(path, f)
		}
	}
	return nil
}

// waitForAll records a wait for all flights of a Run that has not begun, so no cycle is possible.
func (r *Run) waitForAll(nested *Run) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waitsFor = append(r.waitsFor, nested.flights...)
}

func (r *Run) stopWaiting(flights ...*Flight) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, f := range flights {
		i := slices.Index(r.waitsFor, f)
		r.waitsFor = slices.Delete(r.waitsFor, i, i+1)
	}
}

// Restart cancels a Run whose Loader hangs, and makes its callers begin new loads at once. It does
// not wait for the Loader, whose later result is not stored. Call it only once the Run has begun.
func (ls *Loads) Restart(r *Run) {
	for _, f := range r.flights {
		ls.table.detach(f)
	}
	r.restarted.Store(true)
	r.end(context.Canceled)
}

// mustStartOver reports whether the callers of a load must begin another one, because of Restart.
func (f *Flight) mustStartOver() bool {
	return f.run.restarted.Load() && (!f.isDone() || f.outcome.Err != nil)
}
