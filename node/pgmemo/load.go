package pgmemo

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/node/internal/memohook"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

// A load must read the stamps of its tags before its data. But the tags follow from the analysis of
// the query, and that depends on the session of the connection: its role, its search_path and its
// server. There are two ways to know the session in time:
//
//   - sendOnConnection acquires a connection, and asks it.
//   - sendAssuming assumes the session of the last load. That saves a round trip, and holds no
//     connection while other members are asked for stamps. It is the usual way, unless the pool has
//     a hook that may give each context another session.
//
// Either way, the batch begins by selecting the session, so a wrong assumption is noticed.

// errUnknownSession means that a connection must be asked for its session.
var errUnknownSession = errors.New("the PostgreSQL connection's settings, such as role and search_path, are unknown or have changed")

// sendInLoad sends some queries if ctx is that of a Load.
func (db *DB) sendInLoad(ctx context.Context, queries ...*pgx.QueuedQuery) (_ pgx.BatchResults, isLoad bool) {
	stamp, err := memohook.Stamp(ctx, db.names.all())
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

// send makes the Load depend on what some queries read, and then sends them.
func (db *DB) send(ctx context.Context, stamp string, queries []*pgx.QueuedQuery) (pgx.BatchResults, error) {
	if err := db.follower.check(); err != nil {
		return nil, fmt.Errorf("pgmemo: %w", err)
	}
	if db.cannotCache(ctx, stamp) {
		return db.sendUntracked(ctx, queries)
	}
	if !db.hasSessionHook {
		results, err := db.sendAssuming(ctx, validity{stamp, *db.lastSession.Load()}, queries)
		if !errors.Is(err, errUnknownSession) {
			return results, err
		}
	}
	return db.sendOnConnection(ctx, stamp, queries)
}

// route is where the queries of a load run.
type route struct {
	validity
	sender interface {
		SendBatch(context.Context, *pgx.Batch) pgx.BatchResults
	}

	analysisStamp string // of the query that is being bound
}

// commented makes pgx prepare a query again once its analysis is outdated. Otherwise its names
// could still mean the objects from before some DDL.
func (r route) commented(sql string) string {
	return fmt.Sprintf("%s\n-- %x%x", sql, r.stamp, r.analysisStamp)
}

// confirm checks the session in which a batch has run. If it fails, it closes the results.
func (r route) confirm(batch *pgx.Batch, results pgx.BatchResults) error {
	actual, err := analysis.ScanSession(results.QueryRow(), nil)
	if err != nil {
		return cmp.Or(err, discard(batch, results))
	}
	if actual != r.session {
		_ = discard(batch, results) // their errors were not meant for this session either
		return errUnknownSession
	}
	return nil
}

// sendAssuming fails with errUnknownSession if a query has no valid analysis, or if the connection
// has turned out to have another session.
func (db *DB) sendAssuming(ctx context.Context, assumed validity, queries []*pgx.QueuedQuery) (pgx.BatchResults, error) {
	return db.sendTracked(ctx, route{validity: assumed, sender: db.pool}, queries, func(sql string) (*knownQuery, *verdict, error) {
		return db.analyses.lookup(ctx, sql, assumed)
	})
}

func (db *DB) sendOnConnection(ctx context.Context, stamp string, queries []*pgx.QueuedQuery) (pgx.BatchResults, error) {
	conn, err := db.pool.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	isHandedOver := false
	defer func() {
		if !isHandedOver {
			conn.Release()
		}
	}()
	session, err := db.askSession(ctx, conn.Conn())
	if err != nil {
		return nil, err
	}
	r := route{validity: validity{stamp, session}, sender: conn}
	results, err := db.sendTracked(ctx, r, queries, func(sql string) (*knownQuery, *verdict, error) {
		return db.analyses.analyze(ctx, conn.Conn(), sql, r.validity, byLoader)
	})
	if errors.Is(err, errUnknownSession) {
		return nil, fmt.Errorf("pgmemo: %w", untracked("the connection's server, role or search_path changed between transactions; with a pooler such as PgBouncer, use the same settings on all connections"))
	}
	if err != nil {
		return nil, err
	}
	isHandedOver = true
	return acquiredBatch{results, conn}, nil
}

// sendTracked sends some queries once the Load depends on them, and decides whether the Load's
// value may be cached.
func (db *DB) sendTracked(ctx context.Context, r route, queries []*pgx.QueuedQuery, analyze analyzer) (pgx.BatchResults, error) {
	batch, err := db.track(ctx, r, queries, analyze)
	if err != nil {
		return nil, err
	}
	results := r.sender.SendBatch(ctx, batch.Batch)
	if err := r.confirm(batch.Batch, results); err != nil {
		return nil, err
	}
	if !db.follower.admitLoad(r.session.Server) || batch.readsUntracked {
		memo.SetTTL(ctx, -1)
		db.uncached.Add(1)
	}
	return &comparedBatch{results, batch.runs}, nil
}

// askSession returns the session of a connection, unless its queries cannot be tracked at all.
func (db *DB) askSession(ctx context.Context, conn *pgx.Conn) (analysis.Session, error) {
	session, err := analysis.ScanSession(conn.QueryRow(ctx, analysis.SessionSQL))
	if err == nil {
		err = db.checkSession(session)
	}
	if err == nil {
		db.lastSession.Store(&session)
	}
	return session, err
}

func (db *DB) checkSession(session analysis.Session) error {
	switch {
	case session.Database != db.database:
		return fmt.Errorf("pgmemo: %w", untracked("the pool is connected to two databases, %q and %q; use a separate pool and Config.Name for each", db.database, session.Database))
	case session.IsStandby:
		return fmt.Errorf("pgmemo: %w", untracked("the pool is connected to a standby; add target_session_attrs=read-write to the connection string"))
	}
	return nil
}

// trackedBatch is a batch on whose tags the Load depends. Its first query selects the session.
type trackedBatch struct {
	*pgx.Batch
	runs           []run
	readsUntracked bool // a table that has lost its triggers
}

// sessionSQLFor returns a query with one more column than an analysis.Session. With row_security
// off, a query fails if its role has lost an exemption since the analysis, and returns no filtered
// rows. The setting ends with the implicit transaction of the batch.
func sessionSQLFor(hasRowSecurity bool) string {
	if hasRowSecurity {
		return analysis.SessionSQL + ", pg_catalog.set_config('row_security', 'off', true)"
	}
	return analysis.SessionSQL + ", ''"
}

// analyzer returns a valid analysis of a query, on whose tag the Load then depends.
type analyzer func(sql string) (*knownQuery, *verdict, error)

// track makes the Load depend on what some queries read, and returns the batch to send.
func (db *DB) track(ctx context.Context, r route, queries []*pgx.QueuedQuery, analyze analyzer) (trackedBatch, error) {
	batch := trackedBatch{Batch: &pgx.Batch{}}
	first := batch.Queue(sessionSQLFor(false))
	var tags tagSet
	for _, queued := range queries {
		sql, args, err := withoutOptions(ctx, queued.SQL, queued.Arguments)
		if err != nil {
			return batch, fmt.Errorf("pgmemo: %w", err)
		}
		known, v, err := analyze(sql)
		if err != nil {
			return batch, explainAnalysis(err)
		}
		r.analysisStamp = v.stamp
		b, err := db.bind(ctx, r, sql, v.query, args)
		if err != nil {
			return batch, fmt.Errorf("pgmemo: %w", err)
		}
		known.count(b)
		tags.addAll(b.tags)
		batch.readsUntracked = batch.readsUntracked || whyUncached(v.query) != ""
		if v.query.HasRowSecurity {
			first.SQL = sessionSQLFor(true)
		}

		next := run{reloads: db.reloads, known: known, id: b.runID}
		batch.runs = append(batch.runs, next)
		batch.Queue(r.commented(sql), b.args...).Fn = next.compared(queued.Fn)
	}
	return batch, tags.depend(ctx)
}

// explainAnalysis adds the package's prefix to an error, and ErrUntracked to a refusal.
func explainAnalysis(err error) error {
	if refusal, ok := errors.AsType[*analysis.Refusal](err); ok {
		return fmt.Errorf("pgmemo: %w", untracked("%s", refusal.Reason))
	}
	return fmt.Errorf("pgmemo: %w", err)
}

// discard closes the results of a batch without calling the program's callbacks.
func discard(batch *pgx.Batch, results pgx.BatchResults) error {
	for _, q := range batch.QueuedQueries {
		q.Fn = nil
	}
	return results.Close()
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
		return "", nil, untracked("the pgx option %T is not supported as an argument; remove it, or set it in the pool's configuration", option)
	}
	return sql, args, nil
}
