// Package dbtest has what the tests of pgmemo and sqlcache share: assertions, and clients of a
// database.
package dbtest

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Patience is far longer than anything takes on a busy machine.
const Patience = 2 * time.Minute

// Check ends the test if there is an error.
func Check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Must is Check for a call that also returns a value, as in Must(os.Open(name))(t).
func Must[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		Check(t, err)
		return v
	}
}

// Within returns a context that ends with the test, or after Patience.
func Within(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	t.Cleanup(cancel)
	return ctx
}

// Eventually waits for a condition, and ends the test after Patience. Its pauses grow, because many
// conditions open a connection.
func Eventually(t testing.TB, what string, holds func() bool) {
	t.Helper()
	const shortestPause, longestPause = 5 * time.Millisecond, 50 * time.Millisecond
	for began := time.Now(); !holds(); {
		waited := time.Since(began)
		if waited > Patience {
			t.Fatalf("it never held that %s", what)
		}
		time.Sleep(min(max(waited/10, shortestPause), longestPause))
	}
}

// Try runs some SQL on a new connection, and returns its error.
func Try(t testing.TB, dsn, sql string) error {
	t.Helper()
	conn := Must(pgx.Connect(Within(t), dsn))(t)
	defer conn.Close(context.Background())
	_, err := conn.Exec(Within(t), sql)
	return err
}

// Exec is Try for SQL that must succeed.
func Exec(t testing.TB, dsn, sql string) {
	t.Helper()
	if err := Try(t, dsn, sql); err != nil {
		t.Fatalf("%.300s: %v", sql, err)
	}
}

// Ask runs a query on a new connection, and returns the result of Format.
func Ask(t testing.TB, dsn, sql string, args ...any) string {
	t.Helper()
	conn := Must(pgx.Connect(Within(t), dsn))(t)
	defer conn.Close(context.Background())
	return Must(Format(conn.Query(Within(t), sql, args...)))(t)
}

// Format returns rows as in "1,tea;2,coffee".
func Format(rows pgx.Rows, _ error) (string, error) {
	lines, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (string, error) {
		values, err := row.Values()
		texts := make([]string, len(values))
		for i, v := range values {
			texts[i] = fmt.Sprint(v)
		}
		return strings.Join(texts, ","), err
	})
	return strings.Join(lines, ";"), err
}

// OpenPool returns a pool that is closed when the test ends.
func OpenPool(t testing.TB, dsn string, edit ...func(*pgxpool.Config)) *pgxpool.Pool {
	t.Helper()
	config := Must(pgxpool.ParseConfig(dsn))(t)
	for _, f := range edit {
		f(config)
	}
	pool := Must(pgxpool.NewWithConfig(context.Background(), config))(t)
	t.Cleanup(pool.Close)
	return pool
}

var databases atomic.Int64

// NewDatabase creates a database of the role app, runs some scripts in it, and returns its name.
// admin is the connection string of a superuser, in the form with keywords.
func NewDatabase(t testing.TB, admin string, scripts ...string) string {
	t.Helper()
	name := fmt.Sprint("test", databases.Add(1))
	Exec(t, admin, "CREATE DATABASE "+name+" OWNER app")
	for _, sql := range scripts {
		Exec(t, admin+" user=app dbname="+name, sql)
	}
	return name
}

// CopyDatabase is a faster NewDatabase, with the content of a database that has no connection.
func CopyDatabase(t testing.TB, admin, template string) string {
	t.Helper()
	name := fmt.Sprint("test", databases.Add(1))
	Exec(t, admin, "CREATE DATABASE "+name+" OWNER app TEMPLATE "+template)
	return name
}
