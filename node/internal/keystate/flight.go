package keystate

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Answer is the value of a key or its absence, with its metadata and its source.
type Answer struct {
	Data    []byte
	TTL     time.Duration // the remaining time to live; 0: it does not expire
	Absent  bool          // the origin does not have the key, or nobody has Set it
	Due     bool          // it was read from the store shortly before the end of its TTL
	NoStore bool          // the origin forbids caching it
	Private bool          // only the caller that began its flight may get it
	Unsafe  bool          // its load may have missed a write: see Run.MarkUnsafe
	From    Source
	Flags   uint32 // the client's flags, if the value was written: see FlagsOf
	Touched uint32 // how much TTL changes have raised Version: see transport.Response
	Version uint64 // orders the answer relative to writes: see versions.go
	Mark    uint64 // lru.Entry.Mark of a value that was loaded

	// Until is when the answer was last known to be current. It is zero if every write detaches the
	// flight, which makes the answer current for every caller that could join. time.Unix(0, 0)
	// means the opposite: the answer is current for no caller that joined.
	Until time.Time

	// Began is a lower bound on when the Loader was called for this answer. It is 0 if that is
	// unknown, as for a cached value.
	Began Instant

	Decoded any // replaces Data in the answer of a load that never leaves the member
}

// MayNeedRefresh reports whether an answer is stale, or soon will be.
func (a *Answer) MayNeedRefresh() bool { return a.Due || a.From == FromStale }

// Covers reports whether the answer of a fetch is current for a caller that has joined the fetch.
// If not, a write may have returned after the owner read the key, and before that caller arrived.
func (a *Answer) Covers(arrived time.Time) bool { return a.Until.IsZero() || arrived.Before(a.Until) }

// Share prepares data from an origin or a peer for use as Answer.Data. The result is never nil, and
// has no spare capacity, so that callers who append to it do not overwrite each other.
func Share(data []byte) []byte {
	if data == nil {
		return []byte{}
	}
	return slices.Clip(data)
}

// Clone is like Share, but copies the data.
func Clone(data []byte) []byte {
	copied := make([]byte, len(data))
	copy(copied, data)
	return copied
}

// Source is where an Answer came from.
type Source uint8

// The sources of an Answer.
const (
	FromLocal Source = iota
	FromCopy
	FromPeer
	FromOrigin
	FromStale
	FromPeerLoad // a peer that did not hold the key: it loaded the key, or failed to
	NumSources
)

var sourceNames = [NumSources]string{"local", "hot", "peer", "origin", "stale", "peer"}

// String returns the name that clients and other members see.
func (s Source) String() string { return sourceNames[s] }

// Outcome is the result of a flight: an answer or an error, and what the store should do with it.
type Outcome struct {
	Answer
	Err  error
	Keep *lru.Entry // the entry to store, or nil
	Drop bool       // if Keep is nil, remove the key's entry from the store

	Reloaded bool // remember this outcome as a reload's result: see Loads.Reloaded
}

// Result is the outcome of a Get.
type Result struct {
	Answer
	Err error
}

// Errors of flights. Config.Error converts them for callers.
var (
	ErrClosed = errors.New("this member is shut down")
	ErrGoexit = errors.New("the loader called runtime.Goexit")
)

// kind distinguishes loads from the origin and fetches from peers. A fetch may wait for a load on
// any member, but a load waits for a fetch flight only if its Loader calls Get (see IsNested). So
// two members that each think the other owns a key cannot wait for each other.
type kind uint8

const (
	fetch kind = iota // first, so that its flightMap lies next to the shard's lock
	load
	numKinds
)

