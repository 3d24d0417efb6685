//go:build unix

package sqlcache_test

import (
	"database/sql"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/lib/pq"
)

const twinTables = `
CREATE TABLE authors (id int PRIMARY KEY, name varchar(40) NOT NULL, score numeric(8, 2) DEFAULT 1.5,
  born timestamptz DEFAULT '2001-02-03 04:05:06.7+00', photo bytea DEFAULT '\x00ff', tags text[] DEFAULT '{a,b}',
  doc jsonb DEFAULT '{"a": 1}', weight float8 DEFAULT 0.1, day date DEFAULT '2020-01-02');
CREATE TABLE posts (id int PRIMARY KEY, author_id int REFERENCES authors ON DELETE CASCADE, title text, views int DEFAULT 0);
CREATE INDEX ON posts (author_id);
CREATE TABLE counters (id int PRIMARY KEY, n int);
INSERT INTO authors (id, name) SELECT i, 'author ' || i FROM generate_series(1, 4) i;
INSERT INTO posts SELECT i, i % 4 + 1, 'post ' || i FROM generate_series(1, 6) i;
INSERT INTO counters SELECT i, 0 FROM generate_series(1, 4) i;
CREATE SCHEMA other;
CREATE TABLE other.authors AS TABLE authors;
UPDATE other.authors SET name = 'other ' || name;
GRANT SELECT ON posts TO guest;

CREATE FUNCTION bump(i int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN
  UPDATE counters SET n = n + 1 WHERE id = i; RETURN i; END $$;
CREATE FUNCTION seems_stable(i int) RETURNS int LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN bump(i); END $$;
CREATE VIEW bumping AS SELECT bump(1) AS id;
CREATE FUNCTION changing(i int) RETURNS int RETURN i;
CREATE FUNCTION switch_path() RETURNS int LANGUAGE plpgsql AS $$ BEGIN
  SET search_path = other, public; RETURN 1; END $$;
CREATE FUNCTION empty_counters() RETURNS int LANGUAGE plpgsql AS $$ BEGIN
  ALTER TABLE public.counters ALTER n TYPE int USING 0; RETURN 1; END $$;
CREATE PROCEDURE commit_and_fail(i int) LANGUAGE plpgsql AS $$ BEGIN
  UPDATE counters SET n = n + 100 WHERE id = i; COMMIT; RAISE 'failed'; END $$;
CREATE FUNCTION set_zone() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  SET TimeZone = 'Asia/Tokyo'; RETURN NEW; END $$;
CREATE TRIGGER set_zone BEFORE UPDATE OF title ON posts FOR EACH ROW WHEN (NEW.title = 'zone') EXECUTE FUNCTION set_zone();
SELECT p2pcache.watch_all();
CREATE TABLE unwatched AS SELECT 1 AS n;`

// step is a statement of a session. Without SQL, it begins or ends a transaction through the API.
type step struct {
	sql         string
	args        []any
	isQuery     bool
	isUnordered bool
	into        func() any // if set, only the first row is read, into this destination
	begin       *sql.TxOptions
	commits     bool
}

type generator struct{ *rand.Rand }

func pick[T any](g generator, choices ...T) T { return choices[g.IntN(len(choices))] }

func (g generator) id() int { return 1 + g.IntN(4) }

func query(sql string, args ...any) step   { return step{sql: sql, args: args, isQuery: true} }
func command(sql string, args ...any) step { return step{sql: sql, args: args} }

func unordered(sql string, args ...any) step {
	return step{sql: sql, args: args, isQuery: true, isUnordered: true}
}

// listed returns a value for a list.
func (g generator) listed() any { return pick[any](g, 1, 2, 3, 4, 9, nil) }

// time returns one at or near those that the authors are born at.
func (g generator) time() time.Time {
	offset := pick(g, 0, time.Microsecond, -time.Microsecond, 600, time.Duration(g.Int64N(int64(time.Hour))))
	return time.Date(2001, 2, g.id(), 4, 5, 6, 7e8, time.UTC).Add(offset)
}

