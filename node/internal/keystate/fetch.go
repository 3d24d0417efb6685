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

// New returns a Fetch that begins now, for a wait that began at since.
func (fs *Fetches) New(hash uint64, key string, since, now time.Time) Fetch {
	return Fetch{Hash: hash, Key: key, Since: since, Began: now, Deadline: now.Add(fs.table.MaxTime())}
}

// Do joins the fetch flight for a key, or begins it. The caller that begins it runs it, because
// another goroutine and a timer would cost as much as a request to a peer. If that caller's ctx
// ends while others wait, the flight starts again for them. now saves a reading of the clock. since
// is when the call began.
func (fs *Fetches) Do(ctx context.Context, since, now time.Time, hash uint64, key string, a *Answer) (err error) {
	t := fs.table
	again := t.cfg.Standing.MayMissWrites()
	own := fs.unused.Get().(*fetchMemory)
	defer fs.recycle(own)
	f := &own.flight
	f.SetKey(hash, key, ModeOf(ctx))
	other := fs.begin(f, t.StampAt(now))
	// A write may have missed the flight that was joined: see Do and Answer.Covers. The next one
	// begins after this caller has arrived.
	if other != nil {
		*a, err = fs.Wait(ctx, other, now, f.mode)
		if a.Private {
			*a, err = fs.DoUnshared(ctx, since, hash, key)
			return err
		}
		if err != nil || !again && a.Covers(now) {
			return err
		}
		if other.joined.Before(since) { // the next flight is for all who have waited
			since = other.joined
		}
		now = time.Now()
		f.mode |= AgainAfter(now.Sub(since))
		other = fs.begin(f, t.StampAt(now))
	}
	if other != nil {
		*a, err = fs.Wait(ctx, other, now, f.mode)
		if a.Private {
			*a, err = fs.DoUnshared(ctx, since, hash, key)
		}
		return err
	}
	ran := false
	defer func() {
		if !ran { // the fetch panicked: the panic goes on, but nobody may be left waiting
			fs.Abandon(f)
		}
	}()
	own.fetch.Hash, own.fetch.Key = hash, key
	own.fetch.Since, own.fetch.Began, own.fetch.Deadline = since, now, now.Add(t.MaxTime())
	t.cfg.Fetch(ctx, &own.fetch)
	ran = true
	return fs.Finish(ctx, f, &own.fetch.Outcome, a)
}

// fetchMemory is the memory that Fetches.Do needs.
type fetchMemory struct {
	flight Flight
	fetch  Fetch
}

// recycle keeps memory for the next call, unless others know the flight.
func (fs *Fetches) recycle(own *fetchMemory) {
	if !own.flight.IsShared() {
		*own = fetchMemory{}
		fs.unused.Put(own)
	}
}

// begin makes f the fetch flight for its key. If there is one already, begin leaves f as it is,
// joins that one, and returns it.
func (fs *Fetches) begin(f *Flight, at Stamp) (joined *Flight) {
	s := fs.table.lockShard(f.hash)
	defer s.mu.Unlock()
	return fs.joinOrBeginLocked(s, f, at)
}

func (fs *Fetches) joinOrBeginLocked(s *shard, f *Flight, at Stamp) (joined *Flight) {
	if other := s.underway[fetch].find(f.hash, f.key); other != nil {
		if other.shared == nil {
			other.shared = newShared(fs.table.cfg.Context, nothing)
			other.joined = time.Now()
		}
		if other.ctx.Err() == nil && !other.isOutdated() && f.mode.mayJoin(other.mode) {
			other.waiters++
			return other
		}
		s.underway[fetch].remove(other)
	}
	f.kind, f.waiters = fetch, 1
	fs.table.beginLocked(s, f, at)
	return nil
}

// Finish ends a flight that its caller has run. If it failed because the caller's ctx has ended, it
// goes on for others that wait.
func (fs *Fetches) Finish(ctx context.Context, f *Flight, out *Outcome, a *Answer) error {
	left := out.Err != nil && ctx.Err() != nil
	if !left || !fs.passOn(ctx, f) {
		fs.table.finish(f, out)
	}
	if left {
		*a = Answer{From: FromPeerLoad}
		return ctx.Err()
	}
	*a = out.Answer
	return out.Err
}