// Flight is one load or fetch. The end of a caller's context ends only the caller's wait. If no
// caller waits any more, a fetch is cancelled. A load continues unless it is dropped: see Run.
//
// The struct is kept to one cache line, because a GetMany allocates a Flight for each key.
type Flight struct {
	hash       uint64
	key        string
	version    uint64     // issued at the start; the loaded value gets this version
	lagsUntil  *time.Time // end of the origin's lag when it began; usually nil: see lag.go
	kind       kind
	unstorable bool // the member had no lease when it began
	mode       Mode // the Mode of the caller that began a fetch

	ended   bool    // it has an outcome; guarded by the shard's mu
	waiters int32   // how many callers wait for a fetch; guarded by the shard's mu
	next    *Flight // in the flightMap; guarded by the shard's mu

	// The shared field is nil until a goroutine other than the one that runs the flight waits for
	// it, and never nil for a load. It is set once, under the shard's mu.
	*shared
}

// shared is the part of a flight through which other goroutines wait for it.
type shared struct {
	ctx     context.Context
	cancel  context.CancelFunc
	run     *Run        // nil for a fetch
	retries *Failure    // the recent failure of the key's last load, or nil
	joined  time.Time   // when the first other caller joined a fetch
	done    task.Event  // the flight has ended
	outcome Result      // set before done
	unsafe  atomic.Bool // see Run.MarkUnsafe
	insists bool        // the load must not yield: see Run.MayYield; guarded by the shard's mu

	detached   task.Event // the load was detached before its end
	superseded task.Event // the load's inputs have changed: see Review

	// successor is the last load of the key that has ended since this one was superseded, or zero.
	// The shard's mu guards the field.
	successor successor
}

// noCancel is the cancel function of a flight that uses the context of its group or its Run.
func noCancel() {}

func (f *Flight) source() Source {
	if f.kind == load {
		return FromOrigin
	}
	return FromPeerLoad
}

// failed returns the outcome for an error such as ErrClosed, which no Loader or peer has returned.
func (t *Table) failed(f *Flight, err error) *Outcome {
	return &Outcome{Answer: Answer{From: f.source()}, Err: t.cfg.Error(err)}
}

// IsShared reports whether other goroutines may read the flight after it ends, as for any load.
func (f *Flight) IsShared() bool { return f.shared != nil }

// Stamp is the state of the node when a flight begins. Flights that begin at once can share one.
type Stamp struct {
	version    uint64
	unstorable bool
}

// StampAt returns the Stamp for flights that begin now.
func (t *Table) StampAt(now time.Time) Stamp {
	return Stamp{t.cfg.Clock.NowAt(now), !t.cfg.Authority.Serves()}
}

// beginLocked registers f as its key's flight. The key must have none, and the caller must run f.
func (t *Table) beginLocked(s *shard, f *Flight, at Stamp) {
	t.stampLocked(s, f, at)
	s.underway[f.kind].add(f)
	if f.kind == fetch {
		s.fetching.Add(1)
	}
}

// stampLocked copies the Stamp into a new flight, and sets f.lagsUntil if the origin may lag.
func (t *Table) stampLocked(s *shard, f *Flight, at Stamp) {
	f.version, f.unstorable = at.version, at.unstorable
	if t.cfg.OriginLag == 0 {
		return
	}
	now := time.Now()
	switch until := t.lagsUntilLocked(s, f.hash, f.key, now); {
	case !until.IsZero():
		f.lagsUntil = new(until)
	case f.kind == load && t.cfg.IsElsewhere(f.hash):
		f.lagsUntil = new(now.Add(t.cfg.OriginLag))
	case f.kind == load && t.laggedLocked(s, f.hash, f.key, f.version):
		// The lag has ended, but with clock skew f.version can still fall within it. Raise the
		// version, or other members would reject the value as loaded during the lag.
		t.cfg.Clock.Observe(t.minVersionLocked(s, f.hash, f.key) + uint64(t.cfg.OriginLag))
		f.version = t.cfg.Clock.NowAt(now)
	}
}

// Whether an answer is private is known only when its flight ends. The caller that began the flight
// gets that answer. Each caller that joined then runs a flight of its own, which is in no
// flightMap. So these flights run in parallel, nobody joins them, and their outcomes are not
// stored. A write need not detach them, because they begin after their only caller has arrived.

