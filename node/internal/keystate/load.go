package keystate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Loads runs the load flights of a Table. Its methods may be called concurrently.
type Loads struct {
	table  *Table
	timers sync.Pool // of *time.Timer, all stopped
}

// Load is the function that a load flight calls to produce the outcome for its key.
type Load func(context.Context) Outcome

// Caller is one Get that waits for loads. It may return a stale value if a load fails or is slow.
type Caller struct {
	Loads       *Loads
	StaleValues StaleValues   // if nil, the caller waits for the outcome
	Since       time.Time     // when the call began
	Patience    time.Duration // the wait for a load before a stale value is used: see dueFor

	// MayRun lets a Get from a Loader run its load on the Loader's goroutine: see mayRunInline. Set
	// it only if the call has no stale value, because an inline load cannot be left early.
	MayRun bool

	insists bool // a load has yielded, so the next ones must not: see Run.MayYield
}

// Do joins the load flight for a key, or starts one that calls the function load. It waits for the
// outcome or the end of ctx, and starts nothing once ctx has ended.
//
// A write that does not reach this member detaches no flight. So while the member may be missing
// writes, a joined flight may predate one. Do then discards its answer, and joins the next flight.
func (ls *Loads) Do(ctx context.Context, hash uint64, key string, load Load) (Answer, error) {
	return Caller{Loads: ls}.Do(ctx, hash, key, load)
}

// Do is Loads.Do, but may return a stale value if the load fails or is late.
func (c Caller) Do(ctx context.Context, hash uint64, key string, load Load) (Answer, error) {
	return c.do(ctx, hash, key, load, c.awaitLoad)
}

func (c *Caller) do(
	ctx context.Context, hash uint64, key string, load Load, await func(context.Context, loadWait) (Answer, error),
) (Answer, error) {
	mayMissWrites := c.Loads.mayMissWrites()
	isFirst := true
	starter := *c // Follow reads c concurrently
	for ctx.Err() == nil {
		w := starter.start(ctx, []Key{{hash, key}}, 1, true, load.ofMany)[0]
		switch a, err := await(ctx, w); {
		case errors.Is(err, ErrYielded):
			starter.insists = true
		case errors.Is(err, errPrivate) && ctx.Err() == nil:
			a, err = c.loadUnshared(ctx, Key{hash, key}, load)
			if !errors.Is(err, ErrRetryUnshared) { // retry on ErrRetryUnshared, as after Loads.Restart
				return a, err
			}
		case errors.Is(err, ErrRetryUnshared):
		case err == nil && isFirst && w.joined && (mayMissWrites || c.Loads.isUnsafe(&a)):
			isFirst = false
		default:
			return a, err
		}
	}
	return Answer{From: FromOrigin}, ctx.Err()
}

// mayMissWrites reports whether writes may not be reaching this member. It is always false in a
// self-validating group, whose readers detect stale values themselves.
func (ls *Loads) mayMissWrites() bool {
	return !ls.table.cfg.Authority.Serves() && !ls.table.cfg.SelfValidating
}

func (ls *Loads) isUnsafe(a *Answer) bool { return a.Unsafe && !ls.table.cfg.SelfValidating }

func (load Load) ofMany(ctx context.Context, _ []Key, finish func(int, Outcome)) {
	finish(0, load(ctx))
}

// loadWait is one caller's wait for a load. Flight is nil if the key must not be loaded in a batch.
type loadWait struct {
	*Flight
	joined  bool // another caller has begun it
	dropped bool // its Run was already cancelled, but has not returned yet

	// outdated is closed when the load is superseded, so that the caller should begin another. It
	// is nil unless the caller has joined a load that can be superseded: see supersede.go.
	outdated <-chan struct{}
	since    time.Time // when the caller joined
}

// start begins a load flight for each key that has none, and returns a loadWait for every key. The
// parameter most limits the keys of one Run, and values supplies the Run's context values. If
// wanted is true, the caller becomes a waiter of all flights, and must call awaitLoad for each.
func (c *Caller) start(values context.Context, keys []Key, most int, wanted bool, run LoadMany) []loadWait {
	t := c.Loads.table
	waits := make([]loadWait, len(keys))
	now := time.Now()
	var r *Run
	caller := RunOf(values)
	deadline := now.Add(t.Timeout())
	isInline := c.MayRun && c.Loads.mayRunInline(values, caller, deadline)
	if isInline {
		deadline, _ = caller.Deadline()
	}
	for i, k := range keys {
		if wanted && most > 1 && caller.isWithinBatchOf(c.Loads, k.Name) {
			continue
		}
		s := t.lockShard(k.Hash)
		f := c.Loads.findLocked(s, k)
		if f != nil {
			waits[i] = loadWait{joined: true, since: now, dropped: wanted && !f.run.join()}
		} else {
			if r == nil {
				r = c.Loads.newRun(values, now, deadline, min(most, len(keys)) > 1)
			}
			f = &Flight{kind: load, hash: k.Hash, key: k.Name, shared: newShared(r, noCancel)}
			f.retries = t.failureLocked(s, k)
			f.run = r
			r.keys = append(r.keys, k)
			r.flights = append(r.flights, f)
			t.beginLocked(s, f, t.StampAt(now))
			if wanted {
				r.join()
			}
		}
		f.insists = f.insists || c.insists
		s.mu.Unlock()
		waits[i].Flight = f
		if r != nil && len(r.keys) == most && i < len(keys)-1 {
			c.Loads.startRun(r, run)
			r = nil
		}
	}
	switch {
	case r == nil:
	case isInline:
		c.Loads.runInline(r, run)
	default:
		c.Loads.startRun(r, run)
	}
	return waits
}

