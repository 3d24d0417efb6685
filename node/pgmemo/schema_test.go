//go:build unix

package pgmemo_test

import (
	"fmt"
	"strings"
	"sync"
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
)

func wantError(t testing.TB, err error, part string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), part) {
		t.Errorf("got %v, want an error with %q", err, part)
	}
}

func TestFollowSaysWhatAnInstallationLacks(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, startServer(t), shop)
	n := nodetest.Start(t, 1)[0]
	tags := must(memo.NewTags(n, node.GroupConfig{}))(t)
	follow := func(address string, cfg pgmemo.Config) error {
		db, err := pgmemo.Follow(within(t), n, tags, openPool(t, address), cfg)
		if err == nil {
			db.Close()
		}
		return err
	}
	wantError(t, follow(d.address("app"), pgmemo.Config{Poll: -1}), "Poll must not be negative")
	wantError(t, follow(d.address("app"), pgmemo.Config{Poll: time.Minute}), "MaxLag")
	wantError(t, follow(database{d.server, "postgres"}.address("app"), syncOnly), "run pgmemo.Schema")
	wantError(t, follow(database{d.server.Standby(t), d.name}.address("app"), syncOnly), "standby")

	d.execAs(t, "postgres", "CREATE ROLE reader LOGIN; REVOKE TEMP ON DATABASE "+d.name+" FROM PUBLIC")
	wantError(t, follow(d.address("reader"), syncOnly), "GRANT USAGE ON SCHEMA p2pcache TO reader")
	d.exec(t, "GRANT USAGE ON SCHEMA p2pcache TO reader")
	wantError(t, follow(d.address("reader"), syncOnly), "TEMPORARY")
	d.exec(t, "GRANT TEMP ON DATABASE "+d.name+" TO reader")
	check(t, follow(d.address("reader"), syncOnly))

	d.exec(t, "CREATE OR REPLACE VIEW p2pcache.probe_view AS SELECT name, id FROM p2pcache.probe LIMIT 1")
	wantError(t, follow(d.address("app"), syncOnly), "cannot read the parse trees")
	d.exec(t, "CREATE OR REPLACE FUNCTION p2pcache.version() RETURNS int RETURN 2")
	wantError(t, follow(d.address("app"), syncOnly), "version 2")
	wantError(t, d.try(t, "app", pgmemo.Schema), "newer")
}

func TestMembersNeedOnlyUsageAndWritersNothing(t *testing.T) {
	t.Parallel()
	d := newPlainDatabase(t, startServer(t))
	d.execAs(t, "postgres", "CREATE ROLE member LOGIN; CREATE ROLE writer LOGIN")
	d.exec(t, `ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO member, writer;
		ALTER DEFAULT PRIVILEGES REVOKE ALL ON FUNCTIONS FROM PUBLIC`)
	d.exec(t, pgmemo.Schema+shop+"GRANT USAGE ON SCHEMA p2pcache TO member")
	d.execAs(t, "postgres", `ALTER ROLE member SET default_transaction_read_only = on;
		ALTER ROLE member SET default_transaction_isolation = serializable`)
	c := startCluster(t, d, 1, syncOnly, func(cfg *pgxpool.Config) { cfg.ConnConfig.User = "member" })
	q := c.query(stockOfTea)
	q.is(t, "5")
	d.execAs(t, "writer", "SET search_path = ''; UPDATE public.products SET stock = 6")
	c.sync(t)
	q.is(t, "6")

	for _, table := range []string{"changes", "pruning", "pruning_page", "comparisons", "compared_at", "epoch", "objects", "exemptions", "untracked", "analyses", "shapes", "pruned_tables", "tagged", "instances"} {
		wantError(t, d.try(t, "member", "SELECT FROM p2pcache."+table), "permission denied")
	}
	wantError(t, d.try(t, "member", "BEGIN READ WRITE; SELECT p2pcache.watch('unwatched')"), "GRANT app TO member")
	wantError(t, d.try(t, "writer", "SELECT p2pcache.poll('1:1:', false)"), "permission denied")
	const loose = `SELECT proname FROM pg_proc WHERE pronamespace = 'p2pcache'::regnamespace
		AND proname NOT IN ('current_definition', 'temp_schema', 'repair', 'uninstall', 'watch_all',
			'written_after', 'if_changed', 'texts_differ', 'values_differ', 'layout_of', 'current_state') -- their comments say why
		AND NOT coalesce('search_path=pg_catalog, pg_temp' = ANY (proconfig), false)`
	if got := d.ask(t, loose); got != "" {
		t.Errorf("these functions have no fixed search_path: %s", got)
	}
}

