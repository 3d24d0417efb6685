//go:build unix

package pgmemo_test

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

const shop = `
CREATE TYPE state AS ENUM ('new', 'old');
CREATE DOMAIN code AS varchar(300);
CREATE COLLATION loose (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE TABLE categories (id int PRIMARY KEY, name text);
CREATE TABLE products (
	id bigint PRIMARY KEY, category int REFERENCES categories ON DELETE CASCADE, name varchar(50),
	sku code UNIQUE, ref uuid, price numeric, stock int, state state DEFAULT 'new', added timestamptz,
	brand text COLLATE loose);
CREATE TABLE lines (tenant text, id int, amount int, PRIMARY KEY (tenant, id));
CREATE TABLE "odd ""name"" %s's" ("a b'\ %I" text PRIMARY KEY, r int);
CREATE TABLE unwatched (id int);
CREATE VIEW named AS SELECT p.name, p.id, c.name AS category FROM products p JOIN categories c ON c.id = p.category;
CREATE VIEW first_products AS SELECT id FROM products ORDER BY id LIMIT 1;
INSERT INTO categories VALUES (1, 'drinks'), (2, 'food');
INSERT INTO products (id, category, name, sku, ref, price, stock, brand) VALUES
	(1, 1, 'tea', 'Tée', 'a0000000-0000-0000-0000-000000000001', 1.0, 5, 'Acme'),
	(2, 1, 'coffee', repeat('é', 300), 'a0000000-0000-0000-0000-000000000002', 2.5, 0, 'Best'),
	(3, 2, 'bread', '', NULL, 3, 7, NULL);
INSERT INTO lines VALUES ('a', 1, 10), ('a', 2, 20), ('b', 1, 30);
INSERT INTO "odd ""name"" %s's" VALUES ('x', 1), ('y', 2);
SELECT p2pcache.watch('categories'), p2pcache.watch('lines'), p2pcache.watch('"odd ""name"" %s''s"'),
	p2pcache.watch('products', 'category', 'name'), p2pcache.watch('products', 'sku', 'ref', 'price', 'brand');
`

func describe(info pgmemo.QueryInfo) string {
	var all []string
	for _, d := range info.Dependencies {
		all = append(all, d.Table+"("+strings.Join(d.Columns, ",")+")")
	}
	slices.Sort(all)
	return strings.Join(slices.Compact(all), " ")
}

