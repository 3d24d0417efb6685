//go:build unix

package sqlcache_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/sqltext"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

// runCases runs each case on a database of its own.
func runCases(t *testing.T, cases map[string]func(*testing.T, string)) {
	t.Parallel()
	newDSN := usersDatabases(t)
	for name, test := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newDSN(t))
		})
	}
}

func TestCacheChangesNoResult(t *testing.T) {
	runCases(t, map[string]func(*testing.T, string){
		"rows are scanned as by the driver":                 testScans,
		"a row's tag is that of the value which is sent":    testArguments,
		"a load uses no statement from before DDL":          testPreparedBeforeDDL,
		"a connection behaves as if it had sent each query": testConnections,
		"the watches of revision 1 work":                    testRevision1,
		"a write is confirmed before its rows are closed":   testReturning,
		"a write is seen after DDL that no poll has shown":  testShiftedLayout,
		"an analysis does not wait for a migration":         testAnalysisBesideMigration,
		"a statement from before DDL fails no transaction":  testOutdatedStatement,
		"a lost advisory lock fails the next query":         testLostLock,
		"a user's function may have any name":               testNamesakes,
		"a hidden write ends a transaction's use of it":     testHiddenWriteInTransaction,
	})
}

// connect returns a database of an instance with another connector.
func (i *instance) connect(t *testing.T, base driver.Connector) *instance {
	db := sql.OpenDB(i.cache.Connector(base))
	t.Cleanup(func() { db.Close() })
	return &instance{db, i.node, i.cache}
}

func into[T any]() any { return new(T) }

func testScans(t *testing.T, dsn string) {
	type document struct{ A int }
	inUTC := sqlDriver{"UTC", func(t testing.TB, dsn string) driver.Connector {
		return stdlib.GetConnector(*must(pgx.ParseConfig(dsn))(t), stdlib.OptionAfterConnect(func(_ context.Context, c *pgx.Conn) error {
			codec := &pgtype.TimestamptzCodec{ScanLocation: time.UTC}
			c.TypeMap().RegisterType(&pgtype.Type{Name: "timestamptz", OID: pgtype.TimestamptzOID, Codec: codec})
			return nil
		}))
	}}
	cases := map[string][]func() any{
		"ARRAY[id, 7]":                   {into[[]int64], into[pgtype.Array[int]], into[string], into[[]bool]},
		"NULL::text[]":                   {into[[]string], into[*[]string]},
		"jsonb_build_object('A', id)":    {into[map[string]any], into[document], into[[]byte]},
		"int4range(id, 99)":              {into[pgtype.Range[pgtype.Int4]]},
		"md5(name)::uuid":                {into[[16]byte], into[pgtype.UUID]},
		"name::bytea":                    {into[pgtype.PreallocBytes]},
		"to_timestamp(id)":               {into[time.Time], into[document]},
		"repeat(name, 999) || ARRAY['']": {into[[]string]}, // too large
		"1 / (2 - id)":                   {into[int]},      // it fails in the second row
	}
	first := startInstances(t, 1, withPgx, dsn, func(cfg *sqlcache.Config) { cfg.MaxResultBytes = 4000 })[0]
	for _, d := range []sqlDriver{withPgx, withPq, inUTC} {
		cached, plain := first.connect(t, d.connector(t, dsn)), sql.OpenDB(d.connector(t, dsn))
		defer plain.Close()
		for column, destinations := range cases {
			query := "SELECT " + column + " FROM users"
			compare := func() {
				for _, dest := range destinations {
					got := describeRow(cached.QueryRowContext(t.Context(), query), dest())
					if want := describeRow(plain.QueryRowContext(t.Context(), query), dest()); got != want {
						t.Errorf("%s, %s into %T:\n got %.200s\nwant %.200s", d.name, column, dest(), got, want)
					}
				}
			}
			before := totals(first)
			eventually(t, query+" is looked up", func() bool {
				compare()
				now := totals(first)
				return now.Hits+now.Misses > before.Hits+before.Misses || t.Failed()
			})
			compare()
		}
	}
}

