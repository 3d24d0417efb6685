package pgmemo

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

// Begin is [DB.BeginTx] with the default options.
func (db *DB) Begin(ctx context.Context) (pgx.Tx, error) { return db.BeginTx(ctx, pgx.TxOptions{}) }

// BeginTx is that of the pool. Unless the options say [pgx.ReadOnly], the transaction's Commit
// waits like any write through the [DB]. Its queries are not tracked, so in a Load, BeginTx fails
// with [ErrUntracked]. If the function of a [memo.Cache.GetOrLoad] uses a transaction that its
// caller has begun here, its result is neither cached nor given to another caller.
func (db *DB) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	if db.isInLoad(ctx) {
		return nil, fmt.Errorf("pgmemo: %w", untracked("the queries of a transaction are not tracked; in a Load function, run them through the DB"))
	}
	var commit statements
	if options.AccessMode != pgx.ReadOnly {
		commit = knownWrite
	}
	if err := db.admit(commit); err != nil {
		return nil, err
	}
	tx, err := db.pool.BeginTx(ctx, options)
	if err != nil {
		return nil, err
	}
	return &settlingTx{Tx: privateTx{tx}, db: db, commit: commit}, nil
}

// settlingTx settles after its commit. Its nested transactions are savepoints, which commit
// nothing.
type settlingTx struct {
	pgx.Tx
	db     *DB
	commit statements
}

func (tx *settlingTx) Commit(ctx context.Context) error {
	err := tx.Tx.Commit(ctx)
	tx.db.settle(ctx, tx.commit, err)
	return err
}

// privateTx keeps what a loader reads in a transaction from the cache and from other callers. The
// function of a GetOrLoad may have captured the transaction, whose writes may yet be rolled back.
type privateTx struct{ pgx.Tx }

// keepPrivate does nothing unless ctx is a loader's.
func keepPrivate(ctx context.Context) {
	node.SetPrivate(ctx)
	memo.SetTTL(ctx, -1)
}

func (tx privateTx) Begin(ctx context.Context) (pgx.Tx, error) {
	nested, err := tx.Tx.Begin(ctx)
	if err != nil {
		return nil, err
	}
	return privateTx{nested}, nil
}

func (tx privateTx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	keepPrivate(ctx)
	return tx.Tx.Exec(ctx, sql, args...)
}

func (tx privateTx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	keepPrivate(ctx)
	return tx.Tx.Query(ctx, sql, args...)
}

func (tx privateTx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	keepPrivate(ctx)
	return tx.Tx.QueryRow(ctx, sql, args...)
}

func (tx privateTx) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	keepPrivate(ctx)
	return tx.Tx.SendBatch(ctx, b)
}