// It is safe if no other rows can affect the result.
func TestQueryDependsOnRowsOnlyIfSafe(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, shop+`
		CREATE FUNCTION stock_of(id int) RETURNS int RETURN (SELECT stock FROM products p WHERE p.id = $1)`), 1, syncOnly)
	const join = "SELECT FROM categories c %s JOIN products p ON p.category = c.id "
	const correlated = `SELECT (SELECT (SELECT amount FROM lines WHERE id = c.id)%s
		FROM products WHERE category = c.id AND category = $1 %s) FROM categories c`
	for sql, want := range map[string]string{
		"-- name: Get :one\nSELECT * FROM products WHERE id = $1; -- end":                             "products(id)",
		"SELECT FROM products WHERE id = ANY ($1::int[]) AND stock > 0":                               "products(id)",
		"SELECT FROM products WHERE id IN (1, $1) OR 7 = id":                                          "products(id)",
		"SELECT FROM products WHERE sku = $1 AND category = $2":                                       "products(sku)",
		"SELECT FROM products WHERE ref = $1 AND name = 'tea'":                                        "products(ref)",
		"SELECT FROM products WHERE name = ANY ($1::varchar[])":                                       "products(name)",
		"SELECT FROM products WHERE ref = $1":                                                         "products(ref)",
		"SELECT FROM lines WHERE id = $1 AND tenant = $2":                                             "lines(tenant,id)",
		"SELECT FROM lines WHERE (tenant, id) IN (($1, $2), ($3, $4))":                                "lines(tenant,id)",
		"SELECT FROM lines WHERE (tenant, id) IN (SELECT * FROM unnest($1::text[], $2::int[]))":       "lines(tenant,id)",
		"SELECT FROM products WHERE id IN (SELECT unnest($1::int[]))":                                 "products(id)",
		"SELECT FROM unnest($1::int[]) WITH ORDINALITY u(i, n) LEFT JOIN products ON id = i":          "products(id)",
		"SELECT FROM products WHERE name = $1 AND category = $2":                                      "products(category,name)",
		"SELECT sum(amount) FROM lines WHERE tenant = $1":                                             "lines(tenant)",
		fmt.Sprintf(join, "") + "WHERE c.id = $1":                                                     "categories(id) products(category)",
		fmt.Sprintf(join, "") + "WHERE p.id = $1":                                                     "categories(id) products(id)",
		fmt.Sprintf(join, "LEFT") + "WHERE c.id = $1":                                                 "categories(id) products(category)",
		fmt.Sprintf(join, "LEFT") + "AND c.id = $1":                                                   "categories() products(category)",
		fmt.Sprintf(join, "RIGHT") + "AND c.id = $1":                                                  "categories(id) products()",
		fmt.Sprintf(join, "FULL") + "AND c.id = $1":                                                   "categories() products()",
		"SELECT FROM categories JOIN products USING (name) WHERE name = $1":                           "categories() products(name)",
		"SELECT FROM named WHERE id = $1":                                                             "categories(id) products(id)",
		"WITH p AS (SELECT * FROM products WHERE id = $1) SELECT FROM p":                              "products(id)",
		"SELECT 1 FROM products WHERE id = $1 UNION SELECT 1 FROM products":                           "products() products(id)",
		"SELECT FROM (SELECT category FROM products GROUP BY 1) g(c) WHERE c = $1":                    "products(category)",
		"SELECT ARRAY(SELECT id FROM products WHERE category = c.id) FROM categories c WHERE id = $1": "categories(id) products(category)",

		fmt.Sprintf(correlated, "", ""):                                                   "categories() lines(id) products(category)",
		fmt.Sprintf(correlated, " + count(*)", ""):                                        "categories() lines() products(category)",
		fmt.Sprintf(correlated, " + count(*)", "GROUP BY stock"):                          "categories() lines(id) products(category)",
		fmt.Sprintf(correlated, "", "HAVING true"):                                        "categories() lines() products(category)",
		fmt.Sprintf(correlated, "", "GROUP BY ROLLUP (stock)"):                            "categories() lines() products(category)",
		"SELECT sum((SELECT 1 FROM lines WHERE id = p.id)) FROM products p WHERE id = $1": "lines(id) products(id)",

		"SELECT FROM categories c WHERE EXISTS (SELECT FROM products WHERE id = $1 AND category = c.id)":          "categories(id) products(id)",
		"SELECT FROM categories c WHERE NOT EXISTS (SELECT FROM products WHERE id = $1 AND category = c.id)":      "categories() products(id)",
		"SELECT FROM categories c WHERE EXISTS (SELECT count(*) FROM products WHERE id = $1 AND category = c.id)": "categories() products(id)",
		"SELECT FROM categories c LEFT JOIN products p ON p.id = $1 AND category = c.id":                          "categories() products(id)",

		"SELECT FROM products WHERE id = $1 OR category = $2":                                        "products()",
		"SELECT FROM unnest($1::int[]) WITH ORDINALITY u(i, n) JOIN products ON id = n":              "products()",
		"SELECT FROM products WHERE id NOT IN (SELECT unnest($1::int[]))":                            "products()",
		"SELECT FROM products WHERE id IN (SELECT unnest($1::int[]) UNION SELECT 1)":                 "products()",
		"SELECT FROM products WHERE id IN (SELECT id FROM lines)":                                    "lines() products()",
		"SELECT FROM (SELECT id FROM products OFFSET 1) p WHERE id = $1":                             "products()",
		"SELECT FROM products WHERE NOT id = $1":                                                     "products()",
		"SELECT FROM products WHERE id = ALL ($1)":                                                   "products()",
		"SELECT FROM products WHERE id <> ANY ($1)":                                                  "products()",
		"SELECT FROM products WHERE (id = $1) IS NOT TRUE":                                           "products()",
		"SELECT FROM products WHERE id = $1 + 1":                                                     "products()",
		"SELECT FROM products WHERE id = $1::numeric::int8":                                          "products()",
		"SELECT FROM products WHERE price = $1":                                                      "products()",
		"SELECT FROM products WHERE brand = $1":                                                      "products()",
		"SELECT FROM products WHERE name = $1 COLLATE loose":                                         "products()",
		"SELECT FROM products WHERE name = $1::varchar(2)":                                           "products()",
		"SELECT FROM products WHERE name = $1::char(5)":                                              "products()",
		"SELECT FROM products WHERE lower(name) = $1":                                                "products()",
		"SELECT count(*) FILTER (WHERE id = $1) FROM products":                                       "products()",
		"SELECT FROM first_products WHERE id = $1":                                                   "products()",
		"SELECT stock_of(2) WHERE $1 = 1":                                                            "products()",
		"SELECT FROM (SELECT id, rank() OVER (ORDER BY stock) FROM products) p WHERE id = $1":        "products()",
		"SELECT FROM (SELECT DISTINCT ON (category) id FROM products) p WHERE id = $1":               "products()",
		"SELECT FROM (SELECT id FROM products EXCEPT SELECT category FROM products) p WHERE id = $1": "products()",
		`SELECT 1 AS ":relid", 2 AS "} (", to_char(added, 'YYYY'), to_jsonb(p) FROM products p`:      "products()",
	} {
		info, err := c.members[0].db.Explain(within(t), sql)
		if got := describe(info); got != want || err != nil {
			t.Errorf("%s\ngot %s, %v; want %s", sql, got, err, want)
		}
	}
}

