// Package load gets a key that a member should hold and does not: from peers that have held it, or
// else from the origin. Package flight makes concurrent callers share a load, and stores its
// outcome.
//
//	load.go     loads for callers that wait
//	standin.go  expired values that callers get if loads fail or are late
//	refresh.go  loads of keys that the store has
//	reload.go   loads of keys whose values a reader cannot decode
package load

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Store is what loads read of a member's entries: see package store.
type Store interface {
	Lookup(key string) (flight.Answer, bool)
	Fits(key string, e lru.Entry) bool
	IsHidden(key string, version uint64) bool
	Previous(key string) (data []byte, ok bool)
	InsteadOfError(key string, failed expiry.Mark) (flight.Answer, bool)
}

// Others is what loads tell the other members: see package broadcast.
type Others interface {
	DropOutdated(ctx context.Context, hash uint64, key string, loaded, held uint64)
}

// Loader runs the loads of one cache group. Set the fields before the first use. The methods may be
// called concurrently.
type Loader struct {
	Flights     *flight.Table
	Store       Store
	Others      Others
	Expiry      *expiry.Policy
	Origin      *origin.Origin // nil if the group has none
	MaxLoads    int
	MaxLoadKeys int // 0 if the origin loads one key at a time
	Hash        func(key string) uint64

	// Find looks for a key in the store and at peers: see package peek.
	Find func(ctx context.Context, hash uint64, key string, kind lru.Kind, holders []*peers.Peer) (flight.Outcome, bool)

	// Revoke revokes the copies of a key.
	Revoke func(ctx context.Context, key string) bool

	// Unsure returns an error if a key that Find has not found with ctx may exist all the same.
	Unsure func(ctx context.Context) error
}

// Plan says how a key is loaded.
type Plan struct {
	Kind    lru.Kind      // of the entry that is kept
	Holders []*peers.Peer // that may hold the key
	ForPeer bool          // the caller answers a fetch that a write does not detach: see flight.Caller.Follow
}

// One joins or starts the load flight for a key, and waits for it or for a stand-in. since is when
// the call began that needs the key.
func (l *Loader) One(ctx context.Context, since time.Time, hash uint64, key string, p Plan) (flight.Answer, error) {
	if a, ok := l.WithoutLoad(ctx, since, hash, key); ok {
		return a, nil
	}
	load := func(ctx context.Context) flight.Outcome {
		if out, ok := l.findUnlessPaused(ctx, hash, key, p); ok {
			return out
		}
		if l.Origin == nil { // a hidden entry stays: a log may still show that it is current
			err := l.Unsure(ctx)
			return flight.Outcome{Answer: flight.Answer{Absent: err == nil, From: flight.FromOrigin}, Err: err}
		}
		a, err := l.askOrigin(ctx, hash, key)
		out := l.outcome(a, err, p.Kind)
		l.dropOutdated(ctx, 0, flight.Key{Hash: hash, Name: key}, &out)
		return out
	}
	if p.ForPeer && l.Origin != nil {
		return l.caller(since).Follow(ctx, hash, key, load)
	}
	return l.caller(since).Do(ctx, hash, key, load)
}

// askOrigin gets a key from the origin, which may revalidate what the store has.
func (l *Loader) askOrigin(ctx context.Context, hash uint64, key string) (flight.Answer, error) {
	minVersion := l.Flights.MinVersion(hash, key) // first: a write may come before the value is read
	var previous *origin.Previous
	if data, ok := l.Store.Previous(key); ok {
		previous = &origin.Previous{Data: data, IsCurrent: func() bool { return l.Flights.MinVersion(hash, key) == minVersion }}
	}
	return l.Origin.Load(ctx, key, previous)
}

// outcome decides what the store keeps of the origin's answer.
func (l *Loader) outcome(a flight.Answer, err error, kind lru.Kind) flight.Outcome {
	if err == nil {
		return l.Expiry.Outcome(a, kind)
	}
	return flight.Outcome{Answer: a, Err: err}
}

// leavesNothing reports whether the origin has answered, and the store gets no value to serve.
func (l *Loader) leavesNothing(key string, out *flight.Outcome) bool {
	if out.Err != nil {
		return errors.Is(out.Err, origin.ErrTooLarge) || l.refusesStandIn(key, expiry.Mark(out.Mark))
	}
	return out.From == flight.FromOrigin && (out.Absent || out.NoStore || out.Keep != nil && !l.Store.Fits(key, *out.Keep))
}

// dropOutdated makes all members drop a key's older value, if the outcome of its load leaves none
// to replace that. It must be called before any caller gets the outcome. i is the key's index in
// the Run of ctx.
func (l *Loader) dropOutdated(ctx context.Context, i int, k flight.Key, out *flight.Outcome) {
	if !l.leavesNothing(k.Name, out) {
		return
	}
	var held uint64
	old, ok := l.Store.Lookup(k.Name)
	if !ok {
		old, ok = l.Store.InsteadOfError(k.Name, 0)
	}
	if ok && !old.Absent {
		held = old.Version
	}
	l.Others.DropOutdated(ctx, k.Hash, k.Name, flight.RunOf(ctx).Version(i), held)
}

// finishing wraps the finish of a Run, so that dropOutdated is called for each key. The keys that
// need it wait for other members. So they are finished together, by flush.
func (l *Loader) finishing(ctx context.Context, keys []flight.Key, finish func(int, flight.Outcome)) (add func(int, flight.Outcome), flush func()) {
	var indices []int
	var outcomes []flight.Outcome
	add = func(i int, out flight.Outcome) {
		if l.leavesNothing(keys[i].Name, &out) {
			indices, outcomes = append(indices, i), append(outcomes, out)
		} else {
			finish(i, out)
		}
	}
	return add, func() {
		flight.RunOf(ctx).NoteReturn()
		task.Each(len(indices), func(n int) {
			l.dropOutdated(ctx, indices[n], keys[indices[n]], &outcomes[n])
			finish(indices[n], outcomes[n])
		})
	}
}

