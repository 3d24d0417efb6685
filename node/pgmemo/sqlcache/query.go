package sqlcache

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/sqltext"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// call is one call of QueryContext.
type call struct {
	*conn
	sql  string
	text sqltext.Text
	args []driver.NamedValue
	run  func() (driver.Rows, error) // sends the query to the database

	isPrepared bool   // the program has prepared the statement
	preparedAt uint64 // local.Cache.Definitions when it was prepared

	statement   *statement
	verdict     *verdict
	definitions uint64 // the local.Cache.Definitions for which the verdict holds
	values      []any  // the arguments of the template, as plain values
	key         string
	layout      layout
	isInLoad    bool // a loader of package memo makes the call
	isReload    bool // the cache lookup found an invalidated result

	pollPatience time.Duration // for how long the lookup may wait for a poll; zero if polls are slow
}

// query answers a call from the cache if it can, and otherwise from the database. All errors come
// from the wrapped driver, because a failure of the cache only causes a bypass.
func (q *call) query(ctx context.Context) (driver.Rows, error) {
	if !q.cache.isStarted.Load() {
		return q.send(ctx)
	}
	defer func() { q.hitNeedsQuery = false }()
	q.cache.widenBySurvey(&q.text)
	if q.text.LocksRows {
		q.cache.statements.of(q.text.Template).countPass(reason{refused, "the query locks rows"})
	}
	if !q.text.IsQuery {
		return q.send(ctx)
	}
	q.statement = q.cache.statements.of(q.text.Template)
	q.isInLoad = !errors.Is(memo.Depend(ctx), memo.ErrNoLoad)
	definitions := q.cache.results.Definitions()
	v := q.cache.verdictOf(ctx, q.statement, definitions, q.isInLoad)
	q.verdict, q.definitions = v, definitions
	q.avoidOutdatedStatement(ctx, definitions, v)
	if v.reason != "" {
		return q.pass(ctx, reason{v.kind, v.reason})
	}
	if why := q.checkState(ctx); why.text != "" {
		return q.pass(ctx, why)
	}
	if q.mustReadSession() {
		if err := q.readSession(ctx); err != nil { // the query would have failed in the same way
			memo.SetTTL(ctx, -1)
			q.leaveClean()
			return nil, err
		}
		if why := q.checkState(ctx); why.text != "" { // the transaction may have turned out to write
			return q.pass(ctx, why)
		}
	}
	if text := q.checkSession(); text != "" {
		q.leaveClean() // or each of its queries would read the session
		return q.pass(ctx, reason{byConnection, text})
	}
	if err := q.setKey(); err != nil {
		return q.pass(ctx, reason{byArgument, err.Error()})
	}
	if q.isInLoad {
		return q.loadForMemo(ctx)
	}
	return q.lookUp(ctx)
}

// avoidOutdatedStatement makes the server parse the query again after DDL. A prepared statement
// whose columns have changed fails at its next use. Without the cache, that is right after the DDL.
// Hits and loads skip the statement, so it could fail days later, and abort a transaction.
func (q *call) avoidOutdatedStatement(ctx context.Context, definitions uint64, v *verdict) {
	mayBeOutdated := q.traits.keepsStatements
	if q.isPrepared {
		mayBeOutdated = q.traits.hasTypedQueries && q.preparedAt != definitions
	}
	if mayBeOutdated && q.statement.wasAccepted.Load() {
		q.run = func() (driver.Rows, error) {
			comment := fmt.Sprintf("\n-- %d %t", definitions, v.isAccepted())
			return q.base.QueryContext(ctx, q.ownText(q.sql, comment), q.args)
		}
	}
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
	case q.tx >= bypassing:
		return reason{byTransaction, "the transaction has written, locked or failed, or is not READ COMMITTED"}
	case q.holdsPooledConnection() && (!q.isInLoad || len(q.verdict.query.Lookups) > 0):
		return reason{byTransaction, "the transaction holds a connection of a pooler, which a poll or a lookup may need"}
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
	if q.isPooled && q.cache.cannotPin.Load() {
		return "the pooler allows no transactions, so a miss cannot check its session"
	}
	if q.session.holdsLock { // a hit would hide the loss of the connection, and so of the lock
		return "the connection holds an advisory lock"
	}
	return q.session.obstacle
}

