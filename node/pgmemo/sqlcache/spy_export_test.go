package sqlcache

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// Spy counts the calls of a Cache's tracker.
type Spy struct {
	tracking.Tracker
	Polls, Comparisons, Analyses, Tracks atomic.Int64

	StallsTracks atomic.Bool
}

// Spy must be called before the first statement.
func (c *Cache) Spy() *Spy {
	s := &Spy{Tracker: c.tracker}
	c.tracker = s
	return s
}

func (s *Spy) Confirm(ctx context.Context, session analysis.Session, effect analysis.Effect) error {
	s.Polls.Add(1)
	if effect == analysis.Anything {
		s.Comparisons.Add(1)
	}
	return s.Tracker.Confirm(ctx, session, effect)
}

func (s *Spy) Analyze(ctx context.Context, sql string) error {
	s.Analyses.Add(1)
	return s.Tracker.Analyze(ctx, sql)
}

func (s *Spy) Track(ctx context.Context, session analysis.Session, sql string, args []any, isReload bool) (string, error) {
	s.Tracks.Add(1)
	if s.StallsTracks.Load() {
		<-ctx.Done()
		return "", ctx.Err()
	}
	return s.Tracker.Track(ctx, session, sql, args, isReload)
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