func TestUntrackableQueriesAreRefusedOnAllMembers(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop+`
		CREATE FUNCTION lies(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT count(*)::int FROM unwatched';
		CREATE FUNCTION hides() RETURNS int RETURN (SELECT count(*) FROM unwatched);
		CREATE FUNCTION age_of(at timestamptz DEFAULT now()) RETURNS timestamptz RETURN at;
		CREATE OPERATOR !!! (rightarg = int, function = lies);
		CREATE AGGREGATE total(int) (sfunc = int4pl, stype = int, finalfunc = lies);
		CREATE VIEW recent AS SELECT * FROM products WHERE added > current_date;
		CREATE MATERIALIZED VIEW frozen AS SELECT * FROM products;
		CREATE SEQUENCE numbers;
		CREATE TABLE guarded (id int); CREATE TABLE parent (id int);
		SELECT p2pcache.watch('guarded');
		ALTER TABLE guarded ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; CREATE TABLE child () INHERITS (parent)`), 3, syncOnly)
	for sql, reason := range map[string]string{
		"SELECT FROM unwatched":                            "unwatched is not watched: run SELECT p2pcache.watch('public.unwatched')",
		"SELECT hides()":                                   "unwatched is not watched",
		"SELECT FROM frozen":                               "frozen is a materialized view",
		"SELECT FROM guarded":                              "guarded has row security",
		"SELECT FROM parent":                               "parent uses inheritance",
		"SELECT FROM numbers":                              "numbers is not an ordinary table",
		"SELECT FROM pg_class":                             "pg_class is not an ordinary table",
		"SELECT lies(1)":                                   "function lies",
		"SELECT !!! 1":                                     "function lies",
		"SELECT total(stock) FROM products":                "aggregate total",
		"SELECT age_of()":                                  "function now",
		"SELECT FROM products WHERE added < now()":         "function now",
		"SELECT random()":                                  "function random",
		"SELECT current_setting('role')":                   "function current_setting",
		"SELECT table_to_xml('unwatched', true, true, '')": "function table_to_xml",
		"SELECT FROM recent":                               "current_date",
		"SELECT current_user":                              "current_user",
		"SELECT FROM products WHERE added < ' Today'":      "current time",
		"SELECT name::date FROM products":                  "to_date",
		"SELECT 'products'::regclass":                      "regclass",
		"SELECT xmin FROM products":                        "system column",
		"SELECT FROM products FOR UPDATE":                  "locks rows",
		"SELECT FROM products TABLESAMPLE SYSTEM (50)":     "TABLESAMPLE",
		"DELETE FROM products":                             "writes",
		"WITH d AS (DELETE FROM products) SELECT 1":        "writes",
		"SHOW timezone":                                    "not a plain SELECT",
		"END":                                              "not a plain SELECT",
	} {
		t.Run(sql, func(t *testing.T) { c.query(sql).fails(t, pgmemo.ErrUntracked, reason) })
	}
	c.query("SELECT FROM products WHERE added < $1", "now").fails(t, pgmemo.ErrUntracked, "$1 depends on the current time")
	c.query("SELECT $1::int", pgx.QueryExecModeExec, 1).fails(t, pgmemo.ErrUntracked, "QueryExecMode")
	c.query("SELECT count(*) FROM products WHERE name <> 'now'").is(t, "3")

	lifted := c.query("SELECT count(*) FROM unwatched")
	lifted.fails(t, pgmemo.ErrUntracked)
	c.exec(t, "SELECT p2pcache.watch('unwatched')")
	lifted.is(t, "0")
}

