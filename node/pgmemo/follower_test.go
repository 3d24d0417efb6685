//go:build unix

package pgmemo_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

const stockOfTea = "SELECT stock FROM products WHERE id = 1"

// becomes waits until all members have a value. After a restart of the server, the first queries
// fail on the pools' old connections.
func (f *cached) becomes(t testing.TB, cache func(*member) (string, error), want string) {
	t.Helper()
	for _, m := range f.cluster.members {
		eventually(t, "a member has "+want, func() bool {
			got, err := cache(m)
			return got == want && err == nil
		})
	}
}

func (f *cached) get(m *member) (string, error) { return m.cache.Get(context.Background(), f.number) }

func (c *cluster) resetPools() {
	for _, m := range c.members {
		m.pool.Reset()
	}
}

func TestLaggingMemberFailsOnlyDatabaseValues(t *testing.T) {
	t.Parallel()
	const maxLag = time.Second
	c := startCluster(t, startDatabase(t, shop), 3, pgmemo.Config{MaxLag: maxLag})
	row := c.query(stockOfTea)
	page := c.function(func(ctx context.Context, m *member) (string, error) { return m.cache.Get(ctx, row.number) })
	other := c.function(func(context.Context, *member) (string, error) { return "other", nil })
	patient := make(map[*member]func() (string, error))
	for _, m := range c.members {
		cache := c.newCache(t, m, "patient", node.GroupConfig{TTL: time.Hour, StaleIfError: time.Hour})
		patient[m] = func() (string, error) { return cache.Get(within(t), row.number) }
	}
	getPatiently := func(m *member) (string, error) { return patient[m]() }
	page.becomes(t, page.get, "5")
	row.becomes(t, getPatiently, "5")

	// Polls hang for some seconds before they time out.
	c.exec(t, "ALTER FUNCTION p2pcache.maintain SET lock_timeout = 0; ALTER FUNCTION p2pcache.news_after SET lock_timeout = 0")
	c.begin(t, "app", "LOCK p2pcache.changes")
	c.awaitLag(t, "behind", "load on PostgreSQL")

	c.server.Crash()
	c.awaitLag(t, "cannot connect", "PostgreSQL is running")
	for _, m := range c.members {
		eventually(t, "a member is behind", func() bool { return m.db.Stats().Lag > maxLag })
		if got, err := getPatiently(m); got != "5" || err != nil {
			t.Errorf("a cache with StaleIfError got %q, %v", got, err)
		}
	}
	row.fails(t, pgmemo.ErrBehind)
	page.fails(t, pgmemo.ErrBehind)
	c.query("SELECT count(*) FROM lines").fails(t, pgmemo.ErrBehind)
	other.is(t, "other")

	c.server.Resume(t)
	c.exec(t, "UPDATE products SET stock = 6")
	page.becomes(t, page.get, "6")
	c.awaitNoLag(t)
	var resets uint64
	for _, m := range c.members {
		resets += hook.Of(m.node.Stats()).Databases[0].Resets
	}
	if resets < 2 {
		t.Errorf("got %d resets, want those of the start and of the restart", resets)
	}
}

func TestSyncRetriesUntilItsContextEndsOrTheDBIsClosed(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop), 1, syncOnly)
	m := c.members[0]
	c.server.Stop()
	ctx, cancel := context.WithCancel(within(t))
	ended, resumed, closed := make(chan error), make(chan error), make(chan error)
	go func() { ended <- m.db.Sync(ctx) }()
	eventually(t, "polls fail", func() bool { return m.db.Stats().FailedPolls > 3 })
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "connect") {
		t.Errorf("got %v, want the context's error and the cause", err)
	}

	go func() { resumed <- m.db.Sync(t.Context()) }()
	c.server.Resume(t)
	check(t, <-resumed)

	c.server.Stop()
	go func() { closed <- m.db.Sync(t.Context()) }()
	check(t, errors.Join(m.db.Close(), m.db.Close()))
	for _, err := range []error{<-closed, m.db.Sync(within(t))} {
		if !errors.Is(err, node.ErrClosed) {
			t.Errorf("got %v, want ErrClosed", err)
		}
	}

	c.server.Resume(t)
	c.resetPools()
	m.follow(t, syncOnly)
	c.query(stockOfTea).is(t, "5")
}

