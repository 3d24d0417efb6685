package node

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/flight"
)

// isDue reports whether an answer from the store is due for a refresh in the background: it is
// stale, or no more than RefreshAhead of its life is left. In the second case, it is refreshed only
// if it is hot.
func (g *Group) isDue(a *flight.Answer) bool {
	return a.TTL > 0 && !a.Absent && g.staleOrNearEnd(a)
}

func (g *Group) staleOrNearEnd(a *flight.Answer) bool {
	if a.From != flight.FromLocal {
		return a.From == flight.FromStale
	}
	return !g.isFarFromEnd(a.TTL) && float64(a.TTL) <= g.cfg.RefreshAhead*float64(g.wholeLife(a))
}

// isFarFromEnd reports whether a value with this TTL is neither stale nor due, however long its
// whole life is: no entry lives for longer than g.longest. That saves most hits a reading of the
// clock.
func (g *Group) isFarFromEnd(ttl time.Duration) bool {
	return ttl > 0 && float64(ttl) > g.cfg.RefreshAhead*float64(g.longest.Load())
}

// refreshIfDue starts to load a key in the background. For a value that is not stale yet, it does
// so only if the key is asked for so often that many callers would otherwise wait when the value
// expires. It does nothing if loads are queued, or if there is no origin. rate returns the queries
// per second for the key.
func (g *Group) refreshIfDue(hash uint64, key string, a *flight.Answer, rate func() float64) {
	if g.cfg.Load == nil || g.loads.busy() || a.From != flight.FromStale && rate() < g.hotAhead(a) {
		return
	}
	g.flights.Start(hash, key, g.refresh(key))
}

// refreshForPeer starts to refresh a value that is due, if it is hot. rate is that of rateFor.
func (g *Group) refreshForPeer(hash uint64, key string, a *flight.Answer, rate float64) {
	g.refreshIfDue(hash, key, a, func() float64 {
		if rate > 0 {
			return rate
		}
		return g.hotKeys.observe(hash, time.Since(g.made))
	})
}

// hotAhead returns from how many queries per second on a value is refreshed ahead. That is hotQPS.
// If the time for the refresh is shorter than a second, it is less in proportion, because queries
// are counted by the second.
func (g *Group) hotAhead(a *flight.Answer) float64 {
	end := g.cfg.RefreshAhead * g.wholeLife(a).Seconds()
	return min(hotQPS, max(2, hotQPS*end))
}

// refresh returns what the load flight for a refresh runs. If the origin fails, the flight goes on
// for a while, which keeps another refresh from starting. It ends before the entry in the store
// does, so that a caller who then finds none starts a new load.
func (g *Group) refresh(key string) func(context.Context) flight.Outcome {
	return func(ctx context.Context) flight.Outcome {
		if a, ok := g.lookup(key); ok && !g.isDue(&a) {
			return flight.Outcome{Answer: a}
		}
		a, err := g.askOrigin(ctx, key)
		if held, ok := g.store.Get(key); err != nil && ok && held.TTL > 0 {
			pause(ctx, min(refreshPause, held.TTL/2))
		}
		return g.cacheLoaded(key, a, err, lru.Owned)
	}
}

// refreshPause is the time from a failed refresh of a key to the next one, at most.
const refreshPause = time.Second

// wholeLife returns the TTL that a value had when it was loaded, which is when its version was
// issued. If a clock is ahead, the result can be as little as half of that.
func (g *Group) wholeLife(a *flight.Answer) time.Duration {
	return g.node.clock.Since(a.Version) + a.TTL
}

// noteLife raises g.longest to the TTL of an entry that this node owns.
func (g *Group) noteLife(life time.Duration) {
	for {
		longest := g.longest.Load()
		if int64(life) <= longest || g.longest.CompareAndSwap(longest, int64(life)) {
			return
		}
	}
}

// pause waits for a time, or until ctx ends.
func pause(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
