//go:build unix

package differential_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
)

// scheduledFault injects a fault, and compares what the members then serve.
type scheduledFault struct {
	quietRounds int // before it
	run         func(*differential)
}

// faultCycle is repeated for as long as a test runs. Most faults invalidate all values, and so
// would hide stale ones. The quiet rounds keep that rare.
var faultCycle = []scheduledFault{
	{0, (*differential).writeDuringJoins},
	{0, (*differential).changeDesk},
	{testenv.Size(2, 6), (*differential).killMember},
	{1, duringWrites((*differential).addMember)},
	{2, duringWrites((*differential).crashServer)},
	{1, duringWrites((*differential).commitAfterCrash)},
	{2, (*differential).migrateDuringAnalyses},
	{0, (*differential).writeDuringFirstUses},
	{0, (*differential).updateInBulk},
	{0, (*differential).switchOver},
	{2, (*differential).loseTriggers},
	{2, duringWrites((*differential).changeDefinition)},
}

// faultAt returns a fault of a run, from 0. The first cycle decides how long the test takes by
// default. Later ones have more quiet rounds.
func faultAt(i int) scheduledFault {
	fault := faultCycle[i%len(faultCycle)]
	if i >= len(faultCycle) {
		fault.quietRounds *= 5
	}
	return fault
}

// minFaults is how many faults each run has at least.
var minFaults = testenv.Size(3, len(faultCycle))

// duringWrites injects a fault while the writers and the readers of a round are running.
func duringWrites(inject func(*differential)) func(*differential) {
	return func(d *differential) { d.runRound(inject) }
}

// takeTurns returns each choice in turn, so that a long run has all. The seed selects the first.
func takeTurns[T any](turn int, choices ...T) T {
	return choices[(*seedFlag+uint64(turn))%uint64(len(choices))]
}

// addMember starts a member, which may call Follow before or after it joins the others.
func (d *differential) addMember() {
	settings := d.settings
	settings.FollowsAlone = oneIn(d.rand, 3)
	settings.HasSessionHook = oneIn(d.rand, 3)
	if !*bouncerFlag { // PgBouncer rejects most settings
		settings.Database += readerSettings(d.rand)
	}
	for _, s := range d.statuses() {
		settings.Seeds = append(settings.Seeds, s.GossipAddr)
	}
	d.members = append(d.members, startMemberProcess(d.t, settings))
}

// crashServer leaves a prepared transaction, which survives without its rows in p2pcache.changes.
func (d *differential) crashServer() {
	d.execUntilDone(`BEGIN;
		UPDATE events SET score = ` + nextInteger("score") + `;
		PREPARE TRANSACTION 'before the crash'`)
	d.database.server.Crash()
	d.database.server.Resume(d.t)
	d.crashes++
}

func (d *differential) commitAfterCrash() {
	dbtest.Check(d.t, d.retry(func() error { return d.exec("COMMIT PREPARED 'before the crash'") }))
}

func (d *differential) changeDefinition() {
	change := takeTurns(d.definitions, d.replacePartition, d.alterColumn, d.replaceView, d.writeWithoutTriggers)
	change()
	d.definitions++
}

// replacePartition leaves a partition that no watch has seen.
func (d *differential) replacePartition() {
	d.execUntilDone(`ALTER TABLE orders DETACH PARTITION orders_a;
		ALTER TABLE orders_a RENAME TO detached;
		CREATE TABLE orders_a PARTITION OF orders FOR VALUES IN ('a', 'A');
		INSERT INTO orders_a (id, name, ref, score) SELECT id, name, ref, id FROM detached;
		DROP TABLE detached`)
}

func (d *differential) replaceView() {
	d.execUntilDone(fmt.Sprintf("CREATE OR REPLACE VIEW some_users AS SELECT * FROM users WHERE %s %s %d",
		pickFrom(d.rand, "id", "parent", "score"), pickFrom(d.rand, "<>", "<=", ">="), integerDomain.value(d.rand)))
}

// alterColumn changes all rows of a table, and fires no trigger.
func (d *differential) alterColumn() {
	c := pickFrom(d.rand, columnRef{"events", "parent"}, columnRef{"lines", "score"})
	newType := pickFrom(d.rand, "smallint", "int", "bigint")
	d.execUntilDone(fmt.Sprintf("ALTER TABLE %s ALTER %s TYPE %s USING %s", c.alias, c.name, newType, nextInteger(c.name)))
}

