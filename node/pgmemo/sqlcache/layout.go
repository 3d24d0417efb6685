package sqlcache

import (
	"context"
	"database/sql/driver"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// layout says under which keys the result of a call is cached.
type layout interface {
	// get fails with local.ErrMissing if a load is needed.
	get(ctx context.Context) (hit, error)

	// load runs the query, and caches what it can.
	load(ctx context.Context) (driver.Rows, error)
}

// hit is a result that may be served.
type hit struct {
	*result
	entries []local.Value // from which it is made
}

func (q *call) chooseLayout(ctx context.Context) layout {
	if l := q.timedLayout(); l != nil {
		return l
	}
	parts := q.splitLayout()
	if parts == nil {
		return whole{q}
	}
	var narrow layout = whole{q}
	if q.statement.splitting.allows() {
		narrow = parts
	}
	if l := q.widenedLayout(ctx, parts.list, narrow); l != nil {
		return l
	}
	return narrow
}

// whole is the usual layout: one entry, whose key has all arguments.
type whole struct{ q *call }

func (l whole) get(ctx context.Context) (hit, error) { return l.q.get(ctx, l.q.key) }

func (l whole) load(ctx context.Context) (driver.Rows, error) {
	q := l.q
	request := q.beginLoad()
	return q.load(ctx, request, func(rows *bufferedRows, _ tracking.Tracked) error {
		q.cache.results.Keep(request.Load, q.key, rows.result)
		return nil
	})
}

// The other layouts make a miss more expensive, so each statement has a budget for each of them.
// Its unit is the work for one small entry.
const (
	queryCost = 20

	// maxDebt lets a thousand misses fill the cache. After a pause, a tenth of it is allowed again.
	maxDebt = 1000 * queryCost
)

// budget suspends a layout for retryAfter if its misses cost more than its hits save. The zero
// value is ready to use, and it is safe for concurrent use.
type budget struct {
	mu       sync.Mutex // guards following
	debt     int
	resumeAt time.Time
}

func (b *budget) allows() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.resumeAt.IsZero() || !time.Now().Before(b.resumeAt)
}

func (b *budget) earn(gain int) { b.spend(-gain) }

func (b *budget) suspend() { b.spend(maxDebt + 1) }

func (b *budget) spend(cost int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.debt = max(b.debt+cost, 0)
	if b.debt > maxDebt {
		b.debt, b.resumeAt = maxDebt-maxDebt/10, time.Now().Add(retryAfter)
	}
}
