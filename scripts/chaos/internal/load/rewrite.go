package load

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// rewrites are the orders in which Rewrite changes a key. True is a Set, and false a Remove.
var rewrites = [...][]bool{{true}, {false}, {true, false}, {false, true}}

// Rewrite sets or removes each written key of a group without an origin once or twice, at random
// times within length. It returns the number of keys whose writes were all confirmed. Afterwards a
// Get fails unless it finds the outcome of the last confirmed write, or of a later one. Refusals
// are neither counted nor printed. Config.Writes must be zero, so that the writes have one order.
func (l *Load) Rewrite(ctx context.Context, length time.Duration) (confirmed int) {
	var keys sync.WaitGroup
	var count atomic.Int64
	for i := range l.cfg.Written {
		keys.Go(func() {
			if l.rewrite(ctx, l.cfg.Counted+i, rewrites[i%len(rewrites)], length) {
				count.Add(1)
			}
		})
	}
	keys.Wait()
	return int(count.Load())
}

// rewrite makes the writes of one key, and reports whether all were confirmed. It gives up after
// one that was not, because the cluster may still carry that one out after the next.
func (l *Load) rewrite(ctx context.Context, key int, sets []bool, length time.Duration) bool {
	random := rand.New(rand.NewPCG(l.cfg.Seed, uint64(2+writers+key)))
	began, part := time.Now(), length/time.Duration(len(sets))
	for i, set := range sets {
		due := began.Add(time.Duration((float64(i) + random.Float64()) * float64(part)))
		select {
		case <-time.After(time.Until(due)):
		case <-ctx.Done():
			return false
		}
		to, ok := l.pick(random)
		if !ok {
			return false
		}
		to.Alive = ctx // a node that is stopped meanwhile may still confirm the write
		if !set {
			l.removed[key].Store(true)
		}
		if l.tryChange(to, key, set) != nil {
			return false
		}
		l.removed[key].Store(!set)
	}
	return true
}