// The table is missing only between the two steps of the first analysis, as during a migration.
func TestAQueryIsNotRefusedBecauseDDLOvertookItsAnalysis(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop), 1, syncOnly)
	c.exec(t, `CREATE SEQUENCE attempts;
		ALTER FUNCTION p2pcache.parse_query RENAME TO parse_now;
		CREATE FUNCTION p2pcache.parse_query(text, text, text) RETURNS text LANGUAGE plpgsql AS $$ BEGIN
			IF nextval('attempts') = 1 THEN ALTER TABLE products RENAME TO gone; END IF;
			RETURN p2pcache.parse_now($1, $2, $3);
		END $$`)
	const count = "SELECT count(*) FROM products"
	if _, err := c.query(count).get(c.members[0]); err == nil {
		t.Fatal("the first analysis has found the table")
	}
	c.query(count).is(t, "3")
}

type sku string

func TestAWriteInvalidatesOnlyTheQueriesOfItsRows(t *testing.T) {
	mostlySQL(t)
	server := startServer(t)
	ref := pgtype.UUID{Bytes: [16]byte{0xa0, 15: 1}, Valid: true}
	const other = "UPDATE products SET stock = stock + 1 WHERE id = 3"
	restock := func(id int) string { return fmt.Sprint("UPDATE products SET stock = stock + 1 WHERE id = ", id) }
	for _, mode := range testenv.First(1, []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol}) {
		d := newDatabase(t, server, shop)
		c := startCluster(t, d, 3, syncOnly, func(cfg *pgxpool.Config) { cfg.ConnConfig.DefaultQueryExecMode = mode })
		for _, test := range []struct {
			sql                string
			args               []any
			unrelated, related string
		}{
			{"SELECT stock FROM products WHERE id = $1", []any{1}, other, restock(1)},
			{"SELECT stock FROM products WHERE id = $1", []any{"+01"}, other, restock(1)},
			{"SELECT stock FROM products WHERE id = @id", []any{pgx.NamedArgs{"id": new(1)}}, other, restock(1)},
			{"SELECT sum(stock) FROM products WHERE id = ANY ($1)", []any{[]*int{new(1), nil, new(2)}}, other, restock(2)},
			{"SELECT stock FROM products WHERE sku = $1", []any{sku("Tée")}, other, restock(1)},
			{"SELECT stock FROM products WHERE sku = 'Tée'", nil, other, restock(1)},
			{"SELECT stock FROM products WHERE sku = $1", []any{strings.Repeat("é", 300)}, other, restock(2)},
			{"SELECT stock FROM products WHERE sku = $1", []any{""}, restock(1), restock(3)},
			{"SELECT stock FROM products WHERE ref = $1", []any{ref}, other, restock(1)},
			{"SELECT stock FROM products WHERE ref = $1", []any{"A0000000000000000000000000000001"}, other, restock(1)},
			{"SELECT count(*) FROM products WHERE id = -4", nil, other, "INSERT INTO products (id, category) VALUES (-4, 1)"},
			{"SELECT count(*) FROM products WHERE category = $1", []any{1}, other, "UPDATE products SET category = 2 WHERE id = -4"},
			{"SELECT count(*) FROM products WHERE category = $1", []any{1}, other, "UPDATE products SET category = 1 WHERE id = -4"},
			{"SELECT amount FROM lines WHERE tenant = $1 AND id = $2", []any{"a", 1},
				"UPDATE lines SET amount = amount + 1 WHERE (tenant, id) <> ('a', 1)", "UPDATE lines SET amount = 0 WHERE tenant = 'a'"},
			{"SELECT sum(stock) FROM products WHERE name = $1 AND category = $2", []any{"tea", 1}, restock(2), restock(1)},
			{"SELECT sum(amount) FROM lines JOIN unnest($1::text[], $2::int[]) u(tenant, id) USING (tenant, id)",
				[]any{strings.Split("bcdefghijkl", ""), []int{1, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12}},
				"UPDATE lines SET amount = 1 WHERE tenant = 'a' AND id = 2", "UPDATE lines SET amount = 0"},
			{`SELECT r FROM "odd ""name"" %s's" WHERE "a b'\ %I" = $1`, []any{"x"},
				`DELETE FROM "odd ""name"" %s's" WHERE r = 2`, `DELETE FROM "odd ""name"" %s's"`},

			// These depend on the whole table.
			{"SELECT stock FROM products WHERE id = $1", []any{" 1"}, "DELETE FROM products WHERE false", restock(1)},
			{"SELECT stock FROM products WHERE name = ANY ($1)", []any{"{x, tea}"}, "DELETE FROM lines", restock(1)},
			{"SELECT stock FROM products WHERE price = $1", []any{"1.00"}, "DELETE FROM lines", restock(1)},
			{"SELECT stock FROM products WHERE brand = $1", []any{"ACME"}, "DELETE FROM lines", restock(1)},
		} {
			t.Run(mode.String()+"/"+test.sql, func(t *testing.T) {
				q, before := c.query(test.sql, test.args...), d.ask(t, test.sql, test.args...)
				q.is(t, before)
				c.change(t, test.unrelated)
				q.stays(t, before)
				c.change(t, test.related)
				after := d.ask(t, test.sql, test.args...)
				if after == before {
					t.Fatalf("the write has not changed the result %q", before)
				}
				q.is(t, after)
			})
		}
	}
}

