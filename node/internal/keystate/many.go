package keystate

import (
	"context"
	"errors"
	"slices"
)

// One call of the origin can load many keys. Each key still has its own load flight, which callers
// join and leave, and writes detach, independently. The flights share only the Run.

// Key is a key and its hash.
type Key struct {
	Hash uint64
	Name string
}

// LoadMany is the function that loads a batch of keys. It must call the callback finish exactly
// once for each keys[i], as soon as that key's outcome is known.
type LoadMany func(ctx context.Context, keys []Key, finish func(i int, out Outcome))

// DoMany is like Do for many keys. It passes the keys that have no flight yet to the function run,
// in batches whose size the parameter most limits. All batches start before DoMany waits for any
// flight, so two callers that need each other's keys do not deadlock.
func (c Caller) DoMany(ctx context.Context, keys []Key, most int, run LoadMany) []Result {
	if err := ctx.Err(); err != nil {
		return slices.Repeat([]Result{{Answer{From: FromOrigin}, err}}, len(keys))
	}
	mayMissWrites := c.Loads.mayMissWrites()
	results := make([]Result, len(keys))
	var joined []int
	var second []Key
	for i, w := range c.start(ctx, nil, keys, most, true, work{many: run}) {
		r := &results[i]
		r.Answer, r.Err = c.awaitLoad(ctx, w)
		mayHaveMissedWrite := w.joined && r.Err == nil && (mayMissWrites || c.Loads.isUnsafe(&r.Answer))
		mustRetry := errors.Is(r.Err, errSuperseded) || errors.Is(r.Err, ErrYielded)
		if mayHaveMissedWrite || mustRetry { // retry once: see Loads.Do
			joined = append(joined, i)
			second = append(second, keys[i])
		}
	}
	c.insists = true
	for n, w := range c.start(ctx, nil, second, most, true, work{many: run}) {
		results[joined[n]].Answer, results[joined[n]].Err = c.awaitLoad(ctx, w)
	}
	return results
}

// Start begins load flights like Caller.DoMany, but does not wait for them. The context argument
// is that of their caller: see Run.
func (ls *Loads) Start(values context.Context, keys []Key, most int, run LoadMany) {
	c := Caller{Loads: ls}
	c.start(values, nil, keys, most, false, work{many: run})
}

// A GetMany allocates many fetch flights itself, and begins and runs them together. It locks each
// shard once to begin them, and once for each reply. Locking once per key would keep the CPU from
// overlapping its cache misses.
//
// Registered flights cost a GetMany of small values up to a fifth of its time. They are needed to
// store a copy, and worthwhile to share a large value. The other keys are Unshared.

// SetKey initializes a zero Flight with its key and the Mode of its caller.
func (f *Flight) SetKey(hash uint64, key string, mode Mode) { f.hash, f.key, f.mode = hash, key, mode }

// Hash returns the hash of the flight's key.
func (f *Flight) Hash() uint64 { return f.hash }

// Key returns the flight's key.
func (f *Flight) Key() string { return f.key }

// BeginAll registers each flights[i] as the fetch flight for its key, and sets joined[i] to nil.
// The caller must run these flights, and end them with Finish, FinishAll, Withdraw or Abandon. If a
// key already has a joinable flight, BeginAll joins it instead, and stores it in joined[i].
func (fs *Fetches) BeginAll(flights []Flight, at Stamp, joined []*Flight) {
	for from := 0; from < len(flights); from += maxSorted {
		var sorted byShard
		for i := range min(maxSorted, len(flights)-from) {
			if f := &flights[from+i]; f.mode&Unshared != 0 {
				f.beginUnshared(at)
			} else {
				sorted.add(i, f.hash)
			}
		}
		sorted.eachLocked(fs.table, func(s *shard, i int) { joined[from+i] = fs.joinOrBeginLocked(s, &flights[from+i], at) })
	}
}

// beginUnshared marks the flight as ended, so that its end changes nothing in the shard.
func (f *Flight) beginUnshared(at Stamp) {
	f.version = at.version
	f.waiters = 1
	f.ended = true
}

// EndsAlone reports whether a flight needs no FinishAll, because its outcome is complete and
// concerns nobody else.
func (f *Flight) EndsAlone(out *Outcome) bool { return f.mode&Unshared != 0 && out.Version != 0 }

// Ending is a fetch flight that its caller has run, and its outcome.
type Ending struct {
	Flight  *Flight
	Outcome *Outcome
}

// FinishAll ends fetch flights with what a peer has answered. Their outcomes are final, even if the
// caller's context has ended.
func (fs *Fetches) FinishAll(all []Ending) {
	for from := 0; from < len(all); from += maxSorted { // slices.Chunk would move all to the heap
		some := all[from:min(from+maxSorted, len(all))]
		var sorted byShard
		for i, e := range some {
			e.Flight.fillVersionAndTTL(e.Outcome)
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

// eachLocked calls the function do with each added index, while holding the lock of its shard.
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
