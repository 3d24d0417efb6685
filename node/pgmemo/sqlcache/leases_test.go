//go:build unix

package sqlcache_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

func TestInstancesSeeEachOthersWrites(t *testing.T) {
	runCases(t, map[string]func(*testing.T, string){
		"without a join, which is a problem until it comes": testUnjoined,
		"a write keeps its deadline beside a hung member":   testDeadline,
		"Strict also sees those of other programs":          testStrict,
		"Sync covers the hits of all instances":             testSync,
		"only tables with Loads wait for the cluster":       testTaggedTables,
		"after a tool has emptied the list":                 testEmptiedList,
		"a purge reaches all instances":                     testPurge,
	})
}

// wantFresh has each of some writes follow a hit of the reader.
func wantFresh(t *testing.T, reader *instance, write func(sql string)) {
	t.Helper()
	for range testenv.Size(2, 5) {
		reader.warm(t, nameOf, 1)
		reader.warm(t, nameOf, 1) // the first hit has polled
		name := fmt.Sprint(time.Now().UnixNano())
		write(fmt.Sprintf("UPDATE users SET name = '%s' WHERE id = 1", name))
		wantName(t, reader, 1, name)
	}
}

func (i *instance) writer(t *testing.T) func(string) {
	return func(sql string) { must(i.ExecContext(t.Context(), sql))(t) }
}

func testUnjoined(t *testing.T, dsn string) {
	a, b := startInstances(t, 1, withPgx, dsn)[0], startInstances(t, 1, withPgx, dsn)[0]
	wantFresh(t, a, b.writer(t))
	wantFresh(t, b, a.writer(t))
	eventually(t, "the problem is listed", func() bool {
		listed := a.problems(sqlcache.ProblemUnreachable)
		return len(listed) == 1 && strings.Contains(listed[0].Message, b.node.Self().Name)
	})
	eventually(t, "the leases have ended", func() bool {
		return ask(t.Context(), t, a, "SELECT count(*) FROM p2pcache.instances WHERE lease = 'ended'") == "2"
	})

	check(t, a.node.Join(t.Context(), b.node.Self().GossipAddr))
	awaitLeases(t, a, b)
	eventually(t, "the problem ends", func() bool { return len(a.problems(sqlcache.ProblemUnreachable)) == 0 })
	wantFresh(t, a, b.writer(t))
	check(t, b.cache.Close())
	awaitLeases(t, a)
}