// lookUp answers a cacheable query from the cache, or from the database after a miss.
func (q *call) lookUp(ctx context.Context) (driver.Rows, error) {
	q.layout, q.pollPatience = q.chooseLayout(ctx), q.patienceForPolls(ctx)
	began, isAdmitted := time.Now(), q.statement.admits(q.key)
	cached, err := q.layout.get(ctx)
	if err != nil && q.pollPatience == 0 {
		return q.passWhilePollsAreSlow()
	}
	q.isReload = errors.Is(err, local.ErrInvalidated)
	if errors.Is(err, local.ErrMissing) && isAdmitted {
		land := q.joinFlight(ctx)
		defer land()
		// Even if there was no flight to wait for, one may have ended since the lookup.
		cached, err = q.layout.get(ctx)
	}
	switch {
	case err == nil:
		return q.serve(ctx, cached, isAdmitted, time.Since(began))
	case !errors.Is(err, local.ErrMissing):
		return q.pass(ctx, reasonOf(err))
	case !isAdmitted:
		q.statement.countPass(reason{unprofitable, reasonUnprofitable})
		rows, err := q.sendPlain()
		if err != nil {
			return nil, err
		}
		return rows, nil
	}
	return q.layout.load(ctx)
}

// Polls are slow for a query if they take slowPollFactor times as long as the query, and a share of
// LookupTimeout more. If the server is overloaded, both take longer, and hits still relieve it.
const (
	slowPollFactor = 4
	slowPollShare  = 10

	// Hits do not time their query, so one in retimedCalls passes anyway if polls may be slow.
	retimedCalls = 32
)

func (q *call) patienceForPolls(ctx context.Context) time.Duration {
	timeout, latency := q.cache.cfg.LookupTimeout, q.cache.results.PollLatency()
	if margin := timeout / slowPollShare; latency > margin {
		isSlow := latency > min(timeout, margin+slowPollFactor*q.statement.queryTime())
		if isSlow || rand.IntN(retimedCalls) == 0 {
			return 0
		}
	}
	return max(patienceOf(ctx, timeout), 1)
}

// passWhilePollsAreSlow keeps both times current that patienceForPolls compares. It loads nothing,
// because the lookups of a load would probably be as slow as the polls.
func (q *call) passWhilePollsAreSlow() (driver.Rows, error) {
	q.cache.results.Refresh()
	q.statement.countPass(reason{unavailable, "polls of the database fail, or take much longer than the query"})
	sent := time.Now()
	rows, err := q.sendPlain()
	if err != nil {
		return nil, err
	}
	q.statement.noteQueryTime(time.Since(sent))
	return rows, nil
}

// get returns the cached entries for keys, if all may be served. hit.result is the first entry.
func (q *call) get(ctx context.Context, keys ...string) (hit, error) {
	c := q.cache
	entries, err := c.results.GetAll(ctx, keys, q.pollPatience)
	if err != nil {
		return hit{}, err
	}
	// After DDL, the entries may be from a newer analysis than the layout that interprets them.
	isOutdated := c.results.Definitions() != q.definitions &&
		c.tracker.Analysis(ctx, c.results.BeginLoad(), q.text.Template) != q.verdict.query
	if isOutdated || c.group.wasPurged(ctx) {
		return hit{}, local.ErrInvalidated
	}
	return hit{entries[0].(*result), entries}, nil
}

