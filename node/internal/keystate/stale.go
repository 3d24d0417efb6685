package keystate

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/task"
)

// A value that has expired may stand in for a load that fails or takes too long. Each caller looks
// for it in the store at the moment when it stops waiting. So a value that was removed meanwhile
// never stands in, and one that has arrived meanwhile does.
//
// A failed load of a key that the store has is remembered, so that the next one can pause.

const (
	// failurePause is the time from a failed load of a key to the next one, as long as callers can
	// be given the value in the store.
	failurePause = time.Second

	// A load that begins within failureLasts after a failure is a retry. It will probably fail too,
	// so callers that have a stand-in wait for it only for retryPatience.
	failureLasts  = 2 * failurePause
	retryPatience = 50 * time.Millisecond

	// standInPoll is how often a caller whose time is up looks for a stand-in. A hand-over or a
	// snapshot may bring one at any moment.
	standInPoll = 100 * time.Millisecond

	// callersPoll is how often AwaitCallers looks whether they still wait.
	callersPoll = 10 * time.Millisecond

	// failureBytes is about what a failure takes in its map. Failures have the budget of reloads.
	failureBytes = 96
)

// StandIns has the values that may stand in for loads.
type StandIns interface {
	// StandIn returns what a caller may get in place of a key's load. failed is the Mark of the
	// last load if that has failed, and else 0.
	StandIn(key string, failed uint64) (Answer, bool)
}

// Due returns when the caller stops waiting. It keeps the last quarter of the time of ctx, in which
// the answer may have to reach another member.
func (c *Caller) Due(ctx context.Context) time.Time {
	patience := c.Patience
	if end, limited := ctx.Deadline(); limited {
		patience = min(patience, end.Sub(c.Since)/4*3)
	}
	return c.Since.Add(patience)
}

// dueFor is Due for a load, which may have kept others waiting already.
func (c *Caller) dueFor(ctx context.Context, f *Flight) time.Time {
	patience := c.Patience
	if f.retries != nil {
		patience = min(patience, retryPatience)
	}
	due, late := c.Due(ctx), f.run.began.Add(patience)
	if late.Before(due) {
		return late
	}
	return due
}

// standIn returns the stand-in for a load that has not ended. If that is stale, the load is kept.
func (c *Caller) standIn(w loadWait) (Answer, bool) {
	if c.StandIns == nil || w.isDone() {
		return Answer{}, false
	}
	a, ok := c.StandIns.StandIn(w.key, w.retries.Mark())
	if ok && a.From == FromStale && !w.dropped {
		w.run.keep(c.Loads.table.cfg.Storing)
	}
	return a, ok
}

// AwaitCallers waits until nobody waits for the loads that are under way now and have a stand-in,
// or until ctx ends. Call it before the store is emptied.
func (ls *Loads) AwaitCallers(ctx context.Context, hasStandIn func(key string) bool) {
	for loads := ls.all(); ; {
		loads = slices.DeleteFunc(loads, func(f *Flight) bool { return !f.run.hasCallers() || !hasStandIn(f.key) })
		if len(loads) == 0 || !task.Sleep(ctx, callersPoll) {
			return
		}
	}
}

// takeTimer returns a timer that runs. Timers are reused, so that a miss allocates none.
func (ls *Loads) takeTimer(d time.Duration) *time.Timer {
	if timer, ok := ls.timers.Get().(*time.Timer); ok {
		timer.Reset(d)
		return timer
	}
	return time.NewTimer(d)
}

func (ls *Loads) keepTimer(timer *time.Timer) {
	timer.Stop()
	ls.timers.Put(timer)
}

// insteadOf returns the stand-in for a wait that has ended with an error. A caller that has left
// early gets none. Nor does a cycle, whose Loader would make a new value of its own old one.
func (c *Caller) insteadOf(ctx context.Context, f *Flight, err error) (Answer, bool) {
	switch {
	case c.StandIns == nil || errors.Is(err, ErrAlone):
		return Answer{}, false
	case f.isDone() && f.outcome.Err != nil:
		return c.StandIns.StandIn(f.key, f.outcome.Mark)
	case errors.Is(err, ErrCycle) || ctx.Err() != nil && time.Now().Before(c.dueFor(ctx, f)):
		return Answer{}, false
	}
	return c.StandIns.StandIn(f.key, f.retries.Mark())
}

// Failure is a failed load of a key that the store has.
type Failure struct {
	mark uint64 // that the Loader has set
	at   time.Time
	held uint64 // the version of the store's entry; the failure does not count for another one
}

// Pauses reports whether it is too early to load the key again. f may be nil.
func (f *Failure) Pauses() bool { return f != nil && time.Since(f.at) < failurePause }

func (f *Failure) isOver() bool { return time.Since(f.at) >= failureLasts }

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

// noteFailureLocked remembers that a load has failed at a time. Without room for that, the key is
// loaded again without a pause.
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

// pruneFailuresLocked forgets the failures that are over. It reads all, so it does that seldom.
func (s *shard) pruneFailuresLocked() {
	m := &s.failures
	if time.Since(m.pruned) < failurePause {
		return
	}
	m.pruned = time.Now()
	maps.DeleteFunc(m.byHash, func(_ uint64, f *Failure) bool { return f.isOver() })
	if len(m.byHash) == 0 {
		m.byHash = nil // a map never shrinks
		s.hasFailures.Store(false)
	}
}