func (t *Table) stampUnshared(f *Flight, now time.Time) {
	s := t.lockShard(f.hash)
	defer s.mu.Unlock()
	t.stampLocked(s, f, t.StampAt(now))
}

// finish ends a flight. It stores the outcome, unless the key was written since the flight began,
// and publishes it to the waiters. It reports whether the outcome was stored.
func (t *Table) finish(f *Flight, out *Outcome) (stored bool) {
	f.fillVersionAndTTL(out)
	s := t.lockShard(f.hash)
	stored = t.endLocked(s, f, out)
	if stored && len(out.Data) >= minSharedValue {
		t.shareStoredLocked(f.key, out)
	}
	s.mu.Unlock()
	if f.shared == nil { // a fetch that nobody has joined
		return stored
	}
	f.publish(out)
	if stored && f.kind == load {
		t.cfg.Stored(f.hash, f.key)
	}
	return stored
}

// minSharedValue is the length in bytes from which callers get the store's copy of a value.
const minSharedValue = 1 << 20

// shareStoredLocked replaces the data of an outcome by the copy that the store has just made. So a
// caller that is slow to pass the value on does not keep it in memory a second time.
func (t *Table) shareStoredLocked(key string, out *Outcome) {
	if e, ok := t.cfg.Cache.Peek(key); ok && e.Version == out.Version && len(e.Value) == len(out.Data) {
		out.Data = Share(e.Value)
	}
}

