//go:build unix

package pgmemo_test

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

// client runs a client program of PostgreSQL in the database, and returns its output.
func (d database) client(t testing.TB, role string, input []byte, program string, args ...string) []byte {
	t.Helper()
	cmd := exec.Command(filepath.Join(pgtest.Programs(t), program), append(args, "--dbname", d.address(role))...)
	var errors bytes.Buffer
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), &errors
	output, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", program, err, &errors)
	}
	return output
}

func (d database) psql(t testing.TB, role string, script []byte) {
	t.Helper()
	d.client(t, role, script, "psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1")
}

func schemaOfRelease5(t testing.TB) string {
	return string(must(os.ReadFile("testdata/b7f46a99/schema.sql"))(t))
}

const oneProduct = `CREATE TABLE products AS SELECT 1 AS id, 5 AS stock; SELECT p2pcache.watch('products', 'id');`

// followsWrites checks that a write and DDL invalidate a value, and that it is cached in between.
func (c *cluster) followsWrites(t testing.TB) {
	t.Helper()
	q := c.query(stockOfTea)
	q.is(t, c.ask(t, stockOfTea))
	for _, sql := range []string{"UPDATE products SET stock = stock + 1", "ALTER TABLE products ALTER stock TYPE int USING stock + 1"} {
		c.change(t, sql)
		q.is(t, c.ask(t, stockOfTea))
		c.sync(t)
		q.stays(t, c.ask(t, stockOfTea))
	}
}

func TestTheSchemaRepairsItselfIfItsTablesAreEmptied(t *testing.T) {
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t), oneProduct), 1, syncOnly)
	const write, ddl = "UPDATE products SET stock = stock + 1;", "ALTER TABLE products ALTER stock TYPE int USING stock + 1;"
	for _, sql := range []string{
		write + "TRUNCATE p2pcache.changes",
		write + "DELETE FROM p2pcache.changes",
		write + "TRUNCATE p2pcache.epoch",
		write + "TRUNCATE p2pcache.pruning",
		ddl + "TRUNCATE p2pcache.objects",
		write + "DROP TABLE p2pcache.changes, p2pcache.objects CASCADE;" + pgmemo.Schema,
	} {
		t.Run(sql[:min(len(sql), 90)], func(t *testing.T) {
			change{query: stockOfTea, role: "app", sql: sql}.run(t, c)
			c.followsWrites(t)
		})
	}
}

func TestARestoreSucceedsAndInvalidates(t *testing.T) {
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t), oneProduct), 1, syncOnly)
	for option, before := range map[string]string{"--data-only": "TRUNCATE products", "--clean": "SELECT"} {
		q, dumped := c.query(stockOfTea), c.ask(t, stockOfTea)
		q.is(t, dumped)
		dump := c.client(t, "app", nil, "pg_dump", option)
		c.change(t, "UPDATE products SET stock = 0")
		q.is(t, "0")

		c.exec(t, before)
		c.psql(t, "app", dump)
		c.sync(t)
		q.is(t, dumped)
		c.followsWrites(t)
		if got := c.ask(t, "SELECT count(*) FROM p2pcache.epoch, p2pcache.pruning"); got != "1" {
			t.Errorf("after a restore with %s, the state has %s rows", option, got)
		}
	}
}

func TestTheWorkOfPruningIsBoundedBesideAnOldTransaction(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, startServer(t, "synchronous_commit=off"), oneProduct)
	d.begin(t, "app", "SELECT pg_current_xact_id()")
	writer := d.connect(t, "app")
	const blocks = `SELECT sum(pg_stat_get_xact_blocks_fetched(oid) + pg_stat_get_xact_tuples_returned(oid))::int8
		FROM pg_class WHERE relnamespace = 'p2pcache'::regnamespace`
	work := func() int { return must(strconv.Atoi(must(format(writer.Query(within(t), blocks)))(t)))(t) }
	for range 8 {
		d.exec(t, "INSERT INTO p2pcache.changes (rel) SELECT 1 FROM generate_series(1, 30000)")
		for range 15 {
			must(writer.Exec(within(t), "BEGIN"))(t)
			before := work()
			must(writer.Exec(within(t), "SELECT p2pcache.prune_changes(5000)"))(t)
			if read := work() - before; read > 100_000 {
				t.Fatalf("one step has read %d pages and entries", read)
			}
			must(writer.Exec(within(t), "COMMIT"))(t)
		}
	}
	if left := d.askNumber(t, "SELECT count(*) FROM p2pcache.changes"); left > 90_001 {
		t.Errorf("%d changes are left", left)
	}
}

