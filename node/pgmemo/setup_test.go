//go:build unix

package pgmemo_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
)

const patience = dbtest.Patience

var (
	check      = dbtest.Check
	eventually = dbtest.Eventually
	format     = dbtest.Format
	openPool   = dbtest.OpenPool
	within     = dbtest.Within
)

func must[T any](v T, err error) func(testing.TB) T { return dbtest.Must(v, err) }

// briefly is how long a test waits for what is not meant to happen.
const briefly = 200 * time.Millisecond

// database is owned by the role app, which is no superuser.
type database struct {
	server *pgtest.Server
	name   string
}

// mostlySQL replaces t.Parallel in a test whose work is in the database. The race detector can find
// little there, so it runs such a test only in the long tier.
func mostlySQL(t *testing.T) {
	t.Helper()
	if testenv.Race {
		testenv.Long(t)
	}
	t.Parallel()
}

const preparedTransactions = "max_prepared_transactions=20"

func startServer(t testing.TB, settings ...string) *pgtest.Server {
	t.Helper()
	server := pgtest.Start(t, append(settings, preparedTransactions)...)
	database{server, "postgres"}.execAs(t, "postgres", "CREATE ROLE app LOGIN")
	return server
}

// preset is a server on which newDatabase has run some SQL that many tests begin with.
type preset struct {
	sql string

	mu       sync.Mutex // guards following
	image    *pgtest.Image
	database string
}

// presets has each SQL text before its prefixes.
var presets = []*preset{{sql: shop + events}, {sql: shop}, {sql: helpDesk}, {sql: ""}}

func (p *preset) load(t testing.TB) (_ *pgtest.Image, database string) {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.image == nil {
		d := newDatabase(t, startServer(t), p.sql)
		p.image, p.database = d.server.Save(t), d.name
	}
	return p.image, p.database
}

// startDatabase is a faster newDatabase, on a server of its own.
func startDatabase(t testing.TB, sql string) database {
	t.Helper()
	p := presets[slices.IndexFunc(presets, func(p *preset) bool { return strings.HasPrefix(sql, p.sql) })]
	image, name := p.load(t)
	d := database{image.Start(t, preparedTransactions), name}
	if rest := sql[len(p.sql):]; rest != "" {
		d.exec(t, rest)
	}
	return d
}

// newDatabase makes a database with Schema, and runs some SQL in it.
func newDatabase(t testing.TB, server *pgtest.Server, sql string) database {
	t.Helper()
	return newPlainDatabase(t, server, pgmemo.Schema, sql)
}

// newPlainDatabase makes one in which only some scripts have run.
func newPlainDatabase(t testing.TB, server *pgtest.Server, scripts ...string) database {
	t.Helper()
	return database{server, dbtest.NewDatabase(t, server.Address(pgtest.Port, "postgres", "postgres"), scripts...)}
}

func (d database) address(role string) string { return d.server.Address(pgtest.Port, role, d.name) }

// connect returns a connection that is closed when the test ends.
func (d database) connect(t testing.TB, role string) *pgx.Conn {
	t.Helper()
	conn := must(pgx.Connect(within(t), d.address(role)))(t)
	t.Cleanup(func() { conn.Close(context.Background()) })
	return conn
}

func (d database) try(t testing.TB, role, sql string) error {
	t.Helper()
	return dbtest.Try(t, d.address(role), sql)
}

func (d database) execAs(t testing.TB, role, sql string) {
	t.Helper()
	dbtest.Exec(t, d.address(role), sql)
}

func (d database) exec(t testing.TB, sql string) {
	t.Helper()
	d.execAs(t, "app", sql)
}

// ask returns the result of a query as text.
func (d database) ask(t testing.TB, sql string, args ...any) string {
	t.Helper()
	return dbtest.Ask(t, d.address("app"), sql, args...)
}

// cluster has members whose cache runs any function, by its number.
type cluster struct {
	database
	members   []*member
	functions sync.Map // by number, a *cached
	count     atomic.Int64

	idle chan *pgx.Conn // see withConn; nil if connections are not reused
}

// withConn calls f with a connection of the role app in a new session state. It reuses the last
// one, because a new backend takes longer to fill its caches than most statements take.
func (c *cluster) withConn(t testing.TB, f func(*pgx.Conn)) {
	t.Helper()
	conn := c.takeIdle()
	if conn != nil && (conn.Config().Host != c.server.Dir || conn.Ping(within(t)) != nil) {
		conn.Close(context.Background())
		conn = nil
	}
	if conn == nil {
		conn = must(pgx.Connect(within(t), c.address("app")+" default_query_exec_mode=describe_exec"))(t)
	}
	f(conn)
	if _, err := conn.Exec(within(t), "DISCARD ALL"); err == nil { // it fails in a transaction
		select {
		case c.idle <- conn:
			return
		default:
		}
	}
	conn.Close(context.Background())
}

func (c *cluster) takeIdle() *pgx.Conn {
	select {
	case conn := <-c.idle:
		return conn
	default:
		return nil
	}
}

func (c *cluster) exec(t testing.TB, sql string) {
	t.Helper()
	c.withConn(t, func(conn *pgx.Conn) {
		if _, err := conn.Exec(within(t), sql); err != nil {
			t.Fatalf("%.300s: %v", sql, err)
		}
	})
}

func (c *cluster) ask(t testing.TB, sql string, args ...any) (result string) {
	t.Helper()
	c.withConn(t, func(conn *pgx.Conn) { result = must(format(conn.Query(within(t), sql, args...)))(t) })
	return result
}

