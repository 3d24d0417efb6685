package sqltext_test

import (
	"fmt"
	"testing"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache/internal/sqltext"
)

func TestEffects(t *testing.T) {
	for want, texts := range map[analysis.Effect][]string{
		analysis.NoEffect: {"", "-- DROP TABLE t", "SET search_path = a", "BEGIN; LOCK t", "savepoint a", "COMMIT"},
		analysis.Writes: {
			"SELECT count(*) FROM t WHERE a IN (1, 2)", `INSERT INTO "s"."t" ("a") VALUES ($1) ON CONFLICT (a) DO NOTHING`,
			"UPDATE t SET a = 'f(1); DROP TABLE t'", "SET CONSTRAINTS ALL IMMEDIATE", "COPY t (a) FROM STDIN",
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

func TestTransactions(t *testing.T) {
	for want, texts := range map[sqltext.Transaction][]string{
		sqltext.Keeps: {
			"ROLLBACK TO a", "ROLLBACK WORK TO SAVEPOINT a", "COMMIT PREPARED 'a'", "DO $$ BEGIN; END $$",
			"CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT CASE WHEN true THEN 1 END; END",
		},
		sqltext.Begins:    {"begin", "START TRANSACTION READ ONLY;"},
		sqltext.BeginsOwn: {"BEGIN ISOLATION LEVEL SERIALIZABLE", "BEGIN; DELETE FROM t", "COMMIT AND CHAIN", "COMMIT; BEGIN"},
		sqltext.Ends:      {"END", "COMMIT AND NO CHAIN", "BEGIN; DELETE FROM t; COMMIT"},
		sqltext.RollsBack: {"ABORT", "PREPARE TRANSACTION 'a'"},
	} {
		for _, text := range texts {
			if got := sqltext.Parse(text).Transaction; got != want {
				t.Errorf("%s: got %d, want %d", text, got, want)
			}
		}
	}
}

func TestTemplates(t *testing.T) {
	for text, want := range map[string]string{
		"SELECT a FROM t WHERE b = $1;":                 "SELECT a FROM t WHERE b = $1 []",
		"/* id */ SELECT 1 WHERE b = 'it''s' -- trace":  "SELECT 1 WHERE b =  $1  [it's]",
		"SELECT 1 WHERE a=$2 ORDER BY 1 LIMIT 10":       "SELECT 1 WHERE a=$2 ORDER BY 1 LIMIT  $3::int4  [10]",
		"SELECT 1 WHERE a IN (1,3000000000) AND f(2)":   "SELECT 1 WHERE a IN ( $1::int4 , $2::int8 ) AND f(2) [1 3000000000]",
		"SELECT 1 WHERE a = 1.5 OR a = -1 OR a = E'x'":  "SELECT 1 WHERE a = 1.5 OR a = -1 OR a = E'x' []",
		"SELECT 1 WHERE a = date '2020-01-01'":          "SELECT 1 WHERE a = date '2020-01-01' []",
		"SELECT 1 WHERE a = 'x'\n'y'":                   "SELECT 1 WHERE a = 'x'\n'y' []",
		"SELECT 1 WHERE a = 99999999999999999999":       "SELECT 1 WHERE a = 99999999999999999999 []",
		"SELECT 1 WHERE a BETWEEN 1 AND 2":              "SELECT 1 WHERE a BETWEEN  $1::int4  AND  $2::int4  [1 2]",
		"SELECT 1 FROM t FOR UPDATE":                    " []",
		"WITH d AS (DELETE FROM t RETURNING a) TABLE d": " []",
		"SELECT 1; SELECT 2":                            " []",
	} {
		parsed := sqltext.Parse(text)
		if got := fmt.Sprint(parsed.Template, " ", parsed.Literals); got != want || parsed.IsQuery != (parsed.Template != "") {
			t.Errorf("%s:\n got %q\nwant %q", text, got, want)
		}
	}
}

// FuzzParse checks that a template is the same kind of statement as its text.
func FuzzParse(f *testing.F) {
	for _, text := range []string{"SELECT a = 'x' LIMIT 1", "SELECT $a$ '", `SELECT E'\`, "/* /*", "$", "SELECT a IN (1, $9"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		parsed := sqltext.Parse(text)
		if again := sqltext.Parse(parsed.Template); parsed.IsQuery && (!again.IsQuery || again.Effect != parsed.Effect) {
			t.Errorf("%q has the template %q, which is another kind of statement", text, parsed.Template)
		}
	})
}
