//go:build unix

package differential_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
)

// migration makes a name mean the rows of another table. The name is new, because DDL on an object
// that is in use invalidates the analyses of its queries, which would discard a wrong one.
type migration struct {
	from          string // what a query has in its FROM clause
	before, after randomTable

	create, change, drop string // SQL
}

// migrationForms are templates of migrations. The kinds that keep the OID are the most frequent,
// because only a comparison of the definitions reveals them.
var migrationForms = []migration{
	replacedView, rearrangedView, rearrangedView, rearrangedView,
	{
		from:   "{name}",
		create: "CREATE VIEW {name}_inner AS {before}; CREATE VIEW {name} AS TABLE {name}_inner",
		change: "CREATE OR REPLACE VIEW {name}_inner AS {after}",
		drop:   "DROP VIEW {name}, {name}_inner",
	},
	{
		from:   "{name}()",
		create: "CREATE FUNCTION {name}() RETURNS {row} STABLE BEGIN ATOMIC {before}; END",
		change: "CREATE OR REPLACE FUNCTION {name}() RETURNS {row} STABLE BEGIN ATOMIC {after}; END",
		drop:   "DROP FUNCTION {name}",
	},
	{
		from:   "{name}",
		create: "CREATE VIEW {name} AS {before}; CREATE VIEW {name}_next AS {after}",
		change: "ALTER VIEW {name} RENAME TO {name}_old; ALTER VIEW {name}_next RENAME TO {name}",
		drop:   "DROP VIEW IF EXISTS {name}, {name}_old, {name}_next",
	},
	{
		from:   "{name}",
		create: "CREATE VIEW {name} AS {before}",
		change: "DROP VIEW {name}; CREATE VIEW {name} AS {after}",
		drop:   "DROP VIEW {name}",
	},
	{ // the schema of the role comes first in the search path
		from:   "{name}",
		create: "CREATE VIEW public.{name} AS {before}",
		change: "CREATE VIEW app.{name} AS {after}",
		drop:   "DROP VIEW IF EXISTS public.{name}, app.{name}",
	},
}

var replacedView = migration{
	from:   "{name}",
	create: "CREATE VIEW {name} AS {before}",
	change: "CREATE OR REPLACE VIEW {name} AS {after}",
	drop:   "DROP VIEW {name}",
}

// rearrangedView keeps its tables, and uses other columns of them. So its analyses before and after
// have the same objects.
var rearrangedView = migration{
	from:   "{name}",
	create: "CREATE VIEW {name} AS {before} UNION ALL SELECT 0, '', 0 FROM {after table} WHERE false",
	change: "CREATE OR REPLACE VIEW {name} AS {after} UNION ALL SELECT 0, '', 0 FROM {before table} WHERE false",
	drop:   "DROP VIEW {name}",
}

func (d *differential) newMigration() migration {
	m := pickFrom(d.rand, migrationForms...)
	order := d.rand.Perm(len(randomTables))
	m.before = randomTables[order[0]]
	m.after = randomTables[order[1]]
	fill := strings.NewReplacer(
		"{name}", fmt.Sprintf("migrated_%x", d.rand.Uint64()),
		"{before}", selectAlike(m.before),
		"{after}", selectAlike(m.after),
		"{before table}", m.before.name,
		"{after table}", m.after.name,
		"{row}", "TABLE (id bigint, name text, score bigint)")
	for _, text := range []*string{&m.from, &m.create, &m.change, &m.drop} {
		*text = fill.Replace(*text)
	}
	return m
}

// selectAlike returns a query that has the same types for all tables.
func selectAlike(table randomTable) string {
	return "SELECT id::bigint, name::text, score::bigint FROM " + table.name
}

// migrateDuringAnalyses holds each message of a first load in turn, and lets a migration pass it.
func (d *differential) migrateDuringAnalyses() {
	d.reloads.noteFault()
	d.rounds++
	var drops []string
	for number, isHeld := 1, true; isHeld && len(d.findings) == 0; number++ {
		m := d.newMigration()
		drops = append(drops, m.drop)
		isHeld = d.migrateAt(m, number)
	}
	d.execUntilDone(strings.Join(drops, "; "))
}

// migrateAt runs a migration before a message of a first load, and reports whether the load has had
// that many. Then the load's query must follow the writes of the new table.
func (d *differential) migrateAt(m migration, number int) (isHeld bool) {
	dbtest.Check(d.t, d.exec(inPublic+m.create))
	first := Lookup{queryLookup, d.newSeeds(m.from)}
	other := Lookup{queryLookup, d.newSeeds(m.from)}
	other.Seeds.From = "(SELECT * FROM " + m.from + ")" // another text has an analysis of its own

	// An analysis may begin again if it finds a table that no query has used since the last reset.
	d.read(pickFrom(d.rand, d.members...), Lookup{queryLookup, d.newSeeds(m.before.name)})

	hold := Hold{Number: number, IsReply: !oneIn(d.rand, 3)}
	isHeld = d.whileHeld(first, hold, func(loads *sync.WaitGroup) {
		if d.tryMigration(m) {
			d.migrations++
			d.overtake(loads, other)
			d.syncPastLoad(loads)
		}
	})
	lookups := []*pooledLookup{{Lookup: first}}
	d.findStaleReads(d.ask(lookups, d.sync()))
	d.changeScores(m.after)
	d.findStaleReads(d.ask(lookups, d.sync()))
	return isHeld
}

// whileHeld starts a Get, and calls a function while a message of its load is held. It returns
// false if the load has fewer messages. It also waits for what the function adds to loads.
func (d *differential) whileHeld(l Lookup, hold Hold, meanwhile func(loads *sync.WaitGroup)) bool {
	var loads sync.WaitGroup
	defer loads.Wait()
	for _, m := range d.members { // any may own the key
		m.call(d.t, "Hold", hold)
		defer m.call(d.t, "Release", struct{}{})
	}
	done := d.startRead(&loads, l)

	holder := -1
	dbtest.Eventually(d.t, "the load is held or has ended", func() bool {
		holder = slices.IndexFunc(d.statuses(), func(s MemberStatus) bool { return s.IsHolding })
		return holder >= 0 || isClosed(done)
	})
	if holder < 0 {
		return false
	}
	for i, m := range d.members {
		if i != holder {
			m.call(d.t, "Release", struct{}{})
		}
	}
	meanwhile(&loads)
	return true
}

// tryMigration returns false if the load that is held has a lock that the migration needs.
func (d *differential) tryMigration(m migration) bool {
	const lockNotAvailable = "55P03"
	err := d.exec(inPublic + "SET LOCAL lock_timeout = '5ms'; " + m.change)
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && pgErr.Code == lockNotAvailable {
		return false
	}
	dbtest.Check(d.t, err)
	return true
}

// overtake lets another load record the new definitions. That may wait for the one that is held.
func (d *differential) overtake(loads *sync.WaitGroup, l Lookup) {
	select {
	case <-d.startRead(loads, l):
	case <-time.After(time.Second):
	}
}

// startRead starts a Get on any member, and returns a channel that is closed when that has ended.
func (d *differential) startRead(loads *sync.WaitGroup, l Lookup) <-chan struct{} {
	m := pickFrom(d.rand, d.members...)
	done := make(chan struct{})
	loads.Go(func() {
		defer close(done)
		d.read(m, l)
	})
	return done
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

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
