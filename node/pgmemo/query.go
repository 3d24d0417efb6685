package pgmemo

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/p2pcache/p2pcache/node/memo"
)

// Query runs a query. Outside of a Load, and in a Get that bypasses the cache, it is the pool's
// Query. As there, the rows have the error too.
//
// With the context of a Load, it makes the value depend on what the query reads, or fails with
// [ErrUntracked] or [ErrBehind]. The arguments may be [pgx.NamedArgs], but no other options. If the
// query fails and the Load returns a value all the same, that is not cached. Nor is it if a watched
// table has lost its triggers, or if the query has run on another server than the polls. On a
// member without a quorum, nothing is cached, so the query is neither analyzed nor refused.
func (db *DB) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	results, isLoad := db.sendInLoad(ctx, &pgx.QueuedQuery{SQL: sql, Arguments: args})
	if !isLoad {
		return db.pool.Query(ctx, sql, args...)
	}
	rows, err := results.Query()
	r := &batchRows{Rows: rows, results: results}
	if err != nil {
		r.Close()
	}
	return r, err
}

// QueryRow is [DB.Query] for at most one row.
func (db *DB) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	results, isLoad := db.sendInLoad(ctx, &pgx.QueuedQuery{SQL: sql, Arguments: args})
	if !isLoad {
		return db.pool.QueryRow(ctx, sql, args...)
	}
	return batchRow{results}
}

// Exec is [DB.Query] without rows. In a Load, a write fails with [ErrUntracked].
func (db *DB) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	results, isLoad := db.sendInLoad(ctx, &pgx.QueuedQuery{SQL: sql, Arguments: args})
	if !isLoad {
		return db.pool.Exec(ctx, sql, args...)
	}
	tag, err := results.Exec()
	return tag, cmp.Or(err, results.Close())
}

// SendBatch is [DB.Query] for many queries in one round trip.
func (db *DB) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	results, isLoad := db.sendInLoad(ctx, b.QueuedQueries...)
	if !isLoad {
		return db.pool.SendBatch(ctx, b)
	}
	return results
}

// CopyFrom is that of the pool. In a Load, it fails with [ErrUntracked], like any write.
func (db *DB) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, rows pgx.CopyFromSource) (int64, error) {
	if _, err := memo.Stamp(ctx, db.names.all()); errors.Is(err, memo.ErrNoLoad) {
		return db.pool.CopyFrom(ctx, table, columns, rows)
	}
	return 0, fmt.Errorf("pgmemo: %w", untracked("COPY writes to %s; run it outside the Load function", table.Sanitize()))
}
