//go:build unix

package pgmemo_test

import (
	"fmt"
	"strings"
	"testing"
)

func TestUpdateInvalidatesOnlyQueriesOfItsColumns(t *testing.T) {
	mostlySQL(t)
	const columns = "(id int, tenant int, name text, rank int, price numeric, extra json, mask int, loop int, PRIMARY KEY (id))"
	server := startServer(t)
	for kind, create := range map[string]string{
		"ordinary": "CREATE TABLE items " + columns + ";",
		"partitioned": "CREATE TABLE items " + columns + ` PARTITION BY HASH (id);
			CREATE TABLE part (loop int, mask int, extra json, price numeric, rank int, name text, tenant int, id int NOT NULL);
			ALTER TABLE items ATTACH PARTITION part FOR VALUES WITH (MODULUS 1, REMAINDER 0);`,
	} {
		t.Run(kind, func(t *testing.T) {
			qs := newNamedQueries(startCluster(t, newDatabase(t, server, create+`
				INSERT INTO items SELECT i, i % 2, i, i, 1.0, '{}', 0 FROM generate_series(1, 6) i;
				SELECT p2pcache.watch('items', 'tenant')`), 1, syncOnly))
			qs.add(t, "count", "SELECT count(*) FROM items")
			qs.add(t, "name", "SELECT name FROM items WHERE id = $1", 1)
			qs.add(t, "price", "SELECT price::text FROM items WHERE id = $1 AND extra::text <> '0'", 1)
			qs.add(t, "row", "SELECT i::text FROM items i WHERE id = $1", 1)
			qs.add(t, "sorted", "SELECT id FROM items WHERE tenant = $1 ORDER BY rank", 1)

			qs.reloads(t, "UPDATE items SET name = name, price = 1.0", "")
			qs.reloads(t, "UPDATE items SET name = 'x' WHERE false", "")
			qs.reloads(t, "UPDATE items SET mask = 1 WHERE id = 1", "row")
			qs.reloads(t, "UPDATE items SET mask = 1", "")
			qs.reloads(t, "UPDATE items SET name = NULL WHERE id = 1", "name row")
			qs.reloads(t, "UPDATE items SET price = 1.00 WHERE id = 1", "price row")
			qs.reloads(t, "UPDATE items SET extra = '0'", "price row")
			qs.reloads(t, "UPDATE items SET rank = 8 - rank WHERE id IN (3, 5)", "sorted")
			qs.reloads(t, "UPDATE items SET tenant = 1 WHERE id = 2", "sorted")
			qs.reloads(t, "DELETE FROM items WHERE id = 4", "count")

			qs.reloads(t, "ALTER TABLE items ADD note text", "count name price row sorted")
			qs.reloads(t, "UPDATE items SET note = 'x' WHERE id = 1", "row")
			qs.reloads(t, `ALTER TABLE items RENAME name TO old; ALTER TABLE items RENAME note TO name;
				ALTER TABLE items DROP old`, "count name price row sorted")
			qs.reloads(t, "UPDATE items SET name = 'y' WHERE id = 1", "name row")
			qs.cluster.exec(t, "ALTER TABLE items DROP mask; SELECT p2pcache.watch('items')")
			qs.reloads(t, "SELECT", "count name price row sorted")
			qs.reloads(t, "UPDATE items SET rank = 0 WHERE id = 1", "row sorted")
		})
	}
}

