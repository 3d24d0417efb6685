package flight

import (
	"context"
	"time"
)

// A fetch flight is run by the caller that begins it, on its own goroutine, because another
// goroutine and a timer would cost as much as a request to a peer.

// DoInline is Do for a fetch flight. If the ctx of the caller that runs it ends while others wait,
// the flight starts again for them. The caller passes the current time, to save a reading of the
// clock.
func (t *Table) DoInline(ctx context.Context, now time.Time, hash uint64, key string, a *Answer) (err error) {
	again := t.cfg.MayMissWrites()
	own := t.unused.Get().(*inline)
	defer t.recycle(own)
	f := &own.flight
	other := t.Begin(f, t.StampAt(now), hash, key)
	// See Do: a write may have missed the flight that was joined.
	if other != nil && again {
		if *a, err = t.Wait(ctx, other); err != nil {
			return err
		}
		now = time.Now()
		other = t.Begin(f, t.StampAt(now), hash, key)
	}
	if other != nil {
		*a, err = t.Wait(ctx, other)
		return err
	}
	ran := false
	defer func() {
		if !ran { // the fetch panicked: the panic goes on, but nobody may be left waiting
			t.Abandon(f)
		}
	}()
	t.cfg.Fetch(ctx, now, now.Add(t.cfg.Timeout), hash, key, &own.outcome)
	ran = true
	return t.Finish(ctx, f, &own.outcome, a)
}

// inline is the memory that DoInline needs.
type inline struct {
	flight  Flight
	outcome Outcome
}

// recycle keeps memory for the next DoInline, unless others know the flight.
func (t *Table) recycle(own *inline) {
	if !own.flight.IsShared() {
		*own = inline{}
		t.unused.Put(own)
	}
}

// GetMany begins many fetch flights at once, in memory of its own, and runs them together. It locks
// a shard for each key: 100 keys are in some 50 shards, and to lock each once would take a sort.
// Without flights, a GetMany takes a tenth less time, but then each caller fetches the values.

// Begin makes a zero Flight the fetch flight for a key. The caller must then run it, and call
// Finish, Detach or Abandon. If there is a flight for the key already, Begin leaves f as it is,
// joins that one, and returns it.
func (t *Table) Begin(f *Flight, at Stamp, hash uint64, key string) (joined *Flight) {
	s := t.shard(hash)
	s.mu.Lock()
	if joined = t.joinLocked(s, fetch, hash, key); joined == nil {
		f.kind, f.hash, f.key = fetch, hash, key
		t.beginLocked(s, f, at)
	}
	s.mu.Unlock()
	return joined
}

// Prefetch starts to load the memory that Begin and Finish need for a key. A caller with many keys
// calls it for all first: under a lock, the processor waits for one key at a time.
func (t *Table) Prefetch(hash uint64) { t.shard(hash).underway[fetch].prefetch(hash) }

// Hash returns the hash of the flight's key.
func (f *Flight) Hash() uint64 { return f.hash }

// Key returns the flight's key.
func (f *Flight) Key() string { return f.key }

// IsShared reports whether others have joined the flight, and may still read it after its end.
func (f *Flight) IsShared() bool { return f.shared != nil }

// Finish ends a flight that its caller has run. If it failed because the caller's ctx has ended, it
// goes on for others that wait.
func (t *Table) Finish(ctx context.Context, f *Flight, out *Outcome, a *Answer) error {
	left := out.Err != nil && ctx.Err() != nil
	if !left || !t.detach(f) {
		t.finish(f, out)
	}
	if left {
		*a = Answer{From: FromPeerLoad}
		return ctx.Err()
	}
	*a = out.Answer
	return out.Err
}

// Detach ends the caller's part in a flight that it has not run. The flight goes on for others that
// wait.
func (t *Table) Detach(f *Flight) {
	if !t.detach(f) {
		t.finish(f, t.failed(f, ErrClosed)) // nobody waits, or the node is closed
	}
}

// Abandon ends a flight whose caller has panicked.
func (t *Table) Abandon(f *Flight) { t.finish(f, t.failed(f, ErrGoexit)) }

// detach starts a flight again, on its own goroutine, when the caller that ran it leaves. It
// returns false if nobody else waits for it, or the node is closed.
func (t *Table) detach(f *Flight) bool {
	s := t.shard(f.hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	if f.waiters--; f.waiters == 0 {
		s.underway[f.kind].remove(f) // so that the next caller starts a new one
		return false
	}
	now := time.Now()
	until := now.Add(t.cfg.Timeout)
	ctx, cancel := context.WithDeadline(t.cfg.Context, until)
	f.cancel = cancel
	run := func(ctx context.Context) (out Outcome) {
		t.cfg.Fetch(ctx, now, until, f.hash, f.key, &out)
		return out
	}
	if t.cfg.Go(func() { t.runOne(ctx, f, run) }) {
		return true
	}
	cancel()
	return false
}
