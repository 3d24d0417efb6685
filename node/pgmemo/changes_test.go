//go:build unix

package pgmemo_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/node/pgmemo"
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
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t), shop+events), 3, syncOnly)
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
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t), events+`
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
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t), events), 1, syncOnly)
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

func TestDDLAndAnotherAnalysisMayPassAnAnalysisAtAnyMessage(t *testing.T) {
	t.Parallel()
	var beforeWrite atomic.Pointer[func()]
	c := startCluster(t, newDatabase(t, startServer(t), shop), 1, syncOnly, func(cfg *pgxpool.Config) {
		cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			return interruptedConn{conn, &beforeWrite}, err
		}
	})
	m := c.members[0]
	c.query("SELECT amount FROM lines WHERE false").is(t, "")
	for turn := int64(1); ; turn++ {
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

func TestTheOrderOfCommitsDoesNotMatter(t *testing.T) {
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t), shop), 3, syncOnly)
	first, second := c.query("SELECT stock FROM products WHERE id = 1"), c.query("SELECT stock FROM products WHERE id = 2")
	slow := c.begin(t, "app", "UPDATE products SET stock = 6 WHERE id = 1")
	first.is(t, "5")
	second.is(t, "0")
	c.change(t, "UPDATE products SET stock = 1 WHERE id = 2")
	first.stays(t, "5")
	second.is(t, "1")
	must(slow.Exec(within(t), "COMMIT"))(t)
	c.sync(t)
	first.is(t, "6")
	second.stays(t, "1")
}

func TestACommitInvalidatesWithoutSync(t *testing.T) {
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t), shop), 3, pgmemo.Config{MaxLag: patience})
	q := c.query("SELECT stock FROM products WHERE id = 1")
	q.is(t, "5")
	for sql, want := range map[string]string{"UPDATE products SET stock = 6": "6", "ALTER TABLE products ALTER stock TYPE int USING 7": "7"} {
		c.exec(t, sql)
		for _, m := range c.members {
			eventually(t, sql+" shows", func() bool { return must(m.cache.Get(within(t), q.number))(t) == want })
		}
	}
}

func TestDDLOnWhatAQueryUsesInvalidates(t *testing.T) {
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t), shop+events), 3, syncOnly)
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
	c := startCluster(t, newDatabase(t, startServer(t), shop+events+`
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
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t), shop), 3, syncOnly)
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
	c := startCluster(t, newDatabase(t, startServer(t), "SELECT"), 1, syncOnly)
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

func TestWritesAreFollowedIfAWatchedColumnChanges(t *testing.T) {
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t), `CREATE TABLE t (id int PRIMARY KEY, a text, b int, n int);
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
