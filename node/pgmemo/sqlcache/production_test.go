//go:build unix

package sqlcache_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

func testNewSearchPath(t *testing.T, dsn string) {
	i := startInstances(t, 1, withPgx, dsn)[0]
	i.warm(t, nameOf, 1)
	older := must(i.Conn(t.Context()))(t)
	execAt(t, dsn, `SELECT p2pcache.watch('other.users', 'id');
		DO $$ BEGIN EXECUTE format('ALTER ROLE app IN DATABASE %I SET search_path = other', current_database()); END $$`)
	i.warm(t, nameOf, 1) // on a new connection
	wantName(t, i, 1, "other")
	wantName(t, older, 1, "user 1")

	check(t, older.Close())
	if open := i.Stats().OpenConnections; open != 1 {
		t.Errorf("%d connections are open, want only the new one", open)
	}

	// A connection that has left the settings of the cache by itself is kept.
	must(i.ExecContext(t.Context(), "SET search_path = public"))(t)
	wantName(t, i, 1, "user 1")
	wantName(t, i, 1, "user 1")
}

// testSlowAnalysis stops the analyses with a lock.
func testSlowAnalysis(t *testing.T, dsn string) {
	n := nodetest.Start(t, 1)[0]
	tags := must(memo.NewTags(n, node.GroupConfig{}))(t)
	cache := must(sqlcache.NewIn(t.Context(), new(sqlcache.Process), n, dsn, sqlcache.Config{Tags: tags, LookupTimeout: 50 * time.Millisecond}))(t)
	defer cache.Close()
	db := cache.Open()
	defer db.Close()
	load := func(ctx context.Context, id int) (name string, err error) {
		err = db.QueryRowContext(ctx, nameOf, id).Scan(&name)
		return name, err
	}
	names := must(memo.New(tags, "names", memo.Config[int, string]{Load: load}))(t)
	locker := must(pgx.Connect(t.Context(), dsn))(t)
	must(locker.Exec(t.Context(), "BEGIN; LOCK p2pcache.shapes"))(t)
	for range 2 {
		if got := must(names.Get(t.Context(), 1))(t); got != "user 1" {
			t.Errorf("got %q", got)
		}
	}
	if got := cache.Statements()[0]; got.Passed != 2 {
		t.Errorf("got %+v, want two queries that have not waited for the end of the analysis", got)
	}
	check(t, locker.Close(t.Context()))
	eventually(t, "the query is loaded", func() bool {
		must(names.Get(t.Context(), 1))(t)
		return cache.Statements()[0].Misses > 0
	})
}

func testOutdatedPlan(t *testing.T, dsn string) {
	const query = "SELECT * FROM users WHERE id = 1"
	i := startInstances(t, 1, withPgx, dsn, func(cfg *sqlcache.Config) { cfg.Verify = 1 })[0]
	i.warm(t, query)
	unused := must(i.Conn(t.Context()))(t)
	defer unused.Close()
	must(i.ExecContext(t.Context(), "ALTER TABLE users ADD added text"))(t)
	i.warm(t, query)
	got := describe(unused.QueryContext(t.Context(), query)) //nolint:rowserrcheck // describe does
	if !strings.Contains(got, "added") {
		t.Errorf("a verified hit has got %s", got)
	}
}
