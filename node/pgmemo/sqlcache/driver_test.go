//go:build unix

package sqlcache_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/lib/pq"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

func init() { sql.Register("cached-pq", sqlcache.Wrap(&pq.Driver{}, sqlcache.Config{})) }

const plainUsers = "CREATE TABLE users (id int PRIMARY KEY, name text); INSERT INTO users VALUES (1, current_database())"

// The cases set variables, and share the node of the process, so they cannot run in parallel.
func TestDriver(t *testing.T) {
	server := startServer(t)
	t.Setenv("P2PCACHE_LOG_LEVEL", "error")
	for name, test := range map[string]func(*testing.T, func() string){
		"it passes through until there is a schema": testLateSchema,
		"it watches the tables of migrations":       testWatchAll,
		"instances meet through the database":       testDiscovery,
		"databases share a node, but no result":     testTwoDatabases,
		"a lock in one pool counts for the others":  testTwoPools,
		"it installs nothing in an unused database": testUnusedDatabase,
		"a program may come only to migrate":        testOnlyMigration,
		"a start does not block a DROP DATABASE":    testDropDuringStart,
		"it warns once of lib/pq":                   testPqWarning,
		"an invalid setting is an error":            testInvalidSettings,
	} {
		t.Run(name, func(t *testing.T) {
			test(t, func() string {
				name := dbtest.NewDatabase(t, server.Address(pgtest.Port, "postgres", "postgres"), plainUsers)
				return server.Address(pgtest.Port, "app", name) + " sslmode=disable"
			})
		})
	}
}

func openByName(t *testing.T, name, dsn string) *sql.DB {
	db := must(sql.Open(name, dsn))(t)
	t.Cleanup(func() { check(t, db.Close()) })
	return db
}

func started(t *testing.T, db *sql.DB) *instance {
	t.Helper()
	check(t, db.PingContext(t.Context()))
	eventually(t, "the cache has started", func() bool { return sqlcache.Of(db) != nil })
	return &instance{db, sqlcache.Of(db).Node(), sqlcache.Of(db)}
}

func testLateSchema(t *testing.T, create func() string) {
	dsn := create()
	db := openByName(t, "p2pcache", dsn)
	early := must(db.Conn(t.Context()))(t)
	defer early.Close()
	must(early.ExecContext(t.Context(), "UPDATE users SET name = 'first'"))(t)
	if got := ask(t.Context(), t, early, "SELECT to_regnamespace('p2pcache') IS NULL"); got != "true" || sqlcache.Of(db) != nil {
		t.Fatal("it has installed the schema, or has started without it")
	}

	execAt(t, dsn, pgmemo.Schema+"SELECT p2pcache.watch_all()")
	reader := startInstances(t, 1, withPgx, dsn)[0]
	for n := 0; n < 2 || sqlcache.Of(db) == nil; n++ {
		reader.warm(t, nameOf, 1)
		must(early.ExecContext(t.Context(), "UPDATE users SET name = $1", fmt.Sprint(n)))(t)
		wantName(t, reader, 1, fmt.Sprint(n))
	}
	i := started(t, db)
	i.warm(t, nameOf, 1)
	must(early.ExecContext(t.Context(), "UPDATE users SET name = 'last'"))(t)
	wantName(t, i, 1, "last")
	wantName(t, reader, 1, "last")
	if self := i.node.Self(); self.HTTPAddr != "" || self.GossipAddr != "" {
		t.Errorf("without a secret, it has opened ports: %+v", self)
	}
	eventually(t, "it says what a secret would gain", func() bool {
		return strings.Contains(fmt.Sprint(i.problems(sqlcache.ProblemUnreachable)), "P2PCACHE_SECRET_FILE")
	})
}

func testWatchAll(t *testing.T, create func() string) {
	t.Setenv("P2PCACHE_SQL_WATCH", "all")
	dsn := create()
	i := started(t, openByName(t, "cached-pq", dsn))
	i.warm(t, nameOf, 1)
	const watched = "SELECT coalesce(string_agg(rel::text, ' ' ORDER BY rel), '') FROM p2pcache.watches"
	must(i.ExecContext(t.Context(), "SELECT p2pcache.unwatch('users'); CREATE TABLE own (id int)"))(t)
	eventually(t, "only the new table is watched", func() bool { return ask(t.Context(), t, i, watched) == "own" })
	execAt(t, dsn, "CREATE TABLE foreign_made (id int)")
	const count = "SELECT count(*) FROM foreign_made WHERE id = $1"
	i.warm(t, count, 1)
	eventually(t, "its column is watched", func() bool {
		must(i.ExecContext(t.Context(), "INSERT INTO foreign_made VALUES (2)"))(t)
		return i.wantExact(t, count, 1)
	})

	must(i.ExecContext(t.Context(), "CREATE TABLE last (id int)"))(t)
	check(t, i.Close())
	if got := ask(t.Context(), t, openByName(t, "pgx", dsn), watched); got != "own foreign_made last" {
		t.Errorf("after Close, these are watched: %s", got)
	}
}

