//go:build unix

package sqlcache_test

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

var (
	twinStatements = flag.Int("twin.statements", testenv.Size(600, 2000), "how many statements are compared with a twin database")
	twinSeed       = flag.Uint64("twin.seed", 1, "the seed of these statements")
)

// side is one connection of a session: through the cache, or to the twin.
type side struct {
	conn *sql.Conn
	tx   *sql.Tx
}

// run returns all that the program can see of a step.
func (s *side) run(ctx context.Context, next step, isPrepared bool) string {
	var q interface {
		querier
		PrepareContext(context.Context, string) (*sql.Stmt, error)
		QueryRowContext(context.Context, string, ...any) *sql.Row
	} = s.conn
	if s.tx != nil {
		q = s.tx
	}
	switch {
	case next.begin != nil:
		var err error
		s.tx, err = s.conn.BeginTx(ctx, next.begin)
		return describeError(err)
	case next.sql == "":
		return describeError(s.end(next.commits))
	case next.into != nil:
		return describeRow(q.QueryRowContext(ctx, next.sql, next.args...), next.into())
	case next.isQuery && isPrepared:
		stmt, err := q.PrepareContext(ctx, next.sql)
		if err != nil {
			return describeError(err)
		}
		defer stmt.Close()
		return describe(stmt.QueryContext(ctx, next.args...)) //nolint:rowserrcheck // describe does
	case next.isQuery:
		return describe(q.QueryContext(ctx, next.sql, next.args...)) //nolint:rowserrcheck // describe does
	}
	result, err := q.ExecContext(ctx, next.sql, next.args...)
	if err != nil {
		return describeError(err)
	}
	return fmt.Sprint(result.RowsAffected())
}

func (s *side) end(commits bool) error {
	tx := s.tx
	s.tx = nil
	if commits {
		return tx.Commit()
	}
	return tx.Rollback()
}

// twinSession runs each step through an instance and on the twin.
type twinSession struct {
	name         string
	cached, twin side
}

// twinRun compares sessions. They take turns on one goroutine, so both databases see one order.
type twinRun struct {
	generator
	t        *testing.T
	sessions []*twinSession
	isPooled bool // a pooler gives a session no state of its own

	statements, selects int
	history             []string
}

func (r *twinRun) step(s *twinSession, next step) {
	r.t.Helper()
	isPrepared := !r.isPooled && r.IntN(10) == 0
	got, want := s.cached.run(r.t.Context(), next, isPrepared), s.twin.run(r.t.Context(), next, isPrepared)
	if next.isUnordered {
		got, want = sortedLines(got), sortedLines(want)
	}
	r.statements++
	if next.isQuery {
		r.selects++
	}
	r.history = append(r.history[max(len(r.history)-30, 0):], fmt.Sprintf("%s: %+v", s.name, next))

	// In an aborted transaction, a wrong number of arguments fails with either of its two errors.
	// That depends on whether pgx has prepared the text before, which a hit does not do.
	isEitherError := strings.Contains(got+want, "25P02") && strings.Contains(got+want, "arguments, got")
	if got != want && !isEitherError {
		r.t.Fatalf("statement %d of seed %d:\n%s\n got %s\nwant %s", r.statements, *twinSeed, strings.Join(r.history, "\n"), got, want)
	}
}

// episode runs a few steps of one session. Others may read while its transaction is open, and may
// write while it has only read. Nothing else is interleaved, because it could wait for a lock.
func (r *twinRun) episode() {
	s := pick(r.generator, r.sessions...)
	switch dice := r.IntN(1000); {
	case dice < 880:
		r.step(s, r.read())
	case dice < 930:
		r.step(s, r.write())
	case dice < 985:
		r.transaction(s)
	case dice < 987:
		r.step(s, r.ddl())
	case !r.isPooled:
		r.step(s, r.setting())
		for range r.IntN(8) {
			r.step(s, pick(r.generator, r.read(), r.read(), r.read(), r.write()))
		}
		r.transaction(s)
		r.reset(s)
	}
}