func TestChangesLostInServerCrashInvalidate(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop), 3, syncOnly)
	committed, prepared := c.query(stockOfTea), c.query("SELECT name FROM categories WHERE id = 1")
	committed.is(t, "5")
	c.exec(t, "BEGIN; UPDATE categories SET name = 'tea'; PREPARE TRANSACTION 'x'")
	c.exec(t, "UPDATE products SET stock = 6")
	c.server.Crash()
	c.server.Resume(t)
	c.resetPools()
	c.sync(t)
	committed.is(t, "6")
	prepared.is(t, "drinks")
	c.change(t, "COMMIT PREPARED 'x'")
	prepared.is(t, "tea")
}

func TestRestoreOfOldDatabaseCopyInvalidates(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop), 1, syncOnly)
	admin := database{c.server, "postgres"}
	disconnect := func() {
		admin.execAs(t, "postgres", "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = '"+c.name+"'")
		c.resetPools()
	}
	q := c.query(stockOfTea)
	q.is(t, "5")
	disconnect()
	admin.execAs(t, "postgres", "CREATE DATABASE backup OWNER app TEMPLATE "+c.name)
	c.change(t, "UPDATE products SET stock = 6")
	q.is(t, "6")
	disconnect()
	admin.execAs(t, "postgres", "ALTER DATABASE "+c.name+" RENAME TO broken; ALTER DATABASE backup RENAME TO "+c.name)
	c.sync(t)
	q.is(t, "5")
}

func TestANewMemberContinuesWhereTheOthersAre(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop), 2, syncOnly)
	changed, unchanged := c.query(stockOfTea), c.query("SELECT count(*) FROM lines")
	changed.is(t, "5")
	unchanged.is(t, "3")
	m := c.members[1]
	check(t, m.db.Close())
	c.exec(t, "UPDATE products SET stock = 6")
	m.follow(t, syncOnly)
	changed.is(t, "6")
	unchanged.stays(t, "3")
}

func TestAMemberThatFollowsBeforeItJoinsHidesNoChange(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop), 2, syncOnly)
	var queries []*cached
	for range 20 {
		queries = append(queries, c.query(stockOfTea))
		queries[len(queries)-1].is(t, "5")
	}
	c.exec(t, "UPDATE products SET stock = 6")
	late := c.newMember(t, nodetest.Start(t, 1)[0])
	late.follow(t, syncOnly)
	check(t, late.node.Join(within(t), c.members[0].node.Self().GossipAddr))
	c.members = append(c.members, late)

	// The newcomer's cursor is past the change, but the merge has dropped all stamps.
	check(t, late.db.Sync(within(t)))
	for _, q := range queries {
		q.is(t, "6")
	}
}

