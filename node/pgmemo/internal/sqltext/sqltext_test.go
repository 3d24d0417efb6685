package sqltext_test

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/sqltext"
)

func TestEffects(t *testing.T) {
	for want, texts := range map[analysis.Effect][]string{
		analysis.NoEffect: {"", "-- DROP TABLE t", "SET search_path = a", "BEGIN; LOCK t", "savepoint a", "COMMIT"},
		analysis.Writes: {
			"SELECT count(*) FROM t WHERE a IN (1, 2)", `INSERT INTO "s"."t" ("a") VALUES ($1) ON CONFLICT (a) DO NOTHING`,
			"UPDATE t SET a = 'f(1); DROP TABLE t'", "SET CONSTRAINTS ALL IMMEDIATE", "COPY t (a) FROM STDIN",
			"INSERT INTO t VALUES (gen_random_uuid(), pg_catalog.to_tsvector($1))", "SELECT set_config($1, $2, true)",
			"SELECT $x$; DROP TABLE t $x$", `SELECT E'\'; DROP TABLE t'`, "SELECT 1 /* /* */ ; DROP TABLE t */",
		},
		analysis.Anything: {
			"SELECT f(1)", "SELECT s.count(1)", `SELECT "f" (1)`, "SELECT 1 INTO t", "CALL p()", "DO $$ $$", "TRUNCATE t",
			"SELECT 1; DROP TABLE t", `SELECT '\'; DROP TABLE t`, "COMMIT PREPARED 'a'", "EXPLAIN ANALYZE DELETE FROM t",
		},
	} {
		for _, text := range texts {
			if got := sqltext.Parse(text).Effect; got != want {
				t.Errorf("%s: got the effect %d, want %d", text, got, want)
			}
		}
	}
}

func TestQueries(t *testing.T) {
	type kind struct{ isQuery, locksRows bool }
	for want, texts := range map[kind][]string{
		{isQuery: true}: {
			"SELECT id FROM share", "SELECT p.insert, p.update, delete, merge FROM p", "SELECT key, share FROM t",
			"WITH s AS (TABLE share) TABLE s",
		},
		{locksRows: true}: {
			"TABLE t FOR SHARE", "SELECT 1 FROM t FOR KEY SHARE OF t", "SELECT 1 FROM t for no key update NOWAIT",
			"WITH j AS (SELECT 1 FROM t FOR UPDATE SKIP LOCKED) TABLE j",
		},
		{}: {
			"SELECT 1 INTO t", "WITH j AS (TABLE t FOR UPDATE) UPDATE t SET a = 1", "UPDATE t SET a = 1",
			"(WITH d AS (DELETE FROM t RETURNING a) TABLE d)", "TABLE t FOR UPDATE; SELECT 1",
			"WITH RECURSIVE r AS (TABLE t) SEARCH DEPTH FIRST BY a SET key UPDATE t SET a = 1",
		},
	} {
		for _, text := range texts {
			got := sqltext.Parse(text)
			mayWrite := got.DirectEffect != analysis.NoEffect
			if (kind{got.IsQuery, got.LocksRows}) != want || mayWrite == want.isQuery {
				t.Errorf("%s: got %+v, want %+v", text, got, want)
			}
		}
	}
}

func TestTransactions(t *testing.T) {
	for want, texts := range map[sqltext.Transaction][]string{
		sqltext.Keeps: {
			"ROLLBACK TO a", "ROLLBACK WORK TO SAVEPOINT a", "COMMIT PREPARED 'a'", "DO $$ BEGIN; END $$",
			"CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT CASE WHEN true THEN 1 END; END",
		},
		sqltext.Begins:    {"begin", "START TRANSACTION READ ONLY;"},
		sqltext.BeginsOwn: {"BEGIN ISOLATION LEVEL SERIALIZABLE", "BEGIN; DELETE FROM t", "COMMIT AND CHAIN", "COMMIT; BEGIN"},
		sqltext.Ends:      {"END", "COMMIT AND NO CHAIN", "BEGIN; DELETE FROM t; COMMIT", "ROLLBACK; DELETE FROM t"},
		sqltext.RollsBack: {"ABORT", "DELETE FROM t; ROLLBACK", "ROLLBACK; RESET ALL", "PREPARE TRANSACTION 'a'"},
	} {
		for _, text := range texts {
			if got := sqltext.Parse(text).Transaction; got != want {
				t.Errorf("%s: got %d, want %d", text, got, want)
			}
		}
	}
}

// templateOf returns the template of a query whose parameters are "a", "b" and so on.
func templateOf(text string) string {
	parsed := sqltext.Parse(text)
	var args []any
	for next := 'a'; next < 'z'; next++ {
		if all, ok := parsed.Arguments(args); ok {
			return fmt.Sprint(parsed.Template, " ", all)
		}
		args = append(args, string(next))
	}
	return parsed.Template
}

