package sqlcache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

// With P2PCACHE_SQL_WATCH=all, an instance watches the tables at its start, after its own DDL, and
// when it finds that a query reads an unwatched one. It also watches the columns that its hints
// name.

const (
	// migrationPause is for how long there must be no DDL, so that a migration gets its locks
	// first.
	migrationPause = 500 * time.Millisecond

	// lockedPause follows an attempt that has failed, mostly because a table was locked.
	lockedPause = 10 * time.Second

	// lastWatchTimeout bounds sql.DB.Close after a migration.
	lastWatchTimeout = 30 * time.Second

	maxHinted = 64
)

func (c *Cache) noteMigration() { signal(c.migrated) }

// watchAll lasts for a period. It calls endWait once it has tried to watch the present tables.
func (c *Cache) watchAll(ctx context.Context, endWait func()) {
	c.watchTables(ctx, c.pool)
	c.awaitsWatch.Store(false)
	endWait()
	var (
		due   <-chan time.Time
		since time.Time // when the first signal came that is not handled yet
	)
	for {
		select {
		case <-ctx.Done():
			if !since.IsZero() {
				c.noteMigration() // for watchLastMigration
			}
			return
		case read := <-c.hinted:
			c.watchColumn(ctx, read)
		case <-c.migrated:
			since = cmp.Or(since, time.Now())
			if time.Since(since) < lockedPause { // a program may create temporary tables all the time
				due = time.After(migrationPause)
			}
		case <-due:
			if c.isResting.Load() {
				due = time.After(migrationPause)
				continue
			}
			since = time.Time{}
			if !c.watchTables(ctx, c.pool) {
				sleep(ctx, lockedPause)
			}
		}
	}
}

// watchLastMigration is called at Close, because the program may only have come to migrate.
func (s *supervisor) watchLastMigration() {
	c := s.cache
	if len(c.migrated) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), lastWatchTimeout)
	defer cancel()
	s.disconnect() // Close may have interrupted a query
	found, err := s.read(ctx)
	if err != nil || found.obstacle != "" || found.isRestoring || !found.hasTable {
		return // the next start has the same obstacle, and reports it
	}
	if err := s.install(ctx, found); err != nil {
		c.log.Warn().Err(err).Msg("failed to watch the tables; their queries are not cached")
		return
	}
	c.isResting.Store(false)
	c.watchTables(ctx, s.conn)
}

// executor is a pgx.Conn or a pgxpool.Pool.
type executor interface {
	Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

// watchTables has asked for another attempt if it is not done.
func (c *Cache) watchTables(ctx context.Context, db executor) (isDone bool) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	const list = "SELECT ARRAY(SELECT p2pcache.tables_to_watch(current_schemas(false))::regclass::text), " + isRestoringSQL
	var (
		tables      []string
		isRestoring bool
	)
	err := db.QueryRow(ctx, list, pgx.QueryExecModeExec).Scan(&tables, &isRestoring)
	isDone = err == nil
	for _, name := range tables {
		if isRestoring || c.isResting.Load() { // a dump has the triggers after the rows
			isDone = false
			break
		}
		failure := c.watch(ctx, db, name, fmt.Sprintf("SELECT p2pcache.watch_keys(%s, p2pcache.indexed_keys(%[1]s::regclass))", analysis.Literal(name)))
		pgErr, isOfServer := errors.AsType[*pgconn.PgError](failure)
		isDenied := isOfServer && pgErr.Code == "42501" // insufficient_privilege
		isDone = isDone && (failure == nil || isDenied)
		err = cmp.Or(err, failure)
	}
	if err != nil && !errors.Is(ctx.Err(), context.Canceled) {
		c.log.Warn().Err(err).Bool("retrying", !isDone).Msg("failed to watch some tables; their queries are not cached")
	}
	if !isDone {
		c.noteMigration()
	}
	return isDone
}

// watch gives a statement a transaction of its own, so that it blocks the writers of only one
// table. Its first lock comes before its snapshot. CREATE INDEX CONCURRENTLY holds that lock while
// it waits for snapshots, and would be aborted for a deadlock.
func (c *Cache) watch(ctx context.Context, db executor, table, statement string) error {
	const settings = `SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '500ms';
		SET LOCAL jit = off; SET LOCAL plan_cache_mode = force_generic_plan;`
	if _, err := db.Exec(ctx, settings+"LOCK TABLE "+table+" IN SHARE UPDATE EXCLUSIVE MODE;"+statement); err != nil {
		return fmt.Errorf("table %s: %w", table, err)
	}
	c.confirmer.ddlCommits.Add(1)
	return nil
}

// actOnHint logs the hint of a query, or follows it if the cache may watch. It does so once.
func (c *Cache) actOnHint(hint string, q *analysis.Query) {
	if !c.isNewHint(hint) {
		return
	}
	if c.hinted == nil {
		c.log.Warn().Str("hint", hint).Msg("the SQL cache could save the database more work")
		return
	}
	for _, read := range q.Reads {
		if read.Hint() == "" {
			continue
		}
		select {
		case c.hinted <- read:
		default: // the statement keeps its hint
		}
	}
}

func (c *Cache) watchColumn(ctx context.Context, read analysis.Read) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := c.watch(ctx, c.pool, read.Table, read.Hint()); err == nil {
		c.log.Info().Str("sql", read.Hint()).Msg("watched another column, because a query that filters by it was reloaded often")
	} else if !errors.Is(ctx.Err(), context.Canceled) {
		c.log.Warn().Err(err).Str("hint", read.Hint()).Msg("failed to watch a column; writes of other rows keep reloading a query")
	}
}