// ulid and level have another value in text format than in binary format.
type (
	ulid  [16]byte
	level int
)

func (id ulid) Value() (driver.Value, error) { return id[:], nil }
func (l level) String() string               { return fmt.Sprint(int(l) + 1) }

func TestAnArgumentMeansTheSameInALoadAsOnThePool(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop), 1, syncOnly)
	id := ulid{0xa0, 15: 1}
	for _, test := range []struct {
		condition string
		arg       any
	}{
		{"ref = $1", id},
		{"ref = $1", id[:]},
		{"ref = ANY ($1)", []ulid{id}},
		{"ref = ANY ($1)", [][]byte{id[:], nil}},
		{"id = $1", level(1)},
		{"id = ANY ($1)", []level{1}},
		{"id = ANY ($1) AND array_ndims($1) = 2", [][]int{{1}, {9}}},
	} {
		sql := "SELECT stock FROM products WHERE " + test.condition
		q := c.query(sql, test.arg)
		q.is(t, c.ask(t, sql, test.arg))
		c.change(t, "UPDATE products SET stock = stock + 1 WHERE id = 1")
		q.is(t, c.ask(t, stockOfTea))
		c.change(t, "UPDATE products SET stock = -1 WHERE id = 2")
		q.stays(t, c.ask(t, stockOfTea))
	}
}

func TestTextKeysWorkInADatabaseWithAnotherEncoding(t *testing.T) {
	t.Parallel()
	d := database{startServer(t), "latin"}
	database{d.server, "postgres"}.execAs(t, "postgres", "CREATE DATABASE latin OWNER app ENCODING 'LATIN1' TEMPLATE template0")
	d.exec(t, pgmemo.Schema+`CREATE TABLE words (word text PRIMARY KEY, count int);
		INSERT INTO words VALUES ('a', 0), (chr(233), 0); SELECT p2pcache.watch('words')`)
	c := startCluster(t, d, 1, syncOnly, func(cfg *pgxpool.Config) { cfg.ConnConfig.RuntimeParams["client_encoding"] = "UTF8" })
	plain, accented := c.query("SELECT count FROM words WHERE word = $1", "a"), c.query("SELECT count FROM words WHERE word = $1", "é")
	plain.is(t, "0")
	accented.is(t, "0")
	c.change(t, "UPDATE words SET count = 1 WHERE word <> 'a'")
	plain.stays(t, "0")
	accented.is(t, "1")
}

