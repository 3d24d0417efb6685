package keystate

import (
	"context"
	"sync"
	"time"
)

// Fetches runs the fetch flights of a Table. Its methods may be called concurrently.
type Fetches struct {
	table  *Table
	unused sync.Pool // of *fetchMemory
}

// Fetch is one attempt to get a key from other members.
type Fetch struct {
	Hash uint64
	Key  string

	Since    time.Time // when the wait for the key began; SoftTimeout counts from then
	Began    time.Time
	Deadline time.Time

	Outcome
}

// New returns a Fetch that begins at now. since is when the caller began to wait for the key.
func (fs *Fetches) New(hash uint64, key string, since, now time.Time) Fetch {
	return Fetch{Hash: hash, Key: key, Since: since, Began: now, Deadline: now.Add(fs.table.MaxTime())}
}

// Do joins or begins the fetch flight for a key, and sets *a to its answer. A new flight runs on
// the caller's goroutine, because another goroutine and a timer would cost as much as a request to
// a peer. If ctx ends while others wait, the flight is restarted for them. The parameter since is
// when the Get began, and now is the current time.
func (fs *Fetches) Do(ctx context.Context, since, now time.Time, hash uint64, key string, a *Answer) (err error) {
	t := fs.table
	mayMissWrites := !t.cfg.Authority.Serves()
	own := fs.unused.Get().(*fetchMemory)
	defer fs.recycle(own)
	f := &own.flight
	f.SetKey(hash, key, ModeOf(ctx))
	for other := fs.begin(f, t.StampAt(now)); other != nil; other = fs.begin(f, t.StampAt(now)) {
		*a, err = fs.Wait(ctx, other, now, f.mode)
		if a.Private {
			*a, err = fs.DoUnshared(ctx, since, hash, key)
			return err
		}
		// A joined flight began before this call, so its answer may predate a completed write: see
		// Answer.Covers. In that case, retry once: the next flight begins after this call did.
		if err != nil || f.mode&Again != 0 || (!mayMissWrites && a.Covers(now)) {
			return err
		}
		if other.joined.Before(since) { // count SoftTimeout from the earliest waiter
			since = other.joined
		}
		now = time.Now()
		f.mode |= AgainAfter(now.Sub(since))
	}
	ran := false
	defer func() {
		if !ran { // the fetch panicked: release the waiters before the panic continues
			fs.Abandon(f)
		}
	}()
	own.fetch.Hash, own.fetch.Key = hash, key
	own.fetch.Since = since
	own.fetch.Began = now
	own.fetch.Deadline = now.Add(t.MaxTime())
	t.cfg.Fetch(ctx, &own.fetch)
	ran = true
	return fs.Finish(ctx, f, &own.fetch.Outcome, a)
}

// fetchMemory holds the structs of one Fetches.Do call. It is pooled to avoid an allocation.
type fetchMemory struct {
	flight Flight
	fetch  Fetch
}

// recycle returns the fetchMemory to the pool, unless other callers may still read its flight.
func (fs *Fetches) recycle(own *fetchMemory) {
	if !own.flight.IsShared() {
		*own = fetchMemory{}
		fs.unused.Put(own)
	}
}

// begin registers f as the fetch flight for its key, and returns nil. If the key has a flight that
// the caller may join, begin joins and returns that flight instead, and leaves f unchanged.
func (fs *Fetches) begin(f *Flight, at Stamp) (joined *Flight) {
	s := fs.table.lockShard(f.hash)
	defer s.mu.Unlock()
	return fs.joinOrBeginLocked(s, f, at)
}

func (fs *Fetches) joinOrBeginLocked(s *shard, f *Flight, at Stamp) (joined *Flight) {
	if other := s.underway[fetch].find(f.hash, f.key); other != nil {
		if other.shared == nil {
			other.shared = &shared{ctx: fs.table.cfg.Context, cancel: noCancel, joined: time.Now()}
		}
		if other.ctx.Err() == nil && !other.isOutdated() && f.mode.mayJoin(other.mode) {
			other.waiters++
			return other
		}
		s.underway[fetch].remove(other)
	}
	f.kind = fetch
	f.waiters = 1
	fs.table.beginLocked(s, f, at)
	return nil
}

// Finish ends a flight that the caller has run, sets *a to the answer, and returns the error. If
// the fetch failed because ctx has ended, Finish restarts it for any other waiters.
func (fs *Fetches) Finish(ctx context.Context, f *Flight, out *Outcome, a *Answer) error {
	left := out.Err != nil && ctx.Err() != nil
	if !left || !fs.restartForOthers(ctx, f) {
		fs.table.finish(f, out)
	}
	if left {
		*a = Answer{From: FromPeerLoad}
		return ctx.Err()
	}
	*a = out.Answer
	return out.Err
}

// Withdraw releases a flight that the caller has begun but will not run. If other callers wait for
// the flight, it runs for them on a new goroutine.
func (fs *Fetches) Withdraw(ctx context.Context, f *Flight) {
	if !fs.restartForOthers(ctx, f) {
		fs.table.finish(f, fs.table.failed(f, ErrClosed)) // nobody waits, or the node is closed
	}
}

// Abandon ends a flight whose caller has panicked.
func (fs *Fetches) Abandon(f *Flight) { fs.table.finish(f, fs.table.failed(f, ErrGoexit)) }

