//go:build unix

package pgmemo_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

// awaitWait returns once a session waits for a lock, or pauses between its attempts.
func (d database) awaitWait(t testing.TB) {
	t.Helper()
	const waiting = `SELECT count(*) > 0 FROM pg_stat_activity
		WHERE datname = current_database() AND (wait_event_type = 'Lock' OR wait_event = 'PgSleep')`
	eventually(t, "a session waits", func() bool { return d.ask(t, waiting) == "true" })
}

func TestInstallingHarmsNoOtherSession(t *testing.T) {
	mostlySQL(t)
	for name, test := range map[string]func(*testing.T, database){
		"a start waits for nothing":         startWaitsForNothing,
		"writers pass a watch that waits":   writersPassAWatch,
		"a migration passes a watch":        migrationPassesAWatch,
		"a writer locks partitions in turn": writerLocksPartitionsInTurn,
		"uninstall fails no writer":         uninstallFailsNoWriter,
		"an upgrade waits for no backup":    upgradeWaitsForNoBackup,
		"an upgrade yields to a writer":     upgradeYieldsToAWriter,
		"members upgrade at once":           membersUpgradeAtOnce,
	} {
		t.Run(name, func(t *testing.T) { test(t, startDatabase(t, shop+events)) })
	}
}

func startWaitsForNothing(t *testing.T, d database) {
	d.exec(t, "CREATE TABLE events_3 PARTITION OF events FOR VALUES IN (3)")
	d.execAs(t, "postgres", "CREATE ROLE starter LOGIN; GRANT USAGE ON SCHEMA p2pcache TO starter")
	d.begin(t, "app", "LOCK events, products, p2pcache.changes, p2pcache.objects, p2pcache.watches; SELECT p2pcache.watch('unwatched')")
	const atEachStart = pgmemo.Schema + "SELECT p2pcache.watch('events'), p2pcache.watch('products', 'name', 'category')"
	for _, role := range []string{"app", "starter"} {
		d.execAs(t, role, "BEGIN READ ONLY; SET lock_timeout = '1ms';"+atEachStart)
	}
}

func writersPassAWatch(t *testing.T, d database) {
	const watch = "SELECT p2pcache.watch('products', 'stock')"
	long := d.begin(t, "app", "UPDATE products SET stock = 1 WHERE id = 1")
	wantError(t, d.try(t, "app", "SET lock_timeout = '300ms';"+watch), "lock timeout")

	watches := []<-chan error{d.execLater(t, watch), d.execLater(t, watch), d.execLater(t, watch)}
	d.awaitWait(t)
	for range testenv.Size(5, 20) {
		d.exec(t, "UPDATE products SET stock = 2 WHERE id = 2")
	}
	must(long.Exec(within(t), "COMMIT"))(t)
	for _, watched := range watches {
		check(t, <-watched)
	}
}

func migrationPassesAWatch(t *testing.T, d database) {
	migration := d.begin(t, "app", "SELECT p2pcache.watch('unwatched')")
	watched := d.execLater(t, "SELECT p2pcache.watch('events', 'size')")
	d.awaitWait(t)
	must(migration.Exec(within(t), "ALTER TABLE events ADD account int; SELECT p2pcache.watch('events', 'account'); COMMIT"))(t)
	check(t, <-watched)
	if got := d.ask(t, "SELECT columns FROM p2pcache.watches WHERE rel = 'events'::regclass"); got != "[id kind size account]" {
		t.Errorf("the watched columns are %s", got)
	}
}

func writerLocksPartitionsInTurn(t *testing.T, d database) {
	writer := d.begin(t, "app", "UPDATE events_2 SET size = 1")
	unwatched := d.execLater(t, "SELECT p2pcache.unwatch('events')")
	d.awaitWait(t)
	must(writer.Exec(within(t), "UPDATE events SET size = 2; COMMIT"))(t)
	check(t, <-unwatched)
}

