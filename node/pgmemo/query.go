package pgmemo

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// [errors.Is] finds these errors on all members.
var (
	// ErrUntracked means that the result of a query could change unnoticed, so a Load may not run
	// it. The error names the table or the function, and the remedy.
	ErrUntracked = memo.ErrUntracked

	// ErrBehind means that this member has not caught up with the database for [Config.MaxLag].
	ErrBehind = memo.ErrBehind
)

// untracked returns an ErrUntracked with a reason, and without the prefix of a package.
func untracked(format string, args ...any) error {
	return &tracking.UntrackedError{Reason: fmt.Sprintf(format, args...)}
}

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

// In a Load, each query is part of a batch. These types make its results behave like those of the
// pool's Query and QueryRow. They embed pgx's interfaces, to which pgx may add methods.

// batchRows frees the connection when its rows are closed.
type batchRows struct {
	pgx.Rows
	results  pgx.BatchResults
	isClosed bool
	closeErr error
}

func (r *batchRows) Close() {
	if r.isClosed {
		return
	}
	r.isClosed = true
	r.Rows.Close()
	r.closeErr = r.results.Close()
}

func (r *batchRows) Err() error { return cmp.Or(r.Rows.Err(), r.closeErr) }

func (r *batchRows) Next() bool {
	if r.Rows.Next() {
		return true
	}
	r.Close()
	return false
}

func (r *batchRows) Scan(dest ...any) error {
	err := r.Rows.Scan(dest...)
	if err != nil {
		r.Close()
	}
	return err
}

func (r *batchRows) Values() ([]any, error) {
	values, err := r.Rows.Values()
	if err != nil {
		r.Close()
	}
	return values, err
}

// batchRow frees the connection after Scan.
type batchRow struct{ results pgx.BatchResults }

func (r batchRow) Scan(dest ...any) error {
	err := r.results.QueryRow().Scan(dest...)
	return cmp.Or(err, r.results.Close())
}

// observedBatch reports a failure of any of its queries when it is closed.
type observedBatch struct {
	pgx.BatchResults
	onFailure func()
}

func (b observedBatch) Close() error {
	err := b.BatchResults.Close()
	if err != nil {
		b.onFailure()
	}
	return err
}

// acquiredBatch releases its connection when it is closed.
type acquiredBatch struct {
	pgx.BatchResults
	conn *pgxpool.Conn
}

func (b acquiredBatch) Close() error {
	defer b.conn.Release()
	return b.BatchResults.Close()
}

// failedBatch is a batch that was not sent.
type failedBatch struct {
	pgx.BatchResults // nil
	err              error
}

func (b failedBatch) Exec() (pgconn.CommandTag, error) { return pgconn.CommandTag{}, b.err }
func (b failedBatch) Query() (pgx.Rows, error)         { return failedRows{err: b.err}, b.err }
func (b failedBatch) QueryRow() pgx.Row                { return failedRows{err: b.err} }
func (b failedBatch) Tx() pgx.Tx                       { return nil }
func (b failedBatch) Close() error                     { return b.err }

// failedRows are those of a query that was not sent.
type failedRows struct {
	pgx.Rows // nil
	err      error
}

func (r failedRows) Close()                                       {}
func (r failedRows) Err() error                                   { return r.err }
func (r failedRows) CommandTag() pgconn.CommandTag                { return pgconn.CommandTag{} }
func (r failedRows) FieldDescriptions() []pgconn.FieldDescription { return nil }
func (r failedRows) Next() bool                                   { return false }
func (r failedRows) Scan(...any) error                            { return r.err }
func (r failedRows) Values() ([]any, error)                       { return nil, r.err }
func (r failedRows) RawValues() [][]byte                          { return nil }
func (r failedRows) Conn() *pgx.Conn                              { return nil }
func (r failedRows) TypeMap() *pgtype.Map                         { return nil }
