package sqlcache

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"time"

	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/sqltext"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// baseConn is a connection of pgx or lib/pq.
type baseConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.ExecerContext
	driver.QueryerContext
}

// txState is the state of the server's transaction. BEGIN is always sent at once, so that a broken
// connection fails while database/sql can still retry on another one.
type txState uint8

const (
	idle txState = iota

	// A clean transaction has run only plain queries, without an error. Under READ COMMITTED, each
	// query has its own snapshot, as outside a transaction, so it may use the cache.
	cleanByDefault // at the session's default isolation level
	cleanReadCommitted

	// bypassing is any other transaction. Its queries bypass the cache.
	bypassing

	// uncertain means that the state is unknown. It lasts until a transaction has clearly ended.
	uncertain
)

// conn wraps one of the program's connections. database/sql never uses a conn concurrently.
type conn struct {
	cache        *Cache
	base         baseConn
	traits       traits
	hasResetHook bool      // ResetSession may run statements
	owner        io.Closer // a connector that exists only for this connection, or nil

	session        session
	isSessionStale bool // a statement may have changed the session since it was read
	hitNeedsQuery  bool // new or just reset: a hit needs a session query, so it saves no time

	tx                   txState
	beginSentAt, begunAt time.Time       // the clean transaction began in this interval
	txHadHit             bool            // the transaction had a hit that the server did not see
	unconfirmed          analysis.Effect // strongest effect not yet confirmed
	hasDDL               bool            // an unconfirmed statement included DDL
	exemptedBy           *survey         // first survey that let a write skip confirmation, or nil
	deallocations        int             // counts possible drops of prepared statements
	openRows             int             // the wrapped driver's open result sets
	isUnwrapped          bool
	taggedChanges        uint64 // local.Cache.TaggedChanges before the commit

	// hasUncachedRead is true after a statement that was taken for a read. In a transaction, the
	// server must confirm that before the next use of the cache.
	hasUncachedRead bool

	mayHoldLock   bool // may have taken a session advisory lock since it left the pool
	hasTempSchema bool // the session has had a temporary schema
	isPooled      bool // a pooler may give each transaction another session
	isPinned      bool // see pinSession

	acceptedSettings string // the last session settings that matched the cache's
	isOutdated       bool   // the pool must discard it, usually after a change of settings
}

// before records the possible effects of a statement that is about to be sent to the database.
func (cn *conn) before(ctx context.Context, text *sqltext.Text) {
	memo.SetTTL(ctx, -1) // a calling memo loader must not cache: this statement is untracked
	if text.IsSet && cn.txHadHit {
		// The server never saw the hit. Send a query, so that it rejects a late SET TRANSACTION.
		_, _ = cn.base.ExecContext(ctx, "SELECT", nil)
	}
	if text.IsSet || text.Effect != analysis.NoEffect {
		cn.txHadHit = false
	}
	if text.Deallocates {
		cn.deallocations++
	}
	isRead := text.IsQuery && text.Effect == analysis.NoEffect && !text.SetsConfig && !text.Locks
	if !isRead {
		cn.leaveClean()
	}
	cn.hasUncachedRead = isRead
	if text.Transaction == sqltext.Begins {
		cn.beginSentAt = time.Now()
	}
	cn.taggedChanges = cn.cache.taggedChanges()
	mayCallLock := text.Effect == analysis.Anything || (text.IsQuery && text.Effect != analysis.NoEffect)
	cn.mayHoldLock = cn.mayHoldLock || text.Locks || mayCallLock
	cn.hasDDL = cn.hasDDL || text.Defines
	effect, keepsSession := cn.narrowWrite(text)
	cn.unconfirmed = max(cn.unconfirmed, effect)
	keepsSession = keepsSession || isRead || text.Transaction == sqltext.Begins
	cn.isSessionStale = cn.isSessionStale || !keepsSession
}

// leaveClean makes the rest of the transaction bypass the cache.
func (cn *conn) leaveClean() {
	if cn.tx == cleanByDefault || cn.tx == cleanReadCommitted {
		cn.tx = bypassing
	}
}