// lowered has another text for pgx than its underlying string.
type lowered string

func (l *lowered) TextValue() (pgtype.Text, error) {
	return pgtype.Text{String: strings.ToLower(string(*l)), Valid: true}, nil
}

// testArguments gives the cache's connections another mode than the program's, as for PgBouncer.
func testArguments(t *testing.T, dsn string) {
	execAt(t, dsn, `CREATE TABLE notes (name text, day date, n int); INSERT INTO notes VALUES ('true', '2020-01-02', 0);
		SELECT p2pcache.watch('notes', 'name'), p2pcache.watch('notes', 'day'); CREATE DOMAIN moment AS timestamptz`)
	first := startInstances(t, 1, withPgx, dsn+" default_query_exec_mode=exec")[0]
	viaPq, viaPgx := first.connect(t, withPq.connector(t, dsn)), first.connect(t, withPgx.connector(t, dsn))
	first.warm(t, "SELECT n FROM notes WHERE name = $1", "")
	midnight := time.Date(2020, 1, 2, 0, 0, 0, 0, time.FixedZone("", 3600))
	for n, c := range []struct {
		via       *instance
		condition string
		args      []any
	}{
		{viaPq, "name = $1", []any{[]byte("true")}},
		{viaPq, "name = $1", []any{true}},
		{viaPq, "day = $1", []any{midnight}},
		{viaPq, "day IN ($1, $2)", []any{midnight, nil}},
		{viaPgx, "day = ANY ($1)", []any{[]time.Time{midnight}}},
		{viaPgx, "name = $1", []any{new(lowered("TRUE"))}},
	} {
		query := "SELECT n FROM notes WHERE " + c.condition
		first.warm(t, query, make([]any, len(c.args))...)
		ask(t.Context(), t, c.via, query, c.args...)
		must(first.ExecContext(t.Context(), "UPDATE notes SET n = $1", n+1))(t)
		if got := ask(t.Context(), t, c.via, query, c.args...); got != fmt.Sprint(n+1) {
			t.Errorf("%s with %#v: got %q, want %d", c.condition, c.args, got, n+1)
		}
	}
	for query, now := range map[string]any{"SELECT $1::timestamptz FROM notes": []byte("now"), "SELECT $1::moment FROM notes": "now"} {
		viaPq.warm(t, query, "2020-01-01")
		if earlier := ask(t.Context(), t, viaPq, query, now); earlier == ask(t.Context(), t, viaPq, query, now) {
			t.Errorf("%s: the present time is still %s", query, earlier)
		}
	}
}

// testPreparedBeforeDDL hides a table. That does not outdate the server's prepared statements.
func testPreparedBeforeDDL(t *testing.T, dsn string) {
	execAt(t, dsn, "CREATE SCHEMA app")
	first := startInstances(t, 1, withPgx, dsn)[0]
	for _, d := range drivers {
		old, fresh := first.connect(t, d.connector(t, dsn)), first.connect(t, d.connector(t, dsn))
		old.warm(t, nameOf, 1)
		stmt := must(old.PrepareContext(t.Context(), nameOf))(t)
		defer stmt.Close()
		must(first.ExecContext(t.Context(), "CREATE TABLE app.users AS SELECT 2 AS id, 'hiding' AS name; SELECT p2pcache.watch('app.users')"))(t)
		before := totals(first).Misses
		eventually(t, "it is loaded again", func() bool {
			describeRow(stmt.QueryRowContext(t.Context(), 2), new(string))
			return totals(first).Misses > before
		})
		wantName(t, fresh, 2, "hiding")
		must(first.ExecContext(t.Context(), "DROP TABLE app.users"))(t)
	}
}

