//go:build unix

package differential_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// deskWrite is a commit in the help desk, with a bound on what it may invalidate.
type deskWrite struct {
	sql     string
	table   deskTable
	tenant  int      // 0: it may invalidate all values that read the table
	columns []string // that an update may change

	changesAll bool // columns, because it inserts, deletes, or has too many rows to compare
	hasManyIDs bool // more than a trigger lists, so only the key tenant tells the rows apart
	risksReset bool // it is DDL, or polls may miss it
}

// mayInvalidate reports whether a write is a reason to load a value again.
func (w deskWrite) mayInvalidate(l *deskLookup) bool {
	if !l.query.names(w.table.name) {
		return false
	}
	if w.tenant == 0 {
		return true
	}
	columns := slices.Concat(w.columns, w.table.alwaysChanged)
	if !w.changesAll && !slices.ContainsFunc(columns, l.query.uses) {
		return false
	}
	if w.hasManyIDs && l.query.key != "tenant" {
		return true
	}
	return w.tenant == l.argument.tenant || l.query.isCoarse || l.argument.isUncertain
}

// deskGrammar makes writes of the rows of one tenant.
type deskGrammar struct {
	rand   *rand.Rand
	table  deskTable
	tenant int
	used   []string // the columns that it favors
}

// newDeskGrammar aims at what a lookup reads.
func newDeskGrammar(r *rand.Rand, l *deskLookup) deskGrammar {
	g := deskGrammar{rand: r, table: pickFrom(r, l.query.tables()...), tenant: l.argument.tenant}
	g.used = slices.DeleteFunc(slices.Clone(g.table.columns), func(c string) bool { return !l.query.uses(c) })
	return g
}

func (g deskGrammar) write() deskWrite {
	column, other := g.column(), g.column()
	switch g.rand.IntN(12) {
	case 0:
		return g.update(column+" = "+column, g.rows())
	case 1, 2:
		return g.update(g.swap(column), g.firstRows(2), column)
	case 3:
		return g.insertOrDelete()
	case 4:
		if g.table.name == "agents" { // its primary key is deferrable
			return g.update(g.swap("id"), g.firstRows(2), "id")
		}
	case 5, 6:
		return g.updateMany(column)
	case 7:
		if column != other {
			first := firstID(g.tenant)
			return g.update(g.setInRow(column, first)+", "+g.setInRow(other, first+1), g.firstRows(3), column, other)
		}
	}
	return g.update(column+" = "+g.value(column), g.rows(), column)
}

func (g deskGrammar) column() string {
	if len(g.used) == 0 || oneIn(g.rand, 5) {
		return pickFrom(g.rand, g.table.columns...)
	}
	return pickFrom(g.rand, g.used...)
}

func (g deskGrammar) value(column string) string { return deskValue(g.rand, column, g.tenant) }

// rows mostly selects the tenant's first row, which most lookups begin with.
func (g deskGrammar) rows() string {
	if oneIn(g.rand, 5) {
		return g.firstRows(rowsPerTenant)
	}
	return fmt.Sprint("id = ", firstID(g.tenant)+pickFrom(g.rand, 0, 0, 0, 1, 2))
}

func (g deskGrammar) firstRows(count int) string {
	return fmt.Sprintf("id BETWEEN %d AND %d", firstID(g.tenant), firstID(g.tenant)+count-1)
}

func (g deskGrammar) update(assignments, where string, changed ...string) deskWrite {
	sql := fmt.Sprintf("UPDATE %s t SET %s WHERE %s", g.table.name, assignments, where)
	return deskWrite{sql: sql, table: g.table, tenant: g.tenant, columns: changed}
}

// updateMany sets a column, and most of those that only this kind of table has. A lookup uses few
// of these, so the change of one hides no other.
func (g deskGrammar) updateMany(column string) deskWrite {
	columns := slices.DeleteFunc(slices.Clone(g.table.columns), func(c string) bool {
		return c != column && (slices.Contains(commonColumns, c) || oneIn(g.rand, 3))
	})
	var assignments []string
	for _, column := range columns {
		assignments = append(assignments, column+" = "+g.value(column))
	}
	return g.update(commaList(assignments), g.rows(), columns...)
}