type authorID int32

func (g generator) read() step {
	id := g.id()
	if g.IntN(25) == 0 {
		return pick(g,
			query("SELECT n FROM unwatched"),
			query("SELECT 1 / (n - n) FROM counters WHERE id = $1", id),
			query("SELECT name FROM authors WHERE id = $1", "x"),
			query("SELECT name FROM authors WHERE id = $1"),
			query("SELECT missing FROM authors"),
			query("SELECT name FROM authors WHERE born < now() AND id = $1", id),
			query("SELECT name FROM authors WHERE id = $1 FOR UPDATE", id),
			query("SELECT repeat(name, 1000) FROM authors ORDER BY id"),
			query("SELECT FROM authors"),
			query("SELECT id = 1, count(*) FROM authors GROUP BY id = 1 ORDER BY 1"),
			query("SELECT id FROM posts WHERE id NOT IN ($2, $1) AND views >= $3 ORDER BY 1", id, nil, 0),
			step{sql: "SELECT 1 / (2 - i) FROM generate_series(1, 2) i", isQuery: true, into: func() any { return new(int) }},
		)
	}
	return pick(g,
		query("SELECT * FROM authors WHERE id = $1", id),
		query("SELECT name FROM authors WHERE id = $1", pick[any](g, id, authorID(id), &id, fmt.Sprint(id), sql.NullInt64{Int64: int64(id), Valid: true}, nil)),
		query(fmt.Sprintf("SELECT name, born::text FROM authors WHERE id = %d", id)),
		query(fmt.Sprintf("SELECT id FROM posts WHERE author_id IN (%d, '2') ORDER BY 1 LIMIT 5", id)),
		query("SELECT n FROM counters WHERE id = $1", id),
		query("SELECT sum(n) FROM counters"),
		query("SELECT title, views FROM posts WHERE id = ANY ($1) ORDER BY id", pq.Array([]int64{int64(id), 5})),
		query("SELECT p.title, a.name FROM posts p JOIN authors a ON a.id = p.author_id WHERE p.id = $1", id),
		query("SELECT count(*) FROM authors WHERE born < $1", time.Date(2001, 2, id, 12, 0, 0, 0, time.UTC)),
		query("SELECT name FROM authors WHERE id = $1 AND (born IS NULL OR born > $2)", id, g.time()),
		query("SELECT p.id FROM posts p JOIN authors a ON a.id = author_id WHERE p.id = $1 AND born <= $2", id, g.time()),
		query("SELECT count(*) FROM authors WHERE born < now() - $1::interval", pick(g, "1 day", "100 years")),
		unordered("SELECT * FROM posts WHERE author_id IN ($1, $2, $3)", g.listed(), g.listed(), g.listed()),
		unordered("SELECT id, views FROM posts WHERE author_id = $1 AND views IN ($2, $3, $4)", id, 0, g.listed(), g.listed()),
		query("SELECT changing($1)", id),
		query("SELECT title, views FROM posts WHERE views >= $2 AND id IN ($3, $1) ORDER BY id", id, 0, 6),
		query(fmt.Sprintf("SELECT n FROM counters WHERE id IN (%d, 4) ORDER BY id", id)),
		step{sql: "SELECT ARRAY[n] FROM counters WHERE id = $1", args: []any{id}, isQuery: true, into: func() any { return new([]int) }},
	)
}