func uninstallFailsNoWriter(t *testing.T, d database) {
	stop := make(chan struct{})
	var writers sync.WaitGroup
	for id, sql := range []string{
		"UPDATE products SET stock = 1 WHERE id = %d; UPDATE events SET size = 1 WHERE id = %[1]d",
		"UPDATE events SET size = 1 WHERE id = %d; UPDATE products SET stock = 1 WHERE id = %[1]d",
	} {
		conn := d.connect(t, "app")
		writers.Go(func() {
			for {
				if _, err := conn.Exec(t.Context(), fmt.Sprintf(sql, id+1)); err != nil {
					t.Error(err)
					return
				}
				select {
				case <-stop:
					return
				default:
				}
			}
		})
	}
	defer writers.Wait()
	defer close(stop)
	d.exec(t, "CALL p2pcache.uninstall()")
	if left := d.ask(t, "SELECT count(*) FROM p2pcache.watches"); left != "0" {
		t.Errorf("%s watches are left", left)
	}
	d.exec(t, "DROP SCHEMA p2pcache CASCADE")
}

// installRevision1 replaces the schema by its first revision.
func (d database) installRevision1(t testing.TB) {
	t.Helper()
	d.exec(t, "DROP SCHEMA p2pcache CASCADE;"+schemaOf(t, 1)+`
		CREATE TABLE logs (id int) PARTITION BY HASH (id);
		CREATE TABLE all_logs PARTITION OF logs FOR VALUES WITH (MODULUS 1, REMAINDER 0);
		SELECT p2pcache.watch('events'), p2pcache.watch('logs'), p2pcache.watch('products')`)
}

const (
	withProblems = "SELECT rel::text FROM p2pcache.watches WHERE problem IS NOT NULL"
	upgrade      = pgmemo.Schema + "SELECT p2pcache.watch('events'), p2pcache.watch('logs')"
)

func upgradeWaitsForNoBackup(t *testing.T, d database) {
	d.installRevision1(t)
	backup := d.begin(t, "app", "LOCK events, products, p2pcache.changes, p2pcache.objects, p2pcache.watches IN ACCESS SHARE MODE")
	d.exec(t, upgrade)
	d.exec(t, "SELECT p2pcache.maintain(0)")
	if got := d.ask(t, withProblems); got != "" {
		t.Errorf("these tables have problems: %s", got)
	}

	must(backup.Exec(within(t), "COMMIT"))(t)
	const leftovers = `SELECT conname FROM pg_constraint WHERE conname = 'objects_pkey'
		UNION SELECT name FROM p2pcache.surplus_triggers('events'::regclass)`
	eventually(t, "a start completes the upgrade", func() bool { // autovacuum may have a lock
		d.exec(t, upgrade+"; SELECT p2pcache.maintain(0)")
		return d.ask(t, leftovers) == ""
	})
}

func upgradeYieldsToAWriter(t *testing.T, d database) {
	d.installRevision1(t)
	writer := d.begin(t, "app", "INSERT INTO logs VALUES (1)")
	upgraded := d.execLater(t, upgrade)
	d.awaitWait(t)
	must(writer.Exec(within(t), "UPDATE events SET size = 1"))(t)
	check(t, <-upgraded)
	if got := d.ask(t, withProblems); got != "logs" {
		t.Errorf("these tables have problems: %s", got)
	}
	must(writer.Exec(within(t), "COMMIT"))(t)
}

func membersUpgradeAtOnce(t *testing.T, d database) {
	d.installRevision1(t)
	const begin = "BEGIN ISOLATION LEVEL REPEATABLE READ;"
	first := d.begin(t, "app", upgrade)
	second := d.execLater(t, begin+upgrade+"; COMMIT")
	d.awaitWait(t)
	must(first.Exec(within(t), "COMMIT"))(t)
	check(t, <-second)
}

func TestMembersMayInstallAndWatchAtTheSameTime(t *testing.T) {
	mostlySQL(t)
	d := startDatabase(t, "DROP SCHEMA p2pcache CASCADE; CREATE TABLE t (id int PRIMARY KEY, a int, b int)")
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
	mostlySQL(t)
	d := startDatabase(t, shop+events)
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

func TestWatchAllWatchesIndexedColumnsAndSaysWhatItSkips(t *testing.T) {
	mostlySQL(t)
	d := startDatabase(t, `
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
