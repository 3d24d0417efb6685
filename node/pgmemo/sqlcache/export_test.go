package sqlcache

import (
	"context"
	"database/sql/driver"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// Process is what the caches of one process share.
type Process = process

// NewIn is New for a cache in a simulated process. Otherwise the statements of one test or instance
// would make all others poll, and so hide their stale reads.
var NewIn = newIn

// Recode decodes a result, and encodes it again.
func Recode(encoded []byte) ([]byte, error) {
	r, err := unmarshalResult(encoded)
	if err != nil {
		return nil, err
	}
	return r.Marshal()
}

// Encode returns the encoding of a result with one row.
func Encode(values ...driver.Value) ([]byte, error) {
	r := &result{rows: 1}
	for _, v := range values {
		r.addColumn(column{name: "c", typeName: "T", scanType: scanTypes[0]})
		r.addValue(v)
	}
	return r.Marshal()
}

// MayHaveResetHook is mayHaveResetHook.
var MayHaveResetHook = mayHaveResetHook

// Spy counts the calls of a Cache's tracker.
type Spy struct {
	tracking.Tracker
	Polls, Comparisons, Tracks atomic.Int64

	StallsTracks atomic.Bool
}

// Spy must be called before the first statement. It replaces the tracker without a lock, so only
// statements may use that, and not the goroutines that run in the background.
func (c *Cache) Spy() *Spy {
	s := &Spy{Tracker: c.tracker}
	c.tracker = s
	return s
}

func (s *Spy) Confirm(ctx context.Context, w tracking.Write) error {
	s.Polls.Add(1)
	if w.Effect == analysis.Anything {
		s.Comparisons.Add(1)
	}
	return s.Tracker.Confirm(ctx, w)
}

func (s *Spy) Track(ctx context.Context, q tracking.Query) (tracking.Tracked, error) {
	s.Tracks.Add(1)
	if s.StallsTracks.Load() {
		<-ctx.Done()
		return tracking.Tracked{}, ctx.Err()
	}
	return s.Tracker.Track(ctx, q)
}

// Poll waits for a poll, whatever its outcome.
func (c *Cache) Poll(ctx context.Context) { _ = c.results.Await(ctx, local.Read) }

// IsResting reports whether the program has had no connection for a while.
func (c *Cache) IsResting() bool { return c.isResting.Load() }

// DefaultDriver returns a new driver that is like "p2pcache".
func DefaultDriver() driver.DriverContext { return newDefaultDriver() }

// TaggedChanges counts the polls after which a write waits for the cluster.
func (c *Cache) TaggedChanges() uint64 { return c.results.TaggedChanges() }

// SetCredits sets the credit of all statements.
func (c *Cache) SetCredits(credit time.Duration) {
	for _, s := range c.statements.all() {
		s.mu.Lock()
		s.credit = credit
		s.mu.Unlock()
	}
}

// AgeWrongResult moves the last wrong result into the past.
func (c *Cache) AgeWrongResult(by time.Duration) {
	at := c.wrongResultAt.Load().Add(-by)
	c.wrongResultAt.Store(&at)
}

// Unprofitable returns the method admits of a statement that has just used up its credit.
func Unprofitable() func(key string) bool {
	s := newStatements().of("")
	for s.credit > 0 {
		s.countMiss(false, 0, time.Second, nil)
	}
	return s.admits
}

// BudgetAfter returns the method allows of a budget with some misses, of which some had a hit.
func BudgetAfter(misses, hits int) func() bool {
	b := new(budget)
	for i := range misses {
		b.spend(queryCost)
		if i < hits {
			b.earn(queryCost)
		}
	}
	return b.allows
}