func testConnections(t *testing.T, dsn string) {
	i := startInstances(t, 1, withPgx, dsn)[0]
	i.warm(t, nameOf, 1)
	run := func(name string, test func(t *testing.T, conn *sql.Conn, exec func(string))) {
		t.Run(name, func(t *testing.T) {
			conn := must(i.connect(t, withPgx.connector(t, dsn)).Conn(t.Context()))(t)
			defer conn.Close()
			test(t, conn, func(sql string) { must(conn.ExecContext(t.Context(), sql))(t) })
		})
	}
	run("a write after a rollback", func(t *testing.T, conn *sql.Conn, exec func(string)) {
		wantName(t, conn, 2, "user 2")
		exec("BEGIN")
		exec("ROLLBACK; UPDATE users SET name = 'new' WHERE id = 2")
		wantName(t, conn, 2, "new")
	})
	run("DISCARD ALL", func(t *testing.T, conn *sql.Conn, exec func(string)) {
		exec("DISCARD ALL")
		wantName(t, conn, 3, "user 3")
	})
	run("SET TRANSACTION after a hit", func(t *testing.T, conn *sql.Conn, exec func(string)) {
		exec("BEGIN")
		wantName(t, conn, 1, "user 1")
		exec("SHOW TimeZone")
		if _, err := conn.ExecContext(t.Context(), "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"); err == nil {
			t.Error("it has succeeded")
		}
	})
	run("an idle timeout", func(t *testing.T, conn *sql.Conn, exec func(string)) {
		exec("SET idle_in_transaction_session_timeout = '4s'; SET application_name = idler")
		exec("BEGIN")
		wantName(t, conn, 1, "user 1")
		const activity = "SELECT state_change FROM pg_stat_activity WHERE application_name = 'idler'"
		since := ask(t.Context(), t, i, activity)
		eventually(t, "the server sees a statement", func() bool {
			wantName(t, conn, 1, "user 1")
			return ask(t.Context(), t, i, activity) != since
		})
		exec("COMMIT")
	})
	run("a health check", func(t *testing.T, conn *sql.Conn, _ func(string)) {
		before := totals(i)
		eventually(t, "it is analyzed", func() bool {
			ask(t.Context(), t, conn, "SELECT 1")
			return reasonOf(i, "SELECT 1") != "cannot cache the SQL query yet: the cache has not determined which tables it reads"
		})
		if after := totals(i); after.Hits+after.Misses != before.Hits+before.Misses {
			t.Errorf("it is cached: %+v", i.cache.Statements())
		}
	})
	run("an ended context", func(t *testing.T, conn *sql.Conn, _ func(string)) {
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		before := totals(i).Hits
		describeRow(conn.QueryRowContext(ended, nameOf, 1), new(string))
		if totals(i).Hits != before {
			t.Error("it was a hit")
		}
	})
	t.Run("a canceled transaction", func(t *testing.T) {
		db := i.connect(t, withPgx.connector(t, dsn))
		ctx, cancel := context.WithCancel(t.Context())
		must(db.BeginTx(ctx, nil))(t)
		cancel()
		eventually(t, "it is rolled back", func() bool { return db.Stats().InUse == 0 })
		if db.Stats().Idle != 0 {
			t.Error("its closed connection is in the pool")
		}
	})
}

