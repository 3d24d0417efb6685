package keystate

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/p2pcache/p2pcache/internal/querykey"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Load is what a load flight runs.
type Load func(context.Context) Outcome

// Do joins the load flight for a key, or starts it with load, and waits for its outcome or the end
// of ctx. It starts nothing once ctx has ended.
//
// While writes may be missing this node, none invalidates a flight, so one that began earlier may
// bring something older than a write. Then Do waits for it, and joins the next one.
func (t *Table) Do(ctx context.Context, hash uint64, key string, load Load) (Answer, error) {
	return Caller{Table: t}.Do(ctx, hash, key, load)
}

// Do is Table.Do with the caller's stand-ins.
func (c Caller) Do(ctx context.Context, hash uint64, key string, load Load) (Answer, error) {
	return c.do(ctx, hash, key, load, c.awaitLoad)
}

func (c *Caller) do(ctx context.Context, hash uint64, key string, load Load, await func(context.Context, loadWait) (Answer, error)) (Answer, error) {
	again := c.loadsMayMissWrites()
	for ctx.Err() == nil {
		w := c.start(ctx, []Key{{hash, key}}, 1, true, load.ofMany)[0]
		switch a, err := await(ctx, w); {
		case errors.Is(err, errPrivate) && ctx.Err() == nil:
			return c.loadUnshared(ctx, Key{hash, key}, load)
		case errors.Is(err, ErrAlone):
		case err == nil && again && w.joined:
			again = false
		default:
			return a, err
		}
	}
	return Answer{From: FromOrigin}, ctx.Err()
}

// loadsMayMissWrites is false in a self-validating group, whose callers check what they get.
func (t *Table) loadsMayMissWrites() bool {
	return t.cfg.Standing.MayMissWrites() && !t.cfg.SelfValidating
}

func (load Load) ofMany(ctx context.Context, _ []Key, finish func(int, Outcome)) {
	finish(0, load(ctx))
}

// loadWait is a caller's part in a load. It has no flight if the key must be loaded by itself.
type loadWait struct {
	*Flight
	joined  bool // another caller has begun it
	dropped bool // its Run was dropped before, and has not returned yet

	// outdated is closed if the caller should begin another load. It is nil unless the caller has
	// joined one that can be superseded.
	outdated <-chan struct{}
	since    time.Time // when the caller joined
}

// start begins a load flight for each key that has none, in Runs of at most so many keys. If wanted
// is true, the caller joins all flights, and must call awaitLoad for each.
func (c *Caller) start(values context.Context, keys []Key, most int, wanted bool, run LoadMany) []loadWait {
	t, waits, now := c.Table, make([]loadWait, len(keys)), time.Now()
	var r *Run
	caller, deadline := RunOf(values), now.Add(t.Timeout())
	isInline := c.MayRun && t.mayRunInline(values, caller, deadline)
	if isInline {
		deadline, _ = caller.Deadline()
	}
	for i, k := range keys {
		if wanted && most > 1 && caller.isWithinBatchOf(t.cfg.Name, k.Name) {
			continue
		}
		s := t.lockShard(k.Hash)
		f := t.findLoadLocked(s, k)
		if f != nil {
			waits[i] = loadWait{joined: true, since: now, dropped: wanted && !f.run.join()}
		} else {
			if r == nil {
				r = t.newRun(values, now, deadline, min(most, len(keys)) > 1)
			}
			f = &Flight{kind: load, hash: k.Hash, key: k.Name, shared: newShared(r, nothing)}
			f.retries = t.failureLocked(s, k)
			f.run, r.keys, r.flights = r, append(r.keys, k), append(r.flights, f)
			t.beginLocked(s, f, t.StampAt(now))
			if wanted {
				r.join()
			}
		}
		s.mu.Unlock()
		waits[i].Flight = f
		if r != nil && len(r.keys) == most && i < len(keys)-1 {
			t.startRun(r, run)
			r = nil
		}
	}
	switch {
	case r == nil:
	case isInline:
		t.runInline(r, run)
	default:
		t.startRun(r, run)
	}
	return waits
}

// findLoadLocked returns the load flight for a key, or nil if there is none that can be joined.
func (t *Table) findLoadLocked(s *shard, k Key) *Flight {
	f := s.underway[load].find(k.Hash, k.Name)
	if f == nil {
		return nil
	}
	if left := f.run.timeLeft(); left <= 0 { // its Loader may never return
		t.noteFailureLocked(s, f, 0, time.Now().Add(left))
	} else if !f.isOutdated() {
		return f
	}
	s.underway[load].remove(f)
	return nil
}