func (r *twinRun) reset(s *twinSession) {
	for _, next := range resetSession {
		r.step(s, next)
	}
}

func (r *twinRun) transaction(s *twinSession) {
	begin, end := r.generator.transaction()
	r.step(s, begin)
	hasLocks, hasSettings := strings.Contains(begin.sql, "UPDATE"), false
	for range r.IntN(8) {
		other := pick(r.generator, r.sessions...)
		next := r.read()
		mayLock := strings.Contains(next.sql, "FOR UPDATE") || strings.Contains(next.sql, "changing")
		switch dice := r.IntN(20); {
		case dice < 3 && other != s && !mayLock:
			r.step(other, next)
		case dice < 5 && other != s && !hasLocks:
			r.step(other, command("UPDATE counters SET n = n + 3 WHERE id = $1", r.id()))
		case dice < 15:
			hasLocks = hasLocks || mayLock
			r.step(s, next)
		case dice < 17:
			r.step(s, r.inTransaction())
		case dice < 19 || r.isPooled:
			hasLocks = true
			r.step(s, r.write())
		default:
			hasLocks, hasSettings = true, true
			r.step(s, r.setting())
		}
	}
	r.step(s, end)
	if hasSettings {
		r.reset(s)
	}
}

func TestResultsAndErrorsEqualThoseOfATwinDatabase(t *testing.T) {
	if testenv.Race {
		testenv.Long(t)
	}
	t.Parallel()
	server := startServer(t)
	for _, d := range testenv.First(1, drivers) {
		t.Run(d.name, func(t *testing.T) { compareWithTwin(t, server, d, pgtest.Port) })
	}
	t.Run("PgBouncer", func(t *testing.T) {
		testenv.Long(t)
		server.StartBouncer(t, "app")
		compareWithTwin(t, server, withPgx, pgtest.BouncerPort)
	})
}

func compareWithTwin(t *testing.T, server *pgtest.Server, d sqlDriver, port int) {
	r := &twinRun{generator: generator{rand.New(rand.NewPCG(*twinSeed, 0))}, t: t, isPooled: port != pgtest.Port}
	dsnOfNew := func() string {
		dsn := server.Address(port, "app", newDatabase(t, server, twinTables))
		if r.isPooled {
			dsn += " default_query_exec_mode=exec"
		}
		return dsn
	}
	dsn, nodes := dsnOfNew(), nodetest.Start(t, 3)
	small := func(cfg *sqlcache.Config) { cfg.MaxResultBytes = 16 << 10 }
	withTwoPools := new(sqlcache.Process)
	instances := []*instance{
		startPool(t, withTwoPools, nodes[0], d, dsn, small),
		startPool(t, withTwoPools, nodes[1], d, dsn+" application_name=second", small),
		startPool(t, new(sqlcache.Process), nodes[2], d, dsn, small),
	}
	twin := sql.OpenDB(d.connector(t, dsnOfNew()))
	defer twin.Close()
	for i := range 2 * len(instances) {
		s := &twinSession{name: fmt.Sprint("session ", i)}
		s.cached.conn = must(instances[i/2].Conn(t.Context()))(t)
		s.twin.conn = must(twin.Conn(t.Context()))(t)
		defer func() {
			if !t.Failed() { // Close would wait for an open transaction
				check(t, errors.Join(s.cached.conn.Close(), s.twin.conn.Close()))
			}
		}()
		r.sessions = append(r.sessions, s)
	}
	for r.statements < *twinStatements {
		r.episode()
	}
	sum := totals(instances...)
	t.Logf("%d statements are equal; %d of %d SELECTs were hits, and %d were loaded", r.statements, sum.Hits, r.selects, sum.Misses)
	least := r.selects / 3
	if r.statements < 10_000 { // the analyses take a good part of a short run
		least = r.selects / 10
	}
	if int(sum.Hits) < least {
		t.Errorf("want at least %d hits: %+v", least, instances[0].cache.Statements())
	}
}