// joinFlight waits for a running load of the same key (singleflight). The caller must call land
// when done. A transaction never waits: it may hold a lock that blocks DDL, which blocks the load.
func (q *call) joinFlight(ctx context.Context) (land func()) {
	patience := patienceOf(ctx, maxFlightWait)
	if q.tx != idle {
		patience = 0
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	land, _ = q.cache.flights.join(ctx, q.key, q.cache.cfg.LookupTimeout+2*q.statement.queryTime())
	return land
}

// maxFlightWait bounds the wait of a query without a deadline.
const maxFlightWait = 5 * time.Minute

// serve counts a hit and returns its rows. The parameter took is the lookup's latency.
func (q *call) serve(ctx context.Context, cached hit, isAdmitted bool, took time.Duration) (driver.Rows, error) {
	share := q.cache.cfg.Verify
	isVerified := share > 0 && rand.Float64() < share
	q.statement.countHit(isAdmitted, isVerified || q.hitNeedsQuery, took)
	if isVerified {
		return q.verify(ctx, cached)
	}
	q.txHadHit = q.tx != idle
	return &bufferedRows{result: cached.result}, nil
}

var (
	errTooLarge = errors.New("cannot cache the query result: it is larger than MaxResultBytes")
	errFailed   = errors.New("no result to cache: the SQL query failed")
)

// loadForMemo runs a query for a memo loader. The memo value is cached instead of the query's
// result. It depends on cluster tags, because other members may serve it.
func (q *call) loadForMemo(ctx context.Context) (driver.Rows, error) {
	c, s := q.cache, q.statement
	if q.verdict.query.UsesServerTime() {
		return q.pass(ctx, reason{refused, "a value of package memo cannot depend on the current time"})
	}
	if hook.Of(c.node).LackedQuorum(time.Now()) { // no analysis would be kept
		return q.pass(ctx, reasonOf(node.ErrNoQuorum))
	}
	soon, cancel := context.WithTimeout(ctx, patienceOf(ctx, c.cfg.LookupTimeout))
	isAnalyzed := c.tracker.Analysis(soon, nil, s.template) != nil
	_, err := c.group.readStamp(soon) // makes a purge invalidate the memo value too
	cancel()
	if err != nil {
		return q.pass(ctx, reasonOf(err))
	}
	if !isAnalyzed {
		c.awaitAnalysis(ctx, "memo "+s.template, func() { c.analyzeForLoads(s) })
	}
	return q.load(ctx, tracking.Query{Session: q.session.Session, SQL: s.template, Args: q.values}, nil)
}

// beginLoad records the cache's position. Call it before the query, and before deriving its tags.
func (q *call) beginLoad() tracking.Query {
	return tracking.Query{
		Load: q.cache.results.BeginLoad(), Analysis: q.verdict.query,
		Session: q.session.Session, SQL: q.text.Template, Args: q.values, IsReload: q.isReload,
	}
}

// load handles a miss: it records the query's tags, and then runs it. The callback keep caches a
// complete result, or returns why it did not. keep is nil for a memo loader.
func (q *call) load(ctx context.Context, request tracking.Query, keep func(*bufferedRows, tracking.Tracked) error) (driver.Rows, error) {
	began := time.Now()
	tracked, err := q.track(ctx, request)
	if errors.Is(err, tracking.ErrNotAnalyzed) && request.Load != nil {
		q.statement.forgetVerdict(q.verdict)
		q.verdict = unknown
	}
	if err != nil {
		q.statement.charge(time.Since(began))
		return q.pass(ctx, reasonOf(err))
	}
	switch isSame, err := q.pinSession(ctx); {
	case err != nil: // the query would have failed in the same way
		memo.SetTTL(ctx, -1)
		q.leaveClean()
		return nil, err
	case !isSame:
		return q.pass(ctx, reason{byConnection, analysis.ErrSessionChanged.Error()})
	}

	// The statement that the program or its driver has prepared may be older than the analysis.
	q.run = func() (driver.Rows, error) {
		return q.base.QueryContext(ctx, q.ownText(q.sql, tracked.Comment), q.args)
	}
	sent := time.Now()
	rows, err := q.read()
	if err != nil {
		memo.SetTTL(ctx, -1)
		return nil, err
	}
	queryTook := time.Since(sent)
	var unkept error
	switch {
	case rows.hasFailed():
		unkept = errFailed
	case rows.rest != nil:
		unkept = errTooLarge
	case keep != nil:
		unkept = keep(rows, tracked)
	}
	if unkept != nil {
		memo.SetTTL(ctx, -1)
	}
	q.cache.group.countLoad(queryTook)
	q.statement.countMiss(q.isReload, queryTook, time.Since(began)-queryTook, unkept)
	if hint := q.statement.describe().Hint; hint != "" {
		q.cache.actOnHint(hint, q.verdict.query)
	}
	return rows, nil
}

// lookupsFactor times LookupTimeout limits the time to derive a query's tags. It is above 1 because
// deriving the tags of a join takes extra queries.
const lookupsFactor = 3

func (q *call) limitLookups(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, patienceOf(ctx, lookupsFactor*q.cache.cfg.LookupTimeout))
}

