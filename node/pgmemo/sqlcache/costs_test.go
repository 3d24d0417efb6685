//go:build unix

package sqlcache_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

func TestCacheMakesNoProgramMuchSlower(t *testing.T) {
	runCases(t, map[string]func(*testing.T, string){
		"only what may write waits for a poll":         testPolls,
		"lists of any length share an analysis":        testLists,
		"a stopped member stops no hit and no write":   testStoppedMember,
		"a statement whose loads time out is given up": testSlowLoads,
		"hits and writes need no quorum":               testNoQuorum,
		"a query that DDL has made a write polls":      testHiddenWriteAfterDDL,
		"no added query keeps reading a whole tenant":  testAddedQueries,
		"queries pass through while polls are slow":    testSlowPolls,
		"no added query gets a generic plan":           testGenericPlans,
		"no added query runs for a known large tenant": testKnownLargeTenant,
		"a bypassing transaction adds one query":       testBypassingTransaction,
	})
}

// startSpied starts an instance on a node.
func startSpied(t *testing.T, n *node.Node, dsn string, cfg sqlcache.Config) (*instance, *sqlcache.Spy) {
	cache := must(sqlcache.NewIn(t.Context(), new(sqlcache.Process), n, dsn, cfg))(t)
	spy, db := cache.Spy(), cache.Open()
	t.Cleanup(func() {
		db.Close()
		cache.Close()
	})
	return &instance{db, n, cache}, spy
}

var patient = sqlcache.Config{LookupTimeout: patience, WriteTimeout: patience}

func testPolls(t *testing.T, dsn string) {
	execAt(t, dsn, `CREATE TABLE other.tenants (id int); CREATE VIEW recent AS SELECT id, now() FROM users;
		CREATE FUNCTION touch() RETURNS int LANGUAGE plpgsql AS 'BEGIN UPDATE public.users SET name = name; RETURN 1; END'`)
	i, spy := startSpied(t, nodetest.Start(t, 1)[0], dsn, patient)
	tenant := i.connect(t, withPgx.connector(t, dsn+" search_path=other"))
	elsewhere := i.connect(t, withPgx.connector(t, dsn+" dbname=postgres"))
	want := func(via *instance, query string, wantPolls, wantComparisons int64) {
		t.Helper()
		polls, comparisons := spy.Polls.Load(), spy.Comparisons.Load()
		describe(via.QueryContext(t.Context(), query)) //nolint:rowserrcheck // Exec reports an error
		must(via.ExecContext(t.Context(), query))(t)
		polls, comparisons = spy.Polls.Load()-polls, spy.Comparisons.Load()-comparisons
		if polls != 2*wantPolls || comparisons != 2*wantComparisons {
			t.Errorf("%s: %d polls and %d comparisons in two calls", query, polls, comparisons)
		}
	}
	want(i, "SELECT name FROM users", 0, 0)
	want(i, "SELECT id FROM recent", 0, 0)
	want(i, "SELECT date_trunc('day', now()), to_json(name) FROM users", 0, 0)
	want(tenant, "SELECT id FROM tenants", 0, 0)
	want(elsewhere, "CREATE TEMP TABLE IF NOT EXISTS t ()", 0, 0)
	want(i, "UPDATE users SET name = gen_random_uuid()", 1, 0)
	want(i, "SELECT pg_advisory_lock(1), pg_advisory_unlock(1)", 1, 0)
	want(i, "SELECT touch()", 1, 1)

	// The analysis of a query in one schema says nothing of another.
	i.warm(t, "SELECT id FROM users")
	must(i.ExecContext(t.Context(), "DROP TABLE other.users; CREATE VIEW other.users AS SELECT touch() AS id"))(t)
	for began := time.Now(); time.Since(began) < 400*time.Millisecond; time.Sleep(50 * time.Millisecond) {
		want(tenant, "SELECT id FROM users", 1, 0) // before and after the next survey
	}
	must(i.ExecContext(t.Context(), "DROP VIEW other.users"))(t)
	eventually(t, "a survey is clear again", func() bool {
		polls := spy.Polls.Load()
		ask(t.Context(), t, tenant, "SELECT id FROM tenants")
		return spy.Polls.Load() == polls
	})

	conn := must(i.Conn(t.Context()))(t)
	defer conn.Close()
	i.warm(t, nameOf, 1)
	wantName(t, conn, 1, ask(t.Context(), t, i, nameOf, 1))
	must(conn.ExecContext(t.Context(), "SELECT set_config('search_path', 'other', false)"))(t)
	if got := describeRow(conn.QueryRowContext(t.Context(), nameOf, 1), new(string)); !strings.Contains(got, "does not exist") {
		t.Errorf("after set_config, got %s", got)
	}
}

