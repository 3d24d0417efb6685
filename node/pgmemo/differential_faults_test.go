//go:build unix

package pgmemo_test

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// scheduledFault happens while the writers and the readers of a round are running.
type scheduledFault struct {
	quietRounds int // before it
	inject      func(*differential)
}

// faultCycle is repeated for as long as a test runs. Most faults invalidate all values, and so
// would hide stale ones. The quiet rounds keep that rare.
var faultCycle = []scheduledFault{
	{15, (*differential).killMember},
	{5, (*differential).addMember},
	{15, (*differential).crashServer},
	{5, (*differential).commitAfterCrash},
	{20, (*differential).replaceView},
	{20, (*differential).alterColumn},
	{20, (*differential).writeWithoutTriggers},
}

// faultOfRound returns nil for a quiet round. Rounds count from 0.
func faultOfRound(round int) func(*differential) {
	for i := 0; round >= 0; i++ {
		fault := faultCycle[i%len(faultCycle)]
		if round == fault.quietRounds {
			return fault.inject
		}
		round -= fault.quietRounds + 1
	}
	return nil
}

// killMember waits until the round's first commits are being invalidated.
func (d *differential) killMember() {
	time.Sleep(time.Duration(d.rand.IntN(20)) * time.Millisecond)
	victim := d.rand.IntN(len(d.members))
	d.members[victim].kill()
	d.members = slices.Delete(d.members, victim, victim+1)
	d.kills++
}

func (d *differential) addMember() {
	settings := d.settings
	for _, m := range d.members {
		settings.Seeds = append(settings.Seeds, m.status(d.t).GossipAddr)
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

func (d *differential) commitAfterCrash() { d.execUntilDone("COMMIT PREPARED 'before the crash'") }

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

func (d *differential) writeWithoutTriggers() {
	table := pickFrom(d.rand, "users", "items", "lines", "events_low")
	statements := []string{
		fmt.Sprintf("ALTER TABLE %s DISABLE TRIGGER USER", table),
		fmt.Sprintf("UPDATE %s SET score = %s", table, nextInteger("score")),
		fmt.Sprintf("SELECT p2pcache.watch('%s')", table),
	}
	if oneIn(d.rand, 2) { // no member can see that the triggers were disabled
		statements = []string{strings.Join(statements, "; ")}
	}
	for _, sql := range statements {
		d.execUntilDone(sql)
	}
}

func nextInteger(column string) string { return fmt.Sprintf("%s %% %d + 1", column, maxRandomID) }

// execUntilDone waits for the locks of the writers, and retries after a deadlock.
func (d *differential) execUntilDone(sql string) {
	d.t.Helper()
	check(d.t, d.retry(func() error { return d.database.try(d.t, "app", sql) }))
}
