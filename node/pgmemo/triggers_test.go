//go:build unix

package pgmemo_test

import (
	"fmt"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

const events = `
CREATE TABLE events (id int, kind int, size int, PRIMARY KEY (id, kind)) PARTITION BY LIST (kind);
CREATE TABLE events_1 PARTITION OF events FOR VALUES IN (1);
CREATE TABLE events_2 PARTITION OF events FOR VALUES IN (2);
INSERT INTO events VALUES (1, 1, 10), (2, 2, 20);
SELECT p2pcache.watch('events');
`

// change is some SQL that changes the result of a query.
type change struct{ name, query, setUp, role, sql string }

func (test change) run(t *testing.T, c *cluster) {
	if test.setUp != "" {
		c.change(t, test.setUp)
	}
	q, before := c.query(test.query), c.ask(t, test.query)
	q.is(t, before)
	q.stays(t, before)
	c.execAs(t, test.role, test.sql)
	c.sync(t)
	after := c.ask(t, test.query)
	if after == before {
		t.Fatalf("the result is still %q", before)
	}
	q.is(t, after)
	q.stays(t, after)
}

func TestEveryKindOfWriteInvalidates(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, shop+events), testenv.Size(1, 3), syncOnly)
	const stock, ofKind = "SELECT stock FROM products WHERE id = 1", "SELECT sum(size) FROM events_2 WHERE kind = 2"
	for _, test := range []change{
		{"upsert", stock, "", "app", "INSERT INTO products (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET stock = 6"},
		{"merge", stock, "", "app", "MERGE INTO products USING (SELECT 1 AS i) s ON id = i WHEN MATCHED THEN UPDATE SET stock = 7"},
		{"in a CTE", stock, "", "app", "WITH u AS (UPDATE products SET stock = 8 RETURNING 1) SELECT"},
		{"through a view", stock, "CREATE VIEW p AS TABLE products", "app", "UPDATE p SET stock = 9"},
		{"replica role", stock, "", "postgres", "SET session_replication_role = replica; UPDATE products SET stock = 10"},
		{"many rows", "SELECT count(*) FROM products WHERE id = 5000", "", "app", "INSERT INTO products (id) SELECT generate_series(10, 5000)"},
		{"many statements", "SELECT count(*) FROM lines WHERE id = 15000", "", "app",
			"DO $$ BEGIN FOR i IN 1..15000 LOOP INSERT INTO lines VALUES ('c', i); END LOOP; END $$"},
		{"cascade", stock, "", "app", "DELETE FROM categories WHERE id = 1"},
		{"truncate", "SELECT name FROM products WHERE id = 3", "", "app", "TRUNCATE categories CASCADE"},
		{"partition", "SELECT size FROM events WHERE id = 1", "", "app", "UPDATE events_1 SET size = 11"},
		{"parent", ofKind, "", "app", "UPDATE events SET size = 21 WHERE id = 2"},
		{"between partitions", ofKind, "", "app", "UPDATE events SET kind = 2"},
		{"merge between partitions", "SELECT kind FROM events WHERE id = 1", "", "app",
			"MERGE INTO events USING (SELECT 1 AS i) s ON id = i WHEN MATCHED THEN UPDATE SET kind = 1"},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, c) })
	}
}

func TestNewPartitionsAreFollowedWithoutAnotherWatch(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, events+`
		CREATE TABLE events_3 PARTITION OF events FOR VALUES IN (3) PARTITION BY HASH (id);
		CREATE TABLE events_3_0 PARTITION OF events_3 FOR VALUES WITH (MODULUS 1, REMAINDER 0);
		CREATE TABLE events_4 (LIKE events INCLUDING ALL) PARTITION BY HASH (id);
		CREATE TABLE events_4_0 PARTITION OF events_4 FOR VALUES WITH (MODULUS 1, REMAINDER 0);
		SELECT p2pcache.watch('events_4', 'size');
		ALTER TABLE events ATTACH PARTITION events_4 FOR VALUES IN (4)`), 1, syncOnly)
	other := c.query("SELECT size FROM events WHERE id = 1")
	other.is(t, "10")
	const size, bulk = "SELECT sum(size) FROM events WHERE id = 5", "INSERT INTO events_3 SELECT i, 3, 1 FROM generate_series(1000, 5, -1) i"
	for _, test := range []change{
		{"insert", size, "", "app", "INSERT INTO events_3_0 VALUES (5, 3, 1)"},
		{"update", size, "", "postgres", "SET session_replication_role = replica; UPDATE events_3 SET size = 2"},
		{"key", size, "", "app", "UPDATE events_3 SET id = 6"},
		{"attached", size, "", "app", "INSERT INTO events_4_0 VALUES (5, 4, 7)"},
		{"delete", size, "", "app", "DELETE FROM events_4"},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, c) })
	}
	other.stays(t, "10")
	for _, test := range []change{
		{"bulk", size, "DELETE FROM events_3", "app", "BEGIN; SAVEPOINT s; " + bulk + "; ROLLBACK TO s; " + bulk + "; COMMIT"},
		{"truncate", size, "", "app", "TRUNCATE events_3_0"},
		{"after watch", size, "SELECT p2pcache.watch('events')", "app", "INSERT INTO events_3_0 VALUES (5, 3, 1)"},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, c) })
	}
	if rows := c.askNumber(t, "SELECT count(*) FROM p2pcache.changes"); rows > 250 {
		t.Errorf("the writes have made %d changes", rows)
	}
	other.is(t, "10")
	c.change(t, "SELECT p2pcache.watch('events')")
	other.stays(t, "10")
	c.exec(t, "SELECT p2pcache.unwatch('events')")
}