func testHiddenWriteAfterDDL(t *testing.T, dsn string) {
	execAt(t, dsn, `CREATE VIEW recent AS SELECT id, now() FROM users;
		CREATE FUNCTION touch() RETURNS int LANGUAGE sql AS 'UPDATE users SET name = name RETURNING 1'`)
	nodes := nodetest.Start(t, 2)
	reader, spy := startSpied(t, nodes[0], dsn, patient)
	migrator, _ := startSpied(t, nodes[1], dsn, patient)
	polls := func() bool {
		before := spy.Polls.Load()
		ask(t.Context(), t, reader, "SELECT max(id) FROM recent")
		return spy.Polls.Load() > before
	}
	reader.warm(t, nameOf, 1)
	migrator.warm(t, nameOf, 1)
	eventually(t, "the query does not poll", func() bool { return !polls() })

	must(migrator.ExecContext(t.Context(), "CREATE OR REPLACE VIEW recent AS SELECT touch() AS id, now()"))(t)
	if !polls() {
		t.Error("a write was not confirmed, because another instance had changed its view")
	}
}

func testLists(t *testing.T, dsn string) {
	i := startInstances(t, 1, withPq, dsn)[0]
	namesOf := func(first, count int) (query string, args []any) {
		var params []string
		for id := range count {
			args = append(args, first+id)
			params = append(params, fmt.Sprint("$", len(args)))
		}
		return "SELECT max(name) FROM users WHERE id IN (" + strings.Join(params, ",") + ")", args
	}
	short, few := namesOf(1, 2)
	long, many := namesOf(9, 300)
	i.warm(t, short, few...)
	ask(t.Context(), t, i, long, many...)
	must(i.ExecContext(t.Context(), "UPDATE users SET name = 'new' WHERE id = 9"))(t)
	before := totals(i)
	kept, changed := ask(t.Context(), t, i, short, few...), ask(t.Context(), t, i, long, many...)
	if after := totals(i); kept != "user 2" || changed != "new" || after.Hits != before.Hits+1 || after.Misses != before.Misses+1 {
		t.Errorf("got %q and %q, and %+v after %+v", kept, changed, after, before)
	}
}

const (
	tickets = `CREATE TABLE tickets (tenant int, number int, is_urgent bool, assignee int, due timestamptz,
			PRIMARY KEY (tenant, number)) WITH (autovacuum_enabled = off);
		SELECT p2pcache.watch_all();`
	smallTenants = `INSERT INTO tickets SELECT t, n, true, 1, now() FROM generate_series(2, 200) t, generate_series(1, 100) n ORDER BY t;`
	largeTenant  = `INSERT INTO tickets SELECT 1, n, n = 1, 1, now() FROM generate_series(1, 50000) n;`
	tenantRows   = 50_000
)

// ticketQueries read two rows. The cache adds a query without the list, a lookup and a boundary.
var ticketQueries = []string{
	"SELECT number FROM tickets WHERE tenant = $1 AND number IN (1, 2) AND is_urgent",
	"SELECT name FROM tickets JOIN users ON id = assignee WHERE tenant = $1 AND number < 3 AND is_urgent",
	"SELECT number FROM tickets WHERE tenant = $1 AND number < 3 AND due < now()",
}

// The statistics predate the large tenant, so only a measurement shows what its queries cost.
func testAddedQueries(t *testing.T, dsn string) {
	testenv.Long(t)
	execAt(t, dsn, tickets+smallTenants+"ANALYZE tickets;"+largeTenant)
	for _, query := range ticketQueries {
		wantScans(t, dsn, query, 2, reloads/2)
	}
}

