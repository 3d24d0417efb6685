//go:build unix

package pgmemo_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

// increments has a row for each increment of a counter, so that any kind of write can add one.
const increments = `
CREATE TABLE increments (id serial PRIMARY KEY, counter int);
CREATE FUNCTION increment() RETURNS int LANGUAGE sql AS 'INSERT INTO increments (counter) VALUES (1) RETURNING id';
CREATE VIEW incrementing AS SELECT increment();
CREATE PROCEDURE increment_and_fail() LANGUAGE plpgsql AS $$ BEGIN PERFORM increment(); COMMIT; RAISE 'late'; END $$;
SELECT p2pcache.watch('increments', 'counter')`

const (
	increment    = "INSERT INTO increments (counter) VALUES (1)"
	countCounter = "SELECT count(*) FROM increments WHERE counter = $1"
)

func errorOf[T any](_ T, err error) error { return err }

func batchOf(texts ...string) *pgx.Batch {
	b := new(pgx.Batch)
	for _, sql := range texts {
		b.Queue(sql)
	}
	return b
}

// writes each increment the counter 1.
func writes(ctx context.Context, db *pgmemo.DB) map[string]func() error {
	exec := func(sql string, args ...any) func() error {
		return func() error { return errorOf(db.Exec(ctx, sql, args...)) }
	}
	query := func(sql string, args ...any) func() error {
		return func() error { return errorOf(format(db.Query(ctx, sql, args...))) }
	}
	return map[string]func() error{
		"Exec":           exec(increment),
		"Exec of a call": exec("SELECT increment()"),
		"two statements": exec("SELECT 1; " + increment),
		"RETURNING":      query(increment + " RETURNING id"),
		"WITH":           query("WITH i AS (" + increment + ") SELECT 1"),
		"view":           query("SELECT * FROM incrementing -- it writes"),
		"option":         query("SELECT * FROM incrementing", pgx.QueryExecModeExec),
		"QueryRow":       func() error { return db.QueryRow(ctx, increment+" RETURNING id").Scan(new(int)) },
		"row of a call":  func() error { return db.QueryRow(ctx, "SELECT increment()").Scan(new(int)) },
		"batch":          func() error { return db.SendBatch(ctx, batchOf("SELECT 1", increment)).Close() },
		"batch of calls": func() error { return db.SendBatch(ctx, batchOf("SELECT increment()", "SELECT 1")).Close() },
		"CopyFrom": func() error {
			return errorOf(db.CopyFrom(ctx, pgx.Identifier{"increments"}, []string{"counter"}, pgx.CopyFromRows([][]any{{1}})))
		},
		"transaction": func() error {
			return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error { return errorOf(tx.Exec(ctx, increment)) })
		},
		"transaction of a batch": func() error {
			b := new(pgx.Batch)
			b.BeginTx(pgx.TxOptions{})
			b.Queue(increment)
			results := db.SendBatch(ctx, b)
			return errors.Join(results.Close(), results.Tx().Commit(ctx))
		},
		"error after the commit": func() error {
			if exec("CALL increment_and_fail()")() == nil {
				return errors.New("the error was lost")
			}
			return nil
		},
		"failed scan": func() error {
			if db.QueryRow(ctx, "SELECT increment()").Scan(new(time.Time)) == nil {
				return errors.New("the error was lost")
			}
			return nil
		},
	}
}

