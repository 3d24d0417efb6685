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
	f.SetKey(hash, key)
	other := t.begin(f, t.StampAt(now))
	// A write may have missed the flight that was joined: see Do and Answer.Covers. The next one
	// begins after this caller has arrived.
	if other != nil {
		if *a, err = t.Wait(ctx, other); err != nil || !again && a.Covers(now) {
			return err
		}
		now = time.Now()
		other = t.begin(f, t.StampAt(now))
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

// begin makes f the fetch flight for its key. If there is one already, begin leaves f as it is,
// joins that one, and returns it.
func (t *Table) begin(f *Flight, at Stamp) (joined *Flight) {
	s := t.shard(f.hash)
	s.mu.Lock()
	joined = t.joinOrBeginLocked(s, f, at)
	s.mu.Unlock()
	return joined
}

func (t *Table) joinOrBeginLocked(s *shard, f *Flight, at Stamp) (joined *Flight) {
	if joined = t.joinLocked(s, fetch, f.hash, f.key); joined == nil {
		f.kind = fetch
		t.beginLocked(s, f, at)
	}
	return joined
}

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
