package flight

import (
	"context"
	"fmt"
	"runtime/debug"
	"time"
)

// kind tells loads from the origin and fetches from peers apart. A fetch may wait for a load, here
// or on a peer. A load waits for no flight. So nodes cannot wait for each other, however much their
// rings differ.
type kind uint8

const (
	fetch kind = iota // first, so that its flightMap lies next to the shard's lock
	load
	numKinds
)

// Flight is one load or fetch. The end of a caller's context ends only the caller's wait. If no
// caller waits any more, the flight is cancelled.
//
// It fills one cache line, because a GetMany has one for each key.
type Flight struct {
	hash       uint64
	key        string
	version    uint64     // issued when it began; what it loads gets this version
	lagsUntil  *time.Time // when it began, the origin lagged behind a write until then; mostly nil
	kind       kind
	unstorable bool // when it began, no write may have reached this node

	ended   bool    // it has an outcome; guarded by the shard's mu
	waiters int32   // guarded by the shard's mu
	next    *Flight // in the flightMap; guarded by the shard's mu

	// shared is nil as long as nobody waits but the goroutine that runs the flight. It is set once,
	// under the shard's mu.
	*shared
}

// shared is the part of a flight through which other goroutines wait for it.
type shared struct {
	ctx     context.Context
	cancel  context.CancelFunc
	batch   *batch        // the flights that it runs together with; nil if it runs alone
	done    chan struct{} // closed when the flight has ended
	outcome Outcome       // set before done is closed
}

func newShared(ctx context.Context, cancel context.CancelFunc) *shared {
	return &shared{ctx: ctx, cancel: cancel, done: make(chan struct{})}
}

// nothing is the cancel function of flights whose context is not their own.
func nothing() {}

// source returns where the answers of a flight come from.
func (f *Flight) source() Source {
	if f.kind == load {
		return FromOrigin
	}
	return FromPeerLoad
}

// failed returns the outcome of a flight that fails by itself.
func (t *Table) failed(f *Flight, err error) *Outcome {
	return &Outcome{Answer: Answer{From: f.source()}, Err: t.cfg.Error(err)}
}

// Load is what a load flight runs.
type Load func(context.Context) Outcome

// Do joins the load flight for a key, or starts it with run, and waits for its outcome or the end
// of ctx. The flight's context has the values of the ctx that started it.
//
// While writes may be missing this node, none invalidates a flight, so one that began earlier may
// bring something older than a write. Then Do waits for it, and joins the next one.
func (t *Table) Do(ctx context.Context, hash uint64, key string, run Load) (Answer, error) {
	again := t.cfg.MayMissWrites()
	f, began := t.start(ctx, hash, key, run)
	a, err := t.Wait(ctx, f)
	if err == nil && again && !began {
		f, _ = t.start(ctx, hash, key, run)
		a, err = t.Wait(ctx, f)
	}
	return a, err
}

// Start starts the load flight for a key, unless there is one, and does not wait for it.
func (t *Table) Start(hash uint64, key string, run Load) { t.start(t.cfg.Context, hash, key, run) }

// start joins the load flight for a key. If there is none, it starts one on a goroutine of its own,
// with the values of a context, and began is true.
func (t *Table) start(values context.Context, hash uint64, key string, run Load) (f *Flight, began bool) {
	s := t.shard(hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	if f = t.joinLocked(s, load, hash, key); f != nil {
		return f, false
	}
	f = &Flight{kind: load, hash: hash, key: key, shared: newShared(t.loadContext(values))}
	t.beginLocked(s, f, t.StampAt(time.Now()))
	if !t.cfg.Go(func() { t.runOne(f.ctx, f, run) }) {
		s.underway[load].remove(f)
		f.publish(t.failed(f, ErrClosed))
		return f, false
	}
	return f, true
}

// loadContext returns the context of a load, which has the values of another context.
func (t *Table) loadContext(values context.Context) (context.Context, context.CancelFunc) {
	ctx := t.cfg.Context
	if values != ctx {
		ctx = valuesContext{ctx, values}
	}
	return context.WithTimeout(ctx, t.cfg.Timeout)
}

// valuesContext is a flight's context with the values of the context of the caller that began the
// flight, such as its trace. The caller's deadline and cancellation do not affect it.
type valuesContext struct {
	context.Context
	values context.Context
}

// Value implements context.Context. The flight's own values come first, because package context
// finds out through them what cancels it.
func (c valuesContext) Value(key any) any {
	if v := c.Context.Value(key); v != nil {
		return v
	}
	return c.values.Value(key)
}

// DoInline is Do for a fetch flight. The caller that begins the flight runs it, because another
// goroutine and a timer would cost as much as a request to a peer. If that caller's ctx ends while
// others wait, the flight starts again for them. now saves a reading of the clock.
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
	defer s.mu.Unlock()
	return t.joinOrBeginLocked(s, f, at)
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

// joinLocked joins the flight for a key, and returns it. It returns nil if there is none that can
// be joined. Then the caller must call beginLocked.
func (t *Table) joinLocked(s *shard, k kind, hash uint64, key string) *Flight {
	f := s.underway[k].find(hash, key)
	if f == nil {
		return nil
	}
	if f.shared == nil {
		f.shared = newShared(t.cfg.Context, nothing)
	}
	if f.ctx.Err() != nil || f.isOutdated() || f.waiters == 0 && f.batch != nil && !f.batch.join() {
		s.underway[k].remove(f)
		return nil
	}
	f.waiters++
	return f
}

// Stamp is the state of the node when a flight begins. Flights that begin at once can share one.
type Stamp struct {
	version    uint64
	unstorable bool
}

// StampAt returns the Stamp for flights that begin now.
func (t *Table) StampAt(now time.Time) Stamp {
	return Stamp{t.cfg.Clock.NowAt(now), t.cfg.StoresNothing()}
}

// beginLocked makes f the flight for its key, which has none. The caller has to run it.
func (t *Table) beginLocked(s *shard, f *Flight, at Stamp) {
	f.version, f.unstorable, f.waiters = at.version, at.unstorable, 1
	if t.cfg.OriginLag > 0 {
		now := time.Now()
		if until := t.lagsUntilLocked(s, f.hash, f.key, now); !until.IsZero() {
			f.lagsUntil = new(until)
		} else if f.kind == load && t.cfg.IsElsewhere(f.hash) {
			f.lagsUntil = new(now.Add(t.cfg.OriginLag))
		}
	}
	s.underway[f.kind].add(f)
}

// runOne runs a flight that has its own goroutine.
func (t *Table) runOne(ctx context.Context, f *Flight, run Load) {
	t.run([]*Flight{f}, func(finish func(int, Outcome)) { finish(0, run(ctx)) })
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
		t.cfg.Panicked(flights[0].key, text, stack)
	}()
	load(func(i int, out Outcome) {
		ended[i] = true
		t.finish(flights[i], &out)
	})
}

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

