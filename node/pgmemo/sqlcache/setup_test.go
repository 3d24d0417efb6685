//go:build unix

package sqlcache_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

const patience = dbtest.Patience

var (
	check      = dbtest.Check
	eventually = dbtest.Eventually
	execAt     = dbtest.Exec
)

func must[T any](v T, err error) func(testing.TB) T { return dbtest.Must(v, err) }

// sqlDriver makes the connector of a driver.
type sqlDriver struct {
	name      string
	connector func(t testing.TB, dsn string) driver.Connector
}

var (
	withPgx = sqlDriver{"pgx", func(t testing.TB, dsn string) driver.Connector {
		return stdlib.GetConnector(*must(pgx.ParseConfig(dsn))(t))
	}}
	withPq = sqlDriver{"pq", func(t testing.TB, dsn string) driver.Connector {
		return must(pq.NewConnector(dsn + " sslmode=disable"))(t)
	}}
	drivers = []sqlDriver{withPgx, withPq}
)

func startServer(t testing.TB) *pgtest.Server {
	t.Helper()
	server := pgtest.Start(t)
	execAt(t, server.Address(pgtest.Port, "postgres", "postgres"), "CREATE ROLE app LOGIN; CREATE ROLE guest; GRANT guest TO app")
	return server
}

// newDatabase returns the name of a database of the role app, in which some SQL has run.
func newDatabase(t testing.TB, server *pgtest.Server, sql string) string {
	t.Helper()
	return dbtest.NewDatabase(t, server.Address(pgtest.Port, "postgres", "postgres"), pgmemo.Schema, sql)
}

// usersDatabases starts a server. Each call of the result returns the DSN of a new database on it,
// in which the SQL users has run.
func usersDatabases(t testing.TB) func(testing.TB) string {
	t.Helper()
	server := startServer(t)
	admin, template := server.Address(pgtest.Port, "postgres", "postgres"), newDatabase(t, server, users)
	return func(t testing.TB) string {
		t.Helper()
		return server.Address(pgtest.Port, "app", dbtest.CopyDatabase(t, admin, template))
	}
}

// instance is one of a program.
type instance struct {
	*sql.DB
	node  *node.Node
	cache *sqlcache.Cache
}

// startInstances gives its instances so much time that a busy machine causes no stale read. They
// poll as seldom as they can.
func startInstances(t testing.TB, count int, d sqlDriver, dsn string, edit ...func(*sqlcache.Config)) []*instance {
	t.Helper()
	var all []*instance
	for _, n := range nodetest.Start(t, count) {
		all = append(all, startPool(t, new(sqlcache.Process), n, d, dsn, edit...))
	}
	return all
}

// startPool is like startInstances for one pool of a process, with a cache of its own.
func startPool(t testing.TB, process *sqlcache.Process, n *node.Node, d sqlDriver, dsn string, edit ...func(*sqlcache.Config)) *instance {
	t.Helper()
	cfg := sqlcache.Config{LookupTimeout: patience, WriteTimeout: patience, Follow: pgmemo.Config{Poll: time.Minute, MaxLag: time.Hour}}
	for _, f := range edit {
		f(&cfg)
	}
	cache := must(sqlcache.NewIn(t.Context(), process, n, dsn, cfg))(t)
	db := sql.OpenDB(cache.Connector(d.connector(t, dsn)))
	t.Cleanup(func() { check(t, errors.Join(db.Close(), cache.Close())) })
	return &instance{db, n, cache}
}

// awaitLeases waits until just these instances are listed, and all have a lease and know that.
func awaitLeases(t testing.TB, all ...*instance) {
	t.Helper()
	const held = "SELECT count(*) FILTER (WHERE lease = 'held') || ' of ' || count(*) FROM p2pcache.instances"
	eventually(t, "all instances have leases", func() bool {
		for _, i := range all {
			check(t, i.PingContext(t.Context())) // without a connection, it rests and renews nothing
			i.cache.Poll(t.Context())            // shows it that it may ask for its lease again
		}
		return ask(sqlcache.Bypass(t.Context()), t, all[0], held) == fmt.Sprintf("%d of %[1]d", len(all))
	})
	eventually(t, "the leases count", func() bool {
		const isOld = "SELECT (age_seconds > $1 + 0.1) IS TRUE FROM p2pcache.current_epoch()"
		return ask(sqlcache.Bypass(t.Context()), t, all[0], isOld, leases.FirstAfter.Seconds()) == "true"
	})
	for _, i := range all {
		i.cache.Poll(t.Context())
	}
}

// totals sums the statements of some instances.
func totals(instances ...*instance) (sum sqlcache.Statement) {
	for _, i := range instances {
		for _, s := range i.cache.Statements() {
			sum.Hits += s.Hits
			sum.Misses += s.Misses
			sum.Reloads += s.Reloads
			sum.Passed += s.Passed
			sum.Verified += s.Verified
			sum.Races += s.Races
			sum.Wrong += s.Wrong
		}
	}
	return sum
}

// querier is a sql.DB, a sql.Conn or a sql.Tx.
type querier interface {
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
	ExecContext(context.Context, string, ...any) (sql.Result, error)
}

// describe returns all that a program can see of some rows, including the types of their values.
func describe(rows *sql.Rows, err error) string {
	if err != nil {
		return describeError(err)
	}
	defer rows.Close()
	var text strings.Builder
	types, _ := rows.ColumnTypes() // the rows have the error too
	for _, c := range types {
		length, _ := c.Length()
		precision, scale, _ := c.DecimalSize()
		fmt.Fprintln(&text, c.Name(), c.DatabaseTypeName(), c.ScanType(), length, precision, scale)
	}
	for rows.Next() {
		values, targets := make([]any, len(types)), make([]any, len(types))
		for i := range values {
			targets[i] = &values[i]
		}
		if err := rows.Scan(targets...); err != nil {
			return describeError(err)
		}
		fmt.Fprintf(&text, "%#v\n", values)
	}
	return text.String() + describeError(rows.Err())
}

func describeRow(row *sql.Row, dest any) string {
	if err := row.Scan(dest); err != nil {
		return describeError(err)
	}
	return fmt.Sprintf("%#v", reflect.ValueOf(dest).Elem())
}

func describeError(err error) string {
	// Whether pgx wraps it depends on whether the connection has prepared the statement before.
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return fmt.Sprintf("%T %s %s", e, e.Code, e.Message)
	}
	if e, ok := errors.AsType[*pq.Error](err); ok {
		return fmt.Sprintf("%T %s %s", err, e.Code, e.Message)
	}
	if err != nil {
		return fmt.Sprintf("%T %v", err, err)
	}
	return ""
}

// ask returns the only value of a query.
func ask(ctx context.Context, t testing.TB, q querier, query string, args ...any) (value string) {
	t.Helper()
	rows := must(q.QueryContext(ctx, query, args...))(t)
	defer rows.Close()
	if rows.Next() {
		check(t, rows.Scan(&value))
	}
	check(t, rows.Err())
	return value
}

// warm repeats a query until it hits.
func (i *instance) warm(t testing.TB, query string, args ...any) {
	t.Helper()
	eventually(t, query+" hits", func() bool {
		before := totals(i).Hits
		describe(i.QueryContext(t.Context(), query, args...)) //nolint:rowserrcheck // describe does
		return totals(i).Hits > before
	})
}