// writeWithoutTriggers is one transaction, so no member can see that the triggers were disabled.
func (d *differential) writeWithoutTriggers() {
	table := pickFrom(d.rand, randomTables...)
	d.execUntilDone(fmt.Sprintf("ALTER TABLE %[1]s DISABLE TRIGGER USER; UPDATE %[1]s SET score = %s; %s",
		table.anyPart(d.rand), nextInteger("score"), table.watch()))
}

// loseTriggers leaves a table without some of its triggers for a few rounds. Its queries must
// neither fail nor be stale, and must be cached again after the next watch.
func (d *differential) loseTriggers() {
	table, sql := d.lossOfTriggers()
	d.reloads.untracked = tableSet{table.name: true}
	d.runRound(func(d *differential) { d.execUntilDone(sql) })
	for range 2 {
		d.changeScores(table)
		d.runRound(nil)
	}
	d.runRound(func(d *differential) { d.execUntilDone(table.watch()) })
	d.reloads.untracked = nil
	d.losses++
}

// lossOfTriggers returns a table, and SQL that takes triggers from it.
func (d *differential) lossOfTriggers() (randomTable, string) {
	table := pickFrom(d.rand, randomTables...)
	switch takeTurns(d.losses, "restore", "copy", "disable", "drop") {
	case "restore":
		return ordersTable, restoreOrders
	case "copy":
		return linesTable, replaceLinesByCopy
	case "drop":
		return table, fmt.Sprintf(dropTriggers, table.name, pickFrom(d.rand, "1", "ALL"))
	}
	return table, fmt.Sprintf("ALTER TABLE %s DISABLE TRIGGER USER", table.anyPart(d.rand))
}

// replaceLinesByCopy does what the tools for online schema changes do.
const replaceLinesByCopy = `LOCK items, lines;
	CREATE TABLE copied (LIKE lines INCLUDING ALL);
	INSERT INTO copied TABLE lines;
	DROP TABLE lines CASCADE;
	ALTER TABLE copied RENAME TO lines;
	ALTER TABLE lines ADD FOREIGN KEY (parent) REFERENCES items
		ON DELETE SET NULL ON UPDATE CASCADE NOT VALID;` + createLineCounts

// restoreOrders does what the restore of a dump without triggers does.
const restoreOrders = `LOCK orders;
	CREATE TEMPORARY TABLE dumped AS SELECT id, name, ref, score FROM orders;
	DROP TABLE orders;` + createOrders + `
	INSERT INTO orders (id, name, ref, score) TABLE dumped`

// dropTriggers needs a table and a limit. It drops those for UPDATE first, which has the bit 16.
const dropTriggers = `DO $$ DECLARE name name; BEGIN
	FOR name IN
		SELECT tgname FROM pg_trigger WHERE tgrelid = '%[1]s'::regclass AND NOT tgisinternal
		ORDER BY tgtype & 16 DESC LIMIT %[2]s
	LOOP
		EXECUTE format('DROP TRIGGER %%I ON %[1]s', name);
	END LOOP;
END $$`

// changeScores commits a change that most queries of a table see.
func (d *differential) changeScores(table randomTable) {
	d.t.Helper()
	d.commit(changeScores(table))
}

func (d *differential) exec(sql string) error {
	_, err := d.direct.Exec(dbtest.Within(d.t), sql)
	return err
}

func nextInteger(column string) string { return fmt.Sprintf("%s %% %d + 1", column, maxRandomID) }

// inPublic keeps the objects that a transaction creates out of the schema app.
const inPublic = "SET LOCAL search_path = public; "

// execUntilDone waits for the locks of the writers, and retries after a deadlock.
func (d *differential) execUntilDone(sql string) {
	d.t.Helper()
	dbtest.Check(d.t, d.retry(func() error { return dbtest.Try(d.t, d.database.address("app"), inPublic+sql) }))
}

