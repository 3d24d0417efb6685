package pgmemo

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

const (
	// maxAnalyses bounds the memory if a program puts values into the text of its queries.
	maxAnalyses = 4096

	// reparseAfter is when a refused query is parsed again, because its names may mean other objects.
	reparseAfter = 10 * time.Second
)

// analyses has the analyses of the queries that this member's loads have run. It is safe for
// concurrent use.
type analyses struct {
	pool     *pgxpool.Pool
	database string // that is followed
	log      zerolog.Logger

	known   *lru.Cache[analysisKey, *knownQuery]
	session atomic.Pointer[string] // that the last query has had; see analysis.SessionSQL
}

type analysisKey struct{ session, sql string }

// knownQuery is a query that a load has run.
type knownQuery struct {
	turn chan struct{} // is held during an analysis, so that concurrent loads share it
	last atomic.Pointer[verdict]

	runs, coarseRuns atomic.Uint64
}

// verdict is the result of an analysis. DDL causes a reset, so it holds for as long as the tag of
// all values keeps the stamp that was read before it.
type verdict struct {
	stamp   string
	at      time.Time
	query   *analysis.Query
	refusal *analysis.Refusal // in place of query
}

func newAnalyses(pool *pgxpool.Pool, s server, log zerolog.Logger) *analyses {
	known, _ := lru.New[analysisKey, *knownQuery](maxAnalyses) // it fails only for a size below 1
	a := &analyses{pool: pool, database: s.database, log: log, known: known}
	a.session.Store(&s.session)
	return a
}

func (a *analyses) entry(key analysisKey) *knownQuery {
	if k, ok := a.known.Get(key); ok {
		return k
	}
	k := &knownQuery{turn: make(chan struct{}, 1)}
	if other, ok, _ := a.known.PeekOrAdd(key, k); ok {
		return other
	}
	return k
}

// get returns the analysis of a query for a stamp.
func (a *analyses) get(ctx context.Context, k *knownQuery, key analysisKey, stamp string) (*analysis.Query, error) {
	if q := k.validFor(key.session, stamp); q != nil {
		return q, nil
	}
	select {
	case k.turn <- struct{}{}:
		defer func() { <-k.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if q := k.validFor(key.session, stamp); q != nil {
		return q, nil
	}
	last := k.last.Load()
	next, err := a.analyze(ctx, key.sql, last)
	if err != nil {
		return nil, err
	}
	next.stamp = stamp
	k.last.Store(next)
	if last == nil || (last.query == nil) != (next.query == nil) {
		a.report(next)
	}
	if next.refusal != nil {
		return nil, fmt.Errorf("%w: %s", ErrUntracked, next.refusal.Reason)
	}
	return next.query, nil
}

func (k *knownQuery) validFor(session, stamp string) *analysis.Query {
	if v := k.last.Load(); v != nil && v.stamp == stamp && v.query != nil && v.query.Session == session {
		return v.query
	}
	return nil
}

// analyze returns a verdict without a stamp. last may be nil.
func (a *analyses) analyze(ctx context.Context, sql string, last *verdict) (*verdict, error) {
	conn, err := a.pool.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Release()
	if last != nil && last.refusal != nil && time.Since(last.at) < reparseAfter && last.refusal.Holds(ctx, conn.Conn()) {
		return &verdict{at: last.at, refusal: last.refusal}, nil
	}
	q, err := analysis.Analyze(ctx, conn.Conn(), sql)
	if refusal, ok := errors.AsType[*analysis.Refusal](err); ok {
		return &verdict{at: time.Now(), refusal: refusal}, nil
	}
	if err != nil {
		return nil, err
	}
	if q.Database != a.database {
		return nil, fmt.Errorf("%w: the pool has connections to the databases %q and %q: use a pool and a Config.Name for each", ErrUntracked, a.database, q.Database)
	}
	return &verdict{at: time.Now(), query: q}, nil
}

// report logs what the user can improve. It leaves the SQL to DB.Queries, because literals in it
// may be secret.
func (a *analyses) report(v *verdict) {
	if v.refusal != nil {
		a.log.Warn().Str("reason", v.refusal.Reason).Msg("refused a query whose result could change unnoticed")
		return
	}
	for _, d := range dependenciesOf(v.query) {
		if d.Hint != "" {
			a.log.Info().Str("table", d.Table).Str("hint", d.Hint).Msg("a query depends on a whole table, because a column is not watched")
		}
	}
}
