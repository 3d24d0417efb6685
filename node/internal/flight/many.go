package flight

import (
	"context"
	"slices"
	"sync/atomic"
	"time"
)

// Many keys can be loaded by one call of the origin. Each of them has a load flight like any other,
// so callers join, leave and outdate them one by one. Only the context is common to all: it is
// cancelled when nobody waits for any of them.

// Key is a key and its hash.
type Key struct {
	Hash uint64
	Name string
}

// LoadMany is what the load flights of many keys run together. It must call finish with the
// outcome of each key once, as soon as that is known.
type LoadMany func(ctx context.Context, keys []Key, finish func(i int, out Outcome))

// batch is load flights that run together.
type batch struct {
	keys    []Key
	flights []*Flight
	awaited atomic.Int64 // how many flights somebody waits for; once it is 0, ctx has ended
	ctx     context.Context
	cancel  context.CancelFunc

	// abandoned is set when the callers of one flight have stopped waiting for a Loader that
	// ignores the end of its context.
	abandoned atomic.Bool
}

// join notes that somebody waits for one more of the flights. It returns false if the batch has
// been cancelled.
func (b *batch) join() bool {
	for n := b.awaited.Load(); n > 0; n = b.awaited.Load() {
		if b.awaited.CompareAndSwap(n, n+1) {
			return true
		}
	}
	return false
}

// leave notes that nobody waits for one of the flights any more.
func (b *batch) leave() {
	if b.awaited.Add(-1) == 0 {
		b.cancel()
	}
}

// DoMany is Do for many keys. Each call of run gets at most so many of those that have no flight
// yet. All calls start before DoMany waits for any flight. So two callers that need each other's
// keys do not wait for each other.
func (t *Table) DoMany(ctx context.Context, keys []Key, most int, run LoadMany) []Result {
	again := t.cfg.MayMissWrites()
	flights, joined := t.startMany(ctx, keys, most, run)
	results := make([]Result, len(keys))
	for i, f := range flights {
		results[i].Answer, results[i].Err = t.Wait(ctx, f)
	}
	if !again {
		return results
	}
	// See Do: a write may have missed the flights that were joined.
	joined = slices.DeleteFunc(joined, func(i int) bool { return results[i].Err != nil })
	second := make([]Key, len(joined))
	for n, i := range joined {
		second[n] = keys[i]
	}
	flights, _ = t.startMany(ctx, second, most, run)
	for n, i := range joined {
		results[i].Answer, results[i].Err = t.Wait(ctx, flights[n])
	}
	return results
}

// startMany joins or starts a load flight for each key. joined are the indices of those that it did
// not start.
func (t *Table) startMany(values context.Context, keys []Key, most int, run LoadMany) (flights []*Flight, joined []int) {
	flights = make([]*Flight, len(keys))
	now, b := time.Now(), t.newBatch(values)
	for i, k := range keys {
		var began bool
		if flights[i], began = t.beginIn(b, k, now); !began {
			joined = append(joined, i)
		}
		if len(b.flights) == most {
			t.startBatch(b, run)
			b = t.newBatch(values)
		}
	}
	t.startBatch(b, run)
	return flights, joined
}

func (t *Table) newBatch(values context.Context) *batch {
	b := &batch{}
	b.ctx, b.cancel = t.loadContext(values)
	return b
}