// startWithGate starts two nodes. The requests to the second one stop while the gate is locked.
func startWithGate(t *testing.T) ([]*node.Node, *gate) {
	g := &gate{Listener: must(new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0"))(t)}
	return nodetest.Start(t, 2, func(i int, cfg *node.Config) {
		if i == 1 {
			cfg.Listen, cfg.Listener = "", g
		}
	}), g
}

// nearDeadline has a deadline that is always near, and so it never ends on a busy machine.
type nearDeadline struct{ context.Context }

func (nearDeadline) Deadline() (time.Time, bool) { return time.Now().Add(100 * time.Millisecond), true }

func testDeadline(t *testing.T, dsn string) {
	nodes, g := startWithGate(t)
	writer, _ := startSpied(t, nodes[0], dsn, sqlcache.Config{})
	other, _ := startSpied(t, nodes[1], dsn, sqlcache.Config{})
	eventually(t, "a write meets a lease", func() bool {
		writer.warm(t, nameOf, 1)
		awaitLeases(t, writer, other)
		g.Lock()
		defer g.Unlock()
		const rename = "UPDATE users SET name = gen_random_uuid() WHERE id = 1 RETURNING name"
		wantName(t, writer, 1, ask(nearDeadline{t.Context()}, t, writer, rename))
		return writer.cache.Stats().UnconfirmedWrites > 0
	})
}

func testStrict(t *testing.T, dsn string) {
	i := startInstances(t, 1, withPgx, dsn, func(cfg *sqlcache.Config) { cfg.Strict = true })[0]
	other := must(pgx.Connect(t.Context(), dsn))(t)
	defer other.Close(context.Background())
	wantFresh(t, i, func(sql string) { must(other.Exec(t.Context(), sql))(t) })
}

func testSync(t *testing.T, dsn string) {
	nodes := nodetest.Start(t, 2)
	pool := must(pgxpool.New(t.Context(), dsn))(t)
	defer pool.Close()
	tags := must(memo.NewTags(nodes[0], node.GroupConfig{}))(t)
	db := must(pgmemo.Follow(t.Context(), nodes[0], tags, pool, pgmemo.Config{Name: "own"}))(t)
	defer db.Close()
	withTags := patient
	withTags.Tags = tags
	here, _ := startSpied(t, nodes[0], dsn, withTags)
	there, _ := startSpied(t, nodes[1], dsn, patient)
	awaitLeases(t, here, there)
	for _, reader := range []*instance{here, there} {
		wantFresh(t, reader, func(sql string) {
			must(pool.Exec(t.Context(), sql))(t)
			check(t, db.Sync(t.Context()))
		})
	}
}

func testTaggedTables(t *testing.T, dsn string) {
	execAt(t, dsn, "CREATE TABLE notes AS SELECT 1 AS n; SELECT p2pcache.watch('notes')")
	n := nodetest.Start(t, 1)[0]
	cfg := patient
	cfg.Tags, cfg.Follow.Poll, cfg.Follow.MaxLag = must(memo.NewTags(n, node.GroupConfig{}))(t), time.Minute, time.Hour
	i, _ := startSpied(t, n, dsn, cfg)
	names := must(memo.New(cfg.Tags, "names", memo.Config[int, string]{Load: func(ctx context.Context, id int) (string, error) {
		return ask(ctx, t, i, nameOf, id), nil
	}}))(t)
	must(names.Get(t.Context(), 1))(t)
	i.warm(t, "SELECT n FROM notes")

	tags, _ := n.Group(memo.TagsGroup)
	before := tags.Stats().Writes
	i.writer(t)("UPDATE notes SET n = 2")
	i.writer(t)("UPDATE users SET name = name") // it changes nothing
	if i.cache.TaggedChanges() != 0 {
		t.Error("a write has waited for the cluster")
	}
	i.writer(t)("UPDATE users SET name = 'new' WHERE id = 1")
	if got := must(names.Get(t.Context(), 1))(t); got != "new" {
		t.Errorf("got %q", got)
	}
	if removed := tags.Stats().Writes - before; removed != 2 {
		t.Errorf("%d cluster tags were invalidated, want those of one row and of its table", removed)
	}
}

func testEmptiedList(t *testing.T, dsn string) {
	all := startInstances(t, 2, withPgx, dsn)
	other := must(pgx.Connect(t.Context(), dsn))(t)
	defer other.Close(context.Background())
	awaitLeases(t, all...)
	wantFresh(t, all[1], func(sql string) {
		must(other.Exec(t.Context(), "TRUNCATE p2pcache.instances"))(t)
		all[0].writer(t)(sql)
	})
}

func testPurge(t *testing.T, dsn string) {
	all := startInstances(t, 2, withPgx, dsn)
	for n, name := range []string{"sql", memo.TagsGroup} {
		for _, i := range all {
			i.warm(t, nameOf, n+1)
		}
		execAt(t, dsn, strings.Replace(hiddenWrite, "'hidden'", fmt.Sprintf("'hidden' WHERE id = %d", n+1), 1))
		group, _ := all[0].node.Group(name)
		check(t, group.Purge(t.Context()))
		for _, i := range all {
			wantName(t, i, n+1, "hidden")
		}
	}

	group, _ := all[0].node.Group("sql")
	for id := range 200 {
		ask(t.Context(), t, all[0], nameOf, id)
	}
	check(t, group.Resize(16<<10))
	eventually(t, "the group shrinks", func() bool { return all[0].group().Evictions > 0 && all[0].group().Owned.Bytes <= 16<<10 })
}

func TestAnInstanceNeedsOnlyUsageOfTheSchemaToEnlist(t *testing.T) {
	t.Parallel()
	server := startServer(t)
	execAt(t, server.Address(pgtest.Port, "postgres", "postgres"), "CREATE ROLE member LOGIN")
	database := newDatabase(t, server, users+"; GRANT ALL ON users TO member; GRANT USAGE ON SCHEMA p2pcache TO member")
	owner, dsn := server.Address(pgtest.Port, "app", database), server.Address(pgtest.Port, "member", database)
	all := startInstances(t, 2, withPgx, dsn)
	other := must(pgx.Connect(t.Context(), owner))(t)
	defer other.Close(context.Background())
	eventually(t, "the instances enlist", func() bool {
		var listed int
		check(t, other.QueryRow(t.Context(), "SELECT count(*) FROM p2pcache.instances WHERE lease = 'held'").Scan(&listed))
		return listed == 2
	})
	wantFresh(t, all[1], all[0].writer(t))

	execAt(t, owner, "REVOKE USAGE ON SCHEMA p2pcache FROM member")
	stranger := must(pgx.Connect(t.Context(), dsn))(t)
	defer stranger.Close(context.Background())
	_, err := stranger.Exec(t.Context(), "SELECT p2pcache.renew_instance('id', 'member', true, '{}', '{}', '')")
	if !strings.Contains(describeError(err), "42501") { // insufficient_privilege
		t.Errorf("a role that may not use the schema has enlisted: %v", err)
	}
}