func TestTemplates(t *testing.T) {
	for _, c := range [][2]string{
		{"SELECT a FROM t WHERE b = $1;", "SELECT a FROM t WHERE b = $1 [a]"},
		{"/* id */ SELECT 1 WHERE b = 'it''s' -- trace", "SELECT 1 WHERE b =  $1  [it's]"},
		{"SELECT 1 WHERE a=$2 ORDER BY 1 LIMIT 10", "SELECT 1 WHERE a=$2 ORDER BY 1 LIMIT  $3::int4  [a b 10]"},
		{"SELECT a IN (3000000000,'x') AND f(2)", "SELECT a IN ( $1::int8 , $2 ) AND f(2) [3000000000 x]"},
		{"SELECT 1 WHERE a = 1.5 OR a = -1 OR a = E'x'", "SELECT 1 WHERE a = 1.5 OR a = -1 OR a = E'x' []"},
		{"SELECT 1 WHERE a = date '2020-01-01'", "SELECT 1 WHERE a = date '2020-01-01' []"},
		{"SELECT 1 WHERE a = 'x'\n'y'", "SELECT 1 WHERE a = 'x'\n'y' []"},
		{"SELECT 1 WHERE a = 99999999999999999999", "SELECT 1 WHERE a = 99999999999999999999 []"},
		{"SELECT 1 WHERE a BETWEEN 1 AND 2", "SELECT 1 WHERE a BETWEEN  $1::int4  AND  $2::int4  [1 2]"},
		{"SELECT 1 FROM t LIMIT 1 FOR UPDATE", "SELECT 1 FROM t LIMIT  $1::int4  FOR UPDATE [1]"},
		{"WITH d AS (DELETE FROM t RETURNING a) TABLE d", " []"},
		{"SELECT 1; SELECT 2", " []"},

		{"SELECT a IN (1,2), b NOT IN ('x', 'y')", "SELECT a  = ANY ($1::int8[]), b  <> ALL ($2) [[1 2] [x y]]"},
		{"SELECT $4, a IN ($3, $2), $1 LIMIT 5", "SELECT $2, a  = ANY ($3), $1 LIMIT  $4::int4  [a d [c b] 5]"},
		{"SELECT a IN ($1, $2), $1", "SELECT a IN ($1, $2), $1 [a b]"},
		{"SELECT a IN ($1, $2 + 1)", "SELECT a IN ($1, $2 + 1) [a b]"},
		{"SELECT a = 1 FROM t WHERE (b = 2) GROUP BY a = 1", "SELECT a = 1 FROM t WHERE (b =  $1::int4 ) GROUP BY a = 1 [2]"},
		{"SELECT DISTINCT ON (a = 1) b FROM t ORDER BY a = 1", "SELECT DISTINCT ON (a = 1) b FROM t ORDER BY a = 1 []"},
	} {
		if got := templateOf(c[0]); got != c[1] {
			t.Errorf("%s:\n got %q\nwant %q", c[0], got, c[1])
		}
	}
}

// FuzzParse checks that a template is the same kind of statement as its text.
func FuzzParse(f *testing.F) {
	for _, text := range []string{"SELECT a = 'x' LIMIT 1", "SELECT $a$ '", `SELECT E'\`, "/* /*", "$", "SELECT a IN (1, $9", "SELECT a IN ($0, $1)"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		templateOf(text) // it must not panic
		sqltext.WithoutList(text, 1)
		parsed := sqltext.Parse(text)
		if again := sqltext.Parse(parsed.Template); parsed.IsQuery && (!again.IsQuery || again.Effect != parsed.Effect) {
			t.Errorf("%q has the template %q, which is another kind of statement", text, parsed.Template)
		}
	})
}

func TestAParserAgreesWithParseWhenTextsShareASlot(t *testing.T) {
	var p sqltext.Parser
	for i := range 6000 {
		sql := fmt.Sprintf("SELECT name FROM users WHERE id IN (%d, 0)", i%3000)
		if got, want := p.Parse(sql), sqltext.Parse(sql); !reflect.DeepEqual(got, want) {
			t.Fatalf("%s: got %+v, want %+v", sql, got, want)
		}
	}
}

func TestAParserAllocatesNothingForARepeatedText(t *testing.T) {
	var p sqltext.Parser
	parse := func() { p.Parse("SELECT name FROM users WHERE id = 1") }
	if allocations := testing.AllocsPerRun(10, parse); allocations > 0 {
		t.Errorf("got %v allocations", allocations)
	}
}
