// Package orms_test uses GORM, sqlx, ent and bun on top of sqlcache, as their own manuals show.
package orms_test

import (
	"database/sql"
	"database/sql/driver"
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

// patience is far longer than anything takes on a busy machine.
const patience = time.Minute

func TestLibrariesReadFromTheCacheAndSeeEachWrite(t *testing.T) {
	server := pgtest.Start(t, "log_statement=all", "log_line_prefix=%a:")
	execAs(t, server, "postgres", "postgres", "CREATE ROLE app LOGIN")
	for _, test := range []struct {
		name    string
		connect connect
		run     func(*program)
	}{
		{"gorm", withPgx, testGORM},
		{"gorm_prepared", withPgx, testPreparedGORM},
		{"sqlx_pgx", withPgx, testSQLX},
		{"sqlx_pq", withPq, testSQLX},
		{"ent_pgx", withPgx, testEnt},
		{"ent_pq", withPq, testEnt},
		{"bun_pgx", withPgx, testBunAndPreparedStatements},
		{"bun_pgdriver", withPgdriver, testBun},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(start(t, server, test.name, test.connect)) })
	}
}

func TestTheGuideOpensEachLibraryAsTheseTestsDo(t *testing.T) {
	guide := string(must(os.ReadFile("../../sql.md"))(t))
	for _, library := range []string{"GORM", "sqlx", "ent", "bun"} {
		row := regexp.MustCompile(`(?m)^\| ` + library + " \\| `(.*?)`").FindStringSubmatch(guide)
		source := string(must(os.ReadFile(strings.ToLower(library) + "_test.go"))(t))
		if row == nil || !strings.Contains(source, row[1]) {
			t.Errorf("the guide has %q for %s, which its test lacks", row, library)
		}
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		check(t, err)
		return v
	}
}

// errUndo makes a library roll back a transaction.
var errUndo = errors.New("undo")

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func execAs(t *testing.T, server *pgtest.Server, role, database, sql string) {
	t.Helper()
	conn := must(pgx.Connect(t.Context(), server.Address(pgtest.Port, role, database)))(t)
	defer conn.Close(t.Context())
	must(conn.Exec(t.Context(), sql))(t)
}

// connect returns a program's own connector.
type connect func(*program) driver.Connector

func withPgx(p *program) driver.Connector {
	return stdlib.GetConnector(*must(pgx.ParseConfig(p.dsn + " application_name=" + p.name))(p.t))
}

func withPq(p *program) driver.Connector {
	return must(pq.NewConnector(p.dsn + " sslmode=disable application_name=" + p.name))(p.t)
}

// program has two instances. The tests write through the first one.
type program struct {
	t      *testing.T
	server *pgtest.Server
	name   string // of its database, and of its connections in the server's log
	dsn    string
	dbs    []*sql.DB
	caches []*sqlcache.Cache
}

// start gives the instances so much time that a busy machine causes no stale read.
func start(t *testing.T, server *pgtest.Server, name string, connect connect) *program {
	execAs(t, server, "postgres", "postgres", "CREATE DATABASE "+name+" OWNER app")
	execAs(t, server, "app", name, pgmemo.Schema)
	p := &program{t: t, server: server, name: name, dsn: server.Address(pgtest.Port, "app", name)}
	cfg := sqlcache.Config{
		LookupTimeout: patience,
		WriteTimeout:  patience,
		Follow:        pgmemo.Config{Poll: time.Minute, MaxLag: time.Hour},
	}
	for _, n := range nodetest.Start(t, 2) {
		cache := must(sqlcache.New(t.Context(), n, p.dsn, cfg))(t)
		db := sql.OpenDB(cache.Connector(connect(p)))
		t.Cleanup(func() { check(t, errors.Join(db.Close(), cache.Close())) })
		p.dbs = append(p.dbs, db)
		p.caches = append(p.caches, cache)
	}
	return p
}

func (p *program) watchAll() {
	p.t.Helper()
	must(p.dbs[0].ExecContext(p.t.Context(), "SELECT p2pcache.watch_all()"))(p.t)
}

// reconnect closes the idle connections. With or without the cache, a prepared SELECT * fails once
// its table has another column.
func (p *program) reconnect() {
	for _, db := range p.dbs {
		db.SetMaxIdleConns(0)
		db.SetMaxIdleConns(2)
	}
}

// queries returns how many SELECTs the server has got on the program's own connections.
func (p *program) queries() (count int) {
	for _, entry := range strings.Split(p.server.Log(p.t), "\n"+p.name+":LOG:")[1:] {
		if line, _, _ := strings.Cut(entry, "\n"); strings.Contains(line, "SELECT") {
			count++
		}
	}
	return count
}

func (p *program) hits(instance int) (sum uint64) {
	for _, s := range p.caches[instance].Statements() {
		sum += s.Hits
	}
	return sum
}

// view is something that a program shows, read through a library whose handle is a DB.
type view[DB any] struct {
	*program
	handles []DB // for each instance
	read    func(DB) string
}

func newView[DB any](p *program, handles []DB, read func(DB) string) view[DB] {
	return view[DB]{p, handles, read}
}

// is requires that each instance shows a text at once, and soon does so from the cache alone. So
// the next write has something to invalidate.
func (v view[DB]) is(want string) {
	v.t.Helper()
	for _, instance := range []int{1, 0} {
		for began := time.Now(); !v.hitsWith(instance, want); time.Sleep(5 * time.Millisecond) {
			if time.Since(began) > patience {
				v.t.Fatalf("instance %d keeps sending queries: %+v", instance, v.caches[instance].Statements())
			}
		}
	}
}

// isStill requires that the instance that has not written needs no query to show a text.
func (v view[DB]) isStill(want string) {
	v.t.Helper()
	if !v.hitsWith(1, want) {
		v.t.Fatalf("%q was reloaded: %+v", want, v.caches[1].Statements())
	}
}

// hitsWith requires that an instance shows a text, and reports whether it has sent no query.
func (v view[DB]) hitsWith(instance int, want string) bool {
	v.t.Helper()
	hits, queries := v.hits(instance), v.queries()
	if got := v.read(v.handles[instance]); got != want {
		v.t.Fatalf("instance %d shows %q, want %q", instance, got, want)
	}
	return v.hits(instance) > hits && v.queries() == queries
}
