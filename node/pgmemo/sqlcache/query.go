package sqlcache

import (
	"context"
	"database/sql/driver"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache/internal/sqltext"
)

// call is one call of QueryContext.
type call struct {
	*conn
	sql  string
	text sqltext.Text
	args []driver.NamedValue
	run  func() (driver.Rows, error) // sends it to the database

	isPrepared bool // by the program

	statement *statement
	analyzed  analysis.Effect // by the verdict on statement
	key       string
	plainArgs []any
	isInLoad  bool // a loader of package memo makes the call
	isReload  bool // its lookup has found an invalidated result
}

// query answers a call from the cache if it can, and else from the database. Any error is one of
// the wrapped driver.
func (q *call) query(ctx context.Context) (driver.Rows, error) {
	if q.text.LocksRows {
		q.cache.statements.of(q.text.Template).countPass(reason{refused, "the query locks rows"})
	}
	if !q.text.IsQuery {
		return q.send(ctx)
	}
	q.statement = q.cache.statements.of(q.text.Template)
	q.isInLoad = !errors.Is(memo.Depend(ctx), memo.ErrNoLoad)
	v := q.cache.verdictOf(ctx, q.statement, q.isInLoad)
	q.analyzed = v.effect
	if v.isUnchecked { // DDL may have changed the functions that it calls
		q.analyzed = q.text.DirectEffect
	}
	if v.reason != "" {
		return q.pass(ctx, reason{v.kind, v.reason})
	}
	if why := q.checkState(ctx); why.text != "" {
		return q.pass(ctx, why)
	}
	if q.isSessionStale || time.Now().After(q.session.expires) {
		if err := q.readSession(ctx); err != nil { // the query would have failed in the same way
			memo.SetTTL(ctx, -1)
			q.leaveClean()
			return nil, err
		}
	}
	if text := q.checkSession(); text != "" {
		return q.pass(ctx, reason{byConnection, text})
	}
	var err error
	q.key, q.plainArgs, err = keyOf(&q.session, q.sql, q.args)
	if err != nil {
		return q.pass(ctx, reason{byArgument, err.Error()})
	}
	return q.lookUp(ctx)
}

// checkState returns why the connection cannot use the cache at the moment, or no reason.
func (q *call) checkState(ctx context.Context) reason {
	switch {
	case isBypassed(ctx):
		return reason{byContext, "the query's context was created with sqlcache.Bypass"}
	case ctx.Err() != nil:
		return reason{failed, "the query's context was canceled or timed out"}
	case !q.text.HasTable && q.text.DirectEffect == analysis.NoEffect:
		return reason{refused, "the query reads no table and may be a health check"}
	case q.isPrepared && !q.traits.hasTypedQueries:
		return reason{byConnection, "prepared statements cannot be cached with this driver or query execution mode"}
	case q.tx >= passing:
		return reason{byTransaction, "the transaction has run an uncacheable statement, such as a write, or is not READ COMMITTED"}
	case q.openRows > 0, q.isUnwrapped:
		return reason{byConnection, "the connection has an open result set, or is used directly through Unwrap"}
	case q.cache.confirmer.isBehind():
		return reason{unconfirmedWrite, "the cache is bypassed until the invalidation of a write is confirmed"}
	}
	return reason{}
}

// checkSession returns why the connection's session rules out the cache, or "".
func (q *call) checkSession() string {
	if q.tx == cleanByDefault && !q.session.isReadCommitted {
		return "the transaction is not READ COMMITTED"
	}
	if err := q.cache.tracker.CheckSession(q.session.Session); err != nil {
		return err.Error()
	}
	return q.session.obstacle
}

// lookUp answers a query that may be cached.
func (q *call) lookUp(ctx context.Context) (driver.Rows, error) {
	results, began := q.cache.results, time.Now()
	isAdmitted := q.isInLoad || q.statement.admits(q.key)
	get := results.GetLocal
	if isAdmitted {
		get = results.Get
	}
	cached, err := get(ctx, q.key)
	q.isReload = errors.Is(err, memo.ErrInvalidated)
	if errors.Is(err, node.ErrNotFound) && isAdmitted {
		land, _ := q.cache.flights.join(ctx, q.key, q.patience())
		defer land()
		// Even if there was no flight to wait for, one may have ended while the owner was asked.
		cached, err = results.GetLocal(ctx, q.key)
	}
	switch {
	case err == nil:
		return q.serve(ctx, cached, isAdmitted, time.Since(began))
	case !errors.Is(err, node.ErrNotFound):
		return q.pass(ctx, reasonOf(err))
	case !isAdmitted:
		q.statement.countPass(reason{unprofitable, reasonUnprofitable})
		return q.sendPlain()
	}
	return q.load(ctx, began)
}

// patience returns how long the query waits for another one with the same key. A transaction must
// not: it may hold a lock for which DDL waits, and so the other query.
func (q *call) patience() time.Duration {
	if q.tx != idle {
		return 0
	}
	return q.cache.cfg.LookupTimeout + 2*q.statement.queryTime()
}