func TestEveryMemberSeesAWriteThroughTheDBAndReadsDoNotWait(t *testing.T) {
	t.Parallel()
	server := startServer(t)
	for _, mode := range testenv.First(1, []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol}) {
		c := startCluster(t, newDatabase(t, server, increments), 2, syncOnly, func(cfg *pgxpool.Config) { cfg.ConnConfig.DefaultQueryExecMode = mode })
		changed, unchanged := c.query(countCounter, 1), c.query(countCounter, 2)
		changed.is(t, "0")
		unchanged.is(t, "0")
		ctx, count := within(t), 0
		for _, m := range c.members {
			for name, write := range writes(ctx, m.db) {
				count++
				t.Logf("%v: %s", mode, name)
				check(t, write())
				changed.is(t, fmt.Sprint(count))
			}
		}
		unchanged.stays(t, "0")

		// Any wait would invalidate this commit.
		c.exec(t, increment)
		db := c.members[0].db
		if got := must(format(db.Query(ctx, "SELECT pg_catalog.pg_typeof(@a::int)::text", pgx.NamedArgs{"a": 1})))(t); got != "integer" {
			t.Errorf("%v: a read has returned %q", mode, got)
		}
		if err := db.QueryRow(ctx, "SELECT id FROM increments WHERE id < 0").Scan(new(int)); !errors.Is(err, pgx.ErrNoRows) {
			t.Errorf("%v: a read without rows has returned %v", mode, err)
		}
		check(t, db.SendBatch(ctx, batchOf("SELECT 1", "TABLE increments")).Close())
		check(t, pgx.BeginTxFunc(ctx, db, pgx.TxOptions{AccessMode: pgx.ReadOnly}, func(pgx.Tx) error { return nil }))
		must(db.Exec(ctx, "SHOW search_path"))(t)
		changed.stays(t, fmt.Sprint(count))

		must(db.Exec(ctx, "VACUUM increments"))(t)
		c.function(func(ctx context.Context, m *member) (string, error) {
			return "", errorOf(m.db.Begin(ctx))
		}).fails(t, pgmemo.ErrUntracked, "transaction")
	}
}

// cancelAtEnd ends a context once its query has succeeded.
type cancelAtEnd struct{}

type cancelKey struct{}

func (cancelAtEnd) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (cancelAtEnd) TraceQueryEnd(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryEndData) {
	if cancel, ok := ctx.Value(cancelKey{}).(context.CancelFunc); ok {
		cancel()
	}
}

func TestACommittedWriteSucceedsAndIsNotMissedWhilePollsFail(t *testing.T) {
	t.Parallel()
	cfg := pgmemo.Config{MaxLag: shortLag}
	c := startCluster(t, startDatabase(t, increments), 2, cfg, func(cfg *pgxpool.Config) { cfg.ConnConfig.Tracer = cancelAtEnd{} })
	counter, db := c.query(countCounter, 1), c.members[0].db
	counter.is(t, "0")
	c.exec(t, "ALTER FUNCTION p2pcache.news_after RENAME TO broken")

	ctx, cancel := context.WithCancel(within(t))
	defer cancel()
	must(db.Exec(context.WithValue(ctx, cancelKey{}, cancel), increment))(t)
	counter.fails(t, pgmemo.ErrBehind)

	check(t, db.Close())
	if _, err := db.Exec(within(t), increment); !errors.Is(err, node.ErrClosed) || c.ask(t, countCounter, 1) != "1" {
		t.Errorf("a write after Close has returned %v", err)
	}
	must(db.Exec(within(t), "SELECT 1"))(t)
}

// BenchmarkDB compares the latency of a statement through a DB with that through its pool. The
// members take turns, and the row that is written is cached before each statement.
func BenchmarkDB(b *testing.B) {
	type executor interface {
		Exec(context.Context, string, ...any) (pgconn.CommandTag, error)
	}
	server := startServer(b)
	for _, size := range []int{1, 3} {
		c := startCluster(b, newDatabase(b, server, shop), size, pgmemo.Config{})
		row := c.query("SELECT stock FROM products WHERE id = 1")
		run := func(name, sql string, through func(*member) executor) {
			b.Run(fmt.Sprintf("members=%d/%s", size, name), func(b *testing.B) {
				var total time.Duration
				for i := 0; b.Loop(); i++ {
					m := c.members[i%size]
					must(m.cache.Get(b.Context(), row.number))(b)
					began := time.Now()
					must(through(m).Exec(b.Context(), sql, 1))(b)
					total += time.Since(began)
				}
				b.ReportMetric(float64(total.Nanoseconds())/float64(b.N), "ns/op")
			})
		}
		for _, s := range []struct{ name, sql string }{
			{"UPDATE", "UPDATE products SET stock = stock + 1 WHERE id = $1"},
			{"SELECT", "SELECT stock FROM products WHERE id = $1"},
		} {
			run(s.name+"/pool", s.sql, func(m *member) executor { return m.pool })
			run(s.name+"/DB", s.sql, func(m *member) executor { return m.db })
		}
	}
}
