package pgmemo

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

// Query runs a query. Outside of a Load, and in a Get that bypasses the cache, it is the pool's
// Query. As there, the rows have the error too.
//
// With the context of a Load, it makes the value depend on what the query reads, or fails with
// [ErrUntracked] or [ErrBehind]. The arguments may be [pgx.NamedArgs], but no other options. If the
// query fails and the Load returns a value all the same, that is not cached.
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
	return 0, fmt.Errorf("pgmemo: %w: COPY writes to %s: run it outside of a Load", ErrUntracked, table.Sanitize())
}

// sendInLoad sends some queries if ctx is that of a Load.
func (db *DB) sendInLoad(ctx context.Context, queries ...*pgx.QueuedQuery) (_ pgx.BatchResults, isLoad bool) {
	stamp, err := memo.Stamp(ctx, db.names.all())
	if errors.Is(err, memo.ErrNoLoad) {
		return nil, false
	}
	var results pgx.BatchResults
	if err == nil {
		results, err = db.send(ctx, stamp, queries)
	}
	doNotCache := func() { memo.SetTTL(ctx, -1) }
	if err != nil {
		doNotCache()
		return failedBatch{err: err}, true
	}
	return observedBatch{results, doNotCache}, true
}

// send records the dependencies of some queries, and then sends them.
//
// The meaning of a query depends on the role and the search_path of its connection, which a program
// may change at any time. So each batch begins by asking for these. If they are not those of the
// analysis, the results are dropped, and the queries are analyzed and sent once more.
func (db *DB) send(ctx context.Context, stamp string, queries []*pgx.QueuedQuery) (pgx.BatchResults, error) {
	if err := db.follower.check(); err != nil {
		return nil, fmt.Errorf("pgmemo: %w", err)
	}
	session := *db.analyses.session.Load()
	for try := 1; ; try++ {
		batch, isAnalyzed, err := db.track(ctx, stamp, session, queries)
		if err != nil {
			return nil, err
		}
		results := db.pool.SendBatch(ctx, batch)
		var actual string
		if err := results.QueryRow().Scan(&actual); err != nil {
			return nil, cmp.Or(err, discard(batch, results))
		}
		if actual == session && isAnalyzed {
			return results, nil
		}
		_ = discard(batch, results) // they were not meant for this session
		if try == 2 {
			return nil, fmt.Errorf("pgmemo: %w: the pool has connections with %s, and others: give all the same settings", ErrUntracked, actual)
		}
		session = actual
		db.analyses.session.Store(&actual)
	}
}

// discard closes the results of a batch without calling the program's callbacks.
func discard(batch *pgx.Batch, results pgx.BatchResults) error {
	for _, q := range batch.QueuedQueries {
		q.Fn = nil
	}
	return results.Close()
}

// track makes the Load depend on what some queries read, and returns the batch to send. isAnalyzed
// is false if an analysis has had a connection with another session.
func (db *DB) track(ctx context.Context, stamp, session string, queries []*pgx.QueuedQuery) (_ *pgx.Batch, isAnalyzed bool, _ error) {
	batch := &pgx.Batch{}
	batch.Queue(analysis.SessionSQL)
	isAnalyzed = true
	var allTags []string
	for _, queued := range queries {
		sql, args, err := withoutOptions(ctx, queued.SQL, queued.Arguments)
		if err != nil {
			return nil, false, fmt.Errorf("pgmemo: %w", err)
		}
		key := analysisKey{session, sql}
		known := db.analyses.entry(key)
		q, err := db.analyses.get(ctx, known, key, stamp)
		if err != nil {
			return nil, false, fmt.Errorf("pgmemo: %w", err)
		}
		b, tags, err := bind(db.names, q, args)
		if err != nil {
			return nil, false, fmt.Errorf("pgmemo: %w", err)
		}
		known.count(b.isCoarse)
		isAnalyzed = isAnalyzed && q.Session == session
		allTags = append(allTags, tags...)

		// After a reset, the comment makes pgx prepare the query again. Otherwise its names could
		// still mean the objects from before some DDL.
		batch.Queue(fmt.Sprintf("%s\n-- %x", sql, stamp), b.args...).Fn = queued.Fn
	}
	return batch, isAnalyzed, memo.Depend(ctx, allTags...)
}

// withoutOptions returns a query with numbered parameters, and its plain arguments.
func withoutOptions(ctx context.Context, sql string, args []any) (string, []any, error) {
	if len(args) == 0 {
		return sql, args, nil
	}
	switch option := args[0].(type) {
	case pgx.NamedArgs:
		return option.RewriteQuery(ctx, nil, sql, args[1:])
	case pgx.StrictNamedArgs:
		return option.RewriteQuery(ctx, nil, sql, args[1:])
	case pgx.QueryRewriter, pgx.QueryExecMode, pgx.QueryResultFormats, pgx.QueryResultFormatsByOID:
		return "", nil, fmt.Errorf("%w: an argument is the option %T: leave it out, or set it in the pool's configuration", ErrUntracked, option)
	}
	return sql, args, nil
}