// beginIn joins the load flight for a key. If there is none, it begins one as part of a batch, and
// began is true.
func (t *Table) beginIn(b *batch, k Key, now time.Time) (f *Flight, began bool) {
	s := t.shard(k.Hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	if f = t.joinLocked(s, load, k.Hash, k.Name); f != nil {
		return f, false
	}
	f = &Flight{kind: load, hash: k.Hash, key: k.Name, shared: newShared(b.ctx, nothing)}
	f.batch = b
	t.beginLocked(s, f, t.StampAt(now))
	b.awaited.Add(1)
	b.keys, b.flights = append(b.keys, k), append(b.flights, f)
	return f, true
}

// startBatch runs a batch on a goroutine of its own.
func (t *Table) startBatch(b *batch, run LoadMany) {
	start := func() {
		defer b.cancel()
		t.run(b.flights, func(finish func(int, Outcome)) { run(b.ctx, b.keys, finish) })
	}
	if len(b.flights) == 0 || !t.cfg.Go(start) {
		for _, f := range b.flights {
			t.finish(f, t.failed(f, ErrClosed))
		}
		b.cancel()
	}
}

// A GetMany begins many fetch flights at once, in memory of its own, and runs them together. It
// locks each shard once to begin them, and once for each reply. With a lock for each key, the
// processor would wait for the memory of one key at a time.
//
// With 16 shards, a GetMany takes only 2 % less time. Without flights it would take up to a tenth
// less, but each caller would fetch the values itself.

// SetKey gives a zero Flight its key, for BeginAll.
func (f *Flight) SetKey(hash uint64, key string) { f.hash, f.key = hash, key }

// Hash returns the hash of the flight's key.
func (f *Flight) Hash() uint64 { return f.hash }

// Key returns the flight's key.
func (f *Flight) Key() string { return f.key }

// BeginAll makes each of flights the fetch flight for its key. The caller must then run it, and end
// it with Finish, FinishAll, Detach or Abandon. If a key has a flight already, BeginAll joins that
// one instead. It sets joined[i] to the flight that it has joined for flights[i], or to nil.
func (t *Table) BeginAll(flights []Flight, at Stamp, joined []*Flight) {
	for from := 0; from < len(flights); from += maxSorted {
		var sorted byShard
		for i := range min(maxSorted, len(flights)-from) {
			sorted.add(i, flights[from+i].hash)
		}
		sorted.eachLocked(t, func(s *shard, i int) { joined[from+i] = t.joinOrBeginLocked(s, &flights[from+i], at) })
	}
}

// Ending is a fetch flight that its caller has run, and what it has brought.
type Ending struct {
	Flight  *Flight
	Outcome *Outcome
}

// FinishAll ends fetch flights with what a peer has answered. Their outcomes are final, even if the
// caller's context has ended.
func (t *Table) FinishAll(all []Ending) {
	for some := range slices.Chunk(all, maxSorted) {
		var sorted byShard
		for i, e := range some {
			e.Flight.complete(e.Outcome)
			sorted.add(i, e.Flight.hash)
		}
		sorted.eachLocked(t, func(s *shard, i int) { t.endLocked(s, some[i].Flight, some[i].Outcome) })
		for _, e := range some {
			if e.Flight.IsShared() {
				e.Flight.publish(e.Outcome)
			}
		}
	}
}

// maxSorted is how many keys are sorted by shard at a time. It also bounds how long a lock is held.
const maxSorted = 255

// byShard sorts the indices of up to maxSorted keys by their shards. Each shard has a linked list.
// The links are indices plus 1, so that 0 ends a list.
type byShard struct {
	first  [shards]uint8
	next   [maxSorted]uint8
	hashes [maxSorted]uint64
}

func (b *byShard) add(i int, hash uint64) {
	first := &b.first[hash%shards]
	b.hashes[i], b.next[i], *first = hash, *first, uint8(i+1)
}

// eachLocked calls do with each index, while the key's shard is locked.
func (b *byShard) eachLocked(t *Table, do func(s *shard, i int)) {
	for n, first := range &b.first {
		if first == 0 {
			continue
		}
		s := t.shard(uint64(n))
		s.mu.Lock()
		for link := first; link != 0; link = b.next[link-1] {
			s.underway[fetch].prefetch(b.hashes[link-1])
		}
		for link := first; link != 0; link = b.next[link-1] {
			do(s, int(link-1))
		}
		s.mu.Unlock()
	}
}
