package origin

import (
	"context"
	"sync/atomic"
	"time"
)

// waitersPerSlot is how many loads may wait for each one that runs.
const waitersPerSlot = 10

// limiter bounds how many loads run at once, and how many wait for their turn. Its methods may be
// called concurrently.
type limiter struct {
	taken      chan struct{}
	early      time.Duration // how long before its deadline a load stops waiting
	waiting    atomic.Int64
	maxWaiting int64
}

// newLimiter returns a limiter for n loads at once.
func newLimiter(n int, early time.Duration) *limiter {
	return &limiter{taken: make(chan struct{}, n), early: early, maxWaiting: int64(n) * waitersPerSlot}
}

// acquire takes a slot, and waits for one if necessary. It returns ErrOverloaded if too many loads
// wait already, or if there is no slot until shortly before ctx ends. The rest of the time is
// needed to report that to other nodes that wait for the load. They would otherwise conclude that
// the origin is slow.
func (l *limiter) acquire(ctx context.Context) error {
	select {
	case l.taken <- struct{}{}:
		return nil
	default:
	}
	if l.waiting.Add(1) > l.maxWaiting {
		l.waiting.Add(-1)
		return ErrOverloaded
	}
	defer l.waiting.Add(-1)
	if end, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, end.Add(-l.early))
		defer cancel()
	}
	select {
	case l.taken <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ErrOverloaded
	}
}

func (l *limiter) release() { <-l.taken }