// restartForOthers reruns a fetch on a new goroutine when the caller that ran it gives up. The
// parameter values is that caller's context, of which only the values are kept. It returns false if
// no other caller waits for the flight, or the node is closed.
func (fs *Fetches) restartForOthers(values context.Context, f *Flight) bool {
	t := fs.table
	s := t.lockShard(f.hash)
	defer s.mu.Unlock()
	f.waiters--
	if f.waiters == 0 {
		s.underway[f.kind].remove(f) // so that the next caller starts a new one
		return false
	}
	next := fs.New(f.hash, f.key, f.joined, time.Now())
	ctx, cancel := context.WithDeadline(context.WithoutCancel(values), next.Deadline)
	f.cancel = cancel
	if f.mode&IsNested != 0 {
		ctx = Nested(ctx) // the caller's load no longer waits for it
	}
	fetch := func() {
		defer t.failUnfinished([]*Flight{f})
		defer context.AfterFunc(t.cfg.Context, cancel)()
		t.cfg.Fetch(ctx, &next)
		t.finish(f, &next.Outcome)
	}
	if t.cfg.Tasks.Go(fetch) {
		return true
	}
	cancel()
	return false
}

// Wait waits for the outcome of a fetch that the caller has joined, or for the end of ctx. If the
// caller should stop waiting and ask the owner itself, Wait returns an answer for which Covers is
// false. If the answer is private, the caller must discard it and call DoUnshared.
func (fs *Fetches) Wait(ctx context.Context, f *Flight, joined time.Time, mode Mode) (Answer, error) {
	var impatient <-chan time.Time
	switch {
	case f.isDone():
	case f.mode&InBatch != 0:
		impatient = time.After(batchPatience - time.Since(joined))
	case fs.table.cfg.SelfValidating && mode&Again == 0:
		impatient = time.After(fetchPatience - time.Since(joined))
	}
	select {
	case <-f.done.Done():
	case <-ctx.Done():
	case <-impatient:
		if f.mode&InBatch == 0 { // the caller's next attempt would join it again
			fs.table.detach(f)
		}
	case <-f.ctx.Done():
		return fs.table.awaitGrace(ctx, f)
	}
	if f.isDone() { // even if ctx has ended too: GetMany waits for its flights one by one
		return f.outcome.Answer, f.outcome.Err
	}
	fs.leave(f)
	return Answer{From: FromPeerLoad, Until: time.Unix(0, 0)}, ctx.Err()
}

// leave removes a waiter from a fetch, and cancels the fetch if no waiter is left.
func (fs *Fetches) leave(f *Flight) {
	s := fs.table.lockShard(f.hash)
	defer s.mu.Unlock()
	f.waiters--
	if f.waiters == 0 && !f.ended {
		s.underway[fetch].remove(f)
		f.cancel()
	}
}

// DoUnshared runs a fetch that nobody can join and whose result is not stored. Call it after a
// joined fetch has returned a private answer. The parameter since is when the Get began.
func (fs *Fetches) DoUnshared(ctx context.Context, since time.Time, hash uint64, key string) (Answer, error) {
	now := time.Now()
	f := Flight{kind: fetch, hash: hash, key: key}
	fs.table.stampUnshared(&f, now)
	out := fs.New(hash, key, since, now)
	fs.table.cfg.Fetch(ctx, &out)
	if out.Err != nil && ctx.Err() != nil {
		return Answer{From: FromPeerLoad}, ctx.Err()
	}
	f.fillVersionAndTTL(&out.Outcome)
	return out.Answer, out.Err
}

// Mode describes the caller of a fetch. It decides which fetches the caller may join, and which
// other callers may join a fetch that it begins.
type Mode uint8

const (
	// InBatch marks a fetch that ends only with the reply to a GetMany or to a write. Other callers
	// wait for it only for batchPatience, because the owner may have their key much sooner.
	InBatch Mode = 1 << iota

	// Again marks a caller that has already waited for a fetch without getting a usable answer. It
	// does not join InBatch fetches.
	Again

	// IsNested marks a Get that a Loader makes. To avoid deadlock, it joins only single-key fetches
	// of other nested callers: see the rules in run.go.
	IsNested

	// Unshared marks a fetch of a batch that is in no flightMap. It joins no other fetch, nobody
	// joins it, and its outcome is not stored. It takes no lock.
	Unshared

	// waitedLong marks an Again caller that has waited for more than longWait. It joins only
	// fetches of other such callers, because a newer fetch would restart the owner's SoftTimeout.
	waitedLong
)

// longWait exceeds most unsuccessful waits, which end after batchPatience or one round trip.
const longWait = 2 * batchPatience

// AgainAfter returns the Mode for a retry, given how long the caller has already waited.
func AgainAfter(waited time.Duration) Mode {
	if waited > longWait {
		return Again | waitedLong
	}
	return Again
}

// batchPatience exceeds the latency of a batch whose keys are all cached at the owner.
const batchPatience = 25 * time.Millisecond

// ModeOf returns IsNested if ctx belongs to a running load, and otherwise 0.
func ModeOf(ctx context.Context) Mode {
	if RunOf(ctx) != nil {
		return IsNested
	}
	return 0
}

func (m Mode) mayJoin(other Mode) bool {
	return (other&InBatch == 0 || m&(Again|IsNested) == 0) && m&(IsNested|waitedLong)&^other == 0
}
