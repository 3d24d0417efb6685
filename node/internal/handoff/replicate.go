package handoff

import (
	"context"
	"math"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/p2pcache/p2pcache/lru"
)

const (
	// replicateTimeout bounds the time to copy one loaded entry to the other replicas.
	replicateTimeout = 5 * time.Second

	// waitingPerCopy is how many copies may wait for each one that is being sent.
	waitingPerCopy = 10
)

// Replicator returns the function to call after a load has stored a key. It copies the entry to the
// other replicas in the background, at most so many entries at a time. If this node is leaving, it
// copies to the next owners. If too many copies are waiting, it gives up: a copy only saves a load.
// If the key's holders did not answer, they get the value later.
func (m *Manager) Replicator(g *Group, most int) func(hash uint64, key string) {
	sending, begun := semaphore.NewWeighted(int64(most)), semaphore.NewWeighted(int64(min(most, math.MaxInt32))*(1+waitingPerCopy))
	return func(hash uint64, key string) {
		if !m.IsLeaving() {
			if e, ok := g.Peek(key); ok && e.Kind == lru.Owned && !g.Members.View().Holds(hash, g.Replicas) {
				m.Misplaced(g, hash, key)
				return
			}
			if g.Members.View().MostReplicas(g.Replicas) == 1 {
				return
			}
		}
		if !begun.TryAcquire(1) {
			return
		}
		m.cfg.Tasks.Go(func() {
			defer begun.Release(1)
			ctx, cancel := context.WithTimeout(m.cfg.Context, replicateTimeout)
			defer cancel()
			if sending.Acquire(ctx, 1) != nil {
				return
			}
			defer sending.Release(1)
			// A value that is never served is loaded for each Get, and would be sent each time.
			if e, ok := g.Peek(key); ok && !g.Expiry.LifeOf(&e).IsOnlyForPrevious() && g.MayHandOver(ctx, key, e.Version) {
				m.Replicate(ctx, g, hash, key)
			}
		})
	}
}

// Replicate sends what the store holds of a key to its other holders, and reports whether any of
// them has it. A node does so if it owns the key or is leaving.
func (m *Manager) Replicate(ctx context.Context, g *Group, hash uint64, key string) (has bool) {
	v := g.Members.View()
	if !v.Owns(hash) && !m.IsLeaving() {
		return false
	}
	for _, p := range v.Holders(hash, g.Replicas) {
		switch e, ok := g.Peek(key); {
		case !ok || e.Kind != lru.Owned || e.Absent:
			return has
		case p == nil:
		default:
			result := g.send(ctx, p, held{key, e, time.Now()})
			if has = has || result == taken || result == needless; result == postponed {
				m.hint(g, p, key)
			}
		}
	}
	return has
}