// fillVersionAndTTL defaults out.Version to the flight's, and caps the TTL if the origin lagged.
func (f *Flight) fillVersionAndTTL(out *Outcome) {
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

// endLocked unregisters f, stores its outcome unless f was detached, and reports whether it did.
func (t *Table) endLocked(s *shard, f *Flight, out *Outcome) (stored bool) {
	if f.kind == fetch && !f.ended {
		defer s.fetching.Add(-1) // after its copy is stored: see DropCopy
	}
	f.ended = true
	attached := s.underway[f.kind].remove(f)
	if f.kind == load {
		out.Until = time.Unix(0, 0)
		if attached && !f.unsafe.Load() {
			out.Until = f.currentUntil(out)
		}
		if f.unsafe.Load() {
			out.Unsafe = true
			out.Keep = nil
			out.Reloaded = false
		}
	}
	if !attached {
		if s.superseded[f.key] == f {
			delete(s.superseded, f.key)
		}
		return false
	}
	if f.kind == load && out.Err != nil && !errors.Is(out.Err, ErrRetryUnshared) && !errors.Is(out.Err, ErrNoLoader) {
		t.noteFailureLocked(s, f, out.Mark, out.Until)
	}
	if earlier := s.superseded[f.key]; earlier != nil && f.kind == load {
		earlier.successor = successor{version: out.Version, began: out.Began}
	}
	if out.Reloaded {
		t.noteReloadLocked(s, f, out)
	}
	return t.storeOutcomeLocked(s, f, out)
}

// publish passes an outcome to the flight's waiters.
func (f *Flight) publish(out *Outcome) {
	f.outcome.Answer, f.outcome.Err = out.Answer, out.Err
	f.done.Set()
	f.cancel()
}

func (f *Flight) isDone() bool { return f.done.IsSet() }

// detach closes f to new callers, who begin another flight instead. The result of f is not stored.
func (t *Table) detach(f *Flight) {
	s := t.lockShard(f.hash)
	defer s.mu.Unlock()
	s.underway[f.kind].remove(f)
}

// A group logs panicBurst panics at once, and then one for each panicsEvery. Each line has a stack.
const (
	panicBurst  = 10
	panicsEvery = 10 * time.Second
)

// fail ends the flights that have no outcome yet with an error.
func (t *Table) fail(flights []*Flight, err error) {
	for _, f := range flights {
		if !f.isDone() {
			t.finish(f, t.failed(f, err))
		}
	}
}

// failUnfinished must be deferred by the function that runs some shared flights. If that panics or
// calls runtime.Goexit, it fails the flights that have no outcome yet.
func (t *Table) failUnfinished(flights []*Flight) {
	cause := recover()
	if cause == nil {
		t.fail(flights, ErrGoexit)
		return
	}
	keys := make([]string, len(flights))
	for i, f := range flights {
		keys[i] = f.key
	}
	text := t.cfg.Keys.Filter(keys...).Text(fmt.Sprint(cause))
	t.fail(flights, fmt.Errorf("the loader panicked: %s", text))
	if t.panicLines.Allow() {
		t.cfg.Logger.Error().Str("group", t.cfg.Name).Str("key", t.cfg.Keys.ForLog(keys[0])).
			Str("panic", text).Bytes("stack", debug.Stack()).Msg("loader panicked")
	}
}

// awaitGrace is called when the flight's context has ended. It waits up to abandonGrace for the
// outcome, and then returns a timeout or ErrClosed, because a Loader may ignore its context.
func (t *Table) awaitGrace(ctx context.Context, f *Flight) (Answer, error) {
	patience := abandonGrace
	if f.run != nil && f.run.timedOut.Load() {
		patience = 0
	}
	select {
	case <-f.done.Done():
	case <-time.After(patience):
	case <-ctx.Done():
	}
	switch {
	case f.isDone(): // the end of a Run cancels its context
		return f.outcome.Answer, f.outcome.Err
	case ctx.Err() != nil:
		return Answer{From: f.source()}, ctx.Err()
	case f.run != nil:
		f.run.timedOut.Store(true)
	}
	if t.cfg.Context.Err() != nil {
		return Answer{From: f.source()}, t.cfg.Error(ErrClosed)
	}
	return Answer{From: f.source()}, t.cfg.Error(f.run.ExplainTimeout(context.DeadlineExceeded))
}

// storeOutcomeLocked applies the Keep or Drop of an outcome to the store. It reports whether the
// store holds the outcome's entry now.
func (t *Table) storeOutcomeLocked(s *shard, f *Flight, out *Outcome) bool {
	switch {
	case out.Keep == nil && !out.Drop:
		return false
	case t.IsSealed():
		return false // the group was closed, and its store is empty
	case f.unstorable || !t.cfg.Authority.Serves():
		return false // without a lease, writes may not be reaching this member
	case out.Keep != nil:
		return t.storeLocked(s, f.hash, f.key, *out.Keep)
	}
	if held, ok := t.cfg.Cache.Peek(f.key); !ok || held.Kind != lru.Owned || held.Version < out.Version {
		t.cfg.Cache.Remove(f.key)
	}
	return false
}

// storeLocked stores e, unless the key has a newer write or a newer owned entry.
//
// Of two entries with the same version and value, the one with the longer TTL wins.
func (t *Table) storeLocked(s *shard, hash uint64, key string, e lru.Entry) bool {
	if e.Version < t.minVersionLocked(s, hash, key) || t.IsSealed() {
		return false
	}
	held, ok := t.cfg.Cache.Peek(key)
	if ok && held.Kind == lru.Owned && !replaces(&e, &held) {
		return false
	}
	if e.Kind == lru.Owned && !e.Absent {
		t.noteKnownLocked(s, hash)
		if !t.cfg.Cache.Fits(key, e) && t.cfg.NoRoom != nil { // Set still drops the old value
			t.cfg.NoRoom(key, len(e.Value), t.cfg.Cache.MaxBytes())
		}
	}
	if hlc.IsWrite(e.Version) { // the value is from a Set that another member applied
		s.noteWriteLocked(e.Version)
		return t.cfg.Cache.SetProtected(key, e)
	}
	return t.cfg.Cache.Set(key, e)
}
