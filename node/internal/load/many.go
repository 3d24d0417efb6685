package load

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// finishing wraps the finish callback of a Run. add finishes a key at once, unless the key needs
// dropOutdated. That call waits for other members, so flush handles all such keys concurrently.
func (r *Runner) finishing(
	ctx context.Context, keys []keystate.Key, finish func(int, keystate.Outcome),
) (add func(int, keystate.Outcome), flush func()) {
	var indices []int
	var outcomes []keystate.Outcome
	add = func(i int, out keystate.Outcome) {
		if r.leavesNothing(keys[i].Name, &out) {
			indices = append(indices, i)
			outcomes = append(outcomes, out)
		} else {
			finish(i, out)
		}
	}
	return add, func() {
		keystate.RunOf(ctx).NoteReturn()
		task.Each(len(indices), func(n int) {
			r.dropOutdated(ctx, indices[n], keys[indices[n]], &outcomes[n])
			finish(indices[n], outcomes[n])
		})
	}
}

// Each calls the function load for each of indices, which index keys, with bounded concurrency. A
// call may first wait for a turn (see origin.Origin.Turns), unless its key is already being loaded
// and so adds nothing to the origin's queue.
func (r *Runner) Each(ctx context.Context, keys []string, indices []int, load func(i int)) {
	var awaitTurn func() func()
	if r.Origin != nil && len(indices) > 1 && r.takesTurns(ctx) {
		awaitTurn = r.Origin.Turns()
	}
	task.EachUpTo(origin.AtOnce(r.MaxLoads), len(indices), func(n int) {
		if key := keys[indices[n]]; awaitTurn != nil && !r.Store.KeyState.Loads.Has(r.Store.Space.Hash(key), key) {
			defer awaitTurn()()
		}
		load(indices[n])
	})
}

// takesTurns reports whether a GetMany throttles its loads with Origin.Turns. It does if it is
// nested, or has more than LoadTimeout left. Other callers may give up soon, so their loads are
// queued at once, which lets the origin's queue detect overload early.
func (r *Runner) takesTurns(ctx context.Context) bool {
	end, limited := ctx.Deadline()
	return !limited || keystate.RunOf(ctx) != nil || time.Until(end) > r.Store.Expiry.Times().LoadTimeout
}

// SetMaxKeys sets the maximum number of keys per LoadMany call. It may be called at any time.
func (r *Runner) SetMaxKeys(keys int) { r.maxKeys.Store(int64(keys)) }

// MaxKeys returns what SetMaxKeys has set, or 0 if the origin loads one key at a time.
func (r *Runner) MaxKeys() int { return int(r.maxKeys.Load()) }

// KeysAtOnce returns the maximum number of flights that LoadKeys starts at a time.
func (r *Runner) KeysAtOnce() int {
	return min(r.MaxKeys(), math.MaxInt32/task.MaxParallel) * origin.AtOnce(r.MaxLoads)
}

// LoadKeys is LoadKey for many keys. The flights that it starts share calls of the origin.
func (r *Runner) LoadKeys(ctx context.Context, since time.Time, names []string) []keystate.Result {
	results := r.Together(ctx, since, names)
	r.Each(ctx, names, mustBeAlone(results), func(i int) {
		result := &results[i]
		key := names[i]
		hash := r.Store.Space.Hash(key)
		result.Answer, result.Err = r.LoadKey(ctx, since, hash, key, false)
	})
	return results
}

// mustBeAlone returns the indices of the keys that must be loaded by themselves.
func mustBeAlone(results []keystate.Result) (indices []int) {
	for i := range results {
		if errors.Is(results[i].Err, keystate.ErrRetryUnshared) {
			indices = append(indices, i)
		}
	}
	return indices
}

// Together loads keys in batches, as the first step of LoadKeys. A key that must be loaded by
// itself fails with keystate.ErrRetryUnshared.
func (r *Runner) Together(ctx context.Context, since time.Time, names []string) []keystate.Result {
	results := make([]keystate.Result, len(names))
	for some := range slices.Chunk(results, r.KeysAtOnce()) {
		keys, waiting := make([]keystate.Key, 0, len(some)), make([]*keystate.Result, 0, len(some))
		for i, name := range names[:len(some)] {
			hash := r.Store.Space.Hash(name)
			if a, ok := r.WithoutLoad(ctx, since, hash, name); ok {
				some[i].Answer = a
				continue
			}
			keys = append(keys, keystate.Key{Hash: hash, Name: name})
			waiting = append(waiting, &some[i])
		}
		for n, result := range r.caller(since).DoMany(ctx, keys, r.MaxKeys(), r.findOrLoad) {
			*waiting[n] = result
		}
		names = names[len(some):]
	}
	return results
}

func (r *Runner) keysOf(names []string) []keystate.Key {
	keys := make([]keystate.Key, len(names))
	for i, name := range names {
		keys[i] = keystate.Key{Hash: r.Store.Space.Hash(name), Name: name}
	}
	return keys
}

// findOrLoad searches for a batch of keys, and loads those not found.
func (r *Runner) findOrLoad(ctx context.Context, keys []keystate.Key, finish func(int, keystate.Outcome)) {
	done := make([]bool, len(keys))
	task.Each(len(keys), func(i int) {
		out, ok := r.findUnlessBackingOff(ctx, keys[i].Hash, keys[i].Name)
		done[i] = ok
		if ok {
			finish(i, out)
		}
	})
	if r.shouldAllYield(ctx, done) {
		for i := range keys {
			if !done[i] {
				finish(i, yielded())
			}
		}
		return
	}
	add, flush := r.finishing(ctx, keys, finish)
	r.askOriginForRest(ctx, keys, done, func(i int, a keystate.Answer, err error) {
		add(i, r.outcome(a, err))
	})
	flush()
}

// shouldAllYield is shouldYield for the keys of a batch with !done[i]. If one of them needs a call
// of the origin, the others add nothing to its queue.
func (r *Runner) shouldAllYield(ctx context.Context, done []bool) bool {
	for i := range done {
		if !done[i] && !r.shouldYield(ctx, i) {
			return false
		}
	}
	return true
}

// askOriginForRest loads each keys[i] with !done[i] in one batch, and passes the results to each.
func (r *Runner) askOriginForRest(
	ctx context.Context, keys []keystate.Key, done []bool, each func(i int, a keystate.Answer, err error),
) {
	rest, names := make([]int, 0, len(keys)), make([]string, 0, len(keys))
	for i, k := range keys {
		if !done[i] {
			rest = append(rest, i)
			names = append(names, k.Name)
		}
	}
	if len(rest) > 0 {
		r.Origin.LoadMany(ctx, names, func(n int, a keystate.Answer, err error) { each(rest[n], a, err) })
	}
}
