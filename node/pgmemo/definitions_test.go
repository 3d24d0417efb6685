//go:build unix

package pgmemo_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

func TestDDLOnWhatAQueryUsesInvalidates(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, shop+events), testenv.Size(1, 3), syncOnly)
	const stock = "SELECT stock FROM products WHERE id = 1"
	for _, test := range []change{
		{"rewrite", stock, "", "app", "ALTER TABLE products ALTER stock TYPE int USING stock + 1"},
		{"new column", "SELECT * FROM categories WHERE id = 1", "", "app", "ALTER TABLE categories ADD rank int DEFAULT 1"},
		{"view", "SELECT * FROM v", "CREATE VIEW v AS SELECT 1", "app", "CREATE OR REPLACE VIEW v AS SELECT 2"},
		{"function", "SELECT f()", "CREATE FUNCTION f() RETURNS int RETURN 1", "app", "CREATE OR REPLACE FUNCTION f() RETURNS int RETURN 2"},
		{"overload", "SELECT upper(name) FROM products WHERE id = 1", "", "app", "CREATE FUNCTION upper(varchar) RETURNS text RETURN 'x'"},
		{"enum", "SELECT to_jsonb(p) FROM products p WHERE id = 1", "", "app", "ALTER TYPE state RENAME VALUE 'new' TO 'fresh'"},
		{"triggers off and on", stock, "", "app", `ALTER TABLE products DISABLE TRIGGER p2pcache_update;
			UPDATE products SET stock = 0; ALTER TABLE products ENABLE ALWAYS TRIGGER p2pcache_update`},
		{"unwatch and watch", stock, "", "app", "SELECT p2pcache.unwatch('products'); UPDATE products SET stock = 1; SELECT p2pcache.watch('products')"},
		{"swapped tables", "SELECT sum(amount) FROM lines", "CREATE TABLE next (amount int); SELECT p2pcache.watch('next')", "app",
			"ALTER TABLE lines RENAME TO last; ALTER TABLE next RENAME TO lines"},
		{"swapped schemas", "SELECT n FROM live.t", `CREATE SCHEMA live; CREATE SCHEMA staging; CREATE SCHEMA archive;
			CREATE TABLE live.t AS SELECT 1 AS n; CREATE TABLE staging.t AS SELECT 2 AS n;
			SELECT p2pcache.watch('live.t'), p2pcache.watch('staging.t')`, "app",
			"ALTER TABLE live.t SET SCHEMA archive; ALTER TABLE staging.t SET SCHEMA live"},
		{"after that swap", "SELECT n FROM live.t", "", "app", "UPDATE live.t SET n = 3"},
		{"detach", "SELECT sum(size) FROM events", "", "app", "ALTER TABLE events DETACH PARTITION events_2"},
		{"attach", "SELECT sum(size) FROM events", "", "app", "ALTER TABLE events ATTACH PARTITION events_2 DEFAULT"},
		{"earlier in the search path", stock, "", "app",
			"CREATE SCHEMA app; CREATE TABLE app.products AS SELECT 1 AS id, 99 AS stock; SELECT p2pcache.watch('app.products')"},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, c) })
	}
}

func TestDDLKeepsTheValuesAndAnalysesOfOtherQueries(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop+events+`
		CREATE FUNCTION f() RETURNS int RETURN 1;
		ALTER TABLE lines ENABLE ROW LEVEL SECURITY`), 1, syncOnly)
	db := c.members[0].db
	other := c.query("SELECT name FROM categories WHERE id = 1")
	other.is(t, "drinks")
	for _, test := range []struct{ query, ddl string }{
		{"SELECT stock FROM products WHERE id = 1", "ALTER TABLE products ADD note text"},
		{"SELECT state::text FROM products WHERE id = 1", "ALTER TYPE state ADD VALUE 'lost'"},
		{"SELECT name FROM named WHERE id = 1", "DROP VIEW named"},
		{"SELECT f() FROM categories", "CREATE OR REPLACE FUNCTION f() RETURNS int RETURN 2"},
		{"SELECT sum(size) FROM events", "ALTER TABLE events DETACH PARTITION events_2"},
		{"SELECT sum(amount) FROM lines", "DROP TABLE lines"},
	} {
		used := c.query(test.query)
		must(c.members[0].cache.Get(within(t), used.number))(t)
		c.change(t, test.ddl)

		analyses := db.Stats().Analyses
		other.stays(t, "drinks")
		c.query("SELECT name FROM categories WHERE id = 1").is(t, "drinks")
		if s := db.Stats(); s.Analyses != analyses || s.Resets != 1 {
			t.Errorf("after %s: got %+v, want %d analyses and 1 reset", test.ddl, s, analyses)
		}
		_, _ = c.members[0].cache.Get(within(t), used.number) // it fails if its object was dropped
		if loads := used.loads.Load(); loads != 2 {
			t.Errorf("after %s: %s has %d loads, want 2", test.ddl, test.query, loads)
		}
	}
}