func testKnownLargeTenant(t *testing.T, dsn string) {
	execAt(t, dsn, tickets+smallTenants+largeTenant+"ANALYZE tickets")
	wantScans(t, dsn, ticketQueries[0], 2, 0)
	wantScans(t, dsn, ticketQueries[2], 2, 0)
}

// The statistics have only large tenants, so a generic plan expects to reach its LIMIT soon.
func testGenericPlans(t *testing.T, dsn string) {
	execAt(t, dsn, tickets+`INSERT INTO tickets SELECT 2 + n % 2, n, true, 1, now() FROM generate_series(1, 1800) n;
		ANALYZE tickets;
		INSERT INTO tickets SELECT 2 + n % 2, n, true, 1, now() FROM generate_series(2000, 50000) n;
		INSERT INTO tickets VALUES (1, 1, true, 1, now())`)
	wantScans(t, dsn, "SELECT number, due FROM tickets WHERE tenant = $1 AND number IN (1, 2)", 1, reloads/2)
}

const reloads = 100

// wantScans warms a query for some tenant, and then reloads it often for the first one.
func wantScans(t *testing.T, dsn, query string, warmTenant, most int) {
	t.Helper()
	const (
		write    = "UPDATE tickets SET is_urgent = NOT is_urgent, due = now() - interval '1 h' WHERE tenant = 1 AND number = 1"
		rowsRead = `SELECT (sum(idx_tup_read) + (SELECT seq_tup_read FROM pg_stat_user_tables WHERE relname = 'tickets'))::int
			FROM pg_stat_user_indexes WHERE relname = 'tickets'`
	)
	read := func() int {
		eventually(t, "all connections have reported", func() bool { return connectionsTo(t, dsn) == "0" })
		return must(strconv.Atoi(dbtest.Ask(t, dsn, rowsRead)))(t)
	}
	before := read()
	i := startInstances(t, 1, withPgx, dsn)[0]
	i.warm(t, query, warmTenant)
	for range reloads {
		i.writer(t)(write)
		i.wantExact(t, query, 1)
	}
	check(t, errors.Join(i.Close(), i.cache.Close()))
	if scans := (read() - before) / tenantRows; scans > most {
		t.Errorf("%s has read %d rows %d times, for %d reloads", query, tenantRows, scans, reloads)
	}
}

func testBypassingTransaction(t *testing.T, dsn string) {
	const reads = 10
	config, queries := must(pgx.ParseConfig(dsn+" default_transaction_isolation=serializable"))(t), new(queryCounter)
	config.Tracer = queries
	i := startInstances(t, 1, withPgx, dsn)[0].connect(t, stdlib.GetConnector(*config))
	i.warm(t, nameOf, 1)
	tx := must(i.BeginTx(t.Context(), nil))(t)
	defer tx.Rollback()
	queries.Store(0)
	for range reads {
		wantName(t, tx, 1, "user 1")
	}
	if got := queries.Load(); got > reads+1 {
		t.Errorf("%d reads have taken %d queries", reads, got)
	}
}

// The polls are slow, but faster than LookupTimeout.
func testSlowPolls(t *testing.T, dsn string) {
	i, _ := startSpied(t, nodetest.Start(t, 1)[0], dsn, sqlcache.Config{Strict: true})
	i.warm(t, nameOf, 1)
	const slowed = `ALTER FUNCTION p2pcache.rows_after RENAME TO fast;
		CREATE FUNCTION p2pcache.rows_after(pg_snapshot) RETURNS text LANGUAGE sql AS 'SELECT p2pcache.fast($1) FROM pg_sleep(0.06)'`
	execAt(t, dsn, slowed)
	passed := 0
	eventually(t, "several queries in a row do not wait", func() bool {
		execAt(t, dsn, "SELECT pg_current_xact_id()") // so that the next poll has something to read
		wantName(t, i, 1, "user 1")
		passed++
		if !strings.Contains(reasonOf(i, nameOf), "take much longer") {
			passed = 0
		}
		return passed == 4
	})
	execAt(t, dsn, "DROP FUNCTION p2pcache.rows_after; ALTER FUNCTION p2pcache.fast RENAME TO rows_after")
	i.warm(t, nameOf, 1)
}