// after updates the transaction state once a statement has run, and confirms any writes that may
// have been committed. It does so after an error too: a procedure may commit and then fail.
func (cn *conn) after(ctx context.Context, text *sqltext.Text, err error) {
	switch change := text.Transaction; {
	case change == sqltext.Keeps && err != nil:
		cn.leaveClean()
	case change == sqltext.Keeps:
	case err != nil:
		cn.tx = uncertain
	case change == sqltext.Begins && cn.tx == idle:
		cn.tx, cn.begunAt = cleanByDefault, time.Now()
	case change == sqltext.Begins, change == sqltext.BeginsOwn:
		cn.tx = bypassing
	default:
		cn.tx = idle
	}
	if text.Transaction != sqltext.Keeps {
		cn.txHadHit = false
	}
	if usesTable := text.HasTable || cn.unconfirmed != analysis.NoEffect; usesTable && err == nil {
		cn.cache.noteUsed()
	}
	isUndone := text.Transaction == sqltext.RollsBack && !text.Commits && err == nil
	switch {
	case isUndone:
		cn.forgetWrites()
	case cn.tx == idle:
		cn.confirm(ctx)
	case text.Commits || cn.tx == uncertain: // some writes may still be uncommitted
		effect, hasDDL := cn.unconfirmed, cn.hasDDL
		cn.confirm(ctx)
		cn.unconfirmed, cn.hasDDL = effect, hasDDL
	}
}

func (cn *conn) confirm(ctx context.Context) {
	c := cn.cache
	defer cn.forgetWrites()
	if cn.exemptedBy != nil && c.surveyor.wasWarnedSince(cn.exemptedBy) {
		cn.unconfirmed = max(cn.unconfirmed, analysis.Writes)
	}
	if cn.unconfirmed == analysis.NoEffect {
		return
	}
	if cn.hasDDL {
		c.confirmer.ddlCommits.Add(1)
		c.noteMigration()
	}
	// A connection from before the start of the cache may not have read its session yet.
	if !c.isStarted.Load() || (cn.session.Server == "" && !cn.tryReadSession()) {
		c.waitOutLeases(ctx)
		return
	}
	if !cn.mayChangeCachedData() {
		return
	}
	most := c.cfg.WriteTimeout
	if cn.mayBlockPolls() {
		most = leases.WaitOut // then all leases have ended anyway
	}
	c.confirmer.confirm(ctx, tracking.Write{Session: cn.session.Session, Effect: cn.unconfirmed, TaggedChanges: cn.taggedChanges}, most)
	if c.isOfDriver && c.life.Err() != nil { // sql.DB.Close does not wait for open transactions
		c.waitOutLeases(ctx)
		return
	}
	if cn.hasDDL {
		soon, cancel := context.WithTimeout(ctx, patienceOf(ctx, c.cfg.WriteTimeout))
		defer cancel()
		c.results.WarnOfDDL(soon)
	}
}

func (cn *conn) forgetWrites() {
	cn.unconfirmed, cn.hasDDL, cn.exemptedBy = analysis.NoEffect, false, nil
}

// tryReadSession rereads the session, if the connection is idle, and reports whether it succeeded.
func (cn *conn) tryReadSession() (ok bool) {
	if cn.tx != idle || cn.openRows > 0 || cn.cache.life.Err() != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), analysisTimeout)
	defer cancel()
	return cn.readSession(ctx) == nil
}

// mayChangeCachedData returns false for a connection to a standby or to another database. It
// rereads the session if the server seems wrong, because connections survive the promotion of a
// standby, and a server restart behind a pooler.
func (cn *conn) mayChangeCachedData() bool {
	c := cn.cache
	err := c.tracker.CheckSession(cn.session.Session)
	isInDoubt := errors.Is(err, tracking.ErrStandby) || errors.Is(err, tracking.ErrOtherServer)
	if isInDoubt && cn.tryReadSession() {
		err = c.tracker.CheckSession(cn.session.Session)
	}
	return !errors.Is(err, tracking.ErrStandby) && !errors.Is(err, tracking.ErrOtherDatabase)
}

// ExecContext implements driver.ExecerContext.
func (cn *conn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	text := cn.cache.parser.Parse(query)
	return cn.exec(ctx, text, func() (driver.Result, error) { return cn.base.ExecContext(ctx, query, args) })
}

func (cn *conn) exec(ctx context.Context, text sqltext.Text, run func() (driver.Result, error)) (driver.Result, error) {
	cn.cache.widenBySurvey(&text)
	cn.cache.narrowBySurvey(&text)
	cn.before(ctx, &text)
	result, err := run()
	if text.Transaction != sqltext.Begins || err != nil {
		cn.cache.process.RequirePoll()
	}
	cn.after(ctx, &text, err)
	return result, err
}