func TestOtherDDLInvalidatesNothing(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, shop), testenv.Size(1, 3), syncOnly)
	q := c.query("SELECT name FROM named WHERE id = 1")
	q.is(t, "tea")
	c.query("SELECT count(*) FROM lines").is(t, "3")
	for _, sql := range []string{
		"CREATE TABLE reviews (product bigint REFERENCES products); CREATE VIEW r AS TABLE reviews",
		"SELECT p2pcache.watch('reviews')",
		"ALTER TABLE unwatched ADD name text; DROP TABLE unwatched",
		"CREATE SCHEMA other; CREATE TABLE other.products (id int); CREATE TEMP TABLE products (id int)",
		"CREATE FUNCTION f() RETURNS int RETURN 1; CREATE TYPE e AS ENUM ('a')",
		"CREATE INDEX ON products (stock)",
		"VACUUM (FREEZE, ANALYZE)",
		"TRUNCATE lines",
		pgmemo.Schema,
		"SELECT p2pcache.watch('products'), p2pcache.watch('products', 'name')",
	} {
		c.change(t, sql)
		t.Logf("after %.60s", sql)
		q.stays(t, "tea")
	}
	c.execAs(t, "postgres", "CREATE ROLE other; GRANT app TO other")
	c.sync(t)
	q.stays(t, "tea")
}

func TestAValueIsNotServedOnceItsPrivilegeIsRevoked(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, "SELECT"), 1, syncOnly)
	c.execAs(t, "postgres", "CREATE ROLE readers; CREATE TABLE t (id int); SELECT p2pcache.watch('t')")
	q := c.query("SELECT count(*) FROM t")
	for _, revoke := range []string{"REVOKE readers FROM app", "REVOKE SELECT ON t FROM readers"} {
		c.execAs(t, "postgres", "GRANT SELECT ON t TO readers; GRANT readers TO app")
		c.sync(t)
		q.is(t, "0")
		c.execAs(t, "postgres", revoke)
		c.sync(t)
		if _, err := c.members[0].cache.Get(within(t), q.number); err == nil || !strings.Contains(err.Error(), "permission denied") {
			t.Errorf("after %s: got %v", revoke, err)
		}
	}
}

// interruptedConn calls a function before each message to the server.
type interruptedConn struct {
	net.Conn
	beforeWrite *atomic.Pointer[func()]
}

func (c interruptedConn) Write(message []byte) (int, error) {
	if f := c.beforeWrite.Load(); f != nil {
		(*f)()
	}
	return c.Conn.Write(message)
}

