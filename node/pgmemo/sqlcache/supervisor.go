package sqlcache

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// A cache is either started, or its connections pass all statements through while it looks at the
// database every second: see startup.go. It returns to that state if the schema or the database is
// gone, as after the reset of a test suite.
//
// In either state, it rests while the program has no connection. It then closes its own, and sends
// no query in the background, because DROP DATABASE and CREATE DATABASE with a TEMPLATE fail while
// anybody is connected. A resting cache keeps its results, and a statement may use it at any time:
// the poll that it needs opens a connection again. So it also rests while the server has no room
// for the program's connections: see process.connect.

const (
	// restAfter, and three times superviseEvery, must stay below the 3 s in the package comment.
	restAfter      = 2 * time.Second
	superviseEvery = 200 * time.Millisecond
)

// lifecycle is the part of a Cache that its connections share with its supervisor.
type lifecycle struct {
	isOfDriver bool

	isStarted   atomic.Bool
	period      atomic.Pointer[period]    // the last one; nil before the first start
	leaselessAt atomic.Pointer[time.Time] // when the last look began that has found no epoch

	opens, closes atomic.Uint64 // of the program's connections
	isResting     atomic.Bool
	isUsed        atomic.Bool // a statement on a table has succeeded since the last look

	// awaitsWatch delays analyses, which would refuse the tables that are about to be watched.
	awaitsWatch atomic.Bool

	wake     chan struct{} // has a signal if a connection has ended a rest
	requests chan func()   // each asks for an attempt to start, and is called after it
	migrated chan struct{} // has a signal if there may be new tables

	// hinted has the reads whose columns are to be watched. It is nil unless the cache watches all.
	hinted chan analysis.Read
}

// period is the time for which a cache stays started.
type period struct {
	ctx context.Context // also ends at Close
	end context.CancelFunc
}

func (c *Cache) beginPeriod() {
	ctx, end := context.WithCancel(c.life)
	c.period.Store(&period{ctx, end})
	c.awaitsWatch.Store(c.hinted != nil)
	c.isStarted.Store(true)
}

func (c *Cache) noteOpened() {
	c.opens.Add(1)
	if c.isResting.Load() {
		signal(c.wake)
	}
}

func (c *Cache) noteClosed() { c.closes.Add(1) }

func (c *Cache) noteUsed() {
	if !c.isStarted.Load() {
		c.isUsed.Store(true)
	}
}

func signal(to chan<- struct{}) {
	select {
	case to <- struct{}{}:
	default:
	}
}

func (c *Cache) taggedChanges() uint64 {
	if !c.isStarted.Load() {
		return 0
	}
	return c.results.TaggedChanges()
}

func (c *Cache) definitions() uint64 {
	if !c.isStarted.Load() {
		return math.MaxUint64
	}
	return c.results.Definitions()
}

// sleep reports whether the cache is still open.
func (c *Cache) sleep(d time.Duration) bool { return sleep(c.life, d) }

// sleep reports whether ctx has not ended.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// supervisor changes the states of a Cache. It is not safe for concurrent use.
type supervisor struct {
	environment // zero for a cache from New
	cache       *Cache
	poolConfig  *pgxpool.Config
	configErr   error // in place of poolConfig

	// Only isProgramIdle uses these.
	opens    uint64    // lifecycle.opens at its last call
	activeAt time.Time // its last call that has found a connection

	conn       *pgx.Conn // for the looks, or nil
	lookAt     time.Time // when the next one is due
	failures   uint64    // Tracker.Failures before the last one
	lacksEpoch bool      // polls have failed, and then the last look has found no epoch
	attempts   attempts

	member    *member          // nil until the database is ready
	tracker   tracking.Tracker // nil before the first period
	watching  sync.WaitGroup
	isCrowded bool // see process.isCrowded
}

// run lasts until Close. It calls endWait after its first attempt to start.
func (s *supervisor) run(endWait func()) {
	c := s.cache
	ticker := time.NewTicker(superviseEvery)
	defer ticker.Stop()
	s.activeAt = time.Now()
	for c.life.Err() == nil {
		s.step(endWait)
		endWait = func() {}
		select {
		case <-c.life.Done():
		case <-ticker.C:
		case <-c.wake:
		case endWait = <-c.requests:
			s.lookAt = time.Time{}
		}
	}
	s.watching.Wait()
	if s.watchesAll {
		s.watchLastMigration()
	}
	s.disconnect()
}