// Withdraw ends the caller's part in a flight that it has not run. The flight continues for
// other callers that wait.
func (fs *Fetches) Withdraw(ctx context.Context, f *Flight) {
	if !fs.passOn(ctx, f) {
		fs.table.finish(f, fs.table.failed(f, ErrClosed)) // nobody waits, or the node is closed
	}
}

// Abandon ends a flight whose caller has panicked.
func (fs *Fetches) Abandon(f *Flight) { fs.table.finish(f, fs.table.failed(f, ErrGoexit)) }

// passOn starts a flight again, on its own goroutine, when the caller that ran it leaves. It
// keeps the values of that caller's context. It returns false if nobody else waits for the flight,
// or the node is closed.
func (fs *Fetches) passOn(values context.Context, f *Flight) bool {
	t := fs.table
	s := t.lockShard(f.hash)
	defer s.mu.Unlock()
	f.waiters--
	if f.waiters == 0 {
		s.underway[f.kind].remove(f) // so that the next caller starts a new one
		return false
	}
	again := fs.New(f.hash, f.key, f.joined, time.Now())
	ctx, cancel := context.WithDeadline(context.WithoutCancel(values), again.Deadline)
	f.cancel = cancel
	if f.mode&IsNested != 0 {
		ctx = Nested(ctx) // the caller's load no longer waits for it
	}
	fetch := func(finish func(int, Outcome)) {
		defer context.AfterFunc(t.cfg.Context, cancel)()
		t.cfg.Fetch(ctx, &again)
		finish(0, again.Outcome)
	}
	if t.cfg.Tasks.Go(func() { t.run([]*Flight{f}, fetch) }) {
		return true
	}
	cancel()
	return false
}

// Wait waits for the outcome of a fetch that a caller with a mode has joined at a time, or for the
// end of ctx. If the caller should ask the owner itself, Wait returns an answer that covers no
// caller. If the answer is private, the caller must discard it and call DoUnshared.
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
	case <-f.done:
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

// leave ends a caller's wait for a fetch. The last one to leave cancels it.
func (fs *Fetches) leave(f *Flight) {
	s := fs.table.lockShard(f.hash)
	defer s.mu.Unlock()
	f.waiters--
	if f.waiters == 0 && !f.ended {
		s.underway[fetch].remove(f)
		f.cancel()
	}
}

// DoUnshared runs a fetch for one caller, which has joined a fetch with a private answer. since
// is when the call began.
func (fs *Fetches) DoUnshared(ctx context.Context, since time.Time, hash uint64, key string) (Answer, error) {
	now := time.Now()
	f := Flight{kind: fetch, hash: hash, key: key}
	fs.table.stampUnshared(&f, now)
	out := fs.New(hash, key, since, now)
	fs.table.cfg.Fetch(ctx, &out)
	if out.Err != nil && ctx.Err() != nil {
		return Answer{From: FromPeerLoad}, ctx.Err()
	}
	f.complete(&out.Outcome)
	return out.Answer, out.Err
}

// Mode says which fetches a caller may join, and whom its own fetch may keep waiting.
type Mode uint8

const (
	// InBatch marks a fetch that ends only when the owner has many keys, or has made a write.
	// Others wait for it only for batchPatience, because their key may be there long before.
	InBatch Mode = 1 << iota

	// Again marks a caller that has waited for a fetch in vain. It joins no batch.
	Again

	// IsNested marks a caller that a load waits for. It joins only the single fetches of its like.
	IsNested

	// waitedLong marks a caller that has waited in vain for longer than longWait. It joins only the
	// fetches of its like, because a new one would let the owner's SoftTimeout begin anew.
	waitedLong
)

// longWait is longer than most waits in vain, which end after batchPatience or one round trip.
const longWait = 2 * batchPatience

// AgainAfter returns the Mode of a caller that has waited in vain for so long.
func AgainAfter(waited time.Duration) Mode {
	if waited > longWait {
		return Again | waitedLong
	}
	return Again
}

// batchPatience is longer than a batch takes whose keys the owner holds.
const batchPatience = 25 * time.Millisecond

// ModeOf returns the Mode of a Get with a context.
func ModeOf(ctx context.Context) Mode {
	if RunOf(ctx) != nil {
		return IsNested
	}
	return 0
}

func (m Mode) mayJoin(other Mode) bool {
	return (other&InBatch == 0 || m&(Again|IsNested) == 0) && m&(IsNested|waitedLong)&^other == 0
}
