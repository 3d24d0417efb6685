package load

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/meter"
)

// NeedsRefresh reports whether a key should be loaded in the background, whose answer from the
// store is due. A value that is not stale yet should only if the key is asked for so often that
// many callers would otherwise wait when the value expires. No key should if the origin is busy, or
// if there is none. rate returns the queries per second for the key.
func (l *Loader) NeedsRefresh(hash uint64, key string, a *flight.Answer, rate func() float64) bool {
	return l.Origin != nil && (a.From == flight.FromStale || rate() >= l.Expiry.AheadFrom(a, meter.HotQPS)) &&
		!l.Flights.HasLoad(hash, key) && l.Origin.HasSpareSlot()
}

// Refresh starts to load keys in the background, with the values of the context of a Get. They
// share calls of the origin. The keys of different Gets do not, because the values may matter.
func (l *Loader) Refresh(values context.Context, keys ...string) {
	l.Flights.Start(values, l.keysOf(keys), max(l.MaxLoadKeys, 1), l.refresh)
}

// refresh is what the flights of Refresh run.
func (l *Loader) refresh(ctx context.Context, keys []flight.Key, finish func(int, flight.Outcome)) {
	fresh := make([]bool, len(keys))
	var due []int
	for i, k := range keys {
		if a, ok := l.Store.Lookup(k.Name); ok && !l.Expiry.IsDue(&a) {
			fresh[i] = true
			finish(i, flight.Outcome{Answer: a})
		} else {
			due = append(due, i)
		}
	}
	failed := make(map[int]flight.Result)
	answer := func(i int, a flight.Answer, err error) {
		if err != nil && !errors.Is(err, flight.ErrAlone) {
			failed[i] = flight.Result{Answer: a, Err: err}
		} else if finish(i, l.outcome(keys[i].Name, a, err, lru.Owned)); err != nil {
			l.Refresh(ctx, keys[i].Name)
		}
	}
	returned := false
	defer func() {
		if !returned { // the Loader has panicked, or called runtime.Goexit
			l.pauseAfter(ctx, keys, due)
		}
	}()
	if len(keys) > 1 {
		l.askOriginForRest(ctx, keys, fresh, answer)
	} else if !fresh[0] { // a single value can be revalidated
		a, err := l.askOrigin(ctx, keys[0].Hash, keys[0].Name)
		answer(0, a, err)
	}
	returned = true
	l.pauseAfter(ctx, keys, slices.Collect(maps.Keys(failed)))
	for i, r := range failed {
		finish(i, l.outcome(keys[i].Name, r.Answer, r.Err, lru.Owned))
	}
}

// pauseAfter lets the flights of failed refreshes go on for a while, which keeps others from
// starting. It ends before their entries in the store do, so that a caller who then finds none
// starts a new load.
func (l *Loader) pauseAfter(ctx context.Context, keys []flight.Key, failed []int) {
	pause := refreshPause
	for _, i := range failed {
		held, _ := l.Store.Get(keys[i].Name)
		pause = min(pause, held.TTL/2)
	}
	if len(failed) > 0 {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// refreshPause is the time from a failed refresh of a key to the next one, at most.
const refreshPause = time.Second

// ErrReloaded says that a key was loaded again a moment ago, and that the caller cannot use the
// result.
var ErrReloaded = errors.New("loaded again a moment ago")

// Reload loads a key again, because its value of a version could not be decoded. If that was done a
// moment ago, it returns the result of that. Callers with the same name share a flight. The store
// gets the value if keep is true. If the origin fails or does not have the key, the entry in the
// store stays, because others may be able to decode it.
func (l *Loader) Reload(ctx context.Context, hash uint64, key, name string, version uint64, keep bool) (flight.Answer, error) {
	switch last, may := l.Flights.Reloaded(hash, name); {
	case last != nil && last.Err == nil && !l.Store.IsHidden(key, last.Version):
		return last.Answer, nil
	case !may:
		return flight.Answer{}, ErrReloaded
	}
	defer l.Revoke(ctx, key)
	return l.Flights.Do(ctx, hash, name, func(ctx context.Context) flight.Outcome {
		if a, ok := l.Store.Lookup(key); keep && ok && a.Version > version {
			return flight.Outcome{Answer: a}
		}
		if last, _ := l.Flights.Reloaded(hash, name); last != nil { // by a flight that just ended
			return flight.Outcome{Answer: last.Answer, Err: last.Err}
		}
		a, err := l.Origin.Load(ctx, key, nil) // the previous value cannot be used
		out := flight.Outcome{Answer: a, Err: err}
		if err == nil && !a.Absent {
			out = l.Expiry.Outcome(a, lru.Owned)
		}
		if out.Reloaded = true; !keep {
			out.Keep, out.Drop = nil, false
		}
		return out
	})
}