// QueryContext implements driver.QueryerContext.
func (cn *conn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	run := func() (driver.Rows, error) { return cn.base.QueryContext(ctx, query, args) }
	q := call{conn: cn, sql: query, text: cn.cache.parser.Parse(query), args: args, run: run}
	return cn.scannable(q.query(ctx))
}

// BeginTx implements driver.ConnBeginTx.
func (cn *conn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	cn.beginSentAt, cn.hasUncachedRead = time.Now(), false
	base, err := cn.base.BeginTx(ctx, opts)
	cn.begunAt = time.Now()
	if err != nil {
		return nil, err
	}
	switch level := sql.IsolationLevel(opts.Isolation); {
	case cn.tx != idle:
		cn.tx = bypassing
	case level == sql.LevelDefault:
		cn.tx = cleanByDefault
	case level == sql.LevelReadCommitted:
		cn.tx = cleanReadCommitted
	default:
		cn.tx = bypassing
	}
	return tx{cn, base, ctx}, nil
}

// Begin implements driver.Conn.
func (cn *conn) Begin() (driver.Tx, error) {
	return cn.BeginTx(context.Background(), driver.TxOptions{})
}

// tx wraps a driver.Tx. It treats the transaction as ended even if Commit or Rollback fails,
// because pgx and lib/pq close a connection whose transaction is still open then.
type tx struct {
	conn *conn
	base driver.Tx
	ctx  context.Context // of BeginTx, which also limits the commit
}

// Commit implements driver.Tx.
func (t tx) Commit() error {
	cn := t.conn
	cn.taggedChanges = cn.cache.taggedChanges()
	err := t.base.Commit()
	if cn.tx >= bypassing {
		cn.cache.process.RequirePoll()
	}
	if cn.unconfirmed != analysis.NoEffect && err == nil { // a look may have missed its new tables
		cn.cache.noteUsed()
	}
	cn.tx, cn.txHadHit = idle, false
	cn.confirm(t.ctx)
	return err
}

// Rollback implements driver.Tx.
func (t tx) Rollback() error {
	err := t.base.Rollback()
	t.conn.tx, t.conn.txHadHit = idle, false
	t.conn.forgetWrites()
	return err
}

// CheckNamedValue implements driver.NamedValueChecker.
func (cn *conn) CheckNamedValue(arg *driver.NamedValue) error {
	if checker, ok := cn.base.(driver.NamedValueChecker); ok {
		return checker.CheckNamedValue(arg)
	}
	return driver.ErrSkip
}

// Ping implements driver.Pinger.
func (cn *conn) Ping(ctx context.Context) error {
	if pinger, ok := cn.base.(driver.Pinger); ok {
		return pinger.Ping(ctx)
	}
	return nil
}

// ResetSession implements driver.SessionResetter.
func (cn *conn) ResetSession(ctx context.Context) error {
	cn.isSessionStale = cn.isSessionStale || cn.hasResetHook
	cn.hitNeedsQuery = cn.hasResetHook
	cn.forgetLocks()
	if resetter, ok := cn.base.(driver.SessionResetter); ok {
		return resetter.ResetSession(ctx)
	}
	return nil
}

// forgetLocks discards what is known of advisory locks when the pool reuses the connection. A
// program cannot choose its pooled connection, so it cannot rely on a lock from an earlier use.
func (cn *conn) forgetLocks() {
	cn.isSessionStale = cn.isSessionStale || cn.session.holdsLock
	cn.mayHoldLock = false
}

// IsValid implements driver.Validator. database/sql calls it when the connection returns to the
// pool. After Unwrap, any statement may have run, so it confirms a write and returns false.
func (cn *conn) IsValid() bool {
	if cn.isUnwrapped {
		cn.cache.process.RequirePoll()
		cn.unconfirmed, cn.hasDDL, cn.taggedChanges = analysis.Anything, true, 0
		cn.confirm(context.Background())
		return false
	}
	validator, ok := cn.base.(driver.Validator)
	return !cn.isOutdated && !isClosed(cn.base) && (!ok || validator.IsValid())
}

// Unwrap returns the connection of the wrapped driver.
func (cn *conn) Unwrap() driver.Conn {
	cn.isUnwrapped = true
	return cn.base
}

// Close implements driver.Conn.
func (cn *conn) Close() error {
	cn.park()
	err := cn.base.Close()
	cn.cache.noteClosed()
	if cn.owner != nil {
		err = errors.Join(err, cn.owner.Close())
	}
	return err
}
