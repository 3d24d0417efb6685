//go:build unix

package sqlcache_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

func TestCacheFollowsItsProgramAndItsDatabase(t *testing.T) {
	runCases(t, map[string]func(*testing.T, string){
		"it has no connection while the program has none":  testRest,
		"it keeps polling for the values of memo":          testNoRestWithTags,
		"it makes room for the program's connections":      testCrowded,
		"no write waits while the schema is gone":          testLostSchema,
		"no write waits while the schema is unusable":      testUnusableSchema,
		"a new database with the old name has its results": testNewDatabase,
	})
}

// asAdmin returns the name of a database, and a superuser's connection string for another one.
func asAdmin(t *testing.T, dsn string) (database, admin string) {
	return must(pgx.ParseConfig(dsn))(t).Database, dsn + " user=postgres dbname=postgres"
}

func connectionsTo(t *testing.T, dsn string) string {
	database, admin := asAdmin(t, dsn)
	return dbtest.Ask(t, admin, "SELECT count(*) FROM pg_stat_activity WHERE datname = $1 AND backend_type = 'client backend'", database)
}

// awaitRest closes the connections of some pools, and waits until their caches have done so too.
func awaitRest(t *testing.T, dsn string, pools ...*sql.DB) {
	t.Helper()
	for _, db := range pools {
		db.SetMaxIdleConns(0)
		defer db.SetMaxIdleConns(2)
	}
	eventually(t, "nobody is connected", func() bool {
		time.Sleep(100 * time.Millisecond)
		return connectionsTo(t, dsn) == "0"
	})
}

func testRest(t *testing.T, dsn string) {
	all := startInstances(t, 2, withPgx, dsn, func(cfg *sqlcache.Config) { cfg.Follow.Poll = 50 * time.Millisecond })
	i := all[0]
	i.warm(t, nameOf, 1)
	i.warm(t, nameOf, 2)
	awaitRest(t, dsn, i.DB, all[1].DB)
	database, admin := asAdmin(t, dsn)
	execAt(t, admin, fmt.Sprintf("CREATE DATABASE %s_copy TEMPLATE %[1]s", database))

	execAt(t, dsn, "UPDATE users SET name = 'new' WHERE id = 1")
	wantName(t, i, 1, "new")
	i.wantHit(t, true, nameOf, 2)
	wantFresh(t, i, all[1].writer(t))
}

func testNoRestWithTags(t *testing.T, dsn string) {
	n := nodetest.Start(t, 1)[0]
	cfg := patient
	cfg.Tags = must(memo.NewTags(n, node.GroupConfig{}))(t)
	i, _ := startSpied(t, n, dsn, cfg)
	i.SetMaxIdleConns(0)
	names := must(memo.New(cfg.Tags, "names", memo.Config[int, string]{Load: func(ctx context.Context, id int) (string, error) {
		return ask(ctx, t, i, nameOf, id), nil
	}}))(t)
	must(names.Get(t.Context(), 1))(t)
	eventually(t, "the program counts as idle", i.cache.IsResting)
	execAt(t, dsn, "UPDATE users SET name = 'new'")
	eventually(t, "the value is invalidated", func() bool { return must(names.Get(t.Context(), 1))(t) == "new" })
}

func testCrowded(t *testing.T, dsn string) {
	const limit = 6
	i := startInstances(t, 1, withPq, dsn)[0]
	i.warm(t, nameOf, 1)
	database, admin := asAdmin(t, dsn)
	execAt(t, admin, fmt.Sprintf("ALTER DATABASE %s CONNECTION LIMIT %d", database, limit))
	i.SetMaxIdleConns(limit)
	wantRoom(t, i, limit)

	i.writer(t)("UPDATE users SET name = 'new'")
	wantName(t, i, 1, "new")
	if reason := reasonOf(i, nameOf); !strings.Contains(reason, "polls of the database fail") {
		t.Errorf("without room for a poll, the reason is %q", reason)
	}
}

// wantRoom waits until the program can use some connections at once.
func wantRoom(t *testing.T, i *instance, count int) {
	t.Helper()
	eventually(t, "the program gets all connections", func() bool { // a busy machine may need longer
		for range count {
			conn, err := i.Conn(dbtest.Within(t))
			if err != nil {
				return false
			}
			defer conn.Close()
		}
		return true
	})
}

func TestCacheMakesRoomInAPoolerWithSessions(t *testing.T) {
	t.Parallel()
	server := startServer(t)
	server.StartBouncerIn(t, "session", "app")
	dsn := server.Address(pgtest.BouncerPort, "app", newDatabase(t, server, users))
	i := startInstances(t, 1, withPgx, dsn)[0]
	i.warm(t, nameOf, 1)
	wantRoom(t, i, pgtest.BouncerPoolSize)
}

func testLostSchema(t *testing.T, dsn string) {
	i, spy := startSpied(t, nodetest.Start(t, 1)[0], dsn, patient)
	i.warm(t, nameOf, 1)
	began := time.Now()
	i.writer(t)("DROP SCHEMA p2pcache CASCADE") // no poll can confirm it
	if took := time.Since(began); took >= patience {
		t.Errorf("the DROP has waited for %v", took)
	}
	eventually(t, "a write is fast", func() bool {
		began, polls := time.Now(), spy.Polls.Load()
		i.writer(t)("UPDATE users SET name = 'new'")
		return spy.Polls.Load() == polls && time.Since(began) < 200*time.Millisecond
	})
	wantName(t, i, 1, "new")
	if len(i.problems(sqlcache.ProblemBypassed)) != 1 {
		t.Errorf("the problems are %+v", i.node.Stats().Problems)
	}
	awaitRest(t, dsn, i.DB)

	execAt(t, dsn, pgmemo.Schema+"SELECT p2pcache.watch_all()")
	i.warm(t, nameOf, 1)
	wantName(t, i, 1, "new")
	wantFresh(t, i, i.writer(t))
	if left := i.problems(sqlcache.ProblemBypassed); len(left) > 0 {
		t.Errorf("the problems are still %+v", left)
	}
}

func testUnusableSchema(t *testing.T, dsn string) {
	i := startInstances(t, 1, withPgx, dsn)[0]
	i.warm(t, nameOf, 1)
	execAt(t, dsn, "REVOKE USAGE ON SCHEMA p2pcache FROM app")
	began := time.Now()
	i.writer(t)("DO 'BEGIN END'")
	if took := time.Since(began); took >= patience {
		t.Errorf("a write has waited for %v", took)
	}
	execAt(t, dsn, "GRANT USAGE ON SCHEMA p2pcache TO app")
	i.warm(t, nameOf, 1)
}

func testNewDatabase(t *testing.T, dsn string) {
	i := startInstances(t, 1, withPgx, dsn)[0]
	i.warm(t, nameOf, 1)
	i.SetMaxIdleConns(0)
	recreate(t, dsn)
	execAt(t, dsn, pgmemo.Schema)
	execAt(t, dsn, plainUsers+"; SELECT p2pcache.watch_all()")
	database, _ := asAdmin(t, dsn)
	wantName(t, i, 1, database)
	i.warm(t, nameOf, 1)
	wantName(t, i, 1, database)
}

// recreate replaces a database by an empty one.
func recreate(t *testing.T, dsn string) {
	database, admin := asAdmin(t, dsn)
	execAt(t, admin, "DROP DATABASE "+database+" WITH (FORCE)")
	execAt(t, admin, "CREATE DATABASE "+database+" OWNER app")
}