// dbtx is what sqlc generates if a program has queries with :batchone and :copyfrom.
type dbtx interface {
	Query(context.Context, string, ...any) (pgx.Rows, error)
	QueryRow(context.Context, string, ...any) pgx.Row
	SendBatch(context.Context, *pgx.Batch) pgx.BatchResults
	CopyFrom(context.Context, pgx.Identifier, []string, pgx.CopyFromSource) (int64, error)
}

var _ dbtx = (*pgmemo.DB)(nil)

func TestEachWayToQueryIsTrackedAndFreesItsConnection(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop), 1, syncOnly, func(cfg *pgxpool.Config) { cfg.MaxConns = 1 })
	const byID = "SELECT name FROM products WHERE id = $1"
	f := c.function(func(ctx context.Context, m *member) (string, error) {
		var first, second string
		if err := m.db.QueryRow(ctx, byID, 4).Scan(&first); !errors.Is(err, pgx.ErrNoRows) {
			return "found", err
		}
		rows, _ := m.db.Query(ctx, "SELECT name FROM categories")
		for rows.Next() { // without Close
		}
		tag, err := m.db.Exec(ctx, "SELECT FROM lines")
		batch := &pgx.Batch{}
		batch.Queue(byID, 1).QueryRow(func(row pgx.Row) error { return row.Scan(&first) })
		batch.Queue(byID, 2).QueryRow(func(row pgx.Row) error { return row.Scan(&second) })
		err = errors.Join(rows.Err(), err, m.db.SendBatch(ctx, batch).Close())
		return fmt.Sprint(rows.CommandTag(), " ", tag, " ", first, " ", second), err
	})
	f.is(t, "SELECT 2 SELECT 3 tea coffee")
	f.stays(t, "SELECT 2 SELECT 3 tea coffee")
	c.change(t, "UPDATE products SET name = 'cocoa' WHERE id = 2")
	f.is(t, "SELECT 2 SELECT 3 tea cocoa")
	c.change(t, "DELETE FROM lines")
	f.is(t, "SELECT 2 SELECT 0 tea cocoa")

	db := c.members[0].db
	must(db.CopyFrom(within(t), pgx.Identifier{"products"}, []string{"id", "name"}, pgx.CopyFromRows([][]any{{4, "milk"}})))(t)
	c.sync(t)
	f.is(t, "found")
	c.function(func(ctx context.Context, m *member) (string, error) {
		_, err := m.db.CopyFrom(ctx, pgx.Identifier{"products"}, nil, pgx.CopyFromRows(nil))
		return "", err
	}).fails(t, pgmemo.ErrUntracked, "COPY")
}

func TestAValueIsNotCachedIfItsLoadHasIgnoredAnError(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop), 1, syncOnly)
	for _, sql := range []string{"SELECT FROM unwatched", "SELECT FROM missing", "SELECT 1 / stock FROM products"} {
		f := c.function(func(ctx context.Context, m *member) (string, error) {
			_, err := format(m.db.Query(ctx, sql))
			return fmt.Sprint(err != nil), nil
		})
		f.is(t, "true")
		before := f.loads.Load()
		if f.is(t, "true"); f.loads.Load() == before {
			t.Errorf("the fallback for %s was cached", sql)
		}
	}
}

func TestABypassingGetRunsAnyQueryEvenIfTheMemberIsBehind(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop), 1, pgmemo.Config{MaxLag: 100 * time.Millisecond})
	m := c.members[0]
	check(t, m.db.Close())
	eventually(t, "the member is behind", func() bool { return m.db.Stats().Lag > 100*time.Millisecond })
	m.tags.SetBypass(func(context.Context) bool { return true })
	c.query("SELECT count(*) FROM unwatched WHERE now() IS NOT NULL").is(t, "0")
}

