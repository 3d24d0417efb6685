package sqlcache

import (
	"context"
	"errors"
	"sync/atomic"
	"time"
)

// breakerFactor is for how many times the LookupTimeout a breaker stays open.
const breakerFactor = 10

// breaker is a circuit breaker for lookups. Without it, most queries would wait for a member that
// has stopped, until the cluster has removed that. While it is open, a query waits for no member:
// it is a hit only if this instance can tell so by itself. It is safe for concurrent use.
type breaker struct {
	pause     time.Duration
	openUntil atomic.Pointer[time.Time] // nil while it is closed
}

func (b *breaker) isOpen() bool {
	until := b.openUntil.Load()
	if until != nil && time.Now().After(*until) {
		b.openUntil.CompareAndSwap(until, nil)
		return false
	}
	return until != nil
}

// get calls a method of a memo.Aside. While the breaker is open, it never returns node.ErrNotFound,
// because a load would wait too.
func (b *breaker) get(ctx context.Context, get func(context.Context, string) (*result, error), key string) (*result, error) {
	if b.isOpen() {
		ended, cancel := context.WithCancel(ctx)
		cancel()
		if cached, err := get(ended, key); err == nil {
			return cached, nil
		}
		return nil, errBreakerOpen
	}
	cached, err := get(ctx, key)
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		b.openUntil.Store(new(time.Now().Add(b.pause)))
	}
	return cached, err
}

var errBreakerOpen = errors.New("a recent lookup has timed out")