// findLocked returns the load flight for a key, or nil if there is none that can be joined.
func (ls *Loads) findLocked(s *shard, k Key) *Flight {
	f := s.underway[load].find(k.Hash, k.Name)
	if f == nil {
		return nil
	}
	if left := f.run.timeLeft(); left <= 0 { // its Loader may never return
		ls.table.noteFailureLocked(s, f, 0, time.Now().Add(left))
	} else if !f.isOutdated() {
		return f
	}
	s.underway[load].remove(f)
	return nil
}

// Has reports whether a key has a load flight.
func (ls *Loads) Has(hash uint64, key string) bool {
	s := ls.table.lockShard(hash)
	defer s.mu.Unlock()
	return ls.findLocked(s, Key{hash, key}) != nil
}

// HasAny reports whether the hash of any key being loaded satisfies the predicate.
func (ls *Loads) HasAny(is func(hash uint64) bool) bool {
	return slices.ContainsFunc(ls.all(), func(f *Flight) bool { return is(f.hash) })
}

// HasCaching is like HasAny, but leaves out the loads whose outcome will not be stored.
func (ls *Loads) HasCaching(is func(hash uint64) bool) bool {
	return slices.ContainsFunc(ls.all(), func(f *Flight) bool { return is(f.hash) && !f.unsafe.Load() })
}

// all returns the load flights that can be joined.
func (ls *Loads) all() (all []*Flight) {
	for s := range ls.table.usedShards {
		s.mu.Lock()
		all = slices.AppendSeq(all, s.underway[load].all)
		s.mu.Unlock()
	}
	return all
}

// startRun runs the flights of a Run on a goroutine of its own.
func (ls *Loads) startRun(r *Run, run LoadMany) {
	r.seal()
	start := func() {
		if ls.table.cfg.SelfValidating {
			growStack(false)
		}
		ls.execute(r, run)
	}
	if !ls.table.cfg.Tasks.Go(start) {
		ls.refuse(r)
	}
}

func (ls *Loads) execute(r *Run, run LoadMany) {
	defer r.cancel()
	ls.table.run(r.flights, func(finish func(int, Outcome)) { run(r, r.keys, finish) })
	if timer := r.reviews.Load(); timer != nil {
		timer.Stop()
	}
}

// refuse ends a Run that cannot start because the group is closed.
func (ls *Loads) refuse(r *Run) {
	for _, f := range r.flights {
		ls.table.finish(f, ls.table.failed(f, ErrClosed))
	}
	r.cancel()
}

// awaitLoad waits for the outcome of a load, for a stale value, or for the end of ctx. It returns
// ErrRetryUnshared if the caller must begin another flight. A nested Get may fail with ErrCycle.
func (c *Caller) awaitLoad(ctx context.Context, w loadWait) (a Answer, err error) {
	switch {
	case w.Flight == nil:
		return Answer{From: FromOrigin}, ErrRetryUnshared
	case w.dropped:
		a, err = c.awaitDropped(ctx, w)
	default:
		a, err = c.awaitJoined(ctx, w)
	}
	if a.Private && w.joined {
		return Answer{From: FromOrigin}, errPrivate
	}
	if err != nil {
		if old, ok := c.staleAfterError(ctx, w.Flight, err); ok {
			return old, nil
		}
	}
	return a, err
}

