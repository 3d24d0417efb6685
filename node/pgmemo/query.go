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

	"github.com/p2pcache/p2pcache/node/internal/memohook"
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

// Query runs a query. As with the pool's Query, the rows have the error too. Outside of a Load, and
// in a Get that bypasses the cache, a query that writes waits when its rows are closed: see [DB].
//
// With the context of a Load, it makes the value depend on what the query reads, or fails with
// [ErrUntracked] or [ErrBehind]. The arguments may be [pgx.NamedArgs], but no other options. If the
// query fails and the Load returns a value all the same, that is not cached. Nor is it if a watched
// table has lost its triggers, or if the query has run on another server than the polls. On a
// member without a quorum, nothing is cached, so the query is neither analyzed nor refused.
func (db *DB) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	var err error
	r := new(closingRows)
	if results, s := db.sendAsBatch(ctx, sql, args); results != nil {
		r.Rows, err = results.Query()
		r.finish = results.Close
	} else {
		r.Rows, err = db.pool.Query(ctx, sql, args...)
		r.finish = func() error {
			db.settle(ctx, s, r.Rows.Err())
			return nil
		}
	}
	if err != nil {
		r.Close()
	}
	return r, err
}

// QueryRow is [DB.Query] for at most one row.
func (db *DB) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	results, s := db.sendAsBatch(ctx, sql, args)
	if results != nil {
		return batchRow{results}
	}
	row := db.pool.QueryRow(ctx, sql, args...)
	return rowFunc(func(dest ...any) error {
		err := row.Scan(dest...)
		if errors.Is(err, pgx.ErrNoRows) { // the statement has succeeded
			db.settle(ctx, s, nil)
		} else {
			db.settle(ctx, s, err)
		}
		return err
	})
}

// Exec is [DB.Query] without rows. In a Load, a write fails with [ErrUntracked].
func (db *DB) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	results, s := db.sendAsBatch(ctx, sql, args)
	if results != nil {
		tag, err := results.Exec()
		return tag, cmp.Or(err, results.Close())
	}
	tag, err := db.pool.Exec(ctx, sql, args...)
	db.settle(ctx, s, err)
	return tag, err
}

// sendAsBatch sends or refuses one query. It returns no results if the caller must send the query
// through the pool, and then settle it. Some statements, such as VACUUM, cannot be part of a batch.
func (db *DB) sendAsBatch(ctx context.Context, sql string, args []any) (_ pgx.BatchResults, s statements) {
	query := &pgx.QueuedQuery{SQL: sql, Arguments: args}
	if results, isLoad := db.sendInLoad(ctx, query); isLoad {
		return results, s
	}
	s = db.describe(query)
	if s.canProbe {
		return db.sendOutsideLoad(ctx, s, &pgx.Batch{QueuedQueries: []*pgx.QueuedQuery{query}}), s
	}
	if err := db.admit(s); err != nil {
		return failedBatch{err: err}, s
	}
	return nil, s
}

// SendBatch is [DB.Query] for many queries in one round trip. A batch that writes waits when its
// results are closed, or at the Commit of the transaction that it has begun.
func (db *DB) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	if results, isLoad := db.sendInLoad(ctx, b.QueuedQueries...); isLoad {
		return results
	}
	return db.sendOutsideLoad(ctx, db.describe(b.QueuedQueries...), b)
}

// CopyFrom is that of the pool, and waits like any write through the [DB]. In a Load, it fails with
// [ErrUntracked].
func (db *DB) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, rows pgx.CopyFromSource) (int64, error) {
	if db.isInLoad(ctx) {
		return 0, fmt.Errorf("pgmemo: %w", untracked("COPY writes to %s; run it outside the Load function", table.Sanitize()))
	}
	if err := db.admit(knownWrite); err != nil {
		return 0, err
	}
	count, err := db.pool.CopyFrom(ctx, table, columns, rows)
	db.settle(ctx, knownWrite, err)
	return count, err
}

func (db *DB) isInLoad(ctx context.Context) bool {
	_, err := memohook.Stamp(ctx, db.names.all())
	return !errors.Is(err, memo.ErrNoLoad)
}

// Most queries are part of a batch. These types make its results behave like those of the pool's
// Query and QueryRow. They embed pgx's interfaces, to which pgx may add methods.

// closingRows calls finish once, when its rows are closed.
type closingRows struct {
	pgx.Rows
	finish   func() error
	isClosed bool
	closeErr error
}

func (r *closingRows) Close() {
	if r.isClosed {
		return
	}
	r.isClosed = true
	r.Rows.Close()
	r.closeErr = r.finish()
}

func (r *closingRows) Err() error { return cmp.Or(r.Rows.Err(), r.closeErr) }

func (r *closingRows) Next() bool {
	if r.Rows.Next() {
		return true
	}
	r.Close()
	return false
}

func (r *closingRows) Scan(dest ...any) error {
	err := r.Rows.Scan(dest...)
	if err != nil {
		r.Close()
	}
	return err
}

func (r *closingRows) Values() ([]any, error) {
	values, err := r.Rows.Values()
	if err != nil {
		r.Close()
	}
	return values, err
}

// batchRow frees the connection after Scan.
type batchRow struct{ results pgx.BatchResults }

func (r batchRow) Scan(dest ...any) (err error) {
	defer func() { // a Scanner may panic
		closeErr := r.results.Close()
		if closeErr != nil && (err == nil || errors.Is(err, pgx.ErrNoRows)) { // the commit may fail
			err = closeErr
		}
	}()
	return r.results.QueryRow().Scan(dest...)
}

// rowFunc implements pgx.Row.
type rowFunc func(dest ...any) error

func (f rowFunc) Scan(dest ...any) error { return f(dest...) }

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
