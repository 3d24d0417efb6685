package keystate

import (
	"context"
	"errors"
	"maps"
	"time"
)

// A stale value may be served in place of a load that fails or takes too long. Each caller looks it
// up in the store at the moment when it stops waiting. So a value that was invalidated meanwhile is
// never served, and a value that has arrived meanwhile can be.
//
// If a load fails while the store has the key, the failure is recorded so that retries back off.

const (
	// failureBackoff is the time from a failed load of a key to the next one, as long as callers
	// can be given the value in the store.
	failureBackoff = time.Second

	// A load that begins within retryWindow after a failure is a retry. It will probably fail too,
	// so callers that have a stale value wait for it only for retryPatience.
	retryWindow   = 2 * failureBackoff
	retryPatience = 50 * time.Millisecond

	// stalePoll is how often a caller rechecks the store if a stale value is due but there is none.
	// A handoff or a snapshot may bring one at any moment.
	stalePoll = 100 * time.Millisecond

	// failureBytes is the approximate memory per Failure. Table.resultBytes is a shard's limit.
	failureBytes = 96
)

// StaleValues has the values that may be served in place of failed or late loads.
type StaleValues interface {
	// StaleValue returns the value that a caller may get in place of a key's load. The parameter
	// failed is the Failure.Mark of the key's last load, or 0 if that load did not fail.
	StaleValue(key string, failed uint64) (Answer, bool)
}

// Due returns when the caller stops waiting and uses a stale value. That is no later than three
// quarters of the way to the deadline of ctx, because the answer may have to reach another member.
func (c *Caller) Due(ctx context.Context) time.Time {
	patience := c.Patience
	if end, limited := ctx.Deadline(); limited {
		patience = min(patience, end.Sub(c.Since)/4*3)
	}
	return c.Since.Add(patience)
}

// dueFor returns the earlier of Due and the time at which the load f has run for c.Patience. If f
// is a retry after a failure, the patience is at most retryPatience.
func (c *Caller) dueFor(ctx context.Context, f *Flight) time.Time {
	patience := c.Patience
	if f.retries != nil {
		patience = min(patience, retryPatience)
	}
	due := c.Due(ctx)
	late := f.run.began.Add(patience)
	if late.Before(due) {
		return late
	}
	return due
}

// staleValue returns the value to serve in place of a running load. If the value is stale and not
// fresh, it calls Run.keep, so that the load still replaces it after the caller has left.
//
// The store does not know Answer.Began, and without it a self-validating caller may have to wait
// for another load. So a value that a load has just stored must not be returned as a plain hit:
//
//  1. The caller sees that its load is not done.
//  2. The load stores its value, and ends.
//  3. The caller finds that value in the store. It must take the load's outcome instead.
func (c *Caller) staleValue(w loadWait) (Answer, bool) {
	if c.StaleValues == nil || w.isDone() {
		return Answer{}, false
	}
	a, ok := c.StaleValues.StaleValue(w.key, w.retries.Mark())
	if !ok {
		return Answer{}, false
	}
	s := c.Loads.table.lockShard(w.hash) // a load stores its value and ends under this lock
	ended, successor := w.ended, w.successor
	s.mu.Unlock()
	if ended {
		return Answer{}, false
	}
	if successor.began != 0 && a.Version == successor.version && a.From != FromStale {
		a.From = FromOrigin // the reply for a hit does not carry Began
		a.Began = successor.began
	}
	if a.From == FromStale && !w.dropped {
		w.run.keep(c.Loads.table.cfg.Storing)
	}
	return a, true
}

// staleAfterError returns the stale value for a wait that has ended with an error. A caller whose
// ctx ended before a stale value was due gets none. Nor does a Get in a cycle, because its Loader
// would compute a new value from its own stale value.
func (c *Caller) staleAfterError(ctx context.Context, f *Flight, err error) (Answer, bool) {
	switch {
	case c.StaleValues == nil || errors.Is(err, ErrRetryUnshared) || errors.Is(err, ErrNoLoader):
		return Answer{}, false
	case f.isDone() && f.outcome.Err != nil:
		return c.StaleValues.StaleValue(f.key, f.outcome.Mark)
	case errors.Is(err, ErrCycle):
		return Answer{}, false
	case ctx.Err() != nil && time.Now().Before(c.dueFor(ctx, f)):
		return Answer{}, false
	}
	return c.StaleValues.StaleValue(f.key, f.retries.Mark())
}

// Failure is a failed load of a key that the store has.
type Failure struct {
	mark uint64 // the Answer.Mark that the failed Loader set
	at   time.Time
	held uint64 // the stored entry's version; the failure applies only to that entry
}

// IsBackingOff reports whether it is too early to load the key again. f may be nil.
func (f *Failure) IsBackingOff() bool { return f != nil && time.Since(f.at) < failureBackoff }

func (f *Failure) isOver() bool { return time.Since(f.at) >= retryWindow }

// Mark returns the Mark that the Loader has set, or 0 if f is nil.
func (f *Failure) Mark() uint64 {
	if f == nil {
		return 0
	}
	return f.mark
}

// failures has the last failed load of the keys with each hash. The shard's lock guards it.
type failures struct {
	byHash map[uint64]*Failure
	pruned time.Time
}

// Failure returns the failure of a key's last load, or nil if there was none lately.
func (ls *Loads) Failure(hash uint64, key string) *Failure {
	s := ls.table.shard(hash)
	if !s.hasFailures.Load() {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return ls.table.failureLocked(s, Key{hash, key})
}

func (t *Table) failureLocked(s *shard, k Key) *Failure {
	if s.failures.byHash == nil {
		return nil
	}
	s.pruneFailuresLocked()
	if f := s.failures.byHash[k.Hash]; f != nil && !f.isOver() {
		if held, ok := t.cfg.Cache.Peek(k.Name); ok && held.Version == f.held {
			return f
		}
	}
	return nil
}

// noteFailureLocked records the failure of the load f, if the store has its key and f was not
// dropped. If the shard's failures are at their memory limit, the key is retried without a backoff.
func (t *Table) noteFailureLocked(s *shard, f *Flight, mark uint64, at time.Time) {
	held, ok := t.cfg.Cache.Peek(f.key)
	if !ok || f.run.IsDropped() {
		return
	}
	s.pruneFailuresLocked()
	m := &s.failures
	switch {
	case m.byHash == nil:
		m.byHash = make(map[uint64]*Failure)
		s.hasFailures.Store(true)
	case m.byHash[f.hash] == nil && int64(len(m.byHash))*failureBytes >= t.resultBytes():
		return
	}
	m.byHash[f.hash] = &Failure{mark: mark, at: at, held: held.Version}
}

// pruneFailuresLocked forgets the failures that are older than retryWindow. It scans the whole map,
// so it runs at most once per failureBackoff.
func (s *shard) pruneFailuresLocked() {
	m := &s.failures
	if time.Since(m.pruned) < failureBackoff {
		return
	}
	m.pruned = time.Now()
	maps.DeleteFunc(m.byHash, func(_ uint64, f *Failure) bool { return f.isOver() })
	if len(m.byHash) == 0 {
		m.byHash = nil // a map never shrinks
		s.hasFailures.Store(false)
	}
}