// Another analysis may overtake it too.
func TestAnalysisSurvivesRacingDDLAtAnyMessage(t *testing.T) {
	t.Parallel()
	var beforeWrite atomic.Pointer[func()]
	c := startCluster(t, startDatabase(t, shop), 1, syncOnly, func(cfg *pgxpool.Config) {
		cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			return interruptedConn{conn, &beforeWrite}, err
		}
	})
	m := c.members[0]
	c.query("SELECT amount FROM lines WHERE false").is(t, "")
	for turn := int64(1); ; turn += testenv.Size[int64](3, 1) {
		view := fmt.Sprint("v", turn)
		c.exec(t, "CREATE VIEW "+view+" AS SELECT amount AS n FROM lines WHERE false")
		var messages atomic.Int64
		beforeWrite.Store(new(func() {
			if messages.Add(1) != turn {
				return
			}
			c.exec(t, "CREATE OR REPLACE VIEW "+view+" AS "+strings.Replace(stockOfTea, "stock", "stock AS n", 1))
			if _, err := m.db.Explain(within(t), "SELECT FROM "+view); err != nil {
				t.Error(err)
			}
		}))
		q := c.query("TABLE " + view)
		must(q.get(m))(t)
		beforeWrite.Store(nil)
		if messages.Load() < turn {
			return
		}
		c.sync(t)
		q.is(t, c.ask(t, stockOfTea))
		c.change(t, "UPDATE products SET stock = stock + 1")
		q.is(t, c.ask(t, stockOfTea))
	}
}

func TestTheComparisonOfTheCatalogIsLinearInTheTenants(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	c := startCluster(t, startDatabase(t, "SELECT"), 1, syncOnly, useSchemaOfContext)
	rowsRead := func(first, last int) int {
		c.exec(t, tenants(first, last))
		for tenant := first; tenant <= last; tenant++ {
			c.queryOfTenant(tenant, "SELECT max(n) FROM t").is(t, fmt.Sprint(tenant))
		}
		const sum = "SELECT sum(pg_stat_get_xact_tuples_returned(oid))::int FROM pg_class WHERE oid < 16384"
		conn := c.begin(t, "app", "SELECT p2pcache.maintain(0)") // it fills the session's caches
		defer conn.Close(within(t))
		var before, after int
		check(t, conn.QueryRow(within(t), sum).Scan(&before))
		must(conn.Exec(within(t), "SELECT p2pcache.maintain(0)"))(t)
		check(t, conn.QueryRow(within(t), sum).Scan(&after))
		return after - before
	}
	const count = 20
	few, many := rowsRead(1, count), rowsRead(count+1, 4*count)
	if many > 4*few {
		t.Errorf("it reads %d rows of the catalog for %d tenants, and %d for %d", few, count, many, 4*count)
	}
}

func TestMembersShareTheComparisonOfTheCatalog(t *testing.T) {
	mostlySQL(t)
	d := newDatabase(t, startServer(t, "track_functions=pl"), shop)
	c := startCluster(t, d, 6, pgmemo.Config{Poll: 3 * time.Second, MaxLag: time.Minute})
	const calls = "SELECT coalesce(sum(calls), 0)::int FROM pg_stat_user_functions WHERE funcname = "
	eventually(t, "most polls compare nothing", func() bool {
		time.Sleep(100 * time.Millisecond) // each question opens a connection
		return d.askNumber(t, calls+"'maintain'") >= d.askNumber(t, calls+"'compare_catalog'")+len(c.members)
	})
}

func TestMembersThatWaitForAComparisonShareTheNextOne(t *testing.T) {
	t.Parallel()
	d := startDatabase(t, shop)
	d.exec(t, "SELECT p2pcache.maintain(0)")
	const comparisons, waiting = "SELECT last_value FROM p2pcache.comparisons", "SELECT count(*) FROM pg_locks WHERE NOT granted"
	d.exec(t, "ALTER FUNCTION p2pcache.await_turn SET lock_timeout = 0") // the machine may be slow
	before := d.askNumber(t, comparisons)

	running := d.begin(t, "app", "SELECT p2pcache.await_turn()")
	var syncs []<-chan error
	for range 8 {
		syncs = append(syncs, d.execLater(t, "SELECT p2pcache.maintain(0)"))
	}
	eventually(t, "all wait", func() bool { return d.askNumber(t, waiting) == len(syncs) })
	must(running.Exec(within(t), "SELECT p2pcache.maintain(0); COMMIT"))(t)
	for _, done := range syncs {
		check(t, <-done)
	}
	if got := d.askNumber(t, comparisons) - before; got != 2 {
		t.Errorf("there were %d comparisons, want the running one and one for all that have waited", got)
	}
}