// swap exchanges the values of the tenant's first two rows, so the set of values stays the same.
func (g deskGrammar) swap(column string) string {
	sum := 2*firstID(g.tenant) + 1
	return fmt.Sprintf("%[1]s = CASE WHEN %[2]s THEN (SELECT %[1]s FROM %[3]s o WHERE o.id = %[4]d - t.id) ELSE %[1]s END",
		column, g.firstRows(2), g.table.name, sum)
}

func (g deskGrammar) setInRow(column string, id int) string {
	return fmt.Sprintf("%[1]s = CASE id WHEN %[2]d THEN %[3]s ELSE %[1]s END", column, id, g.value(column))
}

// insertOrDelete lets the tenant's last row come and go, while other rows refer to it.
func (g deskGrammar) insertOrDelete() deskWrite {
	var values []string
	for _, column := range g.table.columns {
		values = append(values, g.value(column))
	}
	sql := fmt.Sprintf(`WITH deleted AS (DELETE FROM %[1]s WHERE id = %[2]d RETURNING id)
		INSERT INTO %[1]s (id, tenant, %[3]s) SELECT %[2]d, %[4]d, %[5]s WHERE NOT EXISTS (TABLE deleted)`,
		g.table.name, firstID(g.tenant)+rowsPerTenant-1, commaList(g.table.columns), g.tenant, commaList(values))
	return deskWrite{sql: sql, table: g.table, tenant: g.tenant, changesAll: true}
}

// pruned lets a write be pruned, often before any poll has read it. A burst of 40,000 commits has
// the same effect, and costs much more.
func pruned(w deskWrite) deskWrite {
	w.sql += `; COMMIT; DO $$ BEGIN FOR i IN 1..4 LOOP
		UPDATE p2pcache.pruning SET marked_at = '-infinity';
		PERFORM p2pcache.prune_changes(100000);
	END LOOP; END $$`
	return deskWrite{sql: w.sql, table: w.table, risksReset: true}
}

// The update trigger takes another path for each of these numbers of rows, or exceeds a limit.
var bulkSizes = []int{20, 250, 450, 10_050}

// bulkUpdate changes seen in some visits of tenant 1, and may change score in one or two of them.
func bulkUpdate(r *rand.Rand, size int) deskWrite {
	g := deskGrammar{rand: r, table: deskTableNamed("visits"), tenant: 1}
	const countView = "seen = coalesce(seen, 0) + 1"
	where := fmt.Sprint("tenant = 1 AND id <= ", 100+size)
	w := pickFrom(r,
		g.update(countView, where, "seen"),
		g.update(countView+", score = CASE id WHEN 1 THEN coalesce(score, 0) + 1 ELSE score END", where, "seen", "score"),
		g.update(g.swap("score"), where, "score"))
	w.hasManyIDs = size > 400
	w.changesAll = size > 10_000
	return w
}

func deskTableNamed(name string) deskTable {
	return deskTables[slices.IndexFunc(deskTables, func(t deskTable) bool { return t.name == name })]
}

// columnMigrations change what the names and the positions of the columns of a table mean.
var columnMigrations = []string{
	"ALTER TABLE %[1]s DROP IF EXISTS extra, ADD extra int DEFAULT 1",
	"ALTER TABLE %[1]s DROP score, ADD score int DEFAULT 2",
	`ALTER TABLE %[1]s RENAME score TO swapped; ALTER TABLE %[1]s RENAME rank TO score;
		ALTER TABLE %[1]s RENAME swapped TO rank`,
}

const swapPlans = `ALTER TYPE plan RENAME VALUE 'free' TO 'swapped';
	ALTER TYPE plan RENAME VALUE 'Free' TO 'free'; ALTER TYPE plan RENAME VALUE 'swapped' TO 'Free'`

// migration returns DDL for the table.
func (g deskGrammar) migration(turn int) deskWrite {
	w := deskWrite{table: g.table, risksReset: true}
	switch {
	case g.table.name == "surveys":
		w.sql = "ALTER TABLE surveys DROP IF EXISTS extra, ADD extra int"
	case g.table.name == "accounts" && oneIn(g.rand, 2):
		w.sql = swapPlans
	default:
		w.sql = fmt.Sprintf(takeTurns(turn, columnMigrations...), g.table.name)
	}
	return w
}