func TestManyStatementsOnAPartitionInvalidateOnlyTheirRows(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, events), 1, syncOnly)
	other, last := c.query("SELECT size FROM events WHERE id = 1"), c.query("SELECT size FROM events WHERE id = 300")
	other.is(t, "10")
	last.is(t, "")
	writer := c.begin(t, "app", "SELECT")
	for id := 3; id <= 300; id++ {
		must(writer.Exec(within(t), "INSERT INTO events VALUES ($1, 1, 7)", id))(t)
	}
	must(writer.Exec(within(t), "COMMIT"))(t)
	c.sync(t)
	other.stays(t, "10")
	last.is(t, "7")
}

func TestWritesAreFollowedIfAWatchedColumnChanges(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, `CREATE TABLE t (id int PRIMARY KEY, a text, b int, n int);
		INSERT INTO t VALUES (1, '2', 3, 0); SELECT p2pcache.watch('t', 'a', 'b')`), 1, syncOnly)
	const write = "UPDATE t SET n = n + 1"
	for _, test := range []change{
		{"type", "SELECT n FROM t WHERE a = 2", "ALTER TABLE t ALTER a TYPE int USING a::int", "app", write},
		{"swapped", "SELECT n FROM t WHERE a = 3", "ALTER TABLE t RENAME a TO c; ALTER TABLE t RENAME b TO a; ALTER TABLE t RENAME c TO b", "app", write},
		{"renamed", "SELECT n FROM t WHERE id = 1", "ALTER TABLE t RENAME a TO c", "app", write},
		{"dropped", "SELECT n FROM t WHERE id = 1", "ALTER TABLE t DROP b", "app", write},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, c) })
	}
	if got := c.ask(t, "SELECT cardinality(missing) FROM p2pcache.watches"); got != "2" {
		t.Errorf("%s columns are reported as missing, want 2", got)
	}
}

func TestABulkWriteInvalidatesOnlyTheKeysWithFewValues(t *testing.T) {
	mostlySQL(t)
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
	mostlySQL(t)
	qs := newNamedQueries(startCluster(t, startDatabase(t, helpDesk+`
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

func TestPollQueriesForFewAndManyRowsAgree(t *testing.T) {
	mostlySQL(t)
	d := startDatabase(t, `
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
	testenv.Long(t)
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

func TestIncomparableUpdateInvalidatesAllColumns(t *testing.T) {
	mostlySQL(t)
	d := startDatabase(t, `CREATE TABLE t (tenant int, a int, b int);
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

// A session keeps the plans that the trigger has made for its first update.
func TestAnUpdateAfterABulkUpdateUsesNoJIT(t *testing.T) {
	mostlySQL(t)
	d := startWithStatistics(t, counters+"INSERT INTO counters SELECT generate_series(101, 5000), 0")
	d.execAs(t, "postgres", `SET pg_stat_statements.track = 'all';
		UPDATE counters SET n = 1; UPDATE counters SET n = 2 WHERE id = 1`)
	conn := d.connect(t, "postgres")
	const compiled = "SELECT left(query, 100) FROM pg_stat_statements WHERE jit_functions > 0"
	if got := must(format(conn.Query(within(t), compiled)))(t); got != "" {
		t.Errorf("the server has compiled %s", got)
	}
}

const goldenHeader = `-- Code generated by "go test -run TestTriggersMatchTheGoldenFile -update". DO NOT EDIT.
--
-- These are the triggers of one watched table and their functions, as PostgreSQL prints them. The
-- file is for review; do not run it. The table was made with:
--
--   %s
--   %s
--
-- Each trigger fires once per statement, in the writer's transaction, and is set to ENABLE ALWAYS.
-- It inserts the changed keys, such as "id=7", into the unlogged table p2pcache.changes. Null means
-- all rows. Tables with the same keys share the functions, whose names end in a hash of those keys.
--
-- An update also records a bit mask of the changed columns. Its long lines compare them by position
-- ("##1", "##2", ...). NULL::gtsvector pads the row, and the planner removes those comparisons.
--
-- ../sql/triggers.sql explains the numbers 20, 61, 200, 400 and 997 under "Thresholds". It also has
-- the row trigger that handles the inserts, updates and deletes of a partitioned table.

`

func TestTriggersMatchTheGoldenFile(t *testing.T) {
	mostlySQL(t)
	const (
		create      = "CREATE TABLE products (id int PRIMARY KEY, category int, name text);"
		watch       = "SELECT p2pcache.watch('products', 'category');"
		definitions = `SELECT string_agg(pg_get_triggerdef(oid) || E';\n\n' || pg_get_functiondef(tgfoid), E'\n' ORDER BY tgname)
			FROM pg_trigger WHERE tgrelid = 'products'::regclass AND tgenabled = 'A'`
	)
	d := startDatabase(t, create+watch)
	wantFile(t, "testdata/triggers.golden.sql", fmt.Sprintf(goldenHeader, create, watch)+d.ask(t, definitions))
}
