package sqlcache

import (
	"cmp"
	"context"
	"crypto/sha256"
	"database/sql/driver"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/tracking"
)

// session is the state of a connection on which its results depend.
type session struct {
	analysis.Session
	digest          [sha256.Size]byte // of all that can change a result; each key includes it
	isReadCommitted bool              // by default
	holdsLock       bool              // see conn.mayHoldLock
	pid             int64             // of the server's process
	obstacle        string            // why none of its queries is cached, or ""

	zone                 string // its TimeZone
	hasStandardIntervals bool   // by its IntervalStyle

	// A session also changes without a statement: by a reload of the server's configuration, or
	// because a pooler has moved to another server. So it is read again after this time.
	expires time.Time
}

// defaultSessionAge is the default of pgmemo.Config.MaxLag.
const defaultSessionAge = 15 * time.Second

// idleShare is which part of the server's idle timeouts a session lasts at most. The server knows
// nothing of hits, and would otherwise close a connection that is in use.
const idleShare = 10

// resultSettings change the results of the queries that an analysis accepts. To read pg_settings
// instead would take a millisecond.
var resultSettings = strings.Fields(`
	TimeZone DateStyle IntervalStyle timezone_abbreviations extra_float_digits bytea_output
	lc_monetary lc_numeric lc_time xmlbinary xmloption default_text_search_config
	gin_fuzzy_search_limit row_security quote_all_identifiers backslash_quote
	pg_trgm.similarity_threshold pg_trgm.word_similarity_threshold
	pg_trgm.strict_word_similarity_threshold`)

// sessionSQL selects a session.
var sessionSQL = analysis.SessionSQL + `,
 pg_catalog.concat_ws('|', pg_catalog.current_setting('` + strings.Join(resultSettings, `', true), pg_catalog.current_setting('`) + `', true)),
 pg_catalog.current_setting('default_transaction_isolation') = 'read committed',
 CASE WHEN pg_catalog.current_setting('standard_conforming_strings') = 'off'
   OR pg_catalog.current_setting('transform_null_equals') = 'on'
   OR pg_catalog.current_setting('array_nulls') = 'off'
  THEN 'the connection has a non-default standard_conforming_strings, transform_null_equals or array_nulls' ELSE '' END,
 extract(epoch FROM least(
  nullif(pg_catalog.current_setting('idle_in_transaction_session_timeout'), '0')::interval,
  nullif(pg_catalog.current_setting('idle_session_timeout'), '0')::interval))::float8,
 pg_catalog.pg_backend_pid()::int8,
 pg_catalog.pg_current_xact_id_if_assigned() IS NOT NULL`

// One of these follows. The second doubles the cost on a new connection, so it is only for one that
// has had a temporary schema. Behind PgBouncer, analyses leave empty ones.
const (
	tempSchemaSQL  = ", pg_catalog.pg_my_temp_schema() <> '0'"
	tempObjectsSQL = `, EXISTS (SELECT FROM pg_catalog.pg_depend
 WHERE refclassid = 2615 AND refobjid = pg_catalog.pg_my_temp_schema())`
)

// locksSQL stops all other sessions from taking locks for a moment, so it is only added if needed.
const locksSQL = `, EXISTS (SELECT FROM pg_catalog.pg_locks
 WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid())`

func (cn *conn) mustReadSession() bool {
	mayHaveWritten := cn.hasUncachedRead && cn.tx != idle
	return cn.isSessionStale || mayHaveWritten || time.Now().After(cn.session.expires)
}

// readSession asks the server. After an error, the session stays stale.
func (cn *conn) readSession(ctx context.Context) error {
	sql := sessionSQL + tempSchemaSQL
	if cn.hasTempSchema {
		sql = sessionSQL + tempObjectsSQL
	}
	if cn.mayHoldLock {
		sql += locksSQL
	}
	if isFirst := cn.session.Server == ""; isFirst && cn.cache.hasPooler.Load() {
		defer time.AfterFunc(queuedAfter, cn.cache.process.noteRefusal).Stop()
	}
	rows, err := cn.base.QueryContext(ctx, cn.ownText(sql, ""), nil)
	if err != nil {
		return err
	}
	row := make([]driver.Value, len(rows.Columns()))
	if err := cmp.Or(rows.Next(row), rows.Close()); err != nil {
		return err
	}
	hasTemp := row[10] == true
	if hasTemp && !cn.hasTempSchema {
		cn.hasTempSchema = true
		return cn.readSession(ctx)
	}

	text := func(i int) string { return fmt.Sprintf("%s", row[i]) }
	s := session{isReadCommitted: row[5] == true, obstacle: text(6)}
	s.Session = analysis.Session{Settings: text(0), Database: text(1), Server: text(2), IsStandby: row[3] == true}
	s.digest = sha256.Sum256(fmt.Appendf(nil, "%q %#v %q", cn.traits.name, s.Session, text(4)))
	if hasTemp {
		s.obstacle = "the connection has temporary tables or other temporary objects"
	}
	s.zone, _, _ = strings.Cut(text(4), "|")
	s.hasStandardIntervals = strings.Contains(text(4), "|sql_standard|")
	s.pid, _ = row[8].(int64)
	s.holdsLock = cn.mayHoldLock && row[11] == true
	cn.mayHoldLock = s.holdsLock
	cn.isPooled = cn.isPooled || s.pid != cmp.Or(cn.traits.pid, cn.session.pid, s.pid)
	if cn.isPooled {
		cn.cache.hasPooler.Store(true)
	}
	age := cmp.Or(cn.cache.cfg.Follow.MaxLag, defaultSessionAge)
	if seconds, hasTimeout := row[7].(float64); hasTimeout {
		age = min(age, time.Duration(seconds*float64(time.Second))/idleShare)
	}
	s.expires = time.Now().Add(age)
	cn.session, cn.isSessionStale, cn.hasUncachedRead = s, false, false
	if hasWritten := row[9] == true; hasWritten {
		cn.leaveClean()
		cn.unconfirmed = max(cn.unconfirmed, analysis.Writes)
	}
	if cn.cache.tracker.CheckSession(s.Session) == nil {
		cn.acceptedSettings = s.Settings
	}
	return nil
}

