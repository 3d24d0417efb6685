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
// with [ErrUntracked].
//
// The function of a [memo.Cache.GetOrLoad] may use a transaction that its caller has begun here. If
// it passes its context to Query, QueryRow, Exec or SendBatch, its result is neither cached nor
// shared, and the next caller of the key runs its own function afterwards. The transaction cannot
// see what is read through its Conn or LargeObjects, so prefer [memo.Tags.SetBypass].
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
	return &settlingTx{Tx: privateTx{tx, db}, db: db, commit: commit}, nil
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
type privateTx struct {
	pgx.Tx
	db *DB
}

func (tx privateTx) keepPrivate(ctx context.Context) {
	if tx.db.isInLoad(ctx) { // the loader of a plain group may have begun the transaction itself
		node.SetPrivate(ctx)
		memo.SetTTL(ctx, -1)
	}
}

func (tx privateTx) Begin(ctx context.Context) (pgx.Tx, error) {
	nested, err := tx.Tx.Begin(ctx)
	if err != nil {
		return nil, err
	}
	return privateTx{nested, tx.db}, nil
}

func (tx privateTx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	tx.keepPrivate(ctx)
	return tx.Tx.Exec(ctx, sql, args...)
}

func (tx privateTx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	tx.keepPrivate(ctx)
	return tx.Tx.Query(ctx, sql, args...)
}

func (tx privateTx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	tx.keepPrivate(ctx)
	return tx.Tx.QueryRow(ctx, sql, args...)
}

func (tx privateTx) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	tx.keepPrivate(ctx)
	return tx.Tx.SendBatch(ctx, b)
}