type member struct {
	node  *node.Node
	tags  *memo.Tags
	pool  *pgxpool.Pool
	db    *pgmemo.DB
	cache *memo.Cache[int64, string]
}

// syncOnly leaves all polls to Sync, so that tests can count loads. If the polls of two members
// overlap, both invalidate a change.
var syncOnly = pgmemo.Config{Poll: time.Hour, MaxLag: 3 * time.Hour}

func startCluster(t testing.TB, d database, size int, cfg pgmemo.Config, edit ...func(*pgxpool.Config)) *cluster {
	t.Helper()
	c := &cluster{database: d, idle: make(chan *pgx.Conn, 1)}
	t.Cleanup(func() {
		if conn := c.takeIdle(); conn != nil {
			conn.Close(context.Background())
		}
	})
	nodes := nodetest.Start(t, size)
	for _, n := range nodes {
		c.members = append(c.members, c.newMember(t, n, edit...))
	}
	for _, m := range c.members {
		m.follow(t, cfg)
	}
	nodetest.WaitAgreed(t, nodes...)
	return c
}

// newMember returns one that does not follow yet.
func (c *cluster) newMember(t testing.TB, n *node.Node, edit ...func(*pgxpool.Config)) *member {
	t.Helper()
	m := &member{node: n, pool: openPool(t, c.address("app"), edit...)}
	m.tags = must(memo.NewTags(n, node.GroupConfig{Replicas: 2, LoadTimeout: patience}))(t)
	m.cache = c.newCache(t, m, "results", node.GroupConfig{LoadTimeout: patience})
	return m
}

func (c *cluster) newCache(t testing.TB, m *member, name string, group node.GroupConfig) *memo.Cache[int64, string] {
	t.Helper()
	return must(memo.New(m.tags, name, memo.Config[int64, string]{
		GroupConfig: group,
		Load: func(ctx context.Context, number int64) (string, error) {
			f, _ := c.functions.Load(number)
			f.(*cached).loads.Add(1)
			return f.(*cached).load(ctx, m)
		},
	}))(t)
}

func (m *member) follow(t testing.TB, cfg pgmemo.Config) {
	t.Helper()
	db := must(pgmemo.Follow(within(t), m.node, m.tags, m.pool, cfg))(t)
	t.Cleanup(func() { db.Close() })
	m.db = db
}

func (c *cluster) sync(t testing.TB) {
	t.Helper()
	check(t, c.members[0].db.Sync(within(t)))
}

// change commits some SQL, and calls Sync.
func (c *cluster) change(t testing.TB, sql string) {
	t.Helper()
	c.exec(t, sql)
	c.sync(t)
}

// cached is a key of the cluster's caches.
type cached struct {
	cluster *cluster
	number  int64
	load    func(context.Context, *member) (string, error)
	loads   atomic.Int64
}

func (c *cluster) function(load func(context.Context, *member) (string, error)) *cached {
	f := &cached{cluster: c, number: c.count.Add(1), load: load}
	c.functions.Store(f.number, f)
	return f
}

func (c *cluster) query(sql string, args ...any) *cached {
	return c.function(func(ctx context.Context, m *member) (string, error) { return format(m.db.Query(ctx, sql, args...)) })
}

// is checks the value on all members.
func (f *cached) is(t testing.TB, want string) {
	t.Helper()
	for i, m := range f.cluster.members {
		if got, err := m.cache.Get(within(t), f.number); got != want || err != nil {
			t.Fatalf("member %d got %q, %v; want %q", i, got, err, want)
		}
	}
}

// stays checks that all members have a value without a load.
func (f *cached) stays(t testing.TB, want string) {
	t.Helper()
	before := f.loads.Load()
	f.is(t, want)
	if f.loads.Load() != before {
		t.Fatalf("the value %q was loaded again; the first member has %+v", want, f.cluster.members[0].db.Stats())
	}
}

// fails checks the error on all members, and that its text has some parts.
func (f *cached) fails(t testing.TB, want error, parts ...string) {
	t.Helper()
	for i, m := range f.cluster.members {
		got, err := m.cache.Get(within(t), f.number)
		if !errors.Is(err, want) {
			t.Fatalf("member %d got %q, %v; want %v", i, got, err, want)
		}
		for _, part := range parts {
			if !strings.Contains(err.Error(), part) {
				t.Fatalf("the error lacks %q: %v", part, err)
			}
		}
	}
}

// begin returns a connection on which some SQL has run in a transaction that stays open.
func (d database) begin(t testing.TB, role, sql string) *pgx.Conn {
	t.Helper()
	conn := d.connect(t, role)
	must(conn.Exec(within(t), "BEGIN;"+sql))(t)
	return conn
}

// execLater runs some SQL on a connection of its own. The channel gets its error.
func (d database) execLater(t testing.TB, sql string) <-chan error {
	t.Helper()
	conn, ctx, done := d.connect(t, "app"), within(t), make(chan error, 1)
	go func() {
		_, err := conn.Exec(ctx, sql)
		done <- err
	}()
	return done
}

func (d database) askNumber(t testing.TB, sql string) int {
	t.Helper()
	return must(strconv.Atoi(d.ask(t, sql)))(t)
}

func wantError(t testing.TB, err error, part string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) {
		t.Errorf("got %v, want an error with %q", err, part)
	}
}
