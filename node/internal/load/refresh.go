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
	"github.com/p2pcache/p2pcache/node/internal/origin"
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
	add, flush := l.finishing(ctx, keys, finish)
	answer := func(i int, a flight.Answer, err error) {
		switch {
		case errors.Is(err, flight.ErrAlone):
			finish(i, l.outcome(keys[i].Name, a, err, lru.Owned))
			l.Refresh(ctx, keys[i].Name)
		case err == nil || errors.Is(err, origin.ErrTooLarge):
			add(i, l.outcome(keys[i].Name, a, err, lru.Owned))
		default:
			failed[i] = flight.Result{Answer: a, Err: err}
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
	flush()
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