func TestAUserFindsTheQueryThatDependsOnAWholeTable(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop), 1, syncOnly)
	const byStock, byIDs = "SELECT name FROM products WHERE stock = $1", "SELECT count(*) FROM products WHERE id = ANY ($1)"
	c.query(byStock, 5).is(t, "tea")
	c.query(byStock, 7).is(t, "bread")
	c.query(byStock, 0).is(t, "coffee")
	c.query(byIDs, []int{1}).is(t, "1")
	var many []int
	for id := range 1001 {
		many = append(many, id)
	}
	c.query(byIDs, many).is(t, "3")
	c.query("SELECT now()").fails(t, pgmemo.ErrUntracked)

	db := c.members[0].db
	all := db.Queries()
	if len(all) != 3 || all[0].SQL != byStock || all[0].Runs != 3 || all[1].CoarseRuns != 1 || !strings.Contains(all[2].Refused, "now") {
		t.Fatalf("got %+v", all)
	}
	c.change(t, all[0].Dependencies[0].Hint)
	c.query(byStock, 5).is(t, "tea")
	if got := describe(db.Queries()[0]); got != "products(stock)" {
		t.Errorf("after the hint, the query depends on %s", got)
	}
	if s := db.Stats(); s.Resets != 1 {
		t.Errorf("got %+v", s)
	}
}

// The kinds of nodes in a parse tree differ between versions of the server.
func TestOrdinarySQLIsNotRefused(t *testing.T) {
	t.Parallel()
	d := startDatabase(t, shop+"CREATE EXTENSION citext; CREATE EXTENSION pg_trgm; CREATE EXTENSION unaccent")
	db := startCluster(t, d, 1, syncOnly).members[0].db
	expressions := []string{
		"name % 'tee', unaccent(name), (SELECT max(name::citext) FROM categories)",
		"CASE stock WHEN 1 THEN coalesce(name, '') ELSE nullif(name, 'x') END, greatest(id, 1), name COLLATE \"C\"",
		"(id, stock) < (1, 2), ROW(id, name), (p).name, stock IS DISTINCT FROM 1, (stock > 1) IS TRUE, ref IS NULL",
		"(ARRAY[id])[1:1], ARRAY[id]::text[], name::code, state::text, name::state, id BETWEEN 1 AND 2, name ILIKE 'a%'",
		"to_jsonb(p) ->> 'id', json_build_object('a', id), jsonb_path_query_first(to_jsonb(p), '$.id'), name || id",
		"date_trunc('day', added), added::date, added + interval '1 day', added AT TIME ZONE 'UTC', extract(year FROM added)",
		"added > date '2020-01-01', age(added, added), make_interval(days => stock), to_timestamp(name, 'YYYY')",
		"ts_rank(to_tsvector('english', name), websearch_to_tsquery('tea')), xmlelement(name a, name), trim(name)",
		"sum(stock) OVER (ORDER BY added RANGE '1 day' PRECEDING), lag(id) OVER (), price::money, md5(name)",
		"(SELECT json_agg(c ORDER BY id) FILTER (WHERE id > 0) FROM categories c), id IN (SELECT id FROM lines)",
		"(SELECT percentile_cont(0.5) WITHIN GROUP (ORDER BY id) + grouping(tenant) FROM lines GROUP BY CUBE (tenant) LIMIT 1)",
		"(SELECT max(i) FROM unnest(ARRAY[1]) WITH ORDINALITY u(n, i), (VALUES (1), (2)) v, generate_series(1, 2))",
		"(SELECT a FROM jsonb_to_recordset('[]') r(a int)), (SELECT a FROM xmltable('/a' PASSING '<a/>' COLUMNS a text))",
		`(WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 3)
			SEARCH DEPTH FIRST BY n SET o CYCLE n SET c USING path SELECT max(n) FROM r)`,
	}
	if d.ask(t, "SELECT current_setting('server_version_num')::int >= 170000") == "true" {
		expressions = append(expressions, "json_object('a': id), name IS JSON, json_value(to_jsonb(p), '$.id' DEFAULT 1 ON ERROR)",
			"(SELECT json_arrayagg(a) FROM json_table('[]', '$[*]' COLUMNS (a int PATH '$')))")
	}
	for _, list := range expressions {
		if _, err := db.Explain(within(t), "SELECT "+list+" FROM products p"); err != nil {
			t.Errorf("%s: %v", list, err)
		}
	}
}