func TestHardenedPrivilegesAndOtherOwnersFailNoWriter(t *testing.T) {
	t.Parallel()
	d := newPlainDatabase(t, startServer(t))
	d.execAs(t, "postgres", "CREATE ROLE service LOGIN; CREATE ROLE successor LOGIN")
	d.exec(t, `GRANT CREATE ON SCHEMA public TO PUBLIC;
		ALTER DEFAULT PRIVILEGES REVOKE ALL ON FUNCTIONS FROM PUBLIC, app;
		ALTER DEFAULT PRIVILEGES REVOKE ALL ON TYPES FROM PUBLIC;
		ALTER DEFAULT PRIVILEGES REVOKE ALL ON TABLES FROM app`)
	d.psql(t, "app", must(os.ReadFile("schema.sql"))(t))
	d.exec(t, "ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO app;"+oneProduct+events)
	c := startCluster(t, d, 1, syncOnly)
	c.followsWrites(t)

	d.execAs(t, "postgres", "ALTER TABLE events OWNER TO service")
	d.execAs(t, "service", "CREATE TABLE events_3 PARTITION OF events FOR VALUES IN (3); INSERT INTO events VALUES (3, 3, 3)")
	const atEachStart = pgmemo.Schema + "SELECT p2pcache.watch('events'), p2pcache.watch('products', 'id')"
	d.exec(t, atEachStart)
	d.execAs(t, "service", "ALTER TABLE events_3 DISABLE TRIGGER USER")
	d.exec(t, atEachStart)

	d.execAs(t, "postgres", `DO $$ DECLARE t text; BEGIN
		FOR t IN SELECT tablename FROM pg_tables WHERE schemaname = 'p2pcache' LOOP
			EXECUTE format('ALTER TABLE p2pcache.%I OWNER TO successor', t);
		END LOOP; END $$`)
	d.exec(t, atEachStart)
	c.followsWrites(t)
	d.execAs(t, "postgres", pgmemo.Schema)
	if got := d.ask(t, "SELECT DISTINCT proowner::regrole::text FROM pg_proc WHERE pronamespace = 'p2pcache'::regnamespace"); got != "successor" {
		t.Errorf("the functions belong to %s", got)
	}
	c.followsWrites(t)
}

func TestAnUpgradeKeepsTheValuesTheWatchesAndTheRightsOfBackups(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, startServer(t), "DROP SCHEMA p2pcache CASCADE;"+schemaOfRelease5(t)+shop+events)
	d.execAs(t, "postgres", `CREATE ROLE backup LOGIN; GRANT USAGE ON SCHEMA p2pcache TO backup;
		GRANT SELECT ON ALL TABLES IN SCHEMA public, p2pcache TO backup;
		CREATE FUNCTION upper(int) RETURNS int RETURN 1`)
	d.exec(t, `SELECT p2pcache.poll('1:1:', false);
		SELECT p2pcache.register(array_agg(kind), array_agg(id), '{public,pg_catalog,app}') FROM (
			SELECT 'relation', unnest('{products,named}'::regclass[])::oid
			UNION SELECT 'function', oid FROM pg_proc WHERE proname = 'upper'
			UNION SELECT 'type', 'state'::regtype UNION SELECT 'role', oid FROM pg_roles
			UNION SELECT 'operators', 0) objects(kind, id)`)
	const state = "SELECT (SELECT id::text FROM p2pcache.epoch), count(*) FROM p2pcache.objects"
	before := d.ask(t, state)

	d.execAs(t, "postgres", pgmemo.Schema)
	d.exec(t, "SELECT p2pcache.maintain(0)")
	if after := d.ask(t, state); after != before {
		t.Errorf("the epoch and the number of recorded objects were %s, and are %s", before, after)
	}
	d.client(t, "backup", nil, "pg_dump")
	if got := d.ask(t, "SELECT count(*), max(problem) FROM p2pcache.watches"); got != "5,<nil>" {
		t.Errorf("the watches and their problems are %s", got)
	}
}

// Each member runs its own Schema when it starts, so during a deploy the two scripts take turns.
func TestTheSchemaOfRelease6AndTodaysTakeTurnsWithoutAReset(t *testing.T) {
	t.Parallel()
	released := string(must(os.ReadFile("testdata/1a7ad3c8/schema.sql"))(t))
	d := newDatabase(t, startServer(t), "DROP SCHEMA p2pcache CASCADE;"+released+oneProduct)
	const state = "SELECT (SELECT id::text FROM p2pcache.epoch), count(*), max(problem) FROM p2pcache.watches"
	before := d.ask(t, state)
	for _, script := range []string{pgmemo.Schema, released} {
		d.exec(t, script)
		if after := d.ask(t, state); after != before {
			t.Errorf("the epoch, the watches and their problems were %s, and are %s", before, after)
		}
	}
	startCluster(t, d, 1, syncOnly).followsWrites(t)
}

func TestPollsRestoreTheRowTriggersThatRelease5HasDisabled(t *testing.T) {
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t, "autovacuum=off"), events), 1, syncOnly)
	c.exec(t, schemaOfRelease5(t)+"SELECT p2pcache.watch('events')")

	// This value has the tags that a member of release 5 would give it.
	const kind = "SELECT kind FROM events WHERE id = 1"
	allRows := "pg/" + c.ask(t, "SELECT 'events'::regclass::oid") + "/*"
	old := c.function(func(ctx context.Context, m *member) (string, error) {
		if err := memo.Depend(ctx, allRows); err != nil {
			return "", err
		}
		return format(m.pool.Query(ctx, kind))
	})
	old.is(t, "1")
	busy := c.begin(t, "app", "INSERT INTO events VALUES (3, 1, 0)")
	c.change(t, "MERGE INTO events USING (SELECT 1 AS i) s ON id = i WHEN MATCHED THEN UPDATE SET kind = 2")
	old.is(t, "2")

	must(busy.Exec(within(t), "COMMIT"))(t)
	eventually(t, "the table is tracked", func() bool {
		c.sync(t)
		return c.ask(t, "SELECT p2pcache.why_untracked('events'::regclass) IS NULL") == "true"
	})
	change{query: kind, role: "app", sql: "UPDATE events SET kind = 1"}.run(t, c)
}