func TestOrdinaryWritesCauseNoResetInAnyOrderOfStartup(t *testing.T) {
	t.Parallel()
	server := startServer(t)
	for _, alone := range testenv.First(1, []int{1, 0, 3}) {
		c := &cluster{database: newDatabase(t, server, shop)}
		var nodes []*node.Node
		for i := range 3 {
			cfg := node.Config{Name: fmt.Sprint("member", i), Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0"}
			n := must(node.New(cfg))(t)
			t.Cleanup(func() { n.Close() })
			nodes, c.members = append(nodes, n), append(c.members, c.newMember(t, n))
			if i < alone {
				c.members[i].follow(t, syncOnly)
				check(t, c.members[i].db.Sync(within(t))) // it reads its own shared cursor
			}
		}
		for _, n := range nodes[1:] {
			check(t, n.Join(within(t), nodes[0].Self().GossipAddr))
		}
		nodetest.WaitAgreed(t, nodes...)
		for _, m := range c.members[alone:] {
			m.follow(t, syncOnly)
		}
		writeEverywhere := func() (resets uint64) {
			for _, m := range c.members {
				c.exec(t, "UPDATE products SET stock = stock + 1 WHERE id = 2")
				check(t, m.db.Sync(within(t)))
				resets += m.db.Stats().Resets
			}
			return resets
		}
		before := writeEverywhere()
		for range 3 {
			if after := writeEverywhere(); after != before {
				t.Fatalf("if %d members follow alone, writes raise the resets from %d to %d", alone, before, after)
			}
		}
	}
}

func TestAClusterFollowsSeveralDatabasesByTheirNames(t *testing.T) {
	t.Parallel()
	server := startServer(t)
	c := startCluster(t, newDatabase(t, server, shop), 1, syncOnly)
	m, second := c.members[0], newDatabase(t, server, shop)
	pool, cfg := openPool(t, second.address("app")), syncOnly
	if _, err := pgmemo.Follow(within(t), m.node, m.tags, pool, cfg); err == nil || !strings.Contains(err.Error(), "Config.Name") {
		t.Fatalf("a second Follow without a name got %v", err)
	}
	cfg.Name = "second"
	db := must(pgmemo.Follow(within(t), m.node, m.tags, pool, cfg))(t)
	defer db.Close()
	ofFirst := c.query(stockOfTea)
	ofSecond := c.function(func(ctx context.Context, _ *member) (string, error) { return format(db.Query(ctx, stockOfTea)) })
	ofFirst.is(t, "5")
	ofSecond.is(t, "5")
	second.exec(t, "UPDATE products SET stock = 6")
	check(t, db.Sync(within(t)))
	ofSecond.is(t, "6")
	ofFirst.stays(t, "5")
	if got := hook.Of(m.node.Stats()).Databases; len(got) != 2 || got[0].Name != c.name || got[1].Name != second.name+"/second" {
		t.Errorf("the node has the databases %+v", got)
	}
}

func TestPollsDoNotWaitForThePoolOrForLocksOnTables(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop+events), 1, syncOnly, func(cfg *pgxpool.Config) { cfg.MaxConns = 1 })
	c.query("SELECT count(*) FROM named, events").is(t, "6")
	c.exec(t, "UPDATE products SET stock = 6")
	tx := must(c.members[0].pool.Begin(within(t)))(t)
	defer tx.Rollback(within(t))
	must(tx.Exec(within(t), "LOCK named, events"))(t)
	c.sync(t)
}

func TestTheOrderOfCommitsDoesNotMatter(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop), 3, syncOnly)
	first, second := c.query("SELECT stock FROM products WHERE id = 1"), c.query("SELECT stock FROM products WHERE id = 2")
	slow := c.begin(t, "app", "UPDATE products SET stock = 6 WHERE id = 1")
	first.is(t, "5")
	second.is(t, "0")
	c.change(t, "UPDATE products SET stock = 1 WHERE id = 2")
	first.stays(t, "5")
	second.is(t, "1")
	must(slow.Exec(within(t), "COMMIT"))(t)
	c.sync(t)
	first.is(t, "6")
	second.stays(t, "1")
}

func TestACommitInvalidatesWithoutSync(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop), 3, pgmemo.Config{MaxLag: patience})
	q := c.query("SELECT stock FROM products WHERE id = 1")
	q.is(t, "5")
	for sql, want := range map[string]string{"UPDATE products SET stock = 6": "6", "ALTER TABLE products ALTER stock TYPE int USING 7": "7"} {
		c.exec(t, sql)
		for _, m := range c.members {
			eventually(t, sql+" shows", func() bool { return must(m.cache.Get(within(t), q.number))(t) == want })
		}
	}
}