// step does what is due, and then has endWait called.
func (s *supervisor) step(endWait func()) {
	c := s.cache
	wasStarted, isIdle := c.isStarted.Load(), s.isProgramIdle()
	c.isResting.Store(isIdle)
	isUseNew := s.attempts.awaitsUse && c.isUsed.Load()
	switch {
	case isIdle:
		s.disconnect()
	case time.Now().Before(s.lookAt) && !isUseNew:
	case wasStarted:
		s.checkSchema()
	default:
		s.whileProgramIsActive(s.tryStart)
	}
	s.checkCrowding()

	// Values of memo caches need polls even if the program has no connection.
	if s.tracker != nil && c.cfg.Tags == nil {
		s.tracker.SetResting(isIdle || s.isCrowded || !c.isStarted.Load())
	}
	if s.watchesAll && !wasStarted && c.isStarted.Load() {
		ctx := c.period.Load().ctx
		s.watching.Go(func() { c.watchAll(ctx, endWait) })
		return
	}
	endWait()
}

// isProgramIdle reports whether the program has had no connection for restAfter, and has no write
// that is yet to be confirmed.
func (s *supervisor) isProgramIdle() bool {
	c := s.cache
	opens := c.opens.Load()
	if opens != s.opens || opens != c.closes.Load() {
		s.opens, s.activeAt = opens, time.Now()
	}
	return time.Since(s.activeAt) >= restAfter && !c.confirmer.isBehind()
}

func (s *supervisor) checkCrowding() {
	wasCrowded := s.isCrowded
	s.isCrowded = s.cache.process.isCrowded()
	if !s.isCrowded {
		return
	}
	s.disconnect()
	if !wasCrowded {
		s.cache.log.Warn().Str("remedy", "raise max_connections, the CONNECTION LIMIT or the pooler's pool size, or lower SetMaxOpenConns").
			Msg("the database or its pooler has no room for a connection of the program; the SQL cache keeps no idle connection for a minute, so writes may be slower")
	}
}

// whileProgramIsActive ends the context of f if the program becomes idle. A new connection waits
// for a DROP DATABASE, which waits for those that f has opened before.
func (s *supervisor) whileProgramIsActive(f func(context.Context)) {
	ctx, cancel := context.WithCancel(s.cache.life)
	var checking sync.WaitGroup
	defer checking.Wait()
	defer cancel()
	checking.Go(func() {
		for sleep(ctx, superviseEvery) {
			if s.isProgramIdle() {
				cancel()
			}
		}
	})
	f(ctx)
}

// checkSchema looks at the database if polls have failed, and ends the period if the schema is gone
// or unusable.
func (s *supervisor) checkSchema() {
	c := s.cache
	failures := s.tracker.Failures()
	if failures == s.failures {
		s.lacksEpoch = false
		return
	}
	s.failures = failures
	found, err := s.look(c.life)
	s.disconnect()
	pgErr, isOfServer := errors.AsType[*pgconn.PgError](err)
	lacksDatabase := isOfServer && pgErr.Code == "3D000" // invalid_catalog_name
	isGone := lacksDatabase || (err == nil && !found.hasSchema)

	// After a restart of the server, the next poll starts an epoch. If none does, the schema is
	// unusable, as for lack of a privilege.
	lackedEpoch := s.lacksEpoch
	s.lacksEpoch = err == nil && !found.hasEpoch() && !found.isStandby
	if isUnusable := lackedEpoch && s.lacksEpoch; !isGone && !isUnusable {
		return
	}

	// Other instances may have leases from just before the look.
	if !c.sleep(leases.WaitOut) {
		return
	}
	c.isStarted.Store(false)
	c.period.Load().end()
	s.watching.Wait()
	s.attempts, s.lookAt, s.lacksEpoch = attempts{}, time.Time{}, false
	c.log.Warn().Err(err).Msg("the database or its schema p2pcache is gone or unusable; all statements go to the database until the SQL cache has started again")
}