func TestViewsAndSubqueriesUseOnlyRelevantColumns(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, `
		CREATE TABLE t (a int, b int, c int);
		CREATE VIEW v AS SELECT * FROM t;
		CREATE VIEW filtered AS SELECT a, b FROM v WHERE c > 0;
		SELECT p2pcache.watch('t')`), 1, syncOnly)
	for sql, want := range map[string]string{
		"SELECT a FROM v":               "[a]",
		"SELECT v FROM v":               "[a b c]",
		"SELECT count(*) FROM filtered": "[c]",

		"SELECT a FROM (SELECT * FROM t ORDER BY b LIMIT 1) s":           "[a b]",
		"SELECT a FROM (SELECT DISTINCT a, c FROM t) s":                  "[a c]",
		"SELECT s::text FROM (SELECT a, b FROM t) s":                     "[a b]",
		"SELECT n FROM (SELECT sum(a) n, b, max(c) FROM t GROUP BY b) s": "[a b]",
		"SELECT a FROM (SELECT a, generate_series(1, b) FROM t) s":       "[a b]",
		"SELECT r FROM (SELECT b, rank() OVER (ORDER BY c) r FROM t) s":  "[c]",
		"SELECT 1 FROM (SELECT 1 EXCEPT SELECT b FROM (TABLE t) s) u":    "[b]",
		"SELECT (SELECT (SELECT s.c)) FROM (TABLE t) s":                  "[c]",
		"SELECT g FROM (TABLE t) s, generate_series(1, s.b) g":           "[b]",
		"SELECT EXISTS (SELECT * FROM t WHERE a = 1)":                    "[a]",
		"SELECT 1 FROM (TABLE t) s JOIN (SELECT 1 b) o USING (b)":        "[b]",
		"SELECT j FROM ((TABLE t) s CROSS JOIN (SELECT 1 d) o) j":        "[a b c]",
	} {
		info := must(c.members[0].db.Explain(within(t), sql))(t)
		if got := fmt.Sprint(info.Dependencies[0].Uses); got != want {
			t.Errorf("%s uses %s, want %s", sql, got, want)
		}
	}
}

func TestLargeValuesAndColumnsBeyond61CountAsChanged(t *testing.T) {
	mostlySQL(t)
	var columns []string
	for i := 3; i <= 70; i++ {
		columns = append(columns, fmt.Sprintf("c%d int DEFAULT 0", i))
	}
	qs := newNamedQueries(startCluster(t, startDatabase(t, `
		CREATE TABLE wide (id int PRIMARY KEY, body text, `+strings.Join(columns, ", ")+`);
		INSERT INTO wide (id, body) VALUES (1, repeat('a', 60000)), (2, repeat('a', 70000));
		SELECT p2pcache.watch('wide')`), 1, syncOnly))
	for _, column := range []string{"c20", "c21", "c61", "c62"} {
		qs.add(t, column, "SELECT "+column+" FROM wide WHERE id = 1")
	}
	qs.add(t, "large", "SELECT md5(body) FROM wide WHERE id = 2")
	qs.add(t, "small", "SELECT md5(body) FROM wide WHERE id = 1")

	qs.reloads(t, "UPDATE wide SET c20 = 1 WHERE id = 1", "c20 c62")
	qs.reloads(t, "UPDATE wide SET c21 = 1 WHERE id = 1", "c21 c62")
	qs.reloads(t, "UPDATE wide SET c61 = 1 WHERE id = 2", "large")
	qs.reloads(t, "UPDATE wide SET c61 = 2", "c61 c62 large small") // a statement has one mask
	qs.reloads(t, "UPDATE wide SET body = repeat('a', 59999) || 'b' WHERE id = 1", "c62 small")
}

func TestTheShapesOfATableAreBounded(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, `
		CREATE TABLE t (a int, b int, c int, d int, e int, f int); INSERT INTO t DEFAULT VALUES;
		SELECT p2pcache.watch('t')`), 1, syncOnly)
	for set := 1; set <= 35; set++ {
		var columns []string
		for i, name := range "abcdef" {
			if set>>i&1 == 1 {
				columns = append(columns, string(name))
			}
		}
		must(c.members[0].db.Explain(within(t), "SELECT "+strings.Join(columns, ", ")+" FROM t"))(t)
	}
	if got := c.ask(t, "SELECT count(*) FROM p2pcache.shapes"); got != "33" {
		t.Errorf("the table has %s shapes, want 33", got)
	}
	qs := newNamedQueries(c)
	qs.add(t, "early", "SELECT a FROM t")
	qs.add(t, "late", "SELECT e, f FROM t")
	qs.reloads(t, "UPDATE t SET b = 1", "late")
}