func (q *call) track(ctx context.Context, request tracking.Query) (tracking.Tracked, error) {
	ctx, cancel := q.limitLookups(ctx)
	defer cancel()
	return q.cache.tracker.Track(ctx, request)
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
func (q *call) sendPlain() (*liveRows, error) {
	q.txHadHit = false
	rows, err := q.runOrReplan()
	q.cache.process.RequirePoll()
	end := func(err error) {
		q.unpinSession()
		if err != nil {
			q.leaveClean()
		}
	}
	if err != nil {
		end(err)
		return nil, err
	}
	return q.watchRows(rows, true, end), nil
}

// pass runs a query without the cache, and counts the reason in the statement's statistics.
func (q *call) pass(ctx context.Context, why reason) (driver.Rows, error) {
	q.statement.countPass(why)
	if q.text.HasTable {
		q.cache.results.NoteUncached()
	}
	q.compareSettings()
	q.narrowEffect(ctx)
	return q.send(ctx)
}

// send runs any statement, including a write, on the database. Its result is not cached.
func (q *call) send(ctx context.Context) (driver.Rows, error) {
	text := &q.text
	q.before(ctx, text)
	rows, err := q.runOrReplan()
	q.cache.process.RequirePoll()
	end := func(err error) { q.after(ctx, text, err) }
	if err != nil {
		end(err)
		return nil, err
	}
	hasOneSnapshot := text.IsQuery && text.Effect == analysis.NoEffect && !text.Locks
	live := q.watchRows(rows, hasOneSnapshot, end)

	// The server commits a write before it sends a small result, and a program may act on the first
	// row, so read ahead to confirm first. With a large result, a program cannot rely on the commit
	// until it has read the last row.
	mayCommit := q.tx != bypassing || text.Commits
	if q.unconfirmed != analysis.NoEffect && mayCommit {
		return readRows(live, max(q.cache.cfg.MaxResultBytes, minReadAhead)), nil
	}
	return live, nil
}

// minReadAhead is in bytes. It far exceeds the server's 8 KiB output buffer.
const minReadAhead = 1 << 20

// runOrReplan runs the query, and retries once if undetected DDL has changed its columns since pgx
// prepared it. That is safe: the server has not executed the query, and pgx prepares it again.
func (q *call) runOrReplan() (driver.Rows, error) {
	rows, err := q.run()
	e, ok := errors.AsType[*pgconn.PgError](err)
	isOutdatedPlan := ok && e.Routine == "RevalidateCachedQuery" && e.Code == "0A000" && e.Where == ""
	if isOutdatedPlan && q.text.IsQuery && q.tx == idle && !q.isPinned && !q.isPrepared {
		return q.run()
	}
	return rows, err
}