func testReturning(t *testing.T, dsn string) {
	execAt(t, dsn, `CREATE FUNCTION rename() RETURNS text LANGUAGE sql AS 'UPDATE users SET name = gen_random_uuid() WHERE id = 1 RETURNING name';
		CREATE VIEW renaming AS SELECT rename()`)
	const update = "UPDATE users SET name = gen_random_uuid() WHERE id = 1 RETURNING name"
	all := startInstances(t, 2, withPgx, dsn)
	awaitLeases(t, all...)
	viaPq, reader := all[0].connect(t, withPq.connector(t, dsn)), all[1]
	write := func(via *instance, sql string, results int) {
		reader.warm(t, nameOf, 1)
		reader.warm(t, nameOf, 1) // the first hit has polled
		rows := must(via.QueryContext(t.Context(), sql))(t)
		defer rows.Close()
		var name string
		for result := range results {
			if result > 0 && (rows.Next() || !rows.NextResultSet()) || !rows.Next() {
				t.Fatalf("%s has no result %d: %v", sql, result, rows.Err())
			}
			check(t, rows.Scan(&name))
		}
		wantName(t, reader, 1, name)
		wantName(t, via, 1, name)
	}
	for _, via := range []*instance{all[0], viaPq} {
		write(via, update, 1)
		write(via, "SELECT * FROM renaming", 1)
	}
	write(viaPq, "BEGIN; "+update+"; COMMIT", 1)
	write(viaPq, "SELECT 'first'; "+update, 2)
	write(viaPq, "SELECT repeat('x', 2000000); SELECT name FROM users WHERE id = 1", 2)
}

// testShiftedLayout keeps the members from comparing the catalog, by claiming that one just has.
func testShiftedLayout(t *testing.T, dsn string) {
	execAt(t, dsn, `CREATE TABLE counters (old int, id int, part int, n int, PRIMARY KEY (id, part));
		INSERT INTO counters VALUES (0, 1, 1, 0); SELECT p2pcache.watch('counters')`)
	i := startInstances(t, 1, withPgx, dsn)[0]
	const query = "SELECT n FROM counters WHERE id = $1 AND part = $2"
	for n, ddl := range []string{"ALTER TABLE counters DROP old, ADD added int", "SELECT p2pcache.watch('counters', 'added')"} {
		i.warm(t, query, 1, 1)
		execAt(t, dsn, "SELECT p2pcache.maintain(0); "+ddl)
		must(i.ExecContext(t.Context(), "UPDATE counters SET n = n + 1"))(t)
		if got := ask(t.Context(), t, i, query, 1, 1); got != fmt.Sprint(n+1) {
			t.Errorf("after %s, got %s, want %d", ddl, got, n+1)
		}
		execAt(t, dsn, "SELECT p2pcache.maintain(0)")
		i.cache.Poll(t.Context())
	}
}

func testAnalysisBesideMigration(t *testing.T, dsn string) {
	execAt(t, dsn, "CREATE TABLE orders AS SELECT 1 AS id; SELECT p2pcache.watch('orders')")
	i := startInstances(t, 1, withPgx, dsn)[0]
	const join = "SELECT name FROM users JOIN orders USING (id)"
	tx := must(i.BeginTx(t.Context(), nil))(t)
	defer tx.Rollback()
	must(tx.ExecContext(t.Context(), "ALTER TABLE orders ADD added int"))(t)
	eventually(t, "the analysis gives up", func() bool {
		ask(t.Context(), t, tx, join)
		return strings.Contains(reasonOf(i, join), "lock timeout")
	})
	must(tx.ExecContext(t.Context(), "ALTER TABLE users ADD added int"))(t)
	check(t, tx.Commit())
	i.warm(t, join)
}

func testOutdatedStatement(t *testing.T, dsn string) {
	const query = "SELECT * FROM users WHERE id = $1"
	i := startInstances(t, 1, withPgx, dsn)[0]
	conn := must(i.Conn(t.Context()))(t)
	defer conn.Close()
	ask := func(q querier) string { return describe(q.QueryContext(t.Context(), query, 1)) } //nolint:rowserrcheck // describe does
	ask(conn)
	for _, column := range []string{"unrecorded", "recorded"} {
		must(i.ExecContext(t.Context(), "ALTER TABLE users ADD "+column+" int"))(t)
		i.warm(t, query, 1)
		ask(conn)
		tx := must(conn.BeginTx(t.Context(), nil))(t)
		must(tx.ExecContext(t.Context(), "UPDATE users SET name = name"))(t)
		if got := ask(tx); !strings.Contains(got, "\n"+column) {
			t.Errorf("got %s", got)
		}
		check(t, tx.Rollback())
	}
}

