package keystate

import (
	"context"
	"errors"
	"slices"
)

// Many keys can be loaded by one call of the origin. Each of them has a load flight like any other,
// so callers join, leave and outdate them one by one. Only the Run is common to all.

// Key is a key and its hash.
type Key struct {
	Hash uint64
	Name string
}

// LoadMany is what the load flights of many keys run together. It must call finish with the
// outcome of each key once, as soon as that is known.
type LoadMany func(ctx context.Context, keys []Key, finish func(i int, out Outcome))

// DoMany is Table.DoMany with the caller's stand-ins.
func (c Caller) DoMany(ctx context.Context, keys []Key, most int, run LoadMany) []Result {
	if err := ctx.Err(); err != nil {
		return slices.Repeat([]Result{{Answer{From: FromOrigin}, err}}, len(keys))
	}
	again, results := c.Loads.mayMissWrites(), make([]Result, len(keys))
	var joined []int
	var second []Key
	for i, w := range c.start(ctx, keys, most, true, run) {
		r := &results[i]
		r.Answer, r.Err = c.awaitLoad(ctx, w)
		mayHaveMissedWrite := again && w.joined && r.Err == nil // see Do
		if mayHaveMissedWrite || errors.Is(r.Err, errSuperseded) {
			joined, second = append(joined, i), append(second, keys[i])
		}
	}
	for n, w := range c.start(ctx, second, most, true, run) {
		results[joined[n]].Answer, results[joined[n]].Err = c.awaitLoad(ctx, w)
	}
	return results
}

// Start begins the load flights of DoMany, with the values of a context, and waits for none.
func (ls *Loads) Start(values context.Context, keys []Key, most int, run LoadMany) {
	c := Caller{Loads: ls}
	c.start(values, keys, most, false, run)
}

// A GetMany begins many fetch flights at once, in memory of its own, and runs them together. It
// locks each shard once to begin them, and once for each reply. With a lock for each key, the
// processor would wait for the memory of one key at a time.
//
// With 16 shards, a GetMany takes only 2 % less time. Without flights it would take up to a tenth
// less, but each caller would fetch the values itself.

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

// Ending is a fetch flight that its caller has run, and what it has brought.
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
	b.hashes[i], b.next[i], *first = hash, *first, uint8(i+1)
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