// startRun runs the flights of a Run on a goroutine of its own.
func (t *Table) startRun(r *Run, run LoadMany) {
	r.seal()
	start := func() {
		if t.cfg.SelfValidating {
			growStack(false)
		}
		t.execute(r, run)
	}
	if !t.cfg.Tasks.Go(start) {
		t.refuse(r)
	}
}

// growStack makes the stack large enough for nested Loaders while it has few frames. Each later
// doubling would copy and adjust all of them. use is false: the frame is reserved, but not touched.
//
//go:noinline
func growStack(use bool) {
	if use {
		var room [24 << 10]byte
		runtime.KeepAlive(&room)
	}
}

// mayRunInline reports whether a nested load with a deadline can use the goroutine of the Loader
// whose Get has ctx. That Get must return at the parent's deadline, so the load gets that one
// instead. It must therefore lose no more than a hundredth of its time.
func (t *Table) mayRunInline(ctx context.Context, parent *Run, deadline time.Time) bool {
	if parent == nil || parent.Context == nil || parent.silence != nil || ctx.Done() != parent.Done() {
		return false
	}
	end, _ := parent.Deadline()
	lost := deadline.Sub(end)
	return lost >= 0 && lost <= t.Timeout()/100 && t.MaxTime() == t.Timeout()
}

func (t *Table) runInline(r *Run, run LoadMany) {
	r.seal()
	r.parent.waitForAll(r)
	defer r.parent.stopWaitingForAll(r)
	if !t.cfg.Tasks.Do(func() { t.execute(r, run) }) {
		t.refuse(r)
	}
}

func (t *Table) execute(r *Run, run LoadMany) {
	defer r.cancel()
	t.run(r.flights, func(finish func(int, Outcome)) { run(r, r.keys, finish) })
}

// refuse ends a Run that cannot start because the group is closed.
func (t *Table) refuse(r *Run) {
	for _, f := range r.flights {
		t.finish(f, t.failed(f, ErrClosed))
	}
	r.cancel()
}

// awaitLoad waits for the outcome of a load, for a stand-in, or for the end of ctx. A nested Get
// may fail with ErrCycle. It fails with ErrAlone if it must begin another flight.
func (c *Caller) awaitLoad(ctx context.Context, w loadWait) (a Answer, err error) {
	switch {
	case w.Flight == nil:
		return Answer{From: FromOrigin}, ErrAlone
	case w.dropped:
		a, err = c.awaitDropped(ctx, w)
	default:
		a, err = c.awaitJoined(ctx, w)
	}
	if a.Private && w.joined {
		return Answer{From: FromOrigin}, errPrivate
	}
	if err != nil {
		if old, ok := c.insteadOf(ctx, w.Flight, err); ok {
			return old, nil
		}
	}
	return a, err
}

// awaitJoined is awaitLoad for a Run that counts the caller among its waiters.
func (c *Caller) awaitJoined(ctx context.Context, w loadWait) (Answer, error) {
	defer w.run.leave()
	w.outdated = c.watchForOutdated(w)
	if caller := RunOf(ctx); caller != nil {
		if w.joined && w.run.nesting != nil {
			if a, ok := c.await(ctx, w, w.ctx.Done(), w.run.nesting); ok {
				return a, nil
			}
			if w.isNesting() && ctx.Err() == nil {
				c.detach(w.Flight)
				return Answer{From: FromOrigin}, ErrAlone
			}
		}
		defer caller.stopWaiting(w.Flight)
		if err := caller.waitFor(w.Flight); err != nil {
			return Answer{From: FromOrigin}, err
		}
	}
	switch a, ok := c.await(ctx, w, w.ctx.Done(), nil); {
	case ok:
		return a, nil
	case w.isDone(): // even if ctx has ended too: GetMany waits for its flights one by one
		return w.outcome.Answer, w.outcome.Err
	case ctx.Err() != nil:
		return Answer{From: FromOrigin}, ctx.Err()
	case isClosed(w.outdated):
		return Answer{From: FromOrigin}, errSuperseded
	}
	return c.awaitGrace(ctx, w.Flight)
}

// detach lets the next caller begin another flight. What f brings is not stored.
func (t *Table) detach(f *Flight) {
	s := t.lockShard(f.hash)
	defer s.mu.Unlock()
	s.underway[f.kind].remove(f)
}

// awaitDropped waits for a load that was cancelled. Its Loader may bring a value all the same, and
// would do so in vain again and again if each caller began another load.
func (c *Caller) awaitDropped(ctx context.Context, w loadWait) (Answer, error) {
	rest, cancel := context.WithTimeout(ctx, w.run.timeLeft())
	defer cancel()
	switch a, ok := c.await(ctx, w, rest.Done(), nil); {
	case ok:
		return a, nil
	case w.isDone() && w.outcome.Err == nil:
		return w.outcome.Answer, nil
	case ctx.Err() != nil:
		return Answer{From: FromOrigin}, ctx.Err()
	}
	return Answer{From: FromOrigin}, ErrAlone
}

