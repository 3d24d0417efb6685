package invalidation

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// maxBytes bounds the pending invalidations of a group. Each takes retryBytes and its key, and
	// openBytes for each open attempt.
	maxBytes   = 32 << 20
	retryBytes = 320
	openBytes  = 1024

	// laneWorkers is how many invalidations of a lane run at a time.
	laneWorkers = 32

	// firstBackoff and longestBackoff bound the time between two attempts. It doubles.
	firstBackoff   = 50 * time.Millisecond
	longestBackoff = time.Second
)

var errClosed = errors.New("the group is closed")

// target is one key, or all keys that begin with a prefix.
type target struct {
	key    string
	prefix bool
}

// lane names the invalidations that share workers. Each owner has its own, so that an unresponsive
// member delays only the invalidations of its keys.
type lane struct {
	owner    string
	prefixes bool
	widened  bool // see widen.go; these invalidations always have room
}

// retry is a pending invalidation. Until it has begun, the table's mutex guards its fields, and
// later invalidations of its target are merged into it.
type retry struct {
	target
	lane lane

	// attempt tries to apply the invalidation. After a *message.UnreachableError, it is called
	// again.
	attempt func(context.Context) error

	// open has a function for each earlier attempt that may still take effect, and so could remove
	// a later write. The function waits until that is impossible, and fails if another attempt is
	// needed.
	open   []func(context.Context) error
	repeat bool // another attempt is needed in any case

	until time.Time // then it is abandoned, unless a quorum was lacking
	after *retry    // of the same target, which had begun when this one was added; or nil
	begun bool
	done  chan struct{} // closed when it was applied, widened or abandoned
	wider *retry        // takes its place; set before done is closed
}

func (r *retry) bytes() int { return retryBytes + len(r.key) + len(r.open)*openBytes }

// add makes an invalidation pending, or a wider one in its place. It returns the one that is
// pending. If it fails, the invalidation is abandoned.
func (g *Retries) add(r *retry) (*retry, error) {
	if g.writes.Context.Err() != nil {
		g.Abandon(r.key, r.prefix, errClosed)
		return nil, errClosed
	}
	r.until = time.Now().Add(g.patience())
	pending, needsWorker := g.pending.add(r)
	if pending == nil {
		return g.widen(r)
	}
	work := func() { g.work(r.lane) }
	if needsWorker && !g.tasks.Go(work) {
		work() // the node is closed, so this does not wait
	}
	return pending, nil
}

func (g *Retries) patience() time.Duration { return Patience(g.writes.Authority.Term()) }

// work finishes the invalidations of a lane until none waits.
func (g *Retries) work(l lane) {
	for r := g.pending.next(l); r != nil; r = g.pending.next(l) {
		isQueueLong := g.pending.timeLeft(r) < g.patience()/2
		if r.after != nil {
			<-r.after.done
		}
		g.pending.begin(r)
		if isQueueLong && !l.widened {
			r.wider, _ = g.widen(r) // it has reported a failure
		} else if err := g.finish(r); err != nil {
			g.Abandon(r.key, r.prefix, err)
		}
		g.pending.end(r)
	}
}

// finish retries an invalidation until it is applied, or returns why it gives up. It does not give
// up for lack of a quorum, because the members that have one would stay stale.
func (g *Retries) finish(r *retry) error {
	if !g.awaitOpen(r) && !r.repeat {
		return nil
	}
	isOver, err := g.attemptUntil(r, r.until)
	for isOver && g.lackedQuorum.IsWithin(g.patience()) {
		isOver, err = g.attemptUntil(r, time.Now().Add(g.patience()))
	}
	return err
}

// awaitOpen waits for the open attempts of an invalidation, and reports whether one has failed.
func (g *Retries) awaitOpen(r *retry) (failed bool) {
	ctx, cancel := context.WithDeadline(g.writes.Context, r.until)
	defer cancel()
	for _, wait := range r.open {
		failed = wait(ctx) != nil || failed
	}
	return failed
}

