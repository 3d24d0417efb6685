//go:build unix

package pgmemo_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

type schemaKey struct{}

// useSchemaOfContext makes a pool set the search_path for each context.
func useSchemaOfContext(cfg *pgxpool.Config) {
	cfg.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		schema, _ := ctx.Value(schemaKey{}).(string)
		_, err := conn.Exec(ctx, "SELECT set_config('search_path', $1, false)", schema)
		return true, err
	}
}

func (c *cluster) queryOfTenant(tenant int, sql string) *cached {
	return c.function(func(ctx context.Context, m *member) (string, error) {
		return format(m.db.Query(context.WithValue(ctx, schemaKey{}, fmt.Sprint("tenant_", tenant)), sql))
	})
}

// tenants returns the SQL that gives some tenants a table t, whose one row has their number.
func tenants(first, last int) string {
	var sql strings.Builder
	for tenant := first; tenant <= last; tenant++ {
		fmt.Fprintf(&sql, `CREATE SCHEMA tenant_%d; CREATE TABLE tenant_%[1]d.t AS SELECT %[1]d AS n;
			SELECT p2pcache.watch('tenant_%[1]d.t');`, tenant)
	}
	return sql.String()
}

// startWithStatistics returns a database with the extension pg_stat_statements.
func startWithStatistics(t *testing.T, sql string) database {
	d := newDatabase(t, startServer(t, "shared_preload_libraries=pg_stat_statements"), sql)
	d.execAs(t, "postgres", "CREATE EXTENSION pg_stat_statements")
	return d
}

func (d database) askNumber(t testing.TB, sql string) int {
	t.Helper()
	return must(strconv.Atoi(d.ask(t, sql)))(t)
}

func TestALoadRunsItsQueryOnceWithTheTagsOfItsTenant(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startWithStatistics(t, tenants(0, 1)), 1, syncOnly, useSchemaOfContext)
	var queries []*cached
	for i := range 10 {
		queries = append(queries, c.queryOfTenant(i%2, "SELECT n FROM t"))
		queries[i].is(t, fmt.Sprint(i%2))
	}
	if runs := c.askNumber(t, "SELECT sum(calls)::int FROM pg_stat_statements WHERE query LIKE 'SELECT n FROM t%'"); runs != 10 {
		t.Errorf("10 loads have run the query %d times", runs)
	}
	c.change(t, "UPDATE tenant_1.t SET n = 7")
	for i := 0; i < len(queries); i += 2 {
		queries[i].stays(t, "0")
		queries[i+1].is(t, "7")
	}
}

func TestAQueryIsTrackedIfTheProgramHasChangedItsConnection(t *testing.T) {
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t), tenants(0, 1)), 1, syncOnly, func(cfg *pgxpool.Config) { cfg.MaxConns = 1 })
	pool := c.members[0].pool
	must(pool.Exec(within(t), "SET search_path = tenant_0"))(t)
	c.query("SELECT n FROM t").is(t, "0")
	must(pool.Exec(within(t), "SET search_path = tenant_1"))(t)
	q := c.query("SELECT n FROM t")
	q.is(t, "1")
	c.change(t, "UPDATE tenant_1.t SET n = 7")
	q.is(t, "7")
}

func TestTheComparisonOfTheCatalogIsLinearInTheTenants(t *testing.T) {
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t), "SELECT"), 1, syncOnly, useSchemaOfContext)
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
	count := testenv.Size(5, 20)
	few, many := rowsRead(1, count), rowsRead(count+1, 4*count)
	if many > 4*few {
		t.Errorf("it reads %d rows of the catalog for %d tenants, and %d for %d", few, count, many, 4*count)
	}
}

func TestMembersShareTheComparisonOfTheCatalog(t *testing.T) {
	t.Parallel()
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
	d := newDatabase(t, startServer(t), shop)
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

func TestAnalysesAreKeptAndAddNoEntriesToTheStatementStatistics(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startWithStatistics(t, shop), 1, syncOnly)
	db := c.members[0].db
	run := func(first, last int) (entries int) {
		for i := first; i <= last; i++ {
			c.query(fmt.Sprintf("SELECT count(*) FROM products WHERE id = %d", -i)).is(t, "0")
		}
		return c.askNumber(t, "SELECT count(*) FROM pg_stat_statements")
	}
	c.sync(t) // it follows the first check of the triggers, which adds entries
	run(1, 1)
	before := run(2, 2)
	if after := run(3, 20); after != before {
		t.Errorf("the entries have grown from %d to %d", before, after)
	}
	run(1, 20)
	if got := db.Stats().Analyses; got != 20 {
		t.Errorf("20 texts were analyzed %d times", got)
	}
}

func TestAnAnalysisUsesNoJIT(t *testing.T) {
	t.Parallel()
	d := startWithStatistics(t, shop)
	db := startCluster(t, d, 1, syncOnly, func(cfg *pgxpool.Config) {
		cfg.ConnConfig.RuntimeParams["jit_above_cost"] = "100"
	}).members[0].db
	must(db.Explain(within(t), "SELECT FROM named, lines"))(t)
	if got := d.ask(t, "SELECT left(query, 100) FROM pg_stat_statements WHERE jit_functions > 0"); got != "" {
		t.Errorf("the server has compiled %s", got)
	}
}

// A session keeps the plans that the trigger has made for its first update.
func TestAnUpdateAfterABulkUpdateUsesNoJIT(t *testing.T) {
	t.Parallel()
	d := startWithStatistics(t, counters+"INSERT INTO counters SELECT generate_series(101, 5000), 0")
	d.execAs(t, "postgres", `SET pg_stat_statements.track = 'all';
		UPDATE counters SET n = 1; UPDATE counters SET n = 2 WHERE id = 1`)
	conn := d.connect(t, "postgres")
	const compiled = "SELECT left(query, 100) FROM pg_stat_statements WHERE jit_functions > 0"
	if got := must(format(conn.Query(within(t), compiled)))(t); got != "" {
		t.Errorf("the server has compiled %s", got)
	}
}
