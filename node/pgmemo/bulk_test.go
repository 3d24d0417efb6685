//go:build unix

package pgmemo_test

import (
	"fmt"
	"testing"
)

func TestABulkWriteInvalidatesOnlyTheKeysWithFewValues(t *testing.T) {
	t.Parallel()
	const columns = "(id int PRIMARY KEY, tenant int, cents int, views int)"
	server := startServer(t)
	for kind, create := range map[string]string{
		"ordinary": "CREATE TABLE invoices " + columns + ";",
		"partitioned": "CREATE TABLE invoices " + columns + ` PARTITION BY RANGE (id);
			CREATE TABLE part PARTITION OF invoices DEFAULT;`,
	} {
		t.Run(kind, func(t *testing.T) {
			qs := newNamedQueries(startCluster(t, newDatabase(t, server, create+`
				INSERT INTO invoices VALUES (1, 1, 1, 0), (2, 2, 1, 0), (3, 3, 1, 0);
				SELECT p2pcache.watch('invoices', 'tenant')`), 1, syncOnly))
			qs.add(t, "row", "SELECT cents FROM invoices WHERE id = 2")
			for tenant := 1; tenant <= 3; tenant++ {
				qs.add(t, fmt.Sprint("tenant", tenant), "SELECT sum(cents) FROM invoices WHERE tenant = $1", tenant)
			}

			qs.reloads(t, "INSERT INTO invoices SELECT i, 1, 1, 0 FROM generate_series(10, 11000) i", "row tenant1")
			qs.reloads(t, "UPDATE invoices SET cents = 2 WHERE tenant = 1", "row tenant1")
			qs.reloads(t, "DELETE FROM invoices WHERE id >= 1000", "row tenant1")
			if kind == "ordinary" {
				qs.reloads(t, "UPDATE invoices SET views = 1", "")
				qs.reloads(t, "UPDATE invoices SET cents = 3 WHERE id BETWEEN 10 AND 400", "tenant1")
				qs.reloads(t, "UPDATE invoices SET cents = CASE id WHEN 3 THEN 9 ELSE cents END", "tenant3")
				qs.reloads(t, "UPDATE invoices SET tenant = CASE id WHEN 999 THEN 3 ELSE 4 END WHERE id >= 10", "tenant1 tenant3")
			}
			qs.reloads(t, "INSERT INTO invoices SELECT -i, 1000 - i, 1, 0 FROM generate_series(1, 998) i", "row tenant1 tenant2 tenant3")
		})
	}
}

func TestABulkWriteOfOneTenantKeepsTheRowsOfOthers(t *testing.T) {
	t.Parallel()
	qs := newNamedQueries(startCluster(t, newDatabase(t, startServer(t), helpDesk+`
		INSERT INTO tickets VALUES (3, 2, 1, 1, true); INSERT INTO users VALUES (2, 1, 1, 'other')`), 1, syncOnly))
	const joined = `SELECT name FROM tickets t JOIN users u ON (u.tenant, u.id) = (t.tenant, t.requester) WHERE t.id = $1`
	for tenant, ticket := range map[int]int{1: 1, 2: 3} {
		qs.add(t, fmt.Sprint("joined", tenant), joined, ticket)
		qs.add(t, fmt.Sprint("ticket", tenant), "SELECT is_open FROM tickets WHERE tenant = $1 AND id = $2", tenant, ticket)
		qs.add(t, fmt.Sprint("user", tenant), "SELECT name FROM users WHERE tenant = $1 AND id = $2", tenant, 1)
	}
	qs.reloads(t, "INSERT INTO users SELECT 1, generate_series(10, 500)", "joined1 user1")
	qs.reloads(t, "UPDATE users SET name = 'new' WHERE tenant = 1", "joined1 user1")
	qs.reloads(t, "INSERT INTO tickets SELECT generate_series(10, 500), 2", "joined1 joined2 ticket2")
	qs.reloads(t, "INSERT INTO users SELECT generate_series(3, 500), 1", "joined1 joined2 user1 user2")
}