func testDiscovery(t *testing.T, create func() string) {
	const secret = "7c1f0b9e4d2a86f35e90c4b1a7d8e263"
	file, dsn := filepath.Join(t.TempDir(), "secret"), create()
	check(t, os.WriteFile(file, []byte(secret), 0o600))
	t.Setenv("P2PCACHE_SECRET_FILE", file)
	t.Setenv("P2PCACHE_ADVERTISE", "127.0.0.1")
	execAt(t, dsn, pgmemo.Schema+"SELECT p2pcache.watch_all()")
	startOther := func() *instance {
		n := must(node.New(node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Secret: []byte(secret)}))(t)
		t.Cleanup(func() { n.Close() })
		other, _ := startSpied(t, n, dsn, patient)
		return other
	}
	earlier := startOther()
	i := started(t, openByName(t, "p2pcache", dsn))
	later := startOther()
	eventually(t, "all are members", func() bool {
		i.cache.Poll(t.Context())
		return len(earlier.node.Members()) == 3 && len(later.node.Members()) == 3
	})
	awaitLeases(t, i, earlier, later)
	wantFresh(t, later, i.writer(t))

	url := "http://" + i.node.Self().HTTPAddr + "/_gocache/" + i.reported().Group + "/purge"
	response := must(http.DefaultClient.Do(must(http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil))(t)))(t)
	defer response.Body.Close()
	if response.StatusCode != http.StatusUnauthorized || strings.Contains(url, ":9999/") {
		t.Errorf("%s answers %s", url, response.Status)
	}

	open := must(i.BeginTx(t.Context(), nil))(t)
	must(open.ExecContext(t.Context(), "UPDATE users SET name = 'after Close'"))(t)
	check(t, i.Close())
	later.warm(t, nameOf, 1)
	check(t, open.Commit())
	wantName(t, later, 1, "after Close")
}

func testTwoDatabases(t *testing.T, create func() string) {
	t.Setenv("P2PCACHE_SQL_WATCH", "all")
	dsn := create()
	db := openByName(t, "p2pcache", dsn)
	if sqlcache.Of(db) != nil {
		t.Error("the cache has started without a connection")
	}
	a, b := started(t, db), started(t, openByName(t, "p2pcache", create()))
	same, guest := started(t, openByName(t, "p2pcache", dsn)), openByName(t, "p2pcache", dsn+" role=guest")
	for _, i := range []*instance{a, b} {
		i.warm(t, nameOf, 1)
		i.wantExact(t, nameOf, 1)
	}
	if got := describeRow(guest.QueryRowContext(t.Context(), nameOf, 1), new(string)); !strings.Contains(got, "42501") {
		t.Errorf("another role gets %s", got)
	}
	check(t, errors.Join(a.Close(), b.Close()))
	same.warm(t, nameOf, 2)
	check(t, same.Close())
	if a.node != b.node || !errors.Is(a.node.Ready(), node.ErrClosed) {
		t.Errorf("the nodes differ, or the last Close has left one open: %v", a.node.Ready())
	}
}

func testTwoPools(t *testing.T, create func() string) {
	dsn := create()
	execAt(t, dsn, pgmemo.Schema+"SELECT p2pcache.watch_all()")
	data, other := started(t, openByName(t, "p2pcache", dsn)), openByName(t, "pgx", dsn)
	awaitLeases(t, data)
	for _, locks := range []*sql.DB{
		openByName(t, "cached-pq", dsn),
		openByName(t, "p2pcache", dsn+" role=guest"), // its cache cannot start
	} {
		wantFresh(t, data, func(update string) {
			must(other.ExecContext(t.Context(), update))(t)
			must(locks.ExecContext(t.Context(), "SELECT pg_advisory_xact_lock(1)"))(t)
		})
	}
}

const hasSchema = "SELECT to_regnamespace('p2pcache') IS NOT NULL"

