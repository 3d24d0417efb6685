//go:build unix

package pgmemo_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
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
	c := startCluster(t, startDatabase(t, tenants(0, 1)), 1, syncOnly, func(cfg *pgxpool.Config) { cfg.MaxConns = 1 })
	pool := c.members[0].pool
	must(pool.Exec(within(t), "SET search_path = tenant_0"))(t)
	c.query("SELECT n FROM t").is(t, "0")
	must(pool.Exec(within(t), "SET search_path = tenant_1"))(t)
	q := c.query("SELECT n FROM t")
	q.is(t, "1")
	c.change(t, "UPDATE tenant_1.t SET n = 7")
	q.is(t, "7")
}

func TestAnalysesAreCachedAndAddNoStatementStats(t *testing.T) {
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