// killMember kills a member while it and another one are in Sync. It then writes, calls Sync and
// compares, until the survivors have agreed on a ring without the victim.
func (d *differential) killMember() {
	d.reloads.noteFault()
	d.kills++
	i := d.rand.IntN(len(d.members))
	victim := d.members[i]
	d.members = slices.Delete(d.members, i, i+1)
	delay := time.Duration(d.rand.IntN(10_000)) * time.Microsecond

	var dying sync.WaitGroup
	defer dying.Wait()
	d.runRoundWhileDying(func() {
		dying.Go(func() { _ = victim.sync() })
		dying.Go(func() {
			time.Sleep(delay)
			victim.kill()
		})
	})
	dying.Wait()
	for began := time.Now(); !d.isAgreed() && len(d.findings) == 0; {
		if time.Since(began) > dbtest.Patience {
			d.t.Fatalf("the survivors never agreed on the ring: %+v", d.statuses())
		}
		d.runRoundWhileDying(func() {})
	}
}

// runRoundWhileDying is a round that does not wait for the ring.
func (d *differential) runRoundWhileDying(beforeSync func()) {
	d.rounds++
	reading, stopReading := context.WithCancel(d.t.Context())
	readers := d.startReaders(reading)
	defer readers.Wait()
	defer stopReading()
	d.writeDuring(nil)
	d.changeScores(pickFrom(d.rand, randomTables...))

	beforeSync()
	syncedAt := d.sync()
	stopReading()

	d.dying += len(d.pool) * len(d.members)
	d.findStaleReads(d.ask(d.pool, syncedAt))
}

// switchOver moves the database to a standby. The old primary keeps running as a read-only server,
// so its connections still work, but see no later commit.
func (d *differential) switchOver() {
	if d.spare != nil { // the old primary of the last switchover
		d.spare.Crash()
	}
	d.spare = d.database.server.Standby(d.t)
	d.runRound(nil)

	isGradual := takeTurns(d.switchovers, true, false)
	if isGradual {
		d.switchMembersInTurn()
	} else {
		d.runRound((*differential).switchMembersAtOnce)
	}
	d.switchovers++
}

// promoteStandby leaves the members on the old primary. The writers must be paused.
func (d *differential) promoteStandby() {
	for _, w := range d.writers {
		w.disconnect(d.t.Context())
	}
	old := d.database
	dbtest.Exec(d.t, old.address("postgres"), "ALTER SYSTEM SET default_transaction_read_only = on")
	dbtest.Exec(d.t, old.address("postgres"), "SELECT pg_reload_conf()")

	standby := database{server: d.spare, name: old.name}
	end := dbtest.Ask(d.t, old.address("app"), "SELECT pg_current_wal_flush_lsn()::text")
	dbtest.Eventually(d.t, "the standby has all commits", func() bool {
		return dbtest.Ask(d.t, standby.address("app"), "SELECT pg_last_wal_replay_lsn() >= $1::text::pg_lsn", end) == "true"
	})
	standby.server.Promote(d.t)

	d.direct.Close()
	d.usePrimary(standby.server)
	d.spare = old.server
}

// switchMembersAtOnce resets all pools before the first write on the new primary. One Sync must
// then be enough.
func (d *differential) switchMembersAtOnce() {
	d.writing.Lock()
	d.promoteStandby()
	for _, m := range d.members {
		m.call(d.t, "Repoint", d.settings.Server)
		m.call(d.t, "ResetPool", struct{}{})
	}
	d.writing.Unlock()
	d.changeScores(pickFrom(d.rand, randomTables...))
}

// switchMembersInTurn lets the members notice the new primary one by one, and resets their pools
// only at the end. Until then a load may read the old primary, and nothing is promised of its
// result. But no such result may stay in a cache.
func (d *differential) switchMembersInTurn() {
	d.promoteStandby()
	recent := d.pool[len(d.pool)-12:]
	for _, m := range d.members {
		m.call(d.t, "Repoint", d.settings.Server)
		m.call(d.t, "ReplaceConnection", struct{}{})
		for _, table := range randomTables {
			d.changeScores(table)
		}
		dbtest.Check(d.t, m.sync())
		for _, l := range recent {
			d.read(pickFrom(d.rand, d.members...), l.Lookup)
		}
	}
	for _, m := range d.members {
		m.call(d.t, "ResetPool", struct{}{})
	}
	syncedAt := time.Now()
	d.syncAll()
	d.findStaleReads(d.ask(recent, syncedAt))
	d.runRound(func(*differential) {}) // for the reload rule, this round has the fault
}