func TestAPollFindsTheSameTagsOfFewRowsAsWithTheQueryForMany(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, startServer(t), `
		CREATE TABLE t (id int PRIMARY KEY, tenant int, a int, b int);
		CREATE TABLE keyless (a int);
		SELECT p2pcache.watch('t', 'tenant'), p2pcache.watch('keyless')`)
	qs := newNamedQueries(startCluster(t, d, 1, syncOnly))
	for i, query := range []string{
		"SELECT a FROM t WHERE id = 1", "SELECT b FROM t WHERE id = 1", "SELECT sum(a) FROM t WHERE tenant = 1",
		"SELECT sum(b) FROM t", "SELECT sum(a) FROM keyless",
	} {
		qs.add(t, fmt.Sprint(i), query)
	}
	const compare = `
		SELECT (CASE WHEN NOT p2pcache.has_few_rows(news) THEN 'many'
			WHEN few @> many AND many @> few AND cardinality(few) > 0 THEN 'equal'
			ELSE concat(few, many) END)::text
		FROM p2pcache.changes_after($1::text::pg_snapshot, NULL) news,
			p2pcache.tags_of_few_rows(news) few, p2pcache.tags_of_rows(news) many`
	for _, step := range []struct{ sql, want string }{
		{"INSERT INTO t VALUES (1, 1, 0, 0), (2, NULL, 0, 0), (3, 2, 0, 0)", "equal"},
		{"UPDATE t SET a = 1 WHERE id = 1", "equal"},
		{"UPDATE t SET a = 2 WHERE id = 1; UPDATE t SET b = 2 WHERE id = 3", "equal"},
		{"UPDATE t SET tenant = 3", "equal"},
		{"INSERT INTO keyless VALUES (1); DELETE FROM t WHERE id = 2", "equal"},
		{"INSERT INTO t SELECT generate_series(10, 110)", "many"},
		{"INSERT INTO t SELECT generate_series(1000, 2000), 1", "many"},
		{"TRUNCATE t", "many"},
	} {
		since := d.ask(t, "SELECT pg_current_snapshot()::text")
		d.exec(t, step.sql)
		if got := d.ask(t, compare, since); got != step.want {
			t.Errorf("%s: got %s, want %s", step.sql, got, step.want)
		}
	}
}

// A poll that exceeded its timeout would fail again and again, and with it the Gets of all tables.
func TestAPollOfABatchedImportIsBounded(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, startServer(t, "array_nulls=off"), `
		CREATE TABLE t (id int PRIMARY KEY, tenant int, a int, b int, c int);
		SELECT p2pcache.watch('t', 'tenant')`)
	qs := newNamedQueries(startCluster(t, d, 1, syncOnly))
	for _, column := range []string{"a", "b", "c"} {
		qs.add(t, column, "SELECT "+column+" FROM t WHERE id = 0")
		qs.add(t, "sum-"+column, "SELECT sum("+column+") FROM t WHERE tenant = 2")
	}
	const batches = `DO $$ BEGIN FOR i IN %d..%d LOOP
		INSERT INTO t SELECT generate_series(i * 300, i * 300 + 299), 1; END LOOP; END $$`
	qs.reloads(t, fmt.Sprintf(batches, 1, 110), "a b c")
	qs.reloads(t, fmt.Sprintf(batches, 111, 450), "a b c sum-a sum-b sum-c")
	if s := qs.cluster.members[0].db.Stats(); s.Invalidations > 100 {
		t.Errorf("got %+v, want a few tags for each shape", s)
	}
}

func TestAnUpdateThatCannotBeComparedInvalidatesAllColumnsOfItsRows(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, startServer(t), `CREATE TABLE t (tenant int, a int, b int);
		INSERT INTO t SELECT least(i, 3), 0, 0 FROM generate_series(1, 100003) i;
		SELECT p2pcache.watch('t', 'tenant')`)
	qs := newNamedQueries(startCluster(t, d, 1, syncOnly))
	for tenant := 1; tenant <= 3; tenant++ {
		qs.add(t, fmt.Sprint(tenant), "SELECT sum(a) FROM t WHERE tenant = $1", tenant)
	}
	qs.reloads(t, "UPDATE t SET b = 1 WHERE tenant = 3", "3")

	if d.askNumber(t, "SELECT current_setting('server_version_num')::int") >= 180000 {
		qs.reloads(t, "ALTER TABLE t ADD v int GENERATED ALWAYS AS (b) VIRTUAL", "1 2 3")
		qs.add(t, "virtual", "SELECT v FROM t WHERE tenant = 1")
		qs.reloads(t, "UPDATE t SET b = 2 WHERE tenant = 1", "1 virtual")
		qs.reloads(t, "UPDATE t SET b = 3 WHERE tenant < 3", "1 2 virtual")
	}
}
