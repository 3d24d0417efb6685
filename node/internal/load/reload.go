package load

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// ErrReloaded means that a recent reload of the key has failed.
var ErrReloaded = errors.New("cannot reload the undecodable cached value: a recent reload from the origin failed")

// Unusable is a key, and the version of its value that could not be decoded.
type Unusable struct {
	Key     string
	Version uint64
	Keep    bool // store the reloaded value
	Foreign bool // this member does not own the key, and loads it only for itself
}

// flightKey returns the key of the flight that reloads u. If u.Foreign, this member may miss the
// key's writes, so callers share the flight only if the owner gave them the same version.
func (r *Runner) flightKey(u Unusable) keystate.Key {
	k := keystate.Key{Hash: r.Store.Space.Hash(u.Key), Name: u.Key}
	if u.Foreign {
		k.Name = string(binary.BigEndian.AppendUint64([]byte(u.Key), u.Version))
	}
	return k
}

// Reloaded returns the result of a recent reload of a key, or nil.
func (r *Runner) Reloaded(u Unusable) *keystate.Result {
	k := r.flightKey(u)
	switch last := r.Store.KeyState.Loads.Reloaded(k.Hash, k.Name); {
	case last != nil && last.Err != nil:
		return &keystate.Result{Err: ErrReloaded}
	case last != nil && !r.Store.IsHidden(u.Key, last.Version):
		return last
	}
	return nil
}

// Reload reloads keys, in batches if the origin supports that, and returns a result for each. It
// reuses the results of recent reloads. If the origin fails, the entry in the store stays, because
// other readers may be able to decode it. A value that was Set also stays if the origin does not
// have its key.
func (r *Runner) Reload(ctx context.Context, keys []Unusable) []keystate.Result {
	results := make([]keystate.Result, len(keys))
	byName := make(map[string]Unusable)
	var indices []int
	var flights []keystate.Key
	for i, u := range keys {
		if last := r.Reloaded(u); last != nil {
			results[i] = *last
			continue
		}
		k := r.flightKey(u)
		indices = append(indices, i)
		flights = append(flights, k)
		byName[k.Name] = u
	}
	for n, result := range r.runAll(ctx, keystate.Caller{Loads: &r.Store.KeyState.Loads}, flights, r.reload(byName)) {
		results[indices[n]] = result
	}
	task.Each(len(indices), func(n int) {
		if u := keys[indices[n]]; u.Keep {
			r.Store.Near.RevokeIfLent(ctx, u.Key)
		}
	})
	return results
}

// runAll joins or starts the load flights of keys, and waits. If possible, it batches calls of run.
func (r *Runner) runAll(
	ctx context.Context, c keystate.Caller, keys []keystate.Key, run keystate.LoadMany,
) (results []keystate.Result) {
	if r.MaxKeys() == 0 {
		results = slices.Repeat([]keystate.Result{{Err: keystate.ErrRetryUnshared}}, len(keys))
	} else {
		for some := range slices.Chunk(keys, r.KeysAtOnce()) {
			results = append(results, c.DoMany(ctx, some, r.MaxKeys(), run)...)
		}
	}
	names := make([]string, len(keys))
	for i, k := range keys {
		names[i] = k.Name
	}
	r.Each(ctx, names, mustBeAlone(results), func(i int) {
		results[i].Answer, results[i].Err = runAlone(ctx, c, keys[i:i+1], run)
	})
	return results
}

// runAlone joins or starts the flight of the single key one[0], without batching.
func runAlone(ctx context.Context, c keystate.Caller, one []keystate.Key, run keystate.LoadMany) (keystate.Answer, error) {
	return c.Do(ctx, one[0].Hash, one[0].Name, func(ctx context.Context) (out keystate.Outcome) {
		run(ctx, one, func(_ int, loaded keystate.Outcome) { out = loaded })
		return out
	})
}

// reload returns the load function for Reload's flights. byName is indexed by flightKey's Name.
func (r *Runner) reload(byName map[string]Unusable) keystate.LoadMany {
	return func(ctx context.Context, flights []keystate.Key, finish func(int, keystate.Outcome)) {
		keys := slices.Clone(flights)
		done := make([]bool, len(flights))
		for i, k := range flights {
			u := byName[k.Name]
			keys[i].Name = u.Key
			if !u.Foreign { // which is not stored, and shared only by version: see flightKey
				r.checkCaching(ctx, k.Hash)
			}
			if a, ok := r.Store.Lookup(u.Key); u.Keep && ok && a.Version > u.Version {
				done[i] = true
				finish(i, keystate.Outcome{Answer: a})
			} else if last := r.Reloaded(u); last != nil { // another reload has just ended
				done[i] = true
				finish(i, keystate.Outcome{Answer: last.Answer, Err: last.Err})
			}
		}
		add, flush := r.finishing(ctx, keys, finish)
		defer flush()
		answer := func(i int, a keystate.Answer, err error) {
			out := keystate.Outcome{Answer: a, Err: err}
			end := finish
			if err == nil && (!a.Absent || !r.wasSet(keys[i].Name)) {
				out = r.Store.Expiry.Outcome(a)
				if byName[flights[i].Name].Keep {
					end = add
				} else {
					out.Keep, out.Drop = nil, false
				}
			}
			out.Reloaded = !errors.Is(err, keystate.ErrRetryUnshared) && ctx.Err() == nil && !a.Private
			end(i, out)
		}
		if len(keys) > 1 {
			r.askOriginForRest(ctx, keys, done, answer)
		} else if !done[0] {
			a, err := r.Origin.Load(ctx, keys[0].Name, nil) // the previous value cannot be used
			answer(0, a, err)
		}
	}
}

// wasSet reports whether the key's stored value comes from a write, and not from the origin.
func (r *Runner) wasSet(key string) bool {
	held, ok := r.Store.Lookup(key)
	return ok && !held.Absent && hlc.IsWrite(held.Version)
}
