//go:build unix

package pgmemo_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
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

func TestFollowReportsIncompleteInstallation(t *testing.T) {
	mostlySQL(t)
	d := startDatabase(t, shop)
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
	mostlySQL(t)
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
	wantError(t, d.try(t, "writer", "SELECT p2pcache.news_after('1:1:', 'cluster')"), "permission denied")
	const loose = `SELECT proname FROM pg_proc WHERE pronamespace = 'p2pcache'::regnamespace
		AND proname NOT IN ('current_definition', 'temp_schema', 'repair', 'uninstall', 'watch_all',
			'written_after', 'if_changed', 'texts_differ', 'values_differ', 'layout_of', 'current_state') -- their comments say why
		AND NOT coalesce('search_path=pg_catalog, pg_temp' = ANY (proconfig), false)`
	if got := d.ask(t, loose); got != "" {
		t.Errorf("these functions have no fixed search_path: %s", got)
	}
}

func TestItWorksThroughPgBouncerInTransactionMode(t *testing.T) {
	mostlySQL(t)
	d := startDatabase(t, shop)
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

// storedSchemas has a script of each revision. They stand for the databases that users have, so
// they must never be written again.
var storedSchemas = map[int]string{
	1: "testdata/b7f46a99/schema.sql",
	2: "testdata/1a7ad3c8/schema.sql",
	3: "testdata/0209462c/schema.sql",
}

func schemaOf(t testing.TB, revision int) string {
	return string(must(os.ReadFile(storedSchemas[revision]))(t))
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
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, oneProduct), 1, syncOnly)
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
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, oneProduct), 1, syncOnly)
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

func TestHardenedPrivilegesAndOtherOwnersFailNoWriter(t *testing.T) {
	mostlySQL(t)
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

func TestEachRevisionIsUpgradedInPlaceAndKeepsItsWatches(t *testing.T) {
	mostlySQL(t)
	server := startServer(t)
	database{server, "postgres"}.execAs(t, "postgres", "CREATE ROLE backup LOGIN")
	for revision := range storedSchemas {
		t.Run(fmt.Sprint("revision ", revision), func(t *testing.T) {
			d := newPlainDatabase(t, server, schemaOf(t, revision), shop+events)
			d.exec(t, `GRANT USAGE ON SCHEMA p2pcache TO backup; GRANT SELECT ON ALL TABLES IN SCHEMA public, p2pcache TO backup;
				GRANT SELECT ON ALL SEQUENCES IN SCHEMA p2pcache TO backup`)
			const watches = "SELECT rel::text, columns, problem FROM p2pcache.watches ORDER BY 1"
			before := d.ask(t, watches)

			d.execAs(t, "postgres", pgmemo.Schema)
			if after := d.ask(t, watches); after != before {
				t.Errorf("the watches were %s, and are %s", before, after)
			}
			d.client(t, "backup", nil, "pg_dump")
			wantError(t, d.try(t, "app", "SELECT p2pcache.poll('1:1:', false)"), "does not exist")
			wantError(t, d.try(t, "app", "SELECT p2pcache.read_changes('1:1:', false)"), "does not exist")

			c := startCluster(t, d, 1, syncOnly)
			const merge = "MERGE INTO events USING (SELECT 1 AS i) s ON id = i WHEN MATCHED THEN UPDATE SET kind = 2"
			change{query: "SELECT kind FROM events WHERE id = 1", role: "app", sql: merge}.run(t, c)
			change{query: stockOfTea, role: "app", sql: "UPDATE products SET stock = 6"}.run(t, c)
		})
	}
}

func TestFollowUpgradesAnEarlierRevisionOrNamesTheRemedy(t *testing.T) {
	mostlySQL(t)
	server := startServer(t)
	database{server, "postgres"}.execAs(t, "postgres", "CREATE ROLE reader LOGIN")
	for _, revision := range testenv.First(1, []int{2, 1}) {
		d := newPlainDatabase(t, server, schemaOf(t, revision), oneProduct+"GRANT USAGE ON SCHEMA p2pcache TO reader")
		n := nodetest.Start(t, 1)[0]
		tags := must(memo.NewTags(n, node.GroupConfig{}))(t)
		_, err := pgmemo.Follow(within(t), n, tags, openPool(t, d.address("reader")), syncOnly)
		wantError(t, err, "run pgmemo.Schema as the schema's owner")

		startCluster(t, d, 1, syncOnly).followsWrites(t)
	}
}

// Members of revision 1 may have left such a value in a database of any revision.
func TestUpgradeInvalidatesValuesWithTheTagsOfRevision1(t *testing.T) {
	mostlySQL(t)
	d := newPlainDatabase(t, startServer(t), schemaOf(t, 3), oneProduct)
	c := startCluster(t, d, 1, syncOnly)
	for _, trace := range []string{"SELECT p2pcache.register('{}', '{}', '{}')", schemaOf(t, 1)} {
		d.exec(t, trace)
		c.sync(t)
		old := c.function(func(ctx context.Context, m *member) (string, error) {
			if err := memo.Depend(ctx, "pg/all"); err != nil {
				return "", err
			}
			return format(m.pool.Query(ctx, stockOfTea))
		})
		old.is(t, d.ask(t, stockOfTea))
		c.change(t, pgmemo.Schema+"UPDATE products SET stock = stock + 1")
		old.is(t, d.ask(t, stockOfTea))
	}
}

// The members of the release use these parts of revision 3, although today's code does not.
func TestTheSchemaHasAllOfItsRevision(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, newPlainDatabase(t, startServer(t), pgmemo.Schema, oneProduct), 1, syncOnly)
	got := c.ask(t, `SELECT NOT p2pcache.has_release5_polls()
		AND (p2pcache.news_after(pg_current_snapshot(), 'instance')->'allowsLeases')::bool`)
	if want := c.ask(t, "SELECT true"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// Each member runs its own Schema when it starts, so during a deploy two scripts take turns.
func TestScriptsOfOneRevisionAlternateWithoutInvalidation(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, newPlainDatabase(t, startServer(t), schemaOf(t, 3), oneProduct), 1, syncOnly)
	for _, script := range []string{pgmemo.Schema, schemaOf(t, 3), pgmemo.Schema} {
		q, stock := c.query(stockOfTea), c.ask(t, stockOfTea)
		q.is(t, stock)
		c.change(t, script+"SELECT p2pcache.watch('products', 'id')")
		q.stays(t, stock)
		c.followsWrites(t)
	}
}
