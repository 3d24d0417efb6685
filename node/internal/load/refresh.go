package load

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/meter"
)

// Refresh starts to load a key in the background, whose answer from the store is due. For a value
// that is not stale yet, it does so only if the key is asked for so often that many callers would
// otherwise wait when the value expires. It does nothing if loads are queued, or if there is no
// origin. rate returns the queries per second for the key.
func (l *Loader) Refresh(hash uint64, key string, a *flight.Answer, rate func() float64) {
	if l.Origin == nil || l.Origin.IsBusy() || a.From != flight.FromStale && rate() < l.Expiry.AheadFrom(a, meter.HotQPS) {
		return
	}
	l.Flights.Start(hash, key, l.refresh(hash, key))
}

// refresh returns what the load flight for a refresh runs. If the origin fails, the flight goes on
// for a while, which keeps another refresh from starting. It ends before the entry in the store
// does, so that a caller who then finds none starts a new load.
func (l *Loader) refresh(hash uint64, key string) flight.Load {
	return func(ctx context.Context) flight.Outcome {
		if a, ok := l.Store.Lookup(key); ok && !l.Expiry.IsDue(&a) {
			return flight.Outcome{Answer: a}
		}
		a, err := l.askOrigin(ctx, hash, key)
		if held, ok := l.Store.Get(key); err != nil && ok && held.TTL > 0 {
			select {
			case <-time.After(min(refreshPause, held.TTL/2)):
			case <-ctx.Done():
			}
		}
		return l.outcome(key, a, err, lru.Owned)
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
