//go:build unix

package pgmemo_test

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

const counters = `CREATE TABLE counters (id int PRIMARY KEY, n int);
	INSERT INTO counters SELECT generate_series(0, 100), 0; SELECT p2pcache.watch('counters');`

// writeOften commits one statement at a time.
const writeOften = "DO $$ BEGIN FOR i IN 1..%d LOOP UPDATE counters SET n = i WHERE id = i %% 100; COMMIT; END LOOP; END $$"

func TestWritersBoundTheChangesIfNoMemberPolls(t *testing.T) {
	testenv.Long(t)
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
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, shop+counters), 1, syncOnly)
	q := c.query(stockOfTea)
	q.is(t, "5")
	c.exec(t, "DELETE FROM lines")
	c.change(t, "DO $$ BEGIN FOR i IN 101..24000 LOOP INSERT INTO counters VALUES (i); END LOOP; END $$")
	q.stays(t, "5")
}

func TestPruningNeedsNoResetAndBlocksNoWriter(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, shop+counters), 1, syncOnly)
	q := c.query(stockOfTea)
	q.is(t, "5")
	pruner := c.begin(t, "app", "UPDATE p2pcache.pruning SET marked_at = '-infinity'; SELECT p2pcache.prune_changes(1)")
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
	mostlySQL(t)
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

func TestTheWorkOfPruningIsBoundedBesideAnOldTransaction(t *testing.T) {
	testenv.Long(t)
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
