package keystate

import (
	"context"
	"errors"
	"slices"
)

// Many keys can be loaded by one call of the origin. Each of them has a load flight like any other,
// so callers join and leave them, and writes detach them, one by one. They share only the Run.

// Key is a key and its hash.
type Key struct {
	Hash uint64
	Name string
}

// LoadMany is what the load flights of many keys run together. It must call finish with the
// outcome of each key once, as soon as that is known.
type LoadMany func(ctx context.Context, keys []Key, finish func(i int, out Outcome))

// DoMany is Do for many keys. Each call of run gets up to most of the keys that have no flight yet.
// All calls start before DoMany waits for any flight, so two callers that need each other's keys do
// not deadlock.
func (c Caller) DoMany(ctx context.Context, keys []Key, most int, run LoadMany) []Result {
	if err := ctx.Err(); err != nil {
		return slices.Repeat([]Result{{Answer{From: FromOrigin}, err}}, len(keys))
	}
	mayMissWrites := c.Loads.mayMissWrites()
	results := make([]Result, len(keys))
	var joined []int
	var second []Key
	for i, w := range c.start(ctx, keys, most, true, run) {
		r := &results[i]
		r.Answer, r.Err = c.awaitLoad(ctx, w)
		mayHaveMissedWrite := w.joined && r.Err == nil && (mayMissWrites || c.Loads.isUnsafe(&r.Answer)) // see Do
		if mayHaveMissedWrite || errors.Is(r.Err, errSuperseded) {
			joined = append(joined, i)
			second = append(second, keys[i])
		}
	}
	for n, w := range c.start(ctx, second, most, true, run) {
		results[joined[n]].Answer, results[joined[n]].Err = c.awaitLoad(ctx, w)
	}
	return results
}

// Start begins load flights like Caller.DoMany, but does not wait for them. Their context has the
// values of the given one.
func (ls *Loads) Start(values context.Context, keys []Key, most int, run LoadMany) {
	c := Caller{Loads: ls}
	c.start(values, keys, most, false, run)
}

// A GetMany begins many fetch flights at once, in memory of its own, and runs them together. It
// locks each shard once to begin them, and once for each reply. Locking for each key would
// serialize the cache misses of the CPU.
//
// Flights cost a GetMany up to a tenth of its time, but without them each caller would fetch the
// values itself. With 16 shards instead of 64, it would be only 2 % faster.

// SetKey gives a zero Flight its key, and the Mode of its caller.
func (f *Flight) SetKey(hash uint64, key string, mode Mode) { f.hash, f.key, f.mode = hash, key, mode }

// Hash returns the hash of the flight's key.
func (f *Flight) Hash() uint64 { return f.hash }

// Key returns the flight's key.
func (f *Flight) Key() string { return f.key }

// BeginAll makes each of flights the fetch flight for its key. The caller must then run it, and end
// it with Finish, FinishAll, Withdraw or Abandon. If a key has a flight already, BeginAll joins
// that one instead. It sets joined[i] to the flight that it has joined for flights[i], or to nil.
func (fs *Fetches) BeginAll(flights []Flight, at Stamp, joined []*Flight) {
	for from := 0; from < len(flights); from += maxSorted {
		var sorted byShard
		for i := range min(maxSorted, len(flights)-from) {
			sorted.add(i, flights[from+i].hash)
		}
		sorted.eachLocked(fs.table, func(s *shard, i int) { joined[from+i] = fs.joinOrBeginLocked(s, &flights[from+i], at) })
	}
}

// Ending is a fetch flight that its caller has run, and its outcome.
type Ending struct {
	Flight  *Flight
	Outcome *Outcome
}

// FinishAll ends fetch flights with what a peer has answered. Their outcomes are final, even if the
// caller's context has ended.
func (fs *Fetches) FinishAll(all []Ending) {
	for some := range slices.Chunk(all, maxSorted) {
		var sorted byShard
		for i, e := range some {
			e.Flight.complete(e.Outcome)
			sorted.add(i, e.Flight.hash)
		}
		sorted.eachLocked(fs.table, func(s *shard, i int) { fs.table.endLocked(s, some[i].Flight, some[i].Outcome) })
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
	b.hashes[i] = hash
	b.next[i] = *first
	*first = uint8(i + 1)
}

// eachLocked calls do with each index, while the key's shard is locked.
func (b *byShard) eachLocked(t *Table, do func(s *shard, i int)) {
	for n, first := range &b.first {
		if first == 0 {
			continue
		}
		s := t.lockShard(uint64(n))
		for link := first; link != 0; link = b.next[link-1] {
			s.underway[fetch].prefetch(b.hashes[link-1])
		}
		for link := first; link != 0; link = b.next[link-1] {
			do(s, int(link-1))
		}
		s.mu.Unlock()
	}
}