// holdsPooledConnection reports whether the cache's own queries may have to wait, in the queue of a
// pooler, until the transaction of this connection ends.
func (cn *conn) holdsPooledConnection() bool { return cn.isPooled && cn.tx != idle }

// mayBlockPolls is holdsPooledConnection after a commit, which may have begun another transaction.
// If a pooler is in session mode and has no room, even an idle connection holds one of its own.
func (cn *conn) mayBlockPolls() bool {
	mayLackRoom := cn.cache.process.isCrowded() || cn.cache.confirmer.isBehind()
	return cn.holdsPooledConnection() || (cn.isPooled && mayLackRoom)
}

// pinSession reports whether the next query will run in the session that was last read. Behind a
// transaction pooler, it may get one in which another client has left a setting, and its result
// would be cached for all. So it runs in one transaction with a check, until unpinSession.
// That costs a miss three more round trips.
func (cn *conn) pinSession(ctx context.Context) (isSame bool, err error) {
	if !cn.isPooled {
		return true, nil
	}
	if cn.tx == idle {
		_, err := cn.base.ExecContext(ctx, "BEGIN", nil)
		if err != nil && strings.Contains(err.Error(), "statement pooling mode") {
			// PgBouncer has closed the connection, and database/sql retries on another one.
			cn.cache.cannotPin.Store(true)
			return false, driver.ErrBadConn
		}
		if err != nil {
			return false, err
		}
		cn.isPinned = true
	}
	expected := cn.session.digest
	err = cn.readSession(ctx)
	isSame = err == nil && cn.session.digest == expected && cn.session.obstacle == ""
	if !isSame {
		cn.unpinSession()
	}
	return isSame, err
}

func (cn *conn) unpinSession() {
	if !cn.isPinned {
		return
	}
	cn.isPinned = false
	ctx, cancel := context.WithTimeout(context.Background(), analysisTimeout)
	defer cancel()
	if _, err := cn.base.ExecContext(ctx, "COMMIT", nil); err != nil {
		cn.tx, cn.isOutdated = uncertain, true
	}
}

// ownText returns the text under which this package sends a query. If the driver has prepared that
// text before, the statement has had the same comment, and the server still has it.
func (cn *conn) ownText(sql, comment string) string {
	switch {
	case !cn.traits.keepsStatements:
		return sql
	case cn.deallocations > 0:
		return fmt.Sprintf("%s%s\n-- %d", sql, comment, cn.deallocations)
	}
	return sql + comment
}

// Only a connection with the role and search_path of the cache's own uses the cache. ALTER ROLE and
// ALTER DATABASE change these only for new connections, so both pools replace their older ones.

// renewalPause limits the connections that are opened to look for such a change. A program may also
// have connections whose settings always differ.
const renewalPause = 10 * time.Second

// compareSettings is called for a query that is not cached, perhaps because of such a change.
func (cn *conn) compareSettings() {
	c := cn.cache
	if !errors.Is(c.tracker.CheckSession(cn.session.Session), tracking.ErrOtherSettings) {
		return
	}
	cn.isOutdated = cn.isOutdated || cn.session.Settings == cn.acceptedSettings
	c.renewals.Do(func() { c.spawn(c.renewSettings) })
}

func (c *Cache) renewSettings() {
	ctx, cancel := context.WithTimeout(c.life, analysisTimeout)
	defer cancel()
	if err := c.tracker.RenewSettings(ctx); err != nil {
		c.log.Debug().Err(err).Msg("failed to read the role and search_path of a new connection")
	}
}
