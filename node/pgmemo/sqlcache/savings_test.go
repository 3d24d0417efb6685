//go:build unix

package sqlcache_test

import (
	"context"
	"database/sql"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/memohook"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestSavings(t *testing.T) {
	runCases(t, map[string]func(*testing.T, string){
		"an idle instance does not poll":                         testIdle,
		"only a write that may reach a watched table waits":      testUnwatchedWrites,
		"an uncached read ends no hits, but its error does":      testUncachedRead,
		"a pgxpool's session is read only after another use":     testPgxPool,
		"a repaired table is cached again without a hit":         testRepairedTable,
		"an idle leader resumes for the Loads of another member": testResumedLeader,
		"a hint names the column to watch":                       testHints,
	})
}

func testIdle(t *testing.T, dsn string) {
	const lastPoll = `SELECT max(query_start)::text FROM pg_stat_activity
		WHERE datname = current_database() AND query ~ '(news|rows)_after'`
	i, _ := startSpied(t, nodetest.Start(t, 1)[0], dsn, patient)
	other := must(sql.Open("pgx", dsn))(t)
	defer other.Close()
	i.warm(t, nameOf, 1)
	eventually(t, "there is no poll for longer than a follower pauses", func() bool {
		time.Sleep(300 * time.Millisecond)
		before := ask(t.Context(), t, other, lastPoll)
		time.Sleep(2100 * time.Millisecond)
		return ask(t.Context(), t, other, lastPoll) == before
	})
	execAt(t, dsn, "ALTER TABLE users ALTER name TYPE text USING 'new'")
	wantName(t, i, 1, "new")
}

func testUnwatchedWrites(t *testing.T, dsn string) {
	execAt(t, dsn, `CREATE FUNCTION touch() RETURNS int LANGUAGE sql AS 'UPDATE users SET name = name RETURNING 1';
		CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM touch(); RETURN NEW; END';
		CREATE TABLE "Visits" (id serial, user_id int REFERENCES users);
		CREATE TABLE top (id int PRIMARY KEY); CREATE TABLE middle (id int PRIMARY KEY REFERENCES top ON DELETE CASCADE);
		ALTER TABLE users ADD middle int REFERENCES middle ON DELETE SET NULL;
		CREATE TABLE fired (id int); CREATE TRIGGER fire BEFORE INSERT ON fired EXECUTE FUNCTION fire();
		CREATE TABLE ruled (id int); CREATE RULE also AS ON INSERT TO ruled DO UPDATE users SET name = name;
		CREATE TABLE defaulted (id int DEFAULT touch()); CREATE VIEW viewed AS TABLE users`)
	nodes := nodetest.Start(t, 2)
	writer, spy := startSpied(t, nodes[0], dsn, patient)
	reader, _ := startSpied(t, nodes[1], dsn, patient)
	waits := func(write string) bool {
		before := spy.Polls.Load()
		must(writer.ExecContext(t.Context(), write))(t)
		return spy.Polls.Load() > before
	}
	const visit = `INSERT INTO public."Visits" (user_id) VALUES (1)`
	eventually(t, "a write of an unwatched table does not wait", func() bool { return !waits(visit) })
	for _, write := range []string{
		"DELETE FROM top", "INSERT INTO fired VALUES (1)", "INSERT INTO ruled VALUES (1)",
		"INSERT INTO defaulted DEFAULT VALUES", "UPDATE viewed SET name = name", `UPDATE "Visits" SET id = touch()`,
		"WITH u AS (UPDATE users SET name = name) " + visit,
	} {
		if !waits(write) {
			t.Errorf("%s has not waited", write)
		}
	}

	execAt(t, dsn, `SELECT p2pcache.watch('"Visits"')`)
	reader.warm(t, `SELECT count(*) FROM "Visits"`)
	if !waits(visit) {
		t.Error("a write has not waited, although another instance has begun to cache its table")
	}
}

func testUncachedRead(t *testing.T, dsn string) {
	const uncached = "SELECT random() / (id - 1) FROM users WHERE id = $1"
	i := startInstances(t, 1, withPgx, dsn)[0]
	i.warm(t, nameOf, 1)
	eventually(t, "a query hits after an uncached one", func() bool {
		tx := must(i.BeginTx(t.Context(), nil))(t)
		defer tx.Rollback()
		before := totals(i).Hits
		ask(t.Context(), t, tx, uncached, 2)
		wantName(t, tx, 1, "user 1")
		describeRow(tx.QueryRowContext(t.Context(), uncached, 1), new(string))
		if got := describeRow(tx.QueryRowContext(t.Context(), nameOf, 1), new(string)); !strings.Contains(got, "25P02") {
			t.Fatalf("in an aborted transaction, got %s", got)
		}
		return totals(i).Hits > before
	})
}