func testUnusedDatabase(t *testing.T, create func() string) {
	t.Setenv("P2PCACHE_SQL_WATCH", "all")
	dsn := create()
	db := openByName(t, "p2pcache", dsn)
	check(t, db.PingContext(t.Context()))
	if dbtest.Ask(t, dsn, hasSchema) != "false" {
		t.Error("a ping has installed the schema")
	}
	i := started(t, db)
	i.warm(t, nameOf, 1)

	db.SetMaxIdleConns(0)
	recreate(t, dsn)
	db.SetMaxIdleConns(2)
	eventually(t, "the cache has noticed", func() bool {
		describeRow(db.QueryRowContext(t.Context(), nameOf, 1), new(string))
		return len(i.problems(sqlcache.ProblemBypassed)) > 0
	})
	restore := must(pgx.Connect(t.Context(), dsn+" application_name=pg_restore"))(t)
	defer restore.Close(context.Background())
	for _, step := range []struct{ sql, isEarly string }{
		{plainUsers, hasSchema},
		{"CREATE TABLE notes (id int)", "SELECT count(*) > 1 FROM p2pcache.watches"}, // the cache has started
	} {
		must(restore.Exec(t.Context(), step.sql))(t)
		for began := time.Now(); time.Since(began) < 1200*time.Millisecond; time.Sleep(50 * time.Millisecond) {
			must(restore.Exec(t.Context(), "CREATE INDEX IF NOT EXISTS slow ON users (id)"))(t)
			ask(t.Context(), t, db, nameOf, 1)
			describeRow(db.QueryRowContext(t.Context(), "SELECT count(*) FROM notes"), new(string))
		}
		if dbtest.Ask(t, dsn, step.isEarly) != "false" {
			t.Errorf("it has changed the database during a restore: %s", step.isEarly)
		}
		must(restore.Exec(t.Context(), "SELECT 1"))(t) // as if a pooler had reused the connection
		i.warm(t, nameOf, 1)
	}
}

func testOnlyMigration(t *testing.T, create func() string) {
	t.Setenv("P2PCACHE_SQL_WATCH", "all")
	dsn := create()
	execAt(t, dsn, "DROP TABLE users")
	for _, step := range []struct{ sql, wantSchema string }{
		{"CREATE SCHEMA empty; SELECT FROM pg_class", "false"},
		{plainUsers, "true"},
	} {
		db := openByName(t, "p2pcache", dsn)
		must(db.ExecContext(t.Context(), step.sql))(t)
		check(t, db.Close())
		if got := dbtest.Ask(t, dsn, hasSchema); got != step.wantSchema {
			t.Fatalf("after %s, the schema exists: %s", step.sql, got)
		}
	}
	if got := dbtest.Ask(t, dsn, "SELECT rel::text FROM p2pcache.watches"); got != "users" {
		t.Errorf("these are watched: %s", got)
	}
}

func testDropDuringStart(t *testing.T, create func() string) {
	t.Setenv("P2PCACHE_SQL_WATCH", "all")
	dsn := create()
	db := openByName(t, "p2pcache", dsn)
	wantName(t, db, 2, "")
	db.SetMaxIdleConns(0)
	database, admin := asAdmin(t, dsn)
	execAt(t, admin, "DROP DATABASE "+database)
}

func testPqWarning(t *testing.T, create func() string) {
	t.Setenv("P2PCACHE_LOG_LEVEL", "warn")
	path := filepath.Join(t.TempDir(), "log")
	file := must(os.Create(path))(t)
	defer file.Close()
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(file, nil)))
	dsn, d := create(), sqlcache.DefaultDriver()
	for _, db := range []*sql.DB{
		openByName(t, "cached-pq", dsn),
		sql.OpenDB(must(d.OpenConnector(dsn))(t)),
		sql.OpenDB(must(d.OpenConnector(dsn))(t)),
	} {
		check(t, errors.Join(db.PingContext(t.Context()), db.Close()))
	}
	if log := string(must(os.ReadFile(path))(t)); strings.Count(log, "lib/pq") != 1 {
		t.Errorf("the log has\n%s", log)
	}
}

func testInvalidSettings(t *testing.T, create func() string) {
	dsn := create()
	if got := ask(t.Context(), t, openByName(t, "cached-pq", dsn+" sslrootcert=missing.pem"), "SELECT 1"); got != "1" {
		t.Errorf("with a DSN that only lib/pq accepts, got %q", got)
	}
	for _, variable := range []string{"P2PCACHE_SECRET_FILE", "P2PCACHE_SQL_WATCH"} {
		t.Setenv(variable, "missing")
		if err := openByName(t, "p2pcache", dsn).PingContext(t.Context()); !strings.Contains(fmt.Sprint(err), variable) {
			t.Errorf("with an invalid %s, got %v", variable, err)
		}
	}
	if _, err := sqlcache.Wrap(&pq.Driver{}, sqlcache.Config{Verify: 2}).Open(dsn); !strings.Contains(fmt.Sprint(err), "Verify") {
		t.Errorf("got %v", err)
	}
}
