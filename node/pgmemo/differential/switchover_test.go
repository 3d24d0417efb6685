//go:build unix

package differential_test

import (
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
)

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
