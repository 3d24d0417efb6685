package load

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// finishing wraps the finish of a Run, so that dropOutdated is called for each key. That waits for
// other members, so flush finishes the keys that need it concurrently.
func (l *Loader) finishing(
	ctx context.Context, keys []keystate.Key, finish func(int, keystate.Outcome),
) (add func(int, keystate.Outcome), flush func()) {
	var indices []int
	var outcomes []keystate.Outcome
	add = func(i int, out keystate.Outcome) {
		if l.leavesNothing(keys[i].Name, &out) {
			indices = append(indices, i)
			outcomes = append(outcomes, out)
		} else {
			finish(i, out)
		}
	}
	return add, func() {
		keystate.RunOf(ctx).NoteReturn()
		task.Each(len(indices), func(n int) {
			l.dropOutdated(ctx, indices[n], keys[indices[n]], &outcomes[n])
			finish(indices[n], outcomes[n])
		})
	}
}

// Each calls load with each of the indices into the keys of a GetMany, with bounded concurrency. A
// key that is already being loaded adds nothing to the origin's queue, so it does not wait for a
// turn.
func (l *Loader) Each(ctx context.Context, keys []string, indices []int, load func(i int)) {
	var awaitTurn func() func()
	if l.Origin != nil && len(indices) > 1 && l.takesTurns(ctx) {
		awaitTurn = l.Origin.Turns()
	}
	task.EachUpTo(origin.AtOnce(l.MaxLoads), len(indices), func(n int) {
		if key := keys[indices[n]]; awaitTurn != nil && !l.KeyState.Loads.Has(l.Space.Hash(key), key) {
			defer awaitTurn()()
		}
		load(indices[n])
	})
}

// takesTurns reports whether a GetMany is nested, or has more time than a load. Any other caller
// may give up soon, so its loads are queued at once, so that the origin's queue shows overload
// early.
func (l *Loader) takesTurns(ctx context.Context) bool {
	end, limited := ctx.Deadline()
	return !limited || keystate.RunOf(ctx) != nil || time.Until(end) > l.Expiry.Times().LoadTimeout
}

// SetMaxKeys sets the most keys of one call of the origin's LoadMany. It may be called at any time.
func (l *Loader) SetMaxKeys(keys int) { l.maxKeys.Store(int64(keys)) }

// MaxKeys returns what SetMaxKeys has set, or 0 if the origin loads one key at a time.
func (l *Loader) MaxKeys() int { return int(l.maxKeys.Load()) }

// KeysAtOnce returns for how many keys Many starts flights at a time.
func (l *Loader) KeysAtOnce() int {
	return min(l.MaxKeys(), math.MaxInt32/task.MaxParallel) * origin.AtOnce(l.MaxLoads)
}

// Many is One for many keys. The flights that it starts share calls of the origin.
func (l *Loader) Many(ctx context.Context, since time.Time, names []string, plan func(hash uint64) Plan) []keystate.Result {
	results := l.Together(ctx, since, names, plan)
	l.Each(ctx, names, mustBeAlone(results), func(i int) {
		r := &results[i]
		key := names[i]
		hash := l.Space.Hash(key)
		r.Answer, r.Err = l.One(ctx, since, hash, key, plan(hash))
	})
	return results
}

// mustBeAlone returns the indices of the keys that must be loaded by themselves.
func mustBeAlone(results []keystate.Result) (indices []int) {
	for i := range results {
		if errors.Is(results[i].Err, keystate.ErrAlone) {
			indices = append(indices, i)
		}
	}
	return indices
}

// Together is the first step of Many. A key that must be loaded by itself fails with
// keystate.ErrAlone.
func (l *Loader) Together(
	ctx context.Context, since time.Time, names []string, plan func(hash uint64) Plan,
) []keystate.Result {
	var results []keystate.Result
	for some := range slices.Chunk(l.keysOf(names), l.KeysAtOnce()) {
		results = append(results, l.together(ctx, since, some, plan)...)
	}
	return results
}

// together is Together for up to KeysAtOnce keys. It overwrites keys.
func (l *Loader) together(
	ctx context.Context, since time.Time, keys []keystate.Key, plan func(hash uint64) Plan,
) []keystate.Result {
	var results []keystate.Result // nil as long as all keys need a load
	var needed []bool
	rest := keys[:0]
	for i, k := range keys {
		a, ok := l.WithoutLoad(ctx, since, k.Hash, k.Name)
		if !ok {
			rest = append(rest, k)
			continue
		}
		if results == nil {
			results = make([]keystate.Result, len(keys))
			needed = slices.Repeat([]bool{true}, len(keys))
		}
		results[i].Answer = a
		needed[i] = false
	}
	loaded := l.caller(since).DoMany(ctx, rest, l.MaxKeys(), l.findOrLoad(plan))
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

func (l *Loader) keysOf(names []string) []keystate.Key {
	keys := make([]keystate.Key, len(names))
	for i, name := range names {
		keys[i] = keystate.Key{Hash: l.Space.Hash(name), Name: name}
	}
	return keys
}

// findOrLoad returns what the flights of Many run.
func (l *Loader) findOrLoad(plan func(hash uint64) Plan) keystate.LoadMany {
	return func(ctx context.Context, keys []keystate.Key, finish func(int, keystate.Outcome)) {
		kinds, found := make([]lru.Kind, len(keys)), make([]bool, len(keys))
		task.Each(len(keys), func(i int) {
			p := plan(keys[i].Hash)
			out, ok := l.findUnlessBackingOff(ctx, keys[i].Hash, keys[i].Name, p)
			kinds[i] = p.Kind
			found[i] = ok
			if ok {
				finish(i, out)
			}
		})
		add, flush := l.finishing(ctx, keys, finish)
		l.askOriginForRest(ctx, keys, found, func(i int, a keystate.Answer, err error) {
			add(i, l.outcome(a, err, kinds[i]))
		})
		flush()
	}
}

// askOriginForRest gets the keys that are not done with one call, and calls each for them.
func (l *Loader) askOriginForRest(
	ctx context.Context, keys []keystate.Key, done []bool, each func(i int, a keystate.Answer, err error),
) {
	var rest []int
	var names []string
	for i, k := range keys {
		if !done[i] {
			rest = append(rest, i)
			names = append(names, k.Name)
		}
	}
	if len(rest) > 0 {
		l.Origin.LoadMany(ctx, names, func(n int, a keystate.Answer, err error) { each(rest[n], a, err) })
	}
}