// queryCounter implements pgx.QueryTracer.
type queryCounter struct{ atomic.Int64 }

func (c *queryCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	c.Add(1)
	return ctx
}

func (*queryCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func testPgxPool(t *testing.T, dsn string) {
	config, queries := must(pgxpool.ParseConfig(dsn+" pool_max_conns=1"))(t), new(queryCounter)
	config.ConnConfig.Tracer = queries
	config.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
	pool := must(pgxpool.NewWithConfig(t.Context(), config))(t)
	defer pool.Close()
	i := startInstances(t, 1, withPgx, dsn)[0].connect(t, stdlib.GetPoolConnector(pool))
	i.SetMaxIdleConns(0)
	i.warm(t, nameOf, 1)
	queries.Store(0)
	wantName(t, i, 1, "user 1")
	if queries.Load() > 0 {
		t.Error("a hit has taken a query")
	}

	saved := i.cache.Statements()[0].Saved
	must(pool.Exec(t.Context(), "SELECT 1"))(t)
	wantName(t, i, 1, "user 1")
	if i.cache.Statements()[0].Saved != saved {
		t.Error("a hit that has taken a query counts as a saving")
	}
	traced := must(pool.Acquire(t.Context()))(t)
	traced.Conn().PgConn().Frontend().Trace(io.Discard, pgproto3.TracerOptions{})
	traced.Release()
	must(pool.Exec(t.Context(), "SET search_path = other"))(t)
	wantName(t, i, 1, "other")
}

func testRepairedTable(t *testing.T, dsn string) {
	execAt(t, dsn, "ALTER TABLE users DISABLE TRIGGER USER")
	i, _ := startSpied(t, nodetest.Start(t, 1)[0], dsn, patient)
	eventually(t, "the query is refused", func() bool {
		wantName(t, i, 1, "user 1")
		return strings.Contains(reasonOf(i, nameOf), "disabled")
	})
	execAt(t, dsn, "SELECT p2pcache.watch('users')")
	i.warm(t, nameOf, 1)
}

func testResumedLeader(t *testing.T, dsn string) {
	nodes := nodetest.Start(t, 2)
	if nodes[0].Owners("pgmemo", "cursor", 1)[0].Name != nodes[0].Self().Name {
		slices.Reverse(nodes)
	}
	startSpied(t, nodes[0], dsn+" application_name=leader", patient)
	cfg := patient
	cfg.Tags = must(memo.NewTags(nodes[1], node.GroupConfig{Replicas: 2}))(t)
	other, _ := startSpied(t, nodes[1], dsn, cfg)
	names := must(memohook.NewAside(cfg.Tags, memohook.AsideConfig{Name: "names", Timeout: patience}))(t)
	time.Sleep(500 * time.Millisecond) // for the leader's last poll
	must(names.Load(t.Context(), "1", func(ctx context.Context) (string, error) { return ask(ctx, t, other, nameOf, 1), nil }))(t)

	const lastPoll = "SELECT max(query_start)::text FROM pg_stat_activity WHERE application_name = 'leader' AND query ~ 'news_after'"
	polls := make(map[string]bool)
	eventually(t, "the leader polls often", func() bool {
		polls[describeRow(other.QueryRowContext(t.Context(), lastPoll), new(string))] = true
		return len(polls) > 20
	})
}

func testHints(t *testing.T, dsn string) {
	const idOf = "SELECT id FROM users WHERE name = $1"
	i := startInstances(t, 1, withPgx, dsn)[0]
	i.warm(t, idOf, "user 1")
	if hint := i.cache.Statements()[0].Hint; hint != "" {
		t.Errorf("without a reload, got %q", hint)
	}
	eventually(t, "the node has a hint", func() bool {
		must(i.ExecContext(t.Context(), "UPDATE users SET name = random() WHERE id = 2"))(t)
		ask(t.Context(), t, i, idOf, "user 1")
		return len(i.reported().Hints) == 1
	})
	got := i.cache.Statements()
	if !strings.HasSuffix(got[0].Hint, "SELECT p2pcache.watch('users', 'name')") {
		t.Errorf("got %+v", got)
	}
}
