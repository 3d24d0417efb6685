//go:build unix

package differential_test

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
)

// joinRace is a join of the help desk, which shows the title of the row that a link leads to.
type joinRace struct {
	query  deskQuery
	move   string // makes the link lead to the row {id}
	target string // the table of that row
}

const moveTicket = "UPDATE tickets SET agent = {id} WHERE id = 7"

var joinRaces = []joinRace{
	{deskQuery{sql: agentsOfTickets, key: eachKey}, moveTicket, "agents"},
	{deskQuery{sql: agentOfTicket}, moveTicket, "agents"},
	{deskQuery{sql: teamOfTicket}, "UPDATE agents SET team = {id} WHERE id = 7", "teams"},
	{deskQuery{sql: teamOfTicket}, moveTicket, "teams"},
	{deskQuery{sql: followersOfTicket}, "UPDATE followers SET agent = {id} WHERE id = 7", "agents"},
	{deskQuery{sql: labelOfTicket}, "UPDATE tickets SET label = {id} - 6 WHERE id = 7", "labels"},
	{deskQuery{sql: authorOfComment}, "UPDATE comments SET agent = {id} WHERE id = 7", "agents"},
	{deskQuery{sql: assignmentByID}, moveTicket, "agents"},
}

func (r joinRace) moveTo(id int) string { return strings.ReplaceAll(r.move, "{id}", fmt.Sprint(id)) }

func (r joinRace) rename(id int) string {
	return fmt.Sprintf("UPDATE %s SET title = md5(title) WHERE id = %d", r.target, id)
}

// writeDuringJoins holds each reply to the load of a join in turn, and lets commits and their
// invalidations pass it. A stamp that the load reads after its data is then too new.
func (d *differential) writeDuringJoins() {
	d.rounds++
	d.awaitAgreement()
	races := joinRaces
	if d.isFirstCycle {
		races = []joinRace{takeTurns(0, joinRaces...), takeTurns(len(joinRaces)-1, joinRaces...)}
	}
	for _, race := range races {
		d.compareAfterSync(race.query.lookup(0)) // the replies of an analysis are not of interest
		for number, isHeld := 1, true; isHeld && len(d.findings) == 0; number++ {
			isHeld = d.raceJoinAt(race, number, racingID)
			isHeld = d.raceJoinAt(race, number, racingID+1) || isHeld
		}
	}
}

// raceJoinAt lets the link lead to a row and writes that, while a reply is held. The link moves
// unless the row is racingID. It reports whether the load has had that many replies.
func (d *differential) raceJoinAt(race joinRace, number, id int) (isHeld bool) {
	l := race.query.lookup(0)
	d.commit(race.rename(racingID))
	d.sync()
	isHeld = d.whileHeld(l, Hold{Number: number, IsReply: true}, func(pending *sync.WaitGroup) {
		if id != racingID {
			d.commit(race.moveTo(id))
		}
		d.commit(race.rename(id))
		d.syncPastLoad(pending)
		d.races++
	})
	d.compareAfterSync(l)
	if id != racingID {
		d.commit(race.rename(id))
		d.compareAfterSync(l)
		d.commit(race.moveTo(racingID))
	}
	return isHeld
}

// writeDuringFirstUses writes a column while the first query that uses it is analyzed and loaded.
// Until then, no poll had a reason to invalidate anything for that column. The table is new, so
// that it has no shapes yet.
func (d *differential) writeDuringFirstUses() {
	d.rounds++
	d.awaitAgreement()
	d.commit(inPublic + fmt.Sprintf(`DROP TABLE IF EXISTS answers;
		CREATE TABLE answers (id int PRIMARY KEY, tenant int, %s);
		INSERT INTO answers VALUES (%d);
		SELECT p2pcache.watch('answers')`, numberedColumns(), racingID))
	d.syncAll()

	stride := 1
	if d.isFirstCycle { // each analysis is costly
		stride = 3
	}
	number := 1 + d.rand.IntN(stride)
	for len(d.findings) == 0 && d.raceFirstUseAt(number) {
		number += stride
	}
}

// raceFirstUseAt commits a write while a reply is held, or after the load if that has had fewer
// replies, which it reports. The write itself may be older than the load.
func (d *differential) raceFirstUseAt(number int) (isHeld bool) {
	column := fmt.Sprint("c", 2+number)
	sql := fmt.Sprintf("SELECT %s FROM answers WHERE id = $1", column)
	first := deskQuery{sql: sql}.lookup(0)
	second := deskQuery{sql: sql + " LIMIT 1"}.lookup(0) // it may find the first one's shape
	lookups := []Lookup{first}

	write := fmt.Sprintf("UPDATE answers SET %[1]s = %[1]s + 1 WHERE id = %d", column, racingID)
	commit := func() { d.commit(write) }
	if oneIn(d.rand, 2) {
		tx := dbtest.Must(d.direct.Begin(dbtest.Within(d.t)))(d.t)
		defer tx.Rollback(dbtest.Within(d.t))
		dbtest.Must(tx.Exec(dbtest.Within(d.t), write))(d.t)
		commit = func() { dbtest.Check(d.t, tx.Commit(dbtest.Within(d.t))) }
	}
	isHeld = d.whileHeld(first, Hold{Number: number, IsReply: true}, func(pending *sync.WaitGroup) {
		if oneIn(d.rand, 3) {
			lookups = append(lookups, second)
			d.overtake(pending, second)
		}
		commit()
		d.syncPastLoad(pending)
		d.races++
	})
	if !isHeld {
		commit()
	}
	d.compareAfterSync(lookups...)
	d.commit(write)
	d.compareAfterSync(lookups...)
	return isHeld
}

// syncPastLoad calls Sync while a load is held. That may have to wait for the load's locks.
func (d *differential) syncPastLoad(pending *sync.WaitGroup) {
	m := pickFrom(d.rand, d.members...)
	done := make(chan struct{})
	pending.Go(func() {
		defer close(done)
		if err := m.sync(); err != nil {
			d.t.Error(err)
		}
	})
	select {
	case <-done:
	case <-time.After(time.Second):
	}
}

func (d *differential) compareAfterSync(lookups ...Lookup) {
	var pooled []*pooledLookup
	for _, l := range lookups {
		pooled = append(pooled, &pooledLookup{Lookup: l})
	}
	d.findStaleReads(d.ask(pooled, d.sync()))
}

func (d *differential) commit(sql string) {
	d.t.Helper()
	dbtest.Check(d.t, d.retry(func() error { return d.exec(sql) }))
}