func testLostLock(t *testing.T, dsn string) {
	execAt(t, dsn, "CREATE FUNCTION lead() RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_lock(1); END'")
	first := startInstances(t, 1, withPgx, dsn)[0]
	for _, d := range drivers {
		for _, lock := range []string{"SELECT pg_advisory_lock(1)", "SELECT public.lead()"} {
			i := first.connect(t, d.connector(t, dsn))
			i.warm(t, nameOf, 1)
			leader := must(i.Conn(t.Context()))(t)
			pid := ask(t.Context(), t, leader, "SELECT pg_backend_pid()")
			must(leader.ExecContext(t.Context(), lock))(t)
			wantName(t, leader, 1, "user 1")
			execAt(t, dsn, "SELECT pg_terminate_backend("+pid+"), pg_advisory_lock(1)")
			if leader.QueryRowContext(t.Context(), nameOf, 1).Scan(new(string)) == nil {
				t.Errorf("%s: a query succeeds after the end of %s", d.name, lock)
			}
			leader.Close()
		}
	}
}

func TestAnotherClientsSettingBehindAPoolerIsNotCached(t *testing.T) {
	t.Parallel()
	server := startServer(t)
	server.StartBouncer(t, "app")
	for _, d := range drivers {
		database := newDatabase(t, server, users)
		pooled := server.Address(pgtest.BouncerPort, "app", database)
		exec := pooled + " default_query_exec_mode=exec"
		if d.name == withPgx.name {
			pooled = exec
		} else {
			pooled += " binary_parameters=yes"
		}
		direct := startInstances(t, 1, withPgx, server.Address(pgtest.Port, "app", database))[0]
		i := direct.connect(t, d.connector(t, pooled))
		i.warm(t, nameOf, 2)
		execAt(t, exec, "SET search_path = other") // the pooler has had no need for a second session
		wantName(t, i, 1, "other")
		execAt(t, exec, "RESET search_path")
		wantName(t, i.connect(t, d.connector(t, pooled)), 1, "user 1")
	}
}

func TestNoQueryFailsBehindAPoolerWithoutTransactions(t *testing.T) {
	t.Parallel()
	server := startServer(t)
	database := newDatabase(t, server, users)
	server.StartBouncerIn(t, "statement", "app")
	direct := startInstances(t, 1, withPgx, server.Address(pgtest.Port, "app", database))[0]
	direct.warm(t, nameOf, 1)
	i := direct.connect(t, withPgx.connector(t, server.Address(pgtest.BouncerPort, "app", database)+" default_query_exec_mode=exec"))
	for id := 1; id <= 3; id++ {
		wantName(t, i, id, fmt.Sprint("user ", id))
	}
}

func reasonOf(i *instance, template string) string {
	for _, s := range i.cache.Statements() {
		if s.SQL == template {
			return s.Reason
		}
	}
	return ""
}

func testRevision1(t *testing.T, dsn string) {
	install := string(must(os.ReadFile("../testdata/b7f46a99/schema.sql"))(t)) + "; SELECT p2pcache.watch('users')"
	execAt(t, dsn, "DROP SCHEMA p2pcache CASCADE")
	execAt(t, dsn, install)
	all := startInstances(t, 2, withPq, dsn)
	for _, name := range []string{"first", "second"} {
		all[1].warm(t, nameOf, 1)
		must(all[0].ExecContext(t.Context(), "UPDATE users SET name = $1 WHERE id = 1", name))(t)
		wantName(t, all[1], 1, name)
	}
}

