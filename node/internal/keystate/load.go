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
	table    *Table
	watchdog watchdog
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
	return c.do(ctx, Key{hash, key}, load, 0)
}

// do implements Do. If the duration follow is not 0, it implements Follow: see awaitOrFollow.
func (c *Caller) do(ctx context.Context, k Key, load Load, follow time.Duration) (Answer, error) {
	mayMissWrites := c.Loads.mayMissWrites()
	isFirst := true
	for ctx.Err() == nil {
		var one [1]loadWait
		w := c.start(ctx, one[:0], []Key{k}, 1, true, work{one: load})[0]
		switch a, err := c.awaitOrFollow(ctx, w, load, follow); {
		case errors.Is(err, ErrYielded):
			c.insists = true
		case errors.Is(err, errPrivate) && ctx.Err() == nil:
			a, err = c.loadUnshared(ctx, k, load)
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

// loadWait is one caller's wait for a load. Flight is nil if the key must not be loaded in a batch.
type loadWait struct {
	*Flight
	joined  bool // another caller has begun it
	dropped bool // its Run was already cancelled, but has not returned yet

	// outdated is closed when the load is superseded, so that the caller should begin another. It
	// is nil unless the caller has joined a load that can be superseded: see supersede.go.
	outdated <-chan struct{}
	since    time.Time // when the caller joined or began it
}

// start begins a load flight for each key that has none, and appends a loadWait for every key to
// waits. The parameter most limits the keys of one Run, and values supplies the Run's context
// values. If wanted is true, the caller becomes a waiter of all flights, and must call awaitLoad
// for each.
func (c *Caller) start(values context.Context, waits []loadWait, keys []Key, most int, wanted bool, w work) []loadWait {
	t := c.Loads.table
	waits = slices.Grow(waits, len(keys))[:len(keys)]
	now := time.Now()
	var r *Run
	caller := RunOf(values)
	deadline := now.Add(t.Timeout())
	isInline := t.cfg.Inline && wanted && values.Done() == nil
	if c.MayRun && c.Loads.mayRunInline(values, caller, deadline) {
		isInline = true
		deadline, _ = caller.Deadline()
	}
	for i, k := range keys {
		if wanted && most > 1 && caller.isWithinBatchOf(c.Loads, k.Name) {
			continue
		}
		s := t.lockShard(k.Hash)
		f := c.Loads.findLocked(s, k)
		if f != nil {
			waits[i] = loadWait{joined: true, dropped: wanted && !f.run.join()}
		} else {
			if r == nil {
				r = c.Loads.newRun(values, w, min(most, len(keys)-i), now, deadline)
			}
			f = r.addFlight(k)
			f.retries = t.failureLocked(s, k)
			t.beginLocked(s, f, t.StampAt(now))
			if wanted {
				r.join()
			}
		}
		f.insists = f.insists || c.insists
		s.mu.Unlock()
		waits[i].Flight, waits[i].since = f, now
		if r != nil && len(r.keys) == most && i < len(keys)-1 {
			r.begin(false)
			r = nil
		}
	}
	if r != nil {
		r.begin(isInline)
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

// begin executes a Run that has all of its keys: on the caller's goroutine if isInline is true, and
// otherwise on another one. If the group is closed, its flights fail.
func (r *Run) begin(isInline bool) {
	t := r.loads.table
	if len(r.keys) > 1 {
		r.names = sync.OnceValue(r.collectNames)
	}
	r.loads.watchdog.add(r, r.began.Add(min(slowAfter, t.Timeout())))
	if t.cfg.Context.Err() != nil { // the watchdog has checked only the earlier Runs
		r.end(context.Canceled)
	}
	if isInline && r.parent != nil {
		r.parent.waitForAll(r)
		defer r.parent.stopWaiting(r.flights...)
	}
	if (isInline && t.cfg.Tasks.Do(r.execute)) || (!isInline && t.cfg.Tasks.Go(r.execute)) {
		return
	}
	t.fail(r.flights, ErrClosed)
	r.end(context.Canceled)
}

func (r *Run) execute() {
	t := r.loads.table
	defer r.end(context.Canceled)
	defer t.failUnfinished(r.flights)
	if r.work.one != nil {
		out := r.work.one(r)
		t.finish(r.flights[0], &out)
	} else {
		r.work.many(r, r.keys, func(i int, out Outcome) { t.finish(r.flights[i], &out) })
	}
	if timer := r.reviews.Load(); timer != nil {
		timer.Stop()
	}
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
		if w.joined && len(w.run.memory) > 1 {
			if a, ok := c.await(ctx, w, w.ctx, w.run.mayNest.Done()); ok {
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
	switch a, ok := c.await(ctx, w, w.ctx, nil); {
	case ok:
		return a, nil
	case w.mustStartOver() && ctx.Err() == nil:
		return Answer{From: FromOrigin}, ErrRetryUnshared
	case w.isDone(): // even if ctx has ended too: GetMany waits for its flights one by one
		return w.outcome.Answer, w.outcome.Err
	case ctx.Err() != nil:
		return Answer{From: FromOrigin}, ctx.Err()
	case w.outdated != nil && w.superseded.IsSet():
		return Answer{From: FromOrigin}, errSuperseded
	}
	return c.Loads.table.awaitGrace(ctx, w.Flight)
}

// awaitQuick lets the caller that has begun a load wait without a timer until the Run is slow,
// unless a stale value is due before that. It reports whether the load is done.
func (c *Caller) awaitQuick(ctx context.Context, w loadWait) bool {
	if w.isDone() || w.joined {
		return w.isDone()
	}
	if c.StaleValues == nil || c.dueFor(ctx, w.Flight).Sub(w.run.began) >= slowAfter {
		select {
		case <-w.run.slowOrEnded.Done():
		case <-ctx.Done():
		}
	}
	return w.isDone()
}

// await blocks until the load, ctx or limit ends, the load is superseded, or the channel stop is
// closed. It returns true only with a stale value that has become due before that.
func (c *Caller) await(ctx context.Context, w loadWait, limit context.Context, stop <-chan struct{}) (Answer, bool) {
	if c.awaitQuick(ctx, w) {
		return Answer{}, false
	}
	var due <-chan time.Time
	if c.StaleValues != nil {
		due = time.After(time.Until(c.dueFor(ctx, w.Flight)))
	}
	for {
		select {
		case <-w.done.Done():
		case <-ctx.Done():
			// staleValue keeps the load running if the key has a stale value. Otherwise callers
			// with short deadlines would have each load dropped before a stale value became due.
			c.staleValue(w)
		case <-limit.Done():
		case <-stop:
		case <-w.outdated:
			if !c.Loads.mayStartOver(ctx, w) {
				w.outdated = nil
				continue
			}
		case <-due:
			if a, ok := c.staleValue(w); ok {
				return a, true
			}
			due = time.After(stalePoll)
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
	switch a, ok := c.await(ctx, w, rest, nil); {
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
	r := c.Loads.newRun(ctx, work{one: run}, 1, now, now.Add(c.Loads.table.Timeout()))
	f := r.addFlight(k)
	c.Loads.table.stampUnshared(f, now)
	f.insists = true // it only seems detached
	r.join()
	r.begin(false)
	return c.awaitLoad(ctx, loadWait{Flight: f})
}

// A write detaches a load at the owner, but not the peers' fetches that wait for that load. Callers
// that join such a fetch after the write cannot use its result, and the load may hang. So the owner
// also waits for the key's next load, and replies with whichever value comes first. It keeps
// waiting for the older load, or a key that is written constantly would never be answered.

const (
	// Follow waits for a load for at least firstFollow before it begins the next load. The wait
	// doubles up to longestFollow, so that frequent writes cause few loads.
	firstFollow   = slowAfter
	longestFollow = 400 * time.Millisecond

	// followDelay is the pause between a detach and the next load. An invalidation of many keys is
	// applied twice, and without the pause its second pass would detach the new load too.
	followDelay = 10 * time.Millisecond
)

// Follow is like Do, but serves a peer's fetch. If a write detaches the load, Follow also joins or
// starts the next load, because callers on the peer may have joined the fetch after the write.
func (c Caller) Follow(ctx context.Context, hash uint64, key string, load Load) (Answer, error) {
	return c.do(ctx, Key{hash, key}, load, firstFollow)
}

// awaitOrFollow is awaitLoad. Once a load has been awaited for patience, unless that is 0, and is
// detached, it also waits for the key's next load, and returns the first value of the two.
func (c *Caller) awaitOrFollow(ctx context.Context, w loadWait, load Load, patience time.Duration) (Answer, error) {
	if patience == 0 || c.awaitQuick(ctx, w) {
		return c.awaitLoad(ctx, w)
	}
	both, cancel := context.WithCancel(ctx)
	next := make(chan Answer, 1)
	follower, f := *c, w.Flight
	follower.insists = false
	timer := time.AfterFunc(time.Until(w.since.Add(patience)), func() {
		defer close(next)
		select {
		case <-f.detached.Done():
		case <-both.Done():
		}
		if !task.Sleep(both, followDelay) {
			return
		}
		if a, err := follower.do(both, Key{f.hash, f.key}, load, min(2*patience, longestFollow)); err == nil {
			next <- a
			cancel()
		}
	})
	a, err := c.awaitLoad(both, w)
	cancel()
	if !timer.Stop() {
		if newer, ok := <-next; ok {
			return newer, nil
		}
	}
	return a, err
}