// Each calls load with some indices of the keys of a GetMany, not too many at a time. A key that is
// being loaded adds nothing to the origin's queue, so it needs no turn.
func (l *Loader) Each(ctx context.Context, keys []string, indices []int, load func(i int)) {
	var awaitTurn func() func()
	if l.Origin != nil && len(indices) > 1 && l.takesTurns(ctx) {
		awaitTurn = l.Origin.Turns()
	}
	task.EachUpTo(origin.AtOnce(l.MaxLoads), len(indices), func(n int) {
		if key := keys[indices[n]]; awaitTurn != nil && !l.Flights.HasLoad(l.Hash(key), key) {
			defer awaitTurn()()
		}
		load(indices[n])
	})
}

// takesTurns reports whether a GetMany is nested, or has more time than a load. Other callers may
// leave soon. Their loads queue at once, so that the origin's queue shows overload early.
func (l *Loader) takesTurns(ctx context.Context) bool {
	end, limited := ctx.Deadline()
	return !limited || flight.RunOf(ctx) != nil || time.Until(end) > l.Expiry.Times().LoadTimeout
}

// KeysAtOnce returns for how many keys Many starts flights at a time.
func (l *Loader) KeysAtOnce() int {
	return min(l.MaxLoadKeys, math.MaxInt32/task.MaxParallel) * origin.AtOnce(l.MaxLoads)
}

// Many is One for many keys. The flights that it starts share calls of the origin.
func (l *Loader) Many(ctx context.Context, since time.Time, names []string, plan func(hash uint64) Plan) []flight.Result {
	results := l.Together(ctx, since, names, plan)
	l.Each(ctx, names, mustBeAlone(results), func(i int) {
		r, key := &results[i], names[i]
		hash := l.Hash(key)
		r.Answer, r.Err = l.One(ctx, since, hash, key, plan(hash))
	})
	return results
}

// mustBeAlone returns the indices of the keys that must be loaded by themselves.
func mustBeAlone(results []flight.Result) (indices []int) {
	for i := range results {
		if errors.Is(results[i].Err, flight.ErrAlone) {
			indices = append(indices, i)
		}
	}
	return indices
}

// Together is the first step of Many. A key that must be loaded by itself fails with
// flight.ErrAlone.
func (l *Loader) Together(ctx context.Context, since time.Time, names []string, plan func(hash uint64) Plan) (results []flight.Result) {
	for some := range slices.Chunk(l.keysOf(names), l.KeysAtOnce()) {
		results = append(results, l.together(ctx, since, some, plan)...)
	}
	return results
}

// together is Together for up to KeysAtOnce keys. It overwrites keys.
func (l *Loader) together(ctx context.Context, since time.Time, keys []flight.Key, plan func(hash uint64) Plan) []flight.Result {
	var results []flight.Result // nil as long as all keys need a load
	var needed []bool
	rest := keys[:0]
	for i, k := range keys {
		a, ok := l.WithoutLoad(ctx, since, k.Hash, k.Name)
		if !ok {
			rest = append(rest, k)
			continue
		}
		if results == nil {
			results, needed = make([]flight.Result, len(keys)), slices.Repeat([]bool{true}, len(keys))
		}
		results[i].Answer, needed[i] = a, false
	}
	loaded := l.caller(since).DoMany(ctx, rest, l.MaxLoadKeys, l.findOrLoad(plan))
	if results == nil {
		return loaded
	}
	for i := range results {
		if needed[i] {
			results[i], loaded = loaded[0], loaded[1:]
		}
	}
	return results
}

func (l *Loader) keysOf(names []string) []flight.Key {
	keys := make([]flight.Key, len(names))
	for i, name := range names {
		keys[i] = flight.Key{Hash: l.Hash(name), Name: name}
	}
	return keys
}

// findOrLoad returns what the flights of Many run.
func (l *Loader) findOrLoad(plan func(hash uint64) Plan) flight.LoadMany {
	return func(ctx context.Context, keys []flight.Key, finish func(int, flight.Outcome)) {
		kinds, found := make([]lru.Kind, len(keys)), make([]bool, len(keys))
		task.Each(len(keys), func(i int) {
			p := plan(keys[i].Hash)
			out, ok := l.findUnlessPaused(ctx, keys[i].Hash, keys[i].Name, p)
			if kinds[i], found[i] = p.Kind, ok; ok {
				finish(i, out)
			}
		})
		add, flush := l.finishing(ctx, keys, finish)
		l.askOriginForRest(ctx, keys, found, func(i int, a flight.Answer, err error) {
			add(i, l.outcome(a, err, kinds[i]))
		})
		flush()
	}
}

// askOriginForRest gets the keys that are not done with one call, and calls each for them.
func (l *Loader) askOriginForRest(ctx context.Context, keys []flight.Key, done []bool, each func(i int, a flight.Answer, err error)) {
	var rest []int
	var names []string
	for i, k := range keys {
		if !done[i] {
			rest, names = append(rest, i), append(names, k.Name)
		}
	}
	if len(rest) > 0 {
		l.Origin.LoadMany(ctx, names, func(n int, a flight.Answer, err error) { each(rest[n], a, err) })
	}
}