// finish ends a flight. It stores the outcome, unless the key was written since the flight began,
// and hands it to those who wait.
func (t *Table) finish(f *Flight, out *Outcome) {
	f.complete(out)
	s := t.shard(f.hash)
	s.mu.Lock()
	awaited := f.waiters > 0
	stored := t.endLocked(s, f, out)
	s.mu.Unlock()
	if f.shared == nil { // a fetch that nobody has joined
		return
	}
	f.publish(out)
	if f.batch != nil && awaited {
		f.batch.leave() // last, because it may cancel the context, and who waits would give up
	}
	if stored && f.kind == load {
		t.cfg.Stored(f.hash, f.key)
	}
}

// complete gives an outcome the version and the expiry that follow from when its flight began.
func (f *Flight) complete(out *Outcome) {
	if out.Version == 0 {
		out.Version = f.version
	}
	if f.lagsUntil != nil {
		f.expireWithLag(out)
	}
	if out.Keep != nil {
		out.Keep.Version = out.Version
	}
}

// endLocked removes a flight that has an outcome, and reports whether the store holds that now.
func (t *Table) endLocked(s *shard, f *Flight, out *Outcome) (stored bool) {
	f.ended = true
	attached := s.underway[f.kind].remove(f)
	if f.kind == load {
		if out.Until = time.Unix(0, 0); attached {
			out.Until = time.Now()
		}
	}
	if !attached {
		return false
	}
	if out.Reloaded {
		t.noteReloadLocked(s, f, out)
	}
	return t.storeOutcomeLocked(s, f, out)
}

// publish hands an outcome to those who wait for the flight.
func (f *Flight) publish(out *Outcome) {
	f.outcome = *out
	close(f.done)
	f.cancel()
}

// Wait waits for the outcome of a flight that the caller has joined, or for the end of ctx.
func (t *Table) Wait(ctx context.Context, f *Flight) (Answer, error) {
	select {
	case <-f.done:
	case <-ctx.Done():
	case <-f.ctx.Done():
		return t.awaitGrace(ctx, f)
	}
	select {
	case <-f.done: // even if ctx has ended too: GetMany waits for its flights one by one
		return f.outcome.Answer, f.outcome.Err
	default:
		t.leave(f)
		return Answer{From: f.source()}, ctx.Err()
	}
}

// awaitGrace is Wait for a flight whose time is up. It does not wait for a Loader that ignores the
// end of its context.
func (t *Table) awaitGrace(ctx context.Context, f *Flight) (Answer, error) {
	patience := abandonGrace
	if f.batch != nil && f.batch.abandoned.Load() {
		patience = 0
	}
	grace := time.NewTimer(patience)
	defer grace.Stop()
	select {
	case <-f.done:
	case <-grace.C:
	case <-ctx.Done():
		return Answer{From: f.source()}, ctx.Err()
	}
	select {
	case <-f.done: // even if the grace is over too: the end of a flight cancels its context
		return f.outcome.Answer, f.outcome.Err
	default:
	}
	if f.batch != nil {
		f.batch.abandoned.Store(true)
	}
	cause := context.DeadlineExceeded
	if t.cfg.Context.Err() != nil {
		cause = ErrClosed
	}
	return Answer{From: f.source()}, t.cfg.Error(cause)
}

// leave ends the wait of a caller whose own context has ended. The last one to leave cancels the
// flight.
func (t *Table) leave(f *Flight) {
	s := t.shard(f.hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	f.waiters--
	switch {
	case f.waiters > 0, f.ended:
	case f.batch != nil: // others may wait for its other keys, and this one can still be joined
		f.batch.leave()
	default:
		s.underway[f.kind].remove(f)
		f.cancel()
	}
}
