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
// when it finds that a query reads an unwatched one.

const (
	// migrationPause is for how long there must be no DDL, so that a migration gets its locks first.
	migrationPause = 500 * time.Millisecond

	// lockedPause follows an attempt that has failed, mostly because a table was locked.
	lockedPause = 10 * time.Second
)

func (c *Cache) noteMigration() {
	select {
	case c.migrated <- struct{}{}:
	default:
	}
}

func (c *Cache) watchMigrations() {
	var (
		due   <-chan time.Time
		since time.Time // when the first signal came that is not handled yet
	)
	for {
		select {
		case <-c.life.Done():
			return
		case <-c.migrated:
			since = cmp.Or(since, time.Now())
			if time.Since(since) < lockedPause { // a program may create temporary tables all the time
				due = time.After(migrationPause)
			}
		case <-due:
			since = time.Time{}
			if !c.watchTables() {
				c.sleep(lockedPause)
			}
		}
	}
}

// watchTables gives each table a transaction of its own, so that it blocks the writers of only one.
// If it is not done, it has asked for another attempt.
func (c *Cache) watchTables() (isDone bool) {
	ctx, cancel := context.WithTimeout(c.life, startTimeout)
	defer cancel()
	const list = "SELECT p2pcache.tables_to_watch(current_schemas(false))::regclass::text"
	rows, _ := c.pool.Query(ctx, list) // the rows have the error too
	tables, err := pgx.CollectRows(rows, pgx.RowTo[string])
	isDone = err == nil
	for _, name := range tables {
		const watch = `SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '1s'; SET LOCAL jit = off;
			SET LOCAL plan_cache_mode = force_generic_plan; SELECT p2pcache.watch_keys(%s, p2pcache.indexed_keys(%[1]s::regclass))`
		_, failure := c.pool.Exec(ctx, fmt.Sprintf(watch, analysis.Literal(name)))
		pgErr, isOfServer := errors.AsType[*pgconn.PgError](failure)
		isDenied := isOfServer && pgErr.Code == "42501" // insufficient_privilege
		isDone = isDone && (failure == nil || isDenied)
		if failure != nil {
			err = cmp.Or(err, fmt.Errorf("table %s: %w", name, failure))
		}
	}
	if err != nil && c.life.Err() == nil {
		c.log.Warn().Err(err).Bool("retrying", !isDone).Msg("failed to watch some tables; their queries are not cached")
	}
	if len(tables) > 0 {
		c.confirmer.catalog.Add(1)
	}
	if !isDone {
		c.noteMigration()
	}
	return isDone
}
