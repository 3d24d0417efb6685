package pgmemo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

// Outside of a Load, a call that may have committed a write waits for its invalidation. It releases
// its connection first, and returns the database's result whatever becomes of the wait.
//
// The text of a SELECT does not show whether it writes, because a view or an operator can call any
// function. So the server is asked, in the same transaction and round trip.

// probeSQL returns a row unless its transaction has written.
const probeSQL = "SELECT WHERE pg_catalog.pg_current_xact_id_if_assigned() IS NULL"

// failedWritePatience limits the wait after an error. The database may be down, and a commit may
// still follow any wait.
const failedWritePatience = time.Second

// statements is what is known about the SQL of one call outside of a Load.
type statements struct {
	mayWrite    bool // if they succeed
	showsEffect bool // the texts themselves may write, and not only what they refer to
	canProbe    bool // they are queries that can share a batch with probeSQL
}

// knownWrite describes a COPY or a commit.
var knownWrite = statements{mayWrite: true, showsEffect: true}

func (db *DB) describe(queries ...*pgx.QueuedQuery) statements {
	s := statements{canProbe: len(queries) > 0}
	for _, q := range queries {
		text := db.texts.Parse(q.SQL)
		s.mayWrite = s.mayWrite || text.Effect != analysis.NoEffect
		s.showsEffect = s.showsEffect || text.DirectEffect != analysis.NoEffect
		s.canProbe = s.canProbe && text.IsQuery
		if len(q.Arguments) == 0 {
			continue
		}
		switch q.Arguments[0].(type) {
		case pgx.NamedArgs, pgx.StrictNamedArgs:
		case pgx.QueryRewriter: // it may replace the text
			return knownWrite
		case pgx.QueryExecMode, pgx.QueryResultFormats, pgx.QueryResultFormatsByOID:
			s.canProbe = false // a batch takes no such options
		}
	}
	return s
}

// admit refuses what may be a write that a closed DB could not invalidate.
func (db *DB) admit(s statements) error {
	if s.mayWrite && !s.canProbe && db.follower.life.Err() != nil {
		return fmt.Errorf("pgmemo: cannot write through the DB: %w", node.ErrClosed)
	}
	return nil
}

// settle waits for the invalidation of some statements that have ended with err.
//
// It ignores the end of ctx, because the caller of a committed write must neither get an error nor
// read the old value. After MaxLag, each member has either caught up or fails with ErrBehind.
func (db *DB) settle(ctx context.Context, s statements, err error) {
	_, isUnconnected := errors.AsType[*pgconn.ConnectError](err)
	isUnsent := isUnconnected || errors.Is(err, pgx.ErrTxClosed)
	patience := db.follower.cfg.MaxLag
	switch {
	case !s.mayWrite || isUnsent:
		return
	case err == nil:
	case !s.showsEffect:
		return
	default:
		patience = min(patience, failedWritePatience)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
	defer cancel()
	if errors.Is(db.follower.sync(ctx), node.ErrClosed) { // the other members may still serve
		<-ctx.Done()
	}
}

// sendOutsideLoad sends a batch that s describes. Its results settle when they are closed.
func (db *DB) sendOutsideLoad(ctx context.Context, s statements, b *pgx.Batch) pgx.BatchResults {
	if err := db.admit(s); err != nil {
		return pgx.FailedBatchResults(b, err)
	}
	if s.canProbe {
		b = &pgx.Batch{QueuedQueries: slices.Clip(b.QueuedQueries)}
		b.Queue(probeSQL).Exec(func(tag pgconn.CommandTag) error {
			s.mayWrite = tag.RowsAffected() == 0
			return nil
		})
	}
	results := &settlingBatch{BatchResults: db.pool.SendBatch(ctx, b)}
	if tx := results.BatchResults.Tx(); tx != nil {
		results.tx = &settlingTx{Tx: privateTx{tx, db}, db: db, commit: knownWrite}
	} else {
		results.settle = func(err error) { db.settle(ctx, s, err) }
	}
	return results
}

// settlingBatch leaves the wait to its transaction, if it has begun one.
type settlingBatch struct {
	pgx.BatchResults
	tx     pgx.Tx
	settle func(error) // nil if that is not needed, or is done
}

func (b *settlingBatch) Tx() pgx.Tx { return b.tx }

func (b *settlingBatch) Close() error {
	err := b.BatchResults.Close()
	if b.settle != nil {
		b.settle(err)
		b.settle = nil
	}
	return err
}
