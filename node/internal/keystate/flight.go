package keystate

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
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
// caller waits any more, a fetch is cancelled. A load goes on unless it is dropped: see Run.
//
// It fills one cache line, because a GetMany has one for each key.
type Flight struct {
	hash       uint64
	key        string
	version    uint64     // issued when it began; what it loads gets this version
	lagsUntil  *time.Time // when it began, the origin lagged behind a write until then; mostly nil
	kind       kind
	unstorable bool // when it began, no write may have reached this node
	mode       Mode // of the caller that has begun a fetch

	ended   bool    // it has an outcome; guarded by the shard's mu
	waiters int32   // of a fetch; guarded by the shard's mu
	next    *Flight // in the flightMap; guarded by the shard's mu

	// shared is nil as long as nobody waits but the goroutine that runs the flight. It is set once,
	// under the shard's mu.
	*shared
}

// shared is the part of a flight through which other goroutines wait for it.
type shared struct {
	ctx     context.Context
	cancel  context.CancelFunc
	run     *Run          // nil for a fetch
	retries *Failure      // of the key's last load, if that was a moment ago
	joined  time.Time     // when the first other caller joined a fetch
	done    chan struct{} // closed when the flight has ended
	outcome Outcome       // set before done is closed

	// detached is closed if a load is detached before its end. It is nil unless somebody waits for
	// that. The shard's mu guards the field.
	detached chan struct{}

	// superseded is closed if a review detaches a load. Use it only through supersededLocked.
	superseded chan struct{}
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

// Fetch joins the fetch flight for a key, or begins it. The caller that begins it runs it, because
// another goroutine and a timer would cost as much as a request to a peer. If that caller's ctx
// ends while others wait, the flight starts again for them. now saves a reading of the clock. since
// is when the call began.
func (t *Table) Fetch(ctx context.Context, since, now time.Time, hash uint64, key string, a *Answer) (err error) {
	again := t.cfg.Standing.MayMissWrites()
	own := t.unused.Get().(*inline)
	defer t.recycle(own)
	f := &own.flight
	f.SetKey(hash, key, ModeOf(ctx))
	other := t.begin(f, t.StampAt(now))
	// A write may have missed the flight that was joined: see Do and Answer.Covers. The next one
	// begins after this caller has arrived.
	if other != nil {
		*a, err = t.Wait(ctx, other, now, f.mode)
		if a.Private {
			*a, err = t.FetchUnshared(ctx, since, hash, key)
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
		other = t.begin(f, t.StampAt(now))
	}
	if other != nil {
		*a, err = t.Wait(ctx, other, now, f.mode)
		if a.Private {
			*a, err = t.FetchUnshared(ctx, since, hash, key)
		}
		return err
	}
	ran := false
	defer func() {
		if !ran { // the fetch panicked: the panic goes on, but nobody may be left waiting
			t.Abandon(f)
		}
	}()
	own.fetch.Hash, own.fetch.Key = hash, key
	own.fetch.Since, own.fetch.Began, own.fetch.Deadline = since, now, now.Add(t.MaxTime())
	t.cfg.Fetch(ctx, &own.fetch)
	ran = true
	return t.Finish(ctx, f, &own.fetch.Outcome, a)
}

// inline is the memory that Table.Fetch needs.
type inline struct {
	flight Flight
	fetch  Fetch
}

// recycle keeps memory for the next call, unless others know the flight.
func (t *Table) recycle(own *inline) {
	if !own.flight.IsShared() {
		*own = inline{}
		t.unused.Put(own)
	}
}

// begin makes f the fetch flight for its key. If there is one already, begin leaves f as it is,
// joins that one, and returns it.
func (t *Table) begin(f *Flight, at Stamp) (joined *Flight) {
	s := t.lockShard(f.hash)
	defer s.mu.Unlock()
	return t.joinOrBeginLocked(s, f, at)
}

func (t *Table) joinOrBeginLocked(s *shard, f *Flight, at Stamp) (joined *Flight) {
	if other := s.underway[fetch].find(f.hash, f.key); other != nil {
		if other.shared == nil {
			other.shared = newShared(t.cfg.Context, nothing)
			other.joined = time.Now()
		}
		if other.ctx.Err() == nil && !other.isOutdated() && f.mode.mayJoin(other.mode) {
			other.waiters++
			return other
		}
		s.underway[fetch].remove(other)
	}
	f.kind, f.waiters = fetch, 1
	t.beginLocked(s, f, at)
	return nil
}

// IsShared reports whether others have joined the flight, and may still read it after its end.
func (f *Flight) IsShared() bool { return f.shared != nil }

// Stamp is the state of the node when a flight begins. Flights that begin at once can share one.
type Stamp struct {
	version    uint64
	unstorable bool
}

// StampAt returns the Stamp for flights that begin now.
func (t *Table) StampAt(now time.Time) Stamp {
	return Stamp{t.cfg.Clock.NowAt(now), t.cfg.Standing.StoresNothing()}
}

// beginLocked makes f the flight for its key, which has none. The caller has to run it.
func (t *Table) beginLocked(s *shard, f *Flight, at Stamp) {
	t.stampLocked(s, f, at)
	s.underway[f.kind].add(f)
	if f.kind == fetch {
		s.fetching.Add(1)
	}
}

// stampLocked notes the state of the node and the key in a flight that begins.
func (t *Table) stampLocked(s *shard, f *Flight, at Stamp) {
	f.version, f.unstorable = at.version, at.unstorable
	if t.cfg.OriginLag > 0 {
		now := time.Now()
		if until := t.lagsUntilLocked(s, f.hash, f.key, now); !until.IsZero() {
			f.lagsUntil = new(until)
		} else if f.kind == load && t.cfg.IsElsewhere(f.hash) {
			f.lagsUntil = new(now.Add(t.cfg.OriginLag))
		}
	}
}

// Finish ends a flight that its caller has run. If it failed because the caller's ctx has ended, it
// goes on for others that wait.
func (t *Table) Finish(ctx context.Context, f *Flight, out *Outcome, a *Answer) error {
	left := out.Err != nil && ctx.Err() != nil
	if !left || !t.passOn(ctx, f) {
		t.finish(f, out)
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
func (t *Table) Withdraw(ctx context.Context, f *Flight) {
	if !t.passOn(ctx, f) {
		t.finish(f, t.failed(f, ErrClosed)) // nobody waits, or the node is closed
	}
}

// Abandon ends a flight whose caller has panicked.
func (t *Table) Abandon(f *Flight) { t.finish(f, t.failed(f, ErrGoexit)) }

// passOn starts a flight again, on its own goroutine, when the caller that ran it leaves. It
// keeps the values of that caller's context. It returns false if nobody else waits for the flight,
// or the node is closed.
func (t *Table) passOn(values context.Context, f *Flight) bool {
	s := t.lockShard(f.hash)
	defer s.mu.Unlock()
	f.waiters--
	if f.waiters == 0 {
		s.underway[f.kind].remove(f) // so that the next caller starts a new one
		return false
	}
	again := t.NewFetch(f.hash, f.key, f.joined, time.Now())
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

// finish ends a flight. It stores the outcome, unless the key was written since the flight began,
// and hands it to those who wait. It reports whether it has stored it.
func (t *Table) finish(f *Flight, out *Outcome) (stored bool) {
	f.complete(out)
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
	if f.kind == fetch && !f.ended {
		defer s.fetching.Add(-1) // after its copy is stored: see DropCopy
	}
	f.ended = true
	attached := s.underway[f.kind].remove(f)
	if f.kind == load {
		out.Until = time.Unix(0, 0)
		if attached {
			out.Until = time.Now()
		}
	}
	if !attached {
		if s.superseded[f.key] == f {
			delete(s.superseded, f.key)
		}
		return false
	}
	if f.kind == load && out.Err != nil && !errors.Is(out.Err, ErrAlone) {
		t.noteFailureLocked(s, f, out.Mark, out.Until)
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

func (f *Flight) isDone() bool { return isClosed(f.done) }

// isClosed is false for a nil channel.
func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Wait waits for the outcome of a fetch that a caller with a mode has joined at a time, or for the
// end of ctx. If the caller should ask the owner itself, Wait returns an answer that covers no
// caller. If the answer is private, the caller must discard it and call FetchUnshared.
func (t *Table) Wait(ctx context.Context, f *Flight, joined time.Time, mode Mode) (Answer, error) {
	var impatient <-chan time.Time
	switch {
	case f.isDone():
	case f.mode&InBatch != 0:
		impatient = time.After(batchPatience - time.Since(joined))
	case t.cfg.SelfValidating && mode&Again == 0:
		impatient = time.After(fetchPatience - time.Since(joined))
	}
	select {
	case <-f.done:
	case <-ctx.Done():
	case <-impatient:
		if f.mode&InBatch == 0 { // the caller's next attempt would join it again
			t.detach(f)
		}
	case <-f.ctx.Done():
		return t.awaitGrace(ctx, f)
	}
	if f.isDone() { // even if ctx has ended too: GetMany waits for its flights one by one
		return f.outcome.Answer, f.outcome.Err
	}
	t.leave(f)
	return Answer{From: FromPeerLoad, Until: time.Unix(0, 0)}, ctx.Err()
}

// leave ends a caller's wait for a fetch. The last one to leave cancels it.
func (t *Table) leave(f *Flight) {
	s := t.lockShard(f.hash)
	defer s.mu.Unlock()
	f.waiters--
	if f.waiters == 0 && !f.ended {
		s.underway[fetch].remove(f)
		f.cancel()
	}
}

// storeOutcomeLocked does with the store what the outcome of a flight says. It reports whether the
// store holds the outcome's entry now.
func (t *Table) storeOutcomeLocked(s *shard, f *Flight, out *Outcome) bool {
	switch {
	case out.Keep == nil && !out.Drop:
		return false
	case t.IsSealed():
		return false // the group was closed, and its store is empty
	case f.unstorable || t.cfg.Standing.StoresNothing():
		return false // no write may have reached this node
	case out.Keep != nil:
		return t.storeLocked(s, f.hash, f.key, *out.Keep)
	}
	if held, ok := t.cfg.Cache.Peek(f.key); !ok || held.Kind != lru.Owned || held.Version < out.Version {
		t.cfg.Cache.Remove(f.key)
	}
	return false
}

// storeLocked stores an entry, unless something newer is known of the key.
//
// Of two entries with the same version and value, the one that lives longer stays. A member that
// hands an entry over keeps it for a short time. If the key comes back to it meanwhile, the entry
// with the full TTL must replace that one.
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
		if !t.cfg.Cache.Fits(key, e) && t.cfg.NoRoom != nil { // the store still drops the older value
			t.cfg.NoRoom(key, len(e.Value), t.cfg.Cache.MaxBytes())
		}
	}
	if hlc.IsWrite(e.Version) { // another member got the Set
		s.noteWriteLocked(e.Version)
		return t.cfg.Cache.SetProtected(key, e)
	}
	return t.cfg.Cache.Set(key, e)
}