// attemptUntil makes attempts while members are unreachable. isOver says that the time has run out.
func (g *Retries) attemptUntil(r *retry, until time.Time) (isOver bool, err error) {
	ctx, cancel := context.WithDeadline(g.writes.Context, until)
	defer cancel()
	err = ctx.Err()
	for backoff := firstBackoff; ctx.Err() == nil; backoff = min(2*backoff, longestBackoff) {
		err = r.attempt(ctx)
		if !message.IsUnreachable(err) {
			return false, err
		}
		if errors.Is(err, message.ErrNoQuorum) {
			g.lackedQuorum.Note()
		}
		task.Sleep(ctx, backoff)
	}
	if g.writes.Context.Err() != nil {
		return false, errClosed
	}
	return true, err
}

// await reports whether invalidations have ended before ctx.
func await(ctx context.Context, retries []*retry) bool {
	for _, r := range retries {
		for ; r != nil; r = r.wider {
			select {
			case <-r.done:
			case <-ctx.Done():
				return false
			}
		}
	}
	return true
}

// table has the pending invalidations of a group. Its methods may be called concurrently.
//
// A target has two at most: one that has begun, and one that has not. A later call cannot be merged
// into the first, because that may have been applied before the origin changed again.
type table struct {
	count atomic.Int64 // changed while mu is held

	mu      sync.Mutex        // guards following
	latest  map[target]*retry // it ends after all earlier ones of its target
	lengths map[int]int       // how many pending prefixes have each length
	queues  map[lane]*queue
	bytes   int
	widest  *string // the prefix of the last widened invalidation; nil if nothing is pending
}

// queue has the invalidations of a lane that wait for a worker.
type queue struct {
	waiting []*retry
	workers int
}

// add adds an invalidation, or merges it into one that has not begun. It returns the one that is
// pending, or nil if there is no room. If needsWorker is true, the caller must call next for the
// invalidation's lane until that returns nil.
func (t *table) add(r *retry) (pending *retry, needsWorker bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	last := t.latest[r.target]
	bytes := r.bytes()
	merges := last != nil && !last.begun
	if merges {
		bytes = len(r.open) * openBytes
	}
	if t.bytes+bytes > maxBytes && !r.lane.widened {
		return nil, false
	}
	t.bytes += bytes
	if merges {
		last.open = append(last.open, r.open...)
		last.repeat = last.repeat || r.repeat
		last.until = r.until
		return last, false
	}
	if t.count.Add(1) == 1 {
		t.latest, t.lengths = make(map[target]*retry), make(map[int]int)
	}
	r.after = last
	r.done = make(chan struct{})
	t.latest[r.target] = r
	if r.prefix {
		t.lengths[len(r.key)]++
	}
	q := t.queues[r.lane]
	if q == nil {
		q = new(queue)
		t.queues[r.lane] = q
	}
	q.waiting = append(q.waiting, r)
	needsWorker = q.workers < laneWorkers
	if needsWorker {
		q.workers++
	}
	return r, needsWorker
}

// next returns the next invalidation for a worker of a lane, or nil if the worker is to end.
func (t *table) next(l lane) *retry {
	t.mu.Lock()
	defer t.mu.Unlock()
	q := t.queues[l]
	if len(q.waiting) > 0 {
		r := q.waiting[0]
		q.waiting[0] = nil
		q.waiting = q.waiting[1:]
		return r
	}
	q.workers--
	if q.workers == 0 {
		delete(t.queues, l)
	}
	return nil
}

func (t *table) timeLeft(r *retry) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Until(r.until)
}

func (t *table) begin(r *retry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r.begun = true
	r.after = nil
}

func (t *table) end(r *retry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.latest[r.target] == r {
		delete(t.latest, r.target)
	}
	if r.prefix {
		t.lengths[len(r.key)]--
		if t.lengths[len(r.key)] == 0 {
			delete(t.lengths, len(r.key))
		}
	}
	t.bytes -= r.bytes()
	if t.count.Add(-1) == 0 {
		t.latest, t.lengths = nil, nil // a map does not shrink
		t.widest = nil
	}
	close(r.done)
}

// covering returns the latest invalidation of a key, and those of its prefixes if they are wanted.
func (t *table) covering(key string, prefixes bool) (found []*retry) {
	if t.count.Load() == 0 {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.latest[target{key: key}]; r != nil {
		found = append(found, r)
	}
	for length := range t.lengths {
		if r := t.latest[target{key[:min(length, len(key))], true}]; r != nil && prefixes {
			found = append(found, r)
		}
	}
	return found
}

// all returns the latest invalidation of each target.
func (t *table) all() []*retry {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Values(t.latest))
}