func TestItWorksThroughPgBouncerInTransactionMode(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, startServer(t), shop)
	d.server.StartBouncer(t, "app", "postgres")
	c := startCluster(t, d, 3, syncOnly, func(cfg *pgxpool.Config) {
		cfg.ConnConfig.Port, cfg.ConnConfig.DefaultQueryExecMode = pgtest.BouncerPort, pgx.QueryExecModeExec
	})
	for _, test := range []change{
		{"write", stockOfTea, "", "app", "UPDATE products SET stock = 6"},
		{"DDL", stockOfTea, "", "app", "ALTER TABLE products ALTER stock TYPE int USING 7"},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, c) })
	}
}

func TestMembersMayInstallAndWatchAtTheSameTime(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, startServer(t), "DROP SCHEMA p2pcache CASCADE; CREATE TABLE t (id int PRIMARY KEY, a int, b int)")
	var running sync.WaitGroup
	for _, column := range []string{"a", "b", "a", "b"} {
		conn := d.connect(t, "app")
		running.Go(func() {
			for _, sql := range []string{pgmemo.Schema, "SELECT p2pcache.watch('t', '" + column + "')"} {
				if _, err := conn.Exec(t.Context(), sql); err != nil {
					t.Error(err)
				}
			}
		})
	}
	running.Wait()
	if got := d.ask(t, "SELECT rel::text, ARRAY(SELECT unnest(columns) ORDER BY 1), problem FROM p2pcache.watches"); got != "t,[a b id],<nil>" {
		t.Errorf("got %s", got)
	}
}

func TestWatchExplainsBadArgumentsAndLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, startServer(t), shop+events)
	wantError(t, d.try(t, "app", "SELECT p2pcache.watch('products', 'colour')"), "no column 'colour'")
	wantError(t, d.try(t, "app", "SELECT p2pcache.watch('named')"), "is a view")
	wantError(t, d.try(t, "app", "SELECT p2pcache.watch(NULL)"), "null")

	const left = `SELECT count(*) FROM pg_trigger WHERE NOT tgisinternal
		UNION ALL SELECT count(*) FROM pg_proc WHERE oid >= 16384 AND prorettype = 'trigger'::regtype`
	d.exec(t, "SELECT p2pcache.unwatch(rel) FROM p2pcache.watches; SELECT p2pcache.unwatch('unwatched')")
	if got := d.ask(t, left); got != "0;0" {
		t.Errorf("unwatch has left triggers and functions: %s", got)
	}
	d.exec(t, "SELECT p2pcache.watch('events'); DROP SCHEMA p2pcache CASCADE; DELETE FROM events")
	if got := d.ask(t, left); got != "0;0" {
		t.Errorf("dropping the schema has left triggers and functions: %s", got)
	}
}

// writeOften commits one statement at a time.
const writeOften = "DO $$ BEGIN FOR i IN 1..%d LOOP UPDATE counters SET n = i WHERE id = i %% 100; COMMIT; END LOOP; END $$"

const counters = `CREATE TABLE counters (id int PRIMARY KEY, n int);
	INSERT INTO counters SELECT generate_series(0, 100), 0; SELECT p2pcache.watch('counters');`

func TestWatchAllWatchesIndexedColumnsAndSaysWhatItSkips(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, startServer(t), `
		CREATE TABLE users (tenant int, id int, "E-Mail" varchar, score numeric, bio text, PRIMARY KEY (tenant, id));
		CREATE UNIQUE INDEX ON users (lower("E-Mail")) INCLUDE (bio);
		CREATE INDEX ON users (score);
		CREATE TABLE posts (tenant int, author int, day date, FOREIGN KEY (tenant, author) REFERENCES users)
			PARTITION BY RANGE (day);
		CREATE TABLE old_posts PARTITION OF posts DEFAULT;
		CREATE INDEX ON posts (day);
		CREATE MATERIALIZED VIEW totals AS SELECT 1;
		CREATE SCHEMA elsewhere;
		CREATE TABLE elsewhere.unseen (id int)`)
	d.execAs(t, "postgres", "CREATE TABLE foreign_owner (id int)")

	const skipped = "SELECT skipped FROM p2pcache.watch_all() WHERE skipped IS NOT NULL"
	const watched = "SELECT rel::text, columns, p2pcache.active_spec(rel)->>'keys', missing FROM p2pcache.watches ORDER BY 1"
	const want = `posts,[tenant author day],[["tenant", "author"]],[];users,[lower(E-Mail) tenant id],[["tenant", "id"]],[]`
	for range 2 {
		got := d.ask(t, skipped)
		if !strings.Contains(got, "totals is a materialized view") || !strings.Contains(got, "foreign_owner: permission denied") {
			t.Errorf("it has skipped %s", got)
		}
		if got := d.ask(t, watched); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestWritersBoundTheChangesIfNoMemberPolls(t *testing.T) {
	testenv.SkipUnderRace(t, "its work is in the database")
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t, "synchronous_commit=off"), shop+counters), 1, syncOnly)
	early, open := c.query(stockOfTea), c.query("SELECT count(*) FROM lines")
	early.is(t, "5")
	unwritten := c.query("SELECT count(*) FROM categories")
	unwritten.is(t, "2")
	c.exec(t, "UPDATE products SET stock = 6")
	long := c.begin(t, "app", "DELETE FROM lines")

	// The open transaction keeps old row versions, which would make updates of few rows slow.
	// One statement for all rows could exceed its timeout on a busy machine.
	for first := 101; first < 90_000; first += 10_000 {
		c.exec(t, fmt.Sprintf("DO $$ BEGIN FOR i IN %d..%d LOOP INSERT INTO counters VALUES (i); COMMIT; END LOOP; END $$", first, first+9_999))
	}
	if rows := c.askNumber(t, "SELECT count(*) FROM p2pcache.changes"); rows > 60_000 {
		t.Errorf("%d changes are left", rows)
	}
	c.sync(t)
	early.is(t, "6")
	unwritten.stays(t, "2")

	open.is(t, "3")
	must(long.Exec(within(t), "COMMIT"))(t)
	c.sync(t)
	open.is(t, "0")
	early.stays(t, "6")
}

