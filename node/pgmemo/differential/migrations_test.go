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