// TestCacheFollowsItsServer keeps connections open, through PgBouncer and on a standby.
func TestCacheFollowsItsServer(t *testing.T) {
	t.Parallel()
	server := startServer(t)
	database := newDatabase(t, server, users)
	server.StartBouncer(t, "app")
	pooled := server.Address(pgtest.BouncerPort, "app", database) + " default_query_exec_mode=exec"
	reader := startInstances(t, 1, withPgx, pooled, func(cfg *sqlcache.Config) {
		cfg.Follow.Poll, cfg.Follow.MaxLag = 200*time.Millisecond, time.Second
	})[0]
	spy := reader.cache.Spy()
	writer := reader.connect(t, withPgx.connector(t, pooled))
	rename := func(via *instance, name string) error {
		_, err := via.ExecContext(t.Context(), "UPDATE users SET name = $1", name)
		return err
	}
	check(t, rename(writer, "before"))
	reader.warm(t, nameOf, 1)

	server.Stop()
	server.Resume(t)
	direct := reader.connect(t, withPq.connector(t, server.Address(pgtest.Port, "app", database)))
	check(t, rename(direct, "restarted"))
	wantName(t, direct, 1, "restarted")
	direct.warm(t, nameOf, 1)
	eventually(t, "the pooler has reconnected", func() bool { return writer.PingContext(t.Context()) == nil })
	before := reader.cache.Stats().UnconfirmedWrites
	check(t, rename(writer, "after"))
	if got := reader.cache.Stats(); got.UnconfirmedWrites != before {
		t.Errorf("a write through the pooler has given %+v", got)
	}
	wantName(t, direct, 1, "after")
	reader.warm(t, nameOf, 1)

	standby := server.Standby(t)
	promoted := reader.connect(t, withPq.connector(t, standby.Address(pgtest.Port, "app", database)))
	polls := spy.Polls.Load()
	if err := rename(promoted, "refused"); err == nil || spy.Polls.Load() != polls {
		t.Errorf("a write on a standby has given %v, and %d polls", err, spy.Polls.Load()-polls)
	}
	standby.Promote(t)
	check(t, rename(promoted, "promoted"))
	if got := reader.cache.Stats(); got.UnconfirmedWrites != before+1 {
		t.Errorf("a write on a server that is not polled has given %+v", got)
	}
}

func testNamesakes(t *testing.T, dsn string) {
	const create = `CREATE FUNCTION %q(point, point, point) RETURNS int LANGUAGE sql AS 'UPDATE users SET name = name RETURNING 1';`
	names := sqltext.TrustedNames()
	var functions strings.Builder
	for _, name := range names {
		fmt.Fprintf(&functions, create, name)
	}
	execAt(t, dsn, functions.String())
	i, spy := startSpied(t, nodetest.Start(t, 1)[0], dsn, patient)
	for _, name := range []string{"rollup", "CUBE", "sets", "filter", "zone", "conflict", "max", "nextval"} {
		before := spy.Comparisons.Load()
		must(i.ExecContext(t.Context(), "SELECT "+name+"(point '0,0', point '0,0', point '0,0')"))(t)
		if spy.Comparisons.Load() == before {
			t.Errorf("a call of %s was not confirmed like that of any user's function", name)
		}
	}
	conn := must(pgx.Connect(t.Context(), dsn))(t)
	defer conn.Close(context.Background())
	if found := must(analysis.TakeSurvey(t.Context(), conn, names))(t).VolatileNames; len(found) != len(names) {
		t.Errorf("the survey has found %d of %d names", len(found), len(names))
	}
}

// Another program creates the function, so the instance's last survey lacks it.
func testHiddenWriteInTransaction(t *testing.T, dsn string) {
	i := startInstances(t, 1, withPgx, dsn)[0]
	i.warm(t, nameOf, 1)
	execAt(t, dsn, `CREATE FUNCTION rollup() RETURNS void LANGUAGE sql AS $$UPDATE users SET name = 'uncommitted'$$`)
	for id := 1; id <= 2; id++ { // a hit and a miss
		tx := must(i.BeginTx(t.Context(), nil))(t)
		must(tx.ExecContext(t.Context(), "SELECT rollup()"))(t)
		wantName(t, tx, id, "uncommitted")
		check(t, tx.Rollback())
		wantName(t, i, id, fmt.Sprint("user ", id))
	}
}
