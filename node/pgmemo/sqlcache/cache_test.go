//go:build unix

package sqlcache_test

import (
	"context"
	"database/sql/driver"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

const (
	users = `CREATE TABLE users (id int PRIMARY KEY, name text);
		INSERT INTO users SELECT i, 'user ' || i FROM generate_series(1, 9) i;
		CREATE SCHEMA other; CREATE TABLE other.users AS SELECT 1 AS id, 'other' AS name;
		SELECT p2pcache.watch_all()`
	nameOf = "SELECT name FROM users WHERE id = $1"
)

// TestCache runs each case on a database of its own.
func TestCache(t *testing.T) {
	t.Parallel()
	newDSN := usersDatabases(t)
	for name, test := range map[string]func(*testing.T, string){
		"a result is loaded once for all instances":      testSharing,
		"concurrent misses share a query":                testSingleflight,
		"literals share a statement, and have row tags":  testLiterals,
		"Bypass goes to the database":                    testBypass,
		"Verify tells a race from a wrong result":        testVerify,
		"a value of memo depends on its queries":         testMemo,
		"a hook that resets a session is noticed":        testResetHook,
		"the writes of an unwrapped connection are seen": testUnwrap,
		"a COPY is seen":                                 testCopy,
		"a statement that never hits stops being loaded": testAdmission,
		"endless texts take bounded memory":              testEndlessTexts,
		"an unconfirmed write makes its instance bypass": testUnconfirmed,
		"connections work after Close, and New does too": testClose,
		"caching resumes with a role's new search_path":  testNewSearchPath,
		"a Load does not wait for a slow analysis":       testSlowAnalysis,
		"a plan from before DDL fails no later hit":      testOutdatedPlan,
	} {
		t.Run(name, func(t *testing.T) { test(t, newDSN(t)) })
	}
}

func wantName(t *testing.T, q querier, id int, want string) {
	t.Helper()
	if got := ask(t.Context(), t, q, nameOf, id); got != want {
		t.Errorf("user %d is %q, want %q", id, got, want)
	}
}

func testSharing(t *testing.T, dsn string) {
	all := startInstances(t, 3, withPq, dsn)
	for _, i := range all {
		i.warm(t, nameOf, 1)
	}
	awaitLeases(t, all...)
	before := totals(all...)
	received := []int{all[1].group().Hot.Entries, all[2].group().Hot.Entries}
	wantName(t, all[0], 2, "user 2")
	eventually(t, "the result is shared", func() bool {
		return all[1].group().Hot.Entries > received[0] && all[2].group().Hot.Entries > received[1]
	})
	wantName(t, all[1], 2, "user 2")
	wantName(t, all[2], 2, "user 2")
	if after := totals(all...); after.Misses != before.Misses+1 || after.Hits != before.Hits+2 {
		t.Errorf("got %+v after %+v, want one more miss and two more hits", after, before)
	}
}

func testSingleflight(t *testing.T, dsn string) {
	const keys, callers = 40, 16
	i := startInstances(t, 3, withPgx, dsn)[0]
	i.SetMaxIdleConns(callers)
	i.warm(t, nameOf, -1)
	before := totals(i)
	for id := range keys {
		var all sync.WaitGroup
		for caller := range callers {
			all.Go(func() {
				time.Sleep(time.Duration(caller) * 100 * time.Microsecond)
				describe(i.QueryContext(t.Context(), nameOf, id)) //nolint:rowserrcheck // describe does
			})
		}
		all.Wait()
	}
	const reloads = 4 // a member that stalls on a busy machine may drop the stamp of the purges
	if after := totals(i); after.Misses > before.Misses+keys+reloads || after.Passed != before.Passed {
		t.Errorf("got %+v after %+v, want %d more misses", after, before, keys)
	}
}

func testLiterals(t *testing.T, dsn string) {
	i := startInstances(t, 1, withPgx, dsn)[0]
	byID := func(id int) string {
		return fmt.Sprintf("SELECT name FROM users WHERE id = %d AND name <> 'x%[1]d'", id)
	}
	for id := range 5 {
		i.warm(t, byID(id))
	}
	must(i.ExecContext(t.Context(), "UPDATE users SET name = 'new' WHERE id = 1"))(t)
	before := totals(i)
	changed, kept := ask(t.Context(), t, i, byID(1)), ask(t.Context(), t, i, byID(2))
	after := totals(i)
	if changed != "new" || kept != "user 2" || after.Hits != before.Hits+1 || len(i.cache.Statements()) != 1 {
		t.Errorf("got %q and %q, and %+v", changed, kept, i.cache.Statements())
	}
	if before.Reloads != 0 || after.Reloads != 1 {
		t.Errorf("got %d reloads before the update and %d after it, want 0 and 1", before.Reloads, after.Reloads)
	}
}

func testBypass(t *testing.T, dsn string) {
	i := startInstances(t, 1, withPgx, dsn)[0]
	i.warm(t, nameOf, 1)
	execAt(t, dsn, hiddenWrite)
	if got := ask(sqlcache.Bypass(t.Context()), t, i, nameOf, 1); got != "hidden" {
		t.Errorf("got %q", got)
	}
	wantName(t, i, 1, "user 1") // so the cache was really in the way
}

// hiddenWrite leaves no trace for the polls.
const hiddenWrite = "UPDATE users SET name = 'hidden'; DELETE FROM p2pcache.changes WHERE xid = pg_current_xact_id()"

// causeRace writes as another program until a verified hit has come before the next poll.
func (i *instance) causeRace(t *testing.T, dsn string) {
	other := must(pgx.Connect(t.Context(), dsn))(t)
	defer other.Close(context.Background())
	eventually(t, "a hit races with a write", func() bool {
		i.warm(t, nameOf, 1)
		i.cache.Poll(t.Context()) // the next hit needs none
		var name string
		check(t, other.QueryRow(t.Context(), "UPDATE users SET name = gen_random_uuid() WHERE id = 1 RETURNING name").Scan(&name))
		wantName(t, i, 1, name)
		return totals(i).Races > 0
	})
}

func testVerify(t *testing.T, dsn string) {
	i := startInstances(t, 1, withPgx, dsn, func(cfg *sqlcache.Config) { cfg.Verify = 1 })[0]
	i.causeRace(t, dsn)
	if got := totals(i); got.Races != 1 || got.Wrong != 0 {
		t.Errorf("after a write, got %+v", got)
	}
	i.warm(t, nameOf, 1)
	execAt(t, dsn, hiddenWrite)
	wantName(t, i, 1, "hidden")
	wantName(t, i, 1, "hidden")
	if got := i.cache.Statements()[0]; got.Races != 1 || got.Wrong != 1 || !strings.Contains(got.Reason, "differed") {
		t.Errorf("after a write without a trace, got %+v", got)
	}
}

func testMemo(t *testing.T, dsn string) {
	n := nodetest.Start(t, 1)[0]
	tags := must(memo.NewTags(n, node.GroupConfig{}))(t)
	cache := must(sqlcache.NewIn(t.Context(), new(sqlcache.Process), n, dsn, sqlcache.Config{Tags: tags, LookupTimeout: patience, WriteTimeout: patience}))(t)
	defer cache.Close()
	db := cache.Open()
	defer db.Close()
	var loads atomic.Int32
	names := must(memo.New(tags, "names", memo.Config[string, string]{Load: func(ctx context.Context, query string) (name string, err error) {
		loads.Add(1)
		err = db.QueryRowContext(ctx, query, 1).Scan(&name)
		return name, err
	}}))(t)
	want := func(query, name string, wantLoads int32) {
		t.Helper()
		loads.Store(0)
		for range 2 {
			if got := must(names.Get(t.Context(), query))(t); got != name {
				t.Errorf("got %q, want %q", got, name)
			}
		}
		if loads.Load() != wantLoads {
			t.Errorf("%s: %d loads, want %d", query, loads.Load(), wantLoads)
		}
	}
	want(nameOf, "user 1", 1)
	must(db.ExecContext(t.Context(), "UPDATE users SET name = 'new' WHERE id = 2"))(t)
	want(nameOf, "user 1", 0)
	must(db.ExecContext(t.Context(), "UPDATE users SET name = 'new' WHERE id = 1"))(t)
	want(nameOf, "new", 1)
	want(nameOf+" AND now() IS NOT NULL", "new", 2)
}

type tenantKey struct{}

func testResetHook(t *testing.T, dsn string) {
	setPath := func(ctx context.Context, conn *pgx.Conn) error {
		if ctx.Value(tenantKey{}) == nil {
			return nil
		}
		_, err := conn.Exec(ctx, "SET search_path = other")
		return err
	}
	withHook := sqlDriver{"hook", func(t testing.TB, dsn string) driver.Connector {
		return stdlib.GetConnector(*must(pgx.ParseConfig(dsn))(t), stdlib.OptionResetSession(setPath))
	}}
	i := startInstances(t, 1, withHook, dsn)[0]
	i.warm(t, nameOf, 1)
	if got := ask(context.WithValue(t.Context(), tenantKey{}, true), t, i, nameOf, 1); got != "other" {
		t.Errorf("the tenant has got %q", got)
	}
	for _, d := range drivers { // without a hook, a hit must need no query
		conn := must(d.connector(t, dsn).Connect(t.Context()))(t)
		if sqlcache.MayHaveResetHook(conn) {
			t.Errorf("a plain connection of %s seems to have a hook", d.name)
		}
		conn.Close()
	}
}

func testUnwrap(t *testing.T, dsn string) {
	i := startInstances(t, 1, withPgx, dsn)[0]
	i.warm(t, nameOf, 10)
	conn := must(i.Conn(t.Context()))(t)
	check(t, conn.Raw(func(wrapped any) error {
		base := wrapped.(interface{ Unwrap() driver.Conn }).Unwrap().(*stdlib.Conn).Conn()
		_, err := base.CopyFrom(t.Context(), pgx.Identifier{"users"}, []string{"id", "name"}, pgx.CopyFromRows([][]any{{10, "copied"}}))
		return err
	}))
	check(t, conn.Close())
	wantName(t, i, 10, "copied")
}

func testCopy(t *testing.T, dsn string) {
	i := startInstances(t, 1, withPq, dsn)[0]
	i.warm(t, nameOf, 10)
	tx := must(i.BeginTx(t.Context(), nil))(t)
	stmt := must(tx.PrepareContext(t.Context(), "COPY users (id, name) FROM STDIN"))(t)
	defer stmt.Close()
	must(stmt.ExecContext(t.Context(), 10, "copied"))(t)
	must(stmt.ExecContext(t.Context()))(t)
	wantName(t, tx, 10, "copied")
	check(t, tx.Commit())
	wantName(t, i, 10, "copied")
}

func testAdmission(t *testing.T, dsn string) {
	i := startInstances(t, 2, withPgx, dsn)[0]
	i.warm(t, nameOf, 1)
	i.cache.SetCredits(50 * time.Millisecond) // the first credit lasts for tens of thousands of misses
	isOff := func() bool { return strings.Contains(i.cache.Statements()[0].Reason, "too low") }
	id := 100
	for ; !isOff(); id++ {
		if id > 100_000 {
			t.Fatalf("it is still cached: %+v", i.cache.Statements())
		}
		wantName(t, i, id, "")
	}
	before := totals(i)
	for range 400 {
		id++
		wantName(t, i, id, "")
	}
	if loaded := totals(i).Misses - before.Misses; loaded > 100 {
		t.Errorf("%d of 400 keys were loaded, want about 50", loaded)
	}
	eventually(t, "it is cached again", func() bool {
		before := totals(i)
		for id := range 50 {
			ask(t.Context(), t, i, nameOf, id)
		}
		return totals(i).Hits == before.Hits+50
	})
}

func testEndlessTexts(t *testing.T, dsn string) {
	const texts = 400
	i := startInstances(t, 1, withPq, dsn)[0]
	padding := strings.Repeat(" ", 60<<10)
	for n := range texts {
		ask(t.Context(), t, i, fmt.Sprintf("SELECT %s name AS n%d FROM users", padding, n))
	}
	if kept := len(i.cache.Statements()); kept == 0 || kept*len(padding) > 16<<20 {
		t.Errorf("%d of %d texts are kept", kept, texts)
	}
}

// testUnconfirmed stops the polls with a lock.
func testUnconfirmed(t *testing.T, dsn string) {
	all := startInstances(t, 2, withPgx, dsn, func(cfg *sqlcache.Config) { cfg.WriteTimeout = 200 * time.Millisecond })
	writer, other := all[0], all[1]
	writer.warm(t, nameOf, 1)
	other.warm(t, nameOf, 1)
	locker := must(pgx.Connect(t.Context(), dsn))(t)
	must(locker.Exec(t.Context(), "BEGIN; LOCK p2pcache.shapes"))(t)
	before := writer.cache.Stats().UnconfirmedWrites
	for _, name := range []string{"first", "second"} {
		must(writer.ExecContext(t.Context(), "UPDATE users SET name = $1", name))(t)
		wantName(t, writer, 1, name)
	}
	if got := writer.cache.Stats(); got.UnconfirmedWrites != before+2 || !got.IsBypassing {
		t.Errorf("got %+v", got)
	}
	if got := writer.problems(sqlcache.ProblemBypassed); len(got) != 1 || got[0].Critical || got[0].Subject != "sql" {
		t.Errorf("got the problems %+v", got)
	}
	check(t, locker.Close(t.Context()))
	eventually(t, "the writes are confirmed", func() bool { return !writer.cache.Stats().IsBypassing })
	if got := writer.problems(sqlcache.ProblemBypassed); len(got) > 0 {
		t.Errorf("the problems %+v remain", got)
	}
	wantName(t, other, 1, "second")
	writer.warm(t, nameOf, 1)
}

func testClose(t *testing.T, dsn string) {
	i := startInstances(t, 1, withPgx, dsn)[0]
	i.warm(t, nameOf, 1)
	check(t, i.cache.Close())
	must(i.ExecContext(t.Context(), "UPDATE users SET name = 'new'"))(t)
	wantName(t, i, 1, "new")
	if _, err := sqlcache.New(t.Context(), i.node, dsn+" dbname=postgres", sqlcache.Config{}); err == nil {
		t.Fatal("New has accepted a database without the schema")
	}
	check(t, must(sqlcache.New(t.Context(), i.node, dsn, sqlcache.Config{}))(t).Close())
}