// run runs flights that share a goroutine. load calls finish with the outcome of each. If the
// Loader panics or calls runtime.Goexit, run ends those that are left.
func (t *Table) run(flights []*Flight, load func(finish func(i int, out Outcome))) {
	ended := make([]bool, len(flights))
	fail := func(err error) {
		for i, f := range flights {
			if !ended[i] {
				t.finish(f, t.failed(f, err))
			}
		}
	}
	defer func() {
		cause := recover()
		if cause == nil {
			fail(ErrGoexit)
			return
		}
		text, stack := fmt.Sprint(cause), debug.Stack()
		fail(fmt.Errorf("the loader panicked: %s", text))
		t.cfg.Logger.Error().Str("group", t.cfg.Name).Str("key", querykey.Path(flights[0].key)).Str("panic", text).Bytes("stack", stack).
			Msg("loader panicked")
	}()
	load(func(i int, out Outcome) {
		ended[i] = true
		t.finish(flights[i], &out)
	})
}

// awaitGrace waits for a flight whose time is up. It does not wait for a Loader that ignores the
// end of its context.
func (t *Table) awaitGrace(ctx context.Context, f *Flight) (Answer, error) {
	patience := abandonGrace
	if f.run != nil && f.run.timedOut.Load() {
		patience = 0
	}
	select {
	case <-f.done:
	case <-time.After(patience):
	case <-ctx.Done():
	}
	switch {
	case f.isDone(): // the end of a Run cancels its context
		return f.outcome.Answer, f.outcome.Err
	case ctx.Err() != nil:
		return Answer{From: f.source()}, ctx.Err()
	case f.run != nil:
		f.run.timedOut.Store(true)
	}
	if t.cfg.Context.Err() != nil {
		return Answer{From: f.source()}, t.cfg.Error(ErrClosed)
	}
	return Answer{From: f.source()}, t.cfg.Error(f.run.ExplainTimeout(context.DeadlineExceeded))
}

// A write detaches a load at the owner, but not the fetches that wait for it at other members.
// Callers that join such a fetch after the write cannot use that load, and it may hang. So the
// owner waits for the next load too, and answers with the first value that it gets. It does not
// give up the older load: if it did, a key that is written all the time would never be answered.

const (
	// A caller waits for a load for at least firstFollow before it begins the next one. The time
	// doubles up to longestFollow, so that frequent writes cause few loads.
	firstFollow   = 25 * time.Millisecond
	longestFollow = 400 * time.Millisecond

	// followDelay passes between the write and the next load. A removal of many keys is applied
	// twice, and would detach that load too.
	followDelay = 10 * time.Millisecond
)

// Follow is Do for a caller that later callers wait for. If the load is detached, it also joins or
// starts the next one.
func (c Caller) Follow(ctx context.Context, hash uint64, key string, load Load) (Answer, error) {
	return c.follow(ctx, hash, key, load, firstFollow)
}

func (c Caller) follow(ctx context.Context, hash uint64, key string, load Load, patience time.Duration) (Answer, error) {
	return c.do(ctx, hash, key, load, func(ctx context.Context, w loadWait) (Answer, error) {
		ctx, cancel := context.WithCancel(ctx)
		next := make(chan Answer, 1)
		timer := time.AfterFunc(patience, func() {
			defer close(next)
			if !c.awaitDetached(ctx, w.Flight) || !task.Sleep(ctx, followDelay) {
				return
			}
			if a, err := c.follow(ctx, hash, key, load, min(2*patience, longestFollow)); err == nil {
				next <- a
				cancel()
			}
		})
		a, err := c.awaitLoad(ctx, w)
		cancel()
		if !timer.Stop() {
			if newer, ok := <-next; ok {
				return newer, nil
			}
		}
		return a, err
	})
}

// awaitDetached returns true once a load was detached before its end, and false if ctx ends first.
func (t *Table) awaitDetached(ctx context.Context, f *Flight) bool {
	s := t.lockShard(f.hash)
	ended, attached := f.ended, s.underway[load].find(f.hash, f.key) == f
	if attached && f.detached == nil {
		f.detached = make(chan struct{})
	}
	detached := f.detached
	s.mu.Unlock()
	if !attached {
		return !ended
	}
	select {
	case <-detached:
		return true
	case <-ctx.Done():
		return false
	}
}