func (g generator) write() step {
	id, n := g.id(), g.IntN(1000)
	return pick(g,
		command("UPDATE authors SET name = $2 WHERE id = $1", id, fmt.Sprint("name ", n)),
		command("UPDATE authors SET born = $2 WHERE id = $1", id, pick[any](g, g.time(), g.time(), "2999-01-01Z", nil)),
		command("UPDATE unwatched SET n = $1", n),
		query("UPDATE counters SET n = n + 1 WHERE id = $1 RETURNING n", id),
		query("WITH u AS (UPDATE posts SET views = views + 1 WHERE id = $1 RETURNING views) SELECT * FROM u", id),
		command("UPDATE posts SET author_id = $2 WHERE id = $1", id, g.listed()),
		command("INSERT INTO posts VALUES ($1, $2, 'new') ON CONFLICT DO NOTHING", 1+g.IntN(6), id),
		command("DELETE FROM posts WHERE id = $1", 1+g.IntN(6)),
		command(fmt.Sprintf("UPDATE counters SET n = %d WHERE id = %d; UPDATE unwatched SET n = %d", n, id, n)),
		command("UPDATE counters SET n = length(to_json(n)::text) + $2 WHERE id = $1", id, n),
		query("SELECT bump($1)", id),
		command("SELECT bump($1)", id),
		query("SELECT seems_stable($1)", id),
		query("SELECT id FROM bumping"),
		command("CALL commit_and_fail($1)", id),
	)
}

func (g generator) setting() step {
	return pick(g,
		command("SET search_path = other, public"),
		command("SET LOCAL search_path = other, public"),
		command("SET TimeZone = 'America/New_York'"),
		command("SET ROLE guest"),
		command("SET default_transaction_isolation = 'repeatable read'"),
		command("SET default_transaction_read_only = on"),
		// Otherwise it would depend on chance whether a prepared statement sees the new table.
		command("CREATE TEMP TABLE IF NOT EXISTS counters AS SELECT 1 AS id, -1 AS n; DISCARD PLANS"),
		command("UPDATE posts SET title = 'zone' WHERE id = $1", g.id()),
		query("SELECT switch_path()"),
		query("SELECT set_config('TimeZone', $1, false)", "Europe/Paris"),
	)
}

// resetSession undoes all that setting can do.
var resetSession = []step{command("RESET ALL"), command("RESET ROLE"), command("DISCARD TEMP")}

// ddl keeps the types of all results. Otherwise pgx fails once for each prepared statement, which a
// hit would postpone.
func (g generator) ddl() step {
	return pick(g,
		command("CREATE OR REPLACE FUNCTION public.changing(i int) RETURNS int RETURN bump(i)"),
		command(fmt.Sprintf("CREATE OR REPLACE FUNCTION public.changing(i int) RETURNS int RETURN i + %d", g.IntN(9))),
		command(fmt.Sprintf("CREATE OR REPLACE FUNCTION public.changing(i int) RETURNS int RETURN i * %d", g.IntN(9))),
		command("ALTER TABLE public.authors ALTER name TYPE varchar(40) USING upper(name)"),
		command("TRUNCATE public.posts"),
		command("DO $$ BEGIN UPDATE public.counters SET n = -n; END $$"),
		query("SELECT empty_counters()"),
	)
}

// inTransaction returns a step that is of interest only there.
func (g generator) inTransaction() step {
	return pick(g,
		command("SAVEPOINT a"), command("SAVEPOINT a"), command("ROLLBACK TO a"), command("RELEASE a"),
		command("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ"), command("SET TRANSACTION READ ONLY"),
	)
}

// transaction returns the steps that begin and end one.
func (g generator) transaction() (begin, end step) {
	if g.IntN(2) == 0 {
		level := pick(g, sql.LevelDefault, sql.LevelDefault, sql.LevelReadCommitted, sql.LevelRepeatableRead)
		return step{begin: &sql.TxOptions{Isolation: level, ReadOnly: g.IntN(5) == 0}}, step{commits: g.IntN(4) > 0}
	}
	begin = command(pick(g, "BEGIN", "BEGIN", "START TRANSACTION READ ONLY", "BEGIN ISOLATION LEVEL SERIALIZABLE",
		"BEGIN; UPDATE counters SET n = n + 7 WHERE id = 1"))
	return begin, command(pick(g, "COMMIT", "END", "ROLLBACK", "COMMIT AND CHAIN; ROLLBACK",
		"ROLLBACK; UPDATE counters SET n = n + 5"))
}
