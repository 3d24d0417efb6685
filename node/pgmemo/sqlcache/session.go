package sqlcache

import (
	"cmp"
	"context"
	"crypto/sha256"
	"database/sql/driver"
	"fmt"
	"reflect"
	"runtime"
	"strings"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

// session is the state of a connection on which its results depend.
type session struct {
	analysis.Session
	digest          [sha256.Size]byte // of all that can change a result; each key includes it
	isReadCommitted bool              // by default
	obstacle        string            // why none of its queries is cached, or ""
}

// resultSettings change the results of the queries that an analysis accepts. To read pg_settings
// instead would take a millisecond.
var resultSettings = strings.Fields(`
	TimeZone DateStyle IntervalStyle timezone_abbreviations extra_float_digits bytea_output
	lc_monetary lc_numeric lc_time xmlbinary xmloption default_text_search_config
	gin_fuzzy_search_limit row_security quote_all_identifiers backslash_quote
	pg_trgm.similarity_threshold pg_trgm.word_similarity_threshold
	pg_trgm.strict_word_similarity_threshold`)

// sessionSQL selects a session. Behind PgBouncer, analyses leave empty temporary schemas.
var sessionSQL = analysis.SessionSQL + `,
 pg_catalog.concat_ws('|', pg_catalog.current_setting('` + strings.Join(resultSettings, `', true), pg_catalog.current_setting('`) + `', true)),
 pg_catalog.current_setting('default_transaction_isolation') = 'read committed',
 CASE WHEN EXISTS (SELECT FROM pg_catalog.pg_depend
   WHERE refclassid = 2615 AND refobjid = pg_catalog.pg_my_temp_schema())
  THEN 'the connection has temporary objects'
  WHEN pg_catalog.current_setting('standard_conforming_strings') = 'off'
   OR pg_catalog.current_setting('transform_null_equals') = 'on'
   OR pg_catalog.current_setting('array_nulls') = 'off'
  THEN 'the connection has a setting that changes the syntax' ELSE '' END`

// readSession asks the server. After an error, the session stays stale.
func (cn *conn) readSession(ctx context.Context) error {
	rows, err := cn.base.QueryContext(ctx, sessionSQL, nil)
	if err != nil {
		return err
	}
	row := make([]driver.Value, len(rows.Columns()))
	if err := cmp.Or(rows.Next(row), rows.Close()); err != nil {
		return err
	}
	text := func(i int) string { return fmt.Sprintf("%s", row[i]) }
	s := session{isReadCommitted: row[5] == true, obstacle: text(6)}
	s.Session = analysis.Session{Settings: text(0), Database: text(1), Server: text(2), IsStandby: row[3] == true}
	// The drivers return different types for some columns.
	s.digest = sha256.Sum256(fmt.Appendf(nil, "%T %#v %q", cn.base, s.Session, text(4)))
	cn.session, cn.isSessionStale = s, false
	return nil
}

// mayHaveResetHook reports whether a connection may run statements when it is taken from the pool,
// as with stdlib.OptionResetSession. These could set the role of a tenant, unseen by this package.
//
// pgx does not tell, so this looks at an unexported field. If that changes, the result is true,
// which only costs a query each time.
func mayHaveResetHook(base driver.Conn) bool {
	value := reflect.Indirect(reflect.ValueOf(base))
	if value.Type().PkgPath() == "github.com/lib/pq" {
		return false
	}
	if _, isPgx := base.(*stdlib.Conn); !isPgx {
		return true
	}
	hook := value.FieldByName("resetSessionFunc")
	if hook.Kind() != reflect.Func {
		return true
	}
	return sourceOf(hook) != sourceOf(reflect.ValueOf(stdlib.GetConnector))
}

// sourceOf returns the name of the file that defines a function.
func sourceOf(function reflect.Value) string {
	f := runtime.FuncForPC(function.Pointer())
	if f == nil {
		return ""
	}
	file, _ := f.FileLine(f.Entry())
	return file
}