func TestATransactionMayHoldTheLastConnectionOfAPooler(t *testing.T) {
	t.Parallel()
	server := startServer(t)
	server.StartBouncer(t, "app")
	dsn := server.Address(pgtest.BouncerPort, "app", newDatabase(t, server, users)) + " default_query_exec_mode=exec"
	i := startInstances(t, 1, withPgx, dsn)[0]
	const joined = "SELECT b.name FROM users a JOIN users b ON b.name = a.name WHERE a.id = $1"
	must(i.ExecContext(t.Context(), "SELECT p2pcache.watch('users', 'name')"))(t)
	i.warm(t, nameOf, 1)
	i.warm(t, joined, 1)

	var last *sql.Tx
	for range pgtest.BouncerPoolSize {
		last = must(i.BeginTx(t.Context(), nil))(t)
		defer last.Rollback()
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience/2)
	defer cancel()
	began := time.Now()
	for id := 2; id > 0; id-- { // misses, and then what would be hits
		ask(ctx, t, last, nameOf, id)
		ask(ctx, t, last, joined, id)
	}
	must(last.ExecContext(ctx, "UPDATE users SET name = 'new'; COMMIT AND CHAIN"))(t)
	if took := time.Since(began); took >= patience/4 {
		t.Errorf("the transaction has taken %v", took)
	}
	check(t, last.Rollback())
	wantName(t, i, 1, "new")
}

// gate is a listener whose connections read nothing while it is locked.
type gate struct {
	net.Listener
	sync.RWMutex
}

func (g *gate) Accept() (net.Conn, error) {
	conn, err := g.Listener.Accept()
	return gatedConn{conn, g}, err
}

type gatedConn struct {
	net.Conn
	gate *gate
}

func (c gatedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.gate.RLock()
	defer c.gate.RUnlock()
	return n, err
}

func testStoppedMember(t *testing.T, dsn string) {
	nodes, g := startWithGate(t)
	i, _ := startSpied(t, nodes[0], dsn, sqlcache.Config{})
	startSpied(t, nodes[1], dsn, sqlcache.Config{})
	i.warm(t, nameOf, 1)
	g.Lock()
	defer g.Unlock()
	must(i.ExecContext(t.Context(), "UPDATE users SET name = 'new'"))(t)
	wantName(t, i, 2, "new")
	i.warm(t, nameOf, 3)
}

func testSlowLoads(t *testing.T, dsn string) {
	const queries = 16
	i, spy := startSpied(t, nodetest.Start(t, 1)[0], dsn, sqlcache.Config{})
	i.warm(t, nameOf, 1)
	spy.StallsTracks.Store(true)
	for id := 0; id < queries && !strings.Contains(reasonOf(i, nameOf), "too low"); id++ {
		wantName(t, i, 100+id, "")
	}
	if tracks := spy.Tracks.Load(); tracks >= queries {
		t.Errorf("all %d queries have waited", tracks)
	}
}

func testNoQuorum(t *testing.T, dsn string) {
	n := nodetest.Start(t, 1, func(_ int, cfg *node.Config) { cfg.MinMembers = 2 })[0]
	i, _ := startSpied(t, n, dsn, patient)
	i.warm(t, nameOf, 1)
	must(i.ExecContext(t.Context(), "UPDATE users SET name = 'new'"))(t)
	wantName(t, i, 1, "new")
	if got := i.cache.Stats(); got.UnconfirmedWrites > 0 {
		t.Errorf("got %+v", got)
	}
}

func TestAStatementWithoutASampledKeyIsTriedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		admits := sqlcache.Unprofitable()
		before := admits("1")
		time.Sleep(time.Minute)
		if after := admits("1"); before || !after {
			t.Errorf("got %t, and %t a minute later", before, after)
		}
	})
}