// serve returns a hit, whose lookup has taken some time.
func (q *call) serve(ctx context.Context, cached *result, isAdmitted bool, took time.Duration) (driver.Rows, error) {
	share := q.cache.cfg.Verify
	isVerified := share > 0 && rand.Float64() < share
	q.statement.countHit(isAdmitted, isVerified, took)
	if isVerified {
		return q.verify(ctx, cached)
	}
	q.hasSkipped = q.tx != idle
	return &bufferedRows{result: cached}, nil
}

var (
	errTooLarge = errors.New("cannot cache the query result: it is larger than MaxResultBytes")
	errFailed   = errors.New("no result to cache: the SQL query failed")
)

// load runs a query that has missed, once its value depends on what it reads.
func (q *call) load(ctx context.Context, began time.Time) (driver.Rows, error) {
	var rows *bufferedRows
	var queryErr error
	var queryTook time.Duration
	_, err := q.cache.results.Load(ctx, q.key, func(loading context.Context) (*result, error) {
		comment, err := q.track(loading)
		if err != nil {
			return nil, err
		}
		// The statement that the program or its driver has prepared may be older than the analysis.
		q.run = func() (driver.Rows, error) { return q.base.QueryContext(ctx, q.ownText(q.sql, comment), q.args) }
		sent := time.Now()
		rows, queryErr = q.read()
		queryTook = time.Since(sent)
		switch {
		case queryErr != nil || rows.hasFailed():
			return nil, errFailed
		case rows.rest != nil:
			return nil, errTooLarge
		}
		return rows.result, nil
	})
	switch {
	case queryErr != nil:
		return nil, queryErr
	case rows != nil:
		q.statement.countMiss(q.isReload, queryTook, time.Since(began)-queryTook, err)
		return rows, nil
	case errors.Is(err, tracking.ErrNotAnalyzed):
		q.statement.forgetVerdict()
		q.analyzed = analysis.Anything
	default:
		q.statement.charge(time.Since(began))
	}
	return q.pass(ctx, reasonOf(err))
}

// lookupsFactor is how many times the LookupTimeout a load may take before its query: a join needs
// queries of its own, and stamps after each.
const lookupsFactor = 3

func (q *call) track(ctx context.Context) (comment string, _ error) {
	args, ok := q.text.Arguments(q.plainArgs)
	if !ok {
		return "", errFailed // it will
	}
	ctx, cancel := context.WithTimeout(ctx, lookupsFactor*q.cache.cfg.LookupTimeout)
	defer cancel()
	return q.cache.tracker.Track(ctx, q.session.Session, q.text.Template, args, q.isReload)
}

// read runs a plain query, and reads as much of its result as could be cached.
func (q *call) read() (*bufferedRows, error) {
	live, err := q.sendPlain()
	if err != nil {
		return nil, err
	}
	return readRows(live, q.cache.cfg.MaxResultBytes), nil
}

// sendPlain runs a query that changes nothing. Only an error affects its transaction.
func (q *call) sendPlain() (driver.Rows, error) {
	q.hasSkipped = false
	rows, err := q.runOrReplan()
	end := func(err error) {
		if err != nil {
			q.leaveClean()
		}
	}
	if err != nil {
		end(err)
		return nil, err
	}
	return q.watchRows(rows, end), nil
}

// pass runs a query that is not cached for some reason.
func (q *call) pass(ctx context.Context, why reason) (driver.Rows, error) {
	q.statement.countPass(why)
	q.compareSettings()
	q.narrowEffect(ctx)
	return q.send(ctx)
}

// send runs any text.
func (q *call) send(ctx context.Context) (driver.Rows, error) {
	q.before(ctx, &q.text)
	rows, err := q.runOrReplan()
	end := func(err error) { q.after(&q.text, err) }
	if err != nil {
		end(err)
		return nil, err
	}
	return q.watchRows(rows, end), nil
}

// runOrReplan repeats a query whose columns have changed since pgx prepared it. Without the cache,
// a connection fails once, right after the DDL. With hits in between, that could be days later. The
// server has not begun the query, and pgx prepares it again after the error.
func (q *call) runOrReplan() (driver.Rows, error) {
	rows, err := q.run()
	e, ok := errors.AsType[*pgconn.PgError](err)
	isOutdatedPlan := ok && e.Routine == "RevalidateCachedQuery" && e.Code == "0A000" && e.Where == ""
	if isOutdatedPlan && q.text.IsQuery && q.tx == idle && !q.isPrepared {
		return q.run()
	}
	return rows, err
}

// flights lets concurrent misses of a key wait for the first one. They do not get its result, which
// may be older than they are, but look in the cache again. The zero value is ready to use.
type flights struct {
	mu     sync.Mutex // guards landed
	landed map[string]chan struct{}
}

// join waits up to patience for the flight of a key, or begins one if there is none. The caller
// must call land after its load.
func (f *flights) join(ctx context.Context, key string, patience time.Duration) (land func(), hasWaited bool) {
	f.mu.Lock()
	landed, isFlying := f.landed[key]
	if !isFlying {
		if f.landed == nil {
			f.landed = make(map[string]chan struct{})
		}
		landed = make(chan struct{})
		f.landed[key] = landed
	}
	f.mu.Unlock()
	if !isFlying {
		return func() { f.land(key, landed) }, false
	}
	select {
	case <-landed:
	case <-time.After(patience):
	case <-ctx.Done():
	}
	return func() {}, true
}

func (f *flights) land(key string, landed chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.landed, key)
	close(landed)
}