// awaitJoined waits for a load whose Run counts the caller as a waiter, and then calls Run.leave.
func (c *Caller) awaitJoined(ctx context.Context, w loadWait) (Answer, error) {
	defer w.run.leave()
	w.outdated = c.watchForOutdated(w)
	if caller := RunOf(ctx); caller != nil {
		if w.joined && w.run.nesting != nil {
			if a, ok := c.await(ctx, w, w.ctx.Done(), w.run.nesting); ok {
				return a, nil
			}
			if w.isNesting() && ctx.Err() == nil {
				c.Loads.table.detach(w.Flight)
				return Answer{From: FromOrigin}, ErrRetryUnshared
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
	case w.mustStartOver() && ctx.Err() == nil:
		return Answer{From: FromOrigin}, ErrRetryUnshared
	case w.isDone(): // even if ctx has ended too: GetMany waits for its flights one by one
		return w.outcome.Answer, w.outcome.Err
	case ctx.Err() != nil:
		return Answer{From: FromOrigin}, ctx.Err()
	case task.IsClosed(w.outdated):
		return Answer{From: FromOrigin}, errSuperseded
	}
	return c.Loads.table.awaitGrace(ctx, w.Flight)
}

// await blocks until the load or ctx ends, the load is superseded, or one of the two channel
// arguments is closed. It returns true only with a stale value that has become due before that.
func (c *Caller) await(ctx context.Context, w loadWait, either, or <-chan struct{}) (Answer, bool) {
	var due <-chan time.Time
	var timer *time.Timer
	if c.StaleValues != nil {
		timer = c.Loads.takeTimer(time.Until(c.dueFor(ctx, w.Flight)))
		defer c.Loads.keepTimer(timer)
		due = timer.C
	}
	for {
		select {
		case <-w.done:
		case <-ctx.Done():
			// staleValue keeps the load running if the key has a stale value. Otherwise callers
			// with short deadlines would have each load dropped before a stale value became due.
			c.staleValue(w)
		case <-either:
		case <-or:
		case <-w.outdated:
			if !c.Loads.mayStartOver(ctx, w) {
				w.outdated = nil
				continue
			}
		case <-due:
			if a, ok := c.staleValue(w); ok {
				return a, true
			}
			timer.Reset(stalePoll)
			continue
		}
		return Answer{}, false
	}
}

// awaitDropped waits for a load that Run.Drop has cancelled, because its Loader may still return a
// value. If each caller began another load instead, every such value would be wasted.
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
	return Answer{From: FromOrigin}, ErrRetryUnshared
}

// ErrYielded is the outcome of a load that has ended without asking the origin: see Run.MayYield.
var ErrYielded = fmt.Errorf("%w: the load was detached while the origin was busy", ErrRetryUnshared)

// MayYield reports whether the load of the Run's key with index i may end with ErrYielded, so that
// its callers share the key's next load. Only a detached load may, whose result is not stored. Each
// caller starts over at most once, or a key that is written constantly would never be answered.
func (r *Run) MayYield(i int) bool {
	f := r.flights[i]
	s := r.loads.table.lockShard(f.hash)
	defer s.mu.Unlock()
	return s.underway[load].find(f.hash, f.key) != f && !f.insists
}

// errPrivate is the result of a caller that has joined a load with a private answer.
var errPrivate = fmt.Errorf("%w: the value is private to another caller", ErrRetryUnshared)

// loadUnshared runs and awaits a load that nobody can join, and whose result is not stored.
func (c *Caller) loadUnshared(ctx context.Context, k Key, run Load) (Answer, error) {
	now := time.Now()
	r := c.Loads.newRun(ctx, now, now.Add(c.Loads.table.Timeout()), false)
	f := &Flight{kind: load, hash: k.Hash, key: k.Name, shared: newShared(r, noCancel)}
	c.Loads.table.stampUnshared(f, now)
	f.insists = true // it only seems detached
	f.run = r
	r.keys = []Key{k}
	r.flights = []*Flight{f}
	r.join()
	c.Loads.startRun(r, run.ofMany)
	return c.awaitLoad(ctx, loadWait{Flight: f})
}

// A write detaches a load at the owner, but not the peers' fetches that wait for that load. Callers
// that join such a fetch after the write cannot use its result, and the load may hang. So the owner
// also waits for the key's next load, and replies with whichever value comes first. It keeps
// waiting for the older load, or a key that is written constantly would never be answered.

const (
	// Follow waits for a load for at least firstFollow before it begins the next load. The wait
	// doubles up to longestFollow, so that frequent writes cause few loads.
	firstFollow   = 25 * time.Millisecond
	longestFollow = 400 * time.Millisecond

	// followDelay is the pause between a detach and the next load. An invalidation of many keys is
	// applied twice, and without the pause its second pass would detach the new load too.
	followDelay = 10 * time.Millisecond
)

// Follow is like Do, but serves a peer's fetch. If a write detaches the load, Follow also joins or
// starts the next load, because callers on the peer may have joined the fetch after the write.
func (c Caller) Follow(ctx context.Context, hash uint64, key string, load Load) (Answer, error) {
	return c.follow(ctx, hash, key, load, firstFollow)
}

func (c Caller) follow(ctx context.Context, hash uint64, key string, load Load, patience time.Duration) (Answer, error) {
	return c.do(ctx, hash, key, load, func(ctx context.Context, w loadWait) (Answer, error) {
		ctx, cancel := context.WithCancel(ctx)
		next := make(chan Answer, 1)
		timer := time.AfterFunc(patience, func() {
			defer close(next)
			if !c.Loads.awaitDetached(ctx, w.Flight) || !task.Sleep(ctx, followDelay) {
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
func (ls *Loads) awaitDetached(ctx context.Context, f *Flight) bool {
	s := ls.table.lockShard(f.hash)
	ended := f.ended
	attached := s.underway[load].find(f.hash, f.key) == f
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