func TestOneLargeTransactionCausesNoReset(t *testing.T) {
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t), shop+counters), 1, syncOnly)
	q := c.query(stockOfTea)
	q.is(t, "5")
	c.exec(t, "DELETE FROM lines")
	c.change(t, "DO $$ BEGIN FOR i IN 101..24000 LOOP INSERT INTO counters VALUES (i); END LOOP; END $$")
	q.stays(t, "5")
}

func TestMembersPruneWithoutAResetAndWritersDoNotWaitForThat(t *testing.T) {
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t), shop+counters), 1, syncOnly)
	q := c.query(stockOfTea)
	q.is(t, "5")
	pruner := c.begin(t, "app", "UPDATE p2pcache.pruning SET marked_at = '-infinity'; SELECT p2pcache.prune(1)")
	c.exec(t, fmt.Sprintf(writeOften, 2000))
	c.sync(t)
	must(pruner.Exec(within(t), "COMMIT"))(t)
	eventually(t, "no change is left", func() bool {
		c.change(t, "UPDATE p2pcache.pruning SET marked_at = '-infinity'")
		return c.ask(t, "SELECT count(*) FROM p2pcache.changes WHERE xid <> '0'") == "0"
	})
	q.stays(t, "5")
}

func TestSerializableWritersOfOtherRowsDoNotConflict(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, startServer(t, "default_transaction_isolation=serializable"), counters)
	c := startCluster(t, d, 1, syncOnly)
	writers := []*pgx.Conn{d.connect(t, "app"), d.connect(t, "app")}
	for i, w := range writers {
		must(w.Exec(within(t), "BEGIN"))(t)
		must(w.Exec(within(t), fmt.Sprintf("DO $$ BEGIN FOR i IN 1..2000 LOOP INSERT INTO counters VALUES (%d + i); END LOOP; END $$", 10000*(i+1))))(t)
		c.sync(t)
	}
	if locked := d.ask(t, "SELECT DISTINCT relation::regclass::text FROM pg_locks WHERE mode = 'SIReadLock' AND relation >= 16384 AND relation::regclass::text LIKE 'p2pcache.%'"); locked != "" {
		t.Errorf("there are predicate locks on %s", locked)
	}
	for _, w := range writers {
		must(w.Exec(within(t), "COMMIT"))(t)
	}
}

func TestOnlyOneMemberPollsOften(t *testing.T) {
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t), shop), 4, pgmemo.Config{})
	var before []uint64
	for _, m := range c.members {
		before = append(before, m.db.Stats().Polls)
	}
	began := time.Now()
	leader := c.members[0].node.Owners("pgmemo", "cursor", 1)[0].Name
	for i, m := range c.members {
		if m.node.Self().Name == leader {
			eventually(t, "the leader polls", func() bool { return m.db.Stats().Polls > before[i]+100 })
		}
	}
	for i, m := range c.members {
		polls := m.db.Stats().Polls - before[i]
		if most := 2 + uint64(time.Since(began)/(2*time.Second)); m.node.Self().Name != leader && polls > most {
			t.Errorf("member %d has polled %d times, want at most %d", i, polls, most)
		}
	}
}
