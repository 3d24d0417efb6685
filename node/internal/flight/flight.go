// Package flight runs the loads and fetches of a cache group, which are called flights. For each
// key, one load from the origin and one fetch from a peer run at a time, however many callers wait
// for them. What they bring is stored, unless the key was written meanwhile: see store.go.
package flight

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
)

// Load is what a load flight runs.
type Load func(context.Context) Outcome

// Errors of flights. Callers get what Config.Error makes of them.
var (
	ErrClosed = errors.New("the node is closed")
	ErrGoexit = errors.New("the loader called runtime.Goexit")
)

// Config is what flights need of their node and group.
type Config struct {
	Context context.Context   // ends when the group is closed
	Go      func(func()) bool // runs a function in a goroutine; false if the group is closed
	Clock   *hlc.Clock
	Timeout time.Duration // of a flight
	Store   *lru.Cache
	Hash    func(key string) uint64

	// Fetch is what fetch flights run. It fills in out, and ends at until. now is the current time,
	// or zero if the caller does not know it.
	Fetch func(ctx context.Context, now, until time.Time, hash uint64, key string, out *Outcome)

	StoresNothing func() bool // nothing may be stored, because no write may reach this node
	MayMissWrites func() bool // writes may be missing this node now

	// OriginLag is how long the origin may lag behind its writes: see lag.go. If it is zero,
	// MissedUntil is not called. That returns until when writes may have missed this node: now if
	// they still may, and zero if none has.
	OriginLag   time.Duration
	MissedUntil func(now time.Time) time.Time
	IsElsewhere func(hash uint64) bool // others hold these keys, and do not tell their writes

	// Stored is called after the value of a load was stored, Panicked after a flight has panicked.
	Stored   func(hash uint64, key string)
	Panicked func(key string, cause string, stack []byte)

	// Error turns an error of the flight itself into one for those who wait for it.
	Error func(error) error
}

// Table has the flights of a group, and the versions of its last writes. Its methods may be called
// concurrently.
type Table struct {
	cfg    Config
	shards [shards]atomic.Pointer[shard] // nil until they are used: see shard
	unused sync.Pool                     // of *inline, to reuse their memory

	removals removals // by prefix
}

// Init prepares a Table. Call it before any other method.
func (t *Table) Init(cfg Config) {
	t.cfg = cfg
	t.unused.New = func() any { return new(inline) }
}

const (
	// shards is the number of locks that the keys are spread over. Only misses and writes take
	// them.
	shards = 64

	// abandonGrace is how long a Loader whose time is up may take to return its own error. Then its
	// callers stop waiting.
	abandonGrace = 5 * time.Millisecond
)

// shard has the flights and versions of some of the keys.
type shard struct {
	mu sync.Mutex // guards following; also held while an entry is stored

	newestWrite atomic.Uint64 // no write is newer; raised while mu is held, but read without

	// underway has the flights that can be joined, and whose outcome may be stored. A write of a
	// key removes the key's flights. Because mu is held when an outcome is stored, it is stored
	// either before the write or not at all.
	underway [numKinds]flightMap

	minVersions minVersions
	reloads     reloads
	received    received
	lags        lags
}

// shard returns the shard of a hash. The numbers of the shards are hashes too. A shard is made when
// it is first used, because a node may have thousands of groups with few keys.
func (t *Table) shard(hash uint64) *shard {
	at := &t.shards[hash%shards]
	if at.Load() == nil {
		at.CompareAndSwap(nil, new(shard))
	}
	return at.Load()
}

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

	landed  bool    // it has an outcome; guarded by the shard's mu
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

// IsLoading reports whether a key is being loaded for whose hash is returns true.
func (t *Table) IsLoading(is func(hash uint64) bool) bool {
	for i := range t.shards {
		if s := t.shards[i].Load(); s != nil && s.isLoading(is) {
			return true
		}
	}
	return false
}

func (s *shard) isLoading(is func(hash uint64) bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.underway[load].chains {
		for ; f != nil; f = f.next {
			if is(f.hash) {
				return true
			}
		}
	}
	return false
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
		until := t.lagsUntilLocked(s, f.hash, f.key, now)
		if until.IsZero() && f.kind == load && t.cfg.IsElsewhere(f.hash) {
			until = now.Add(t.cfg.OriginLag)
		}
		if !until.IsZero() {
			f.lagsUntil = new(time.Time)
			*f.lagsUntil = until
		}
	}
	s.underway[f.kind].add(f)
}

// nothing is the cancel function of flights whose context is not their own.
func nothing() {}

// runOne runs a flight that has its own goroutine.
func (t *Table) runOne(ctx context.Context, f *Flight, run Load) {
	t.run([]*Flight{f}, func(land func(int, Outcome)) { land(0, run(ctx)) })
}

// run runs flights that share a goroutine. load calls land with the outcome of each. If the Loader
// panics or calls runtime.Goexit, run ends those that are left.
func (t *Table) run(flights []*Flight, load func(land func(i int, out Outcome))) {
	landed := make([]bool, len(flights))
	fail := func(err error) {
		for i, f := range flights {
			if !landed[i] {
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
		landed[i] = true
		t.finish(flights[i], &out)
	})
}

// finish ends a flight. It stores the outcome, unless the key was written since the flight began,
// and hands it to those who wait.
func (t *Table) finish(f *Flight, out *Outcome) {
	f.complete(out)
	s := t.shard(f.hash)
	s.mu.Lock()
	awaited := f.waiters > 0
	stored := t.landLocked(s, f, out)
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

// landLocked removes a flight that has an outcome, and reports whether the store holds that now.
func (t *Table) landLocked(s *shard, f *Flight, out *Outcome) (stored bool) {
	f.landed = true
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
		return f.outcome.Answer, f.outcome.Err
	case <-ctx.Done():
	case <-f.ctx.Done():
		return t.awaitGrace(ctx, f)
	}
	select {
	case <-f.done: // it has ended as well: GetMany waits for its flights one by one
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
		return f.outcome.Answer, f.outcome.Err
	case <-ctx.Done():
		return Answer{From: f.source()}, ctx.Err()
	case <-grace.C:
	}
	select {
	case <-f.done: // it has ended as well: that cancels its context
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
	case f.waiters > 0, f.landed:
	case f.batch != nil: // others may wait for its other keys, and this one can still be joined
		f.batch.leave()
	default:
		s.underway[f.kind].remove(f)
		f.cancel()
	}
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
