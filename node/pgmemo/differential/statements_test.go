//go:build unix

package differential_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// writeGrammar makes statements that change a table.
type writeGrammar struct {
	randomTable
	rand *rand.Rand
}

func (g writeGrammar) statement() string {
	switch g.rand.IntN(13) {
	case 0, 1:
		return g.insert()
	case 2, 3, 4:
		return g.upsert()
	case 5:
		return fmt.Sprintf("DELETE FROM %s WHERE %s", g.name, g.filter())
	case 6:
		return g.merge()
	case 7:
		return fmt.Sprintf("WITH added AS (%s) %s", g.insert(), g.update(g.filter()))
	case 8:
		return g.swap()
	}
	return g.update(g.filter())
}

func (g writeGrammar) insert() string {
	return fmt.Sprintf("INSERT INTO %s (%s) VALUES %s ON CONFLICT DO NOTHING", g.name, g.columns(), g.row())
}

// upsert keeps the id, because it may not move a row to another partition.
func (g writeGrammar) upsert() string {
	column := pickFrom(g.rand, g.writable()[1:]...)
	return fmt.Sprintf("INSERT INTO %s (%s) VALUES %s ON CONFLICT (%s) DO UPDATE SET %[5]s = excluded.%[5]s",
		g.name, g.columns(), g.row(), commaList(g.key), column)
}

func (g writeGrammar) update(where string) string {
	return fmt.Sprintf("UPDATE %s SET %s WHERE %s", g.name, g.assignment(), where)
}

// swap exchanges the values of a column between the rows of two IDs, which may be the same.
func (g writeGrammar) swap() string {
	return fmt.Sprintf(`UPDATE %[1]s t SET %[2]s = o.%[2]s FROM %[1]s o
		WHERE (t.id, o.id) IN ((%[3]d, %[4]d), (%[4]d, %[3]d))`,
		g.name, pickFrom(g.rand, g.writable()[1:]...), integerDomain.value(g.rand), integerDomain.value(g.rand))
}

// merge has a few source rows, and any mix of actions. Their ids differ, because MERGE must not
// match a row twice. It mostly has one, because the invalidation of a second row could hide a
// missing one.
func (g writeGrammar) merge() string {
	var rows []string
	for _, i := range g.rand.Perm(maxRandomID)[:pickFrom(g.rand, 1, 1, 1, 2, 4)] {
		rows = append(rows, fmt.Sprintf("(%d, %s)", i+1, g.typedLiterals()))
	}
	var actions []string
	if oneIn(g.rand, 3) {
		actions = append(actions, "WHEN MATCHED AND t.score <= s.score THEN DELETE")
	}
	if oneIn(g.rand, 3) {
		actions = append(actions, "WHEN MATCHED AND t.id <= s.score THEN "+g.mergeUpdate())
	}
	actions = append(actions, "WHEN MATCHED THEN "+g.mergeUpdate())
	if oneIn(g.rand, 3) {
		actions = append(actions, fmt.Sprintf("WHEN NOT MATCHED THEN INSERT (%s) VALUES (s.%s)",
			g.columns(), strings.Join(g.writable(), ", s.")))
	}
	return fmt.Sprintf("MERGE INTO %s t USING (VALUES %s) s(wanted, %s) ON t.id = wanted %s",
		g.name, commaList(rows), g.columns(), strings.Join(actions, " "))
}

// mergeMove moves one row that exists, and has no other action.
func (g writeGrammar) mergeMove() string {
	return fmt.Sprintf(`MERGE INTO %[1]s t
		USING (SELECT * FROM %[1]s r ORDER BY hashtextextended(r::text, %[2]d) LIMIT 1) s
		ON (t.%[3]s) = (s.%[4]s) WHEN MATCHED THEN UPDATE SET %[5]s`,
		g.name, g.rand.Int32(), strings.Join(g.key, ", t."), strings.Join(g.key, ", s."), pickFrom(g.rand, g.moves...))
}

// mergeUpdate often moves a row to another partition.
func (g writeGrammar) mergeUpdate() string {
	if len(g.moves) > 0 && !oneIn(g.rand, 3) {
		return "UPDATE SET " + pickFrom(g.rand, g.moves...)
	}
	return fmt.Sprintf("UPDATE SET %[1]s = s.%[1]s", pickFrom(g.rand, g.writable()...))
}

// bulk has a statement with more than the 400 rows that a trigger lists. A row that queries can see
// comes last. The other rows are deleted in two halves, which do not invalidate the whole table.
func (g writeGrammar) bulk() string {
	return fmt.Sprintf(`INSERT INTO %[1]s (%[2]s)
		SELECT %[2]s FROM generate_series(101, 520) id,
			(SELECT NULL::int, 'bulk', md5('bulk')::uuid, NULL::int) rest(parent, name, ref, score)
		UNION ALL SELECT %[3]s ON CONFLICT DO NOTHING;
		DELETE FROM %[1]s WHERE id > 310;
		DELETE FROM %[1]s WHERE id > 100`, g.name, g.columns(), g.literals())
}

func (g writeGrammar) filter() string {
	column := pickFrom(g.rand, "id", "id", "id", "parent", "name")
	return column + " = " + sqlLiteral(columnDomains[column].value(g.rand))
}

// assignment may change a key, which may cascade, or move a row to another partition.
func (g writeGrammar) assignment() string {
	column := pickFrom(g.rand, g.writable()...)
	return column + " = " + sqlLiteral(g.value(column))
}

func (g writeGrammar) value(column string) any {
	if slices.Contains(g.key, column) {
		return columnDomains[column].value(g.rand)
	}
	return columnDomains[column].valueOrNull(g.rand)
}

func (g writeGrammar) columns() string { return commaList(g.writable()) }

func (g writeGrammar) row() string { return "(" + g.literals() + ")" }

func (g writeGrammar) literals() string {
	var all []string
	for _, column := range g.writable() {
		all = append(all, sqlLiteral(g.value(column)))
	}
	return commaList(all)
}

func (g writeGrammar) typedLiterals() string {
	var all []string
	for _, column := range g.writable() {
		all = append(all, sqlLiteral(g.value(column))+"::"+columnDomains[column].sqlType)
	}
	return commaList(all)
}

func (g writeGrammar) copyLine() string {
	var fields []string
	for _, column := range g.writable() {
		field := `\N`
		if value := g.value(column); value != nil {
			field = fmt.Sprint(value)
		}
		fields = append(fields, field)
	}
	return strings.Join(fields, "\t") + "\n"
}

// changeScores changes the rows that no open transaction has locked, so it never waits.
func changeScores(table randomTable) string {
	return fmt.Sprintf(`UPDATE %[1]s SET score = coalesce(%[3]s, 1)
		WHERE (%[2]s) IN (SELECT %[2]s FROM %[1]s FOR NO KEY UPDATE SKIP LOCKED)`,
		table.name, commaList(table.key), nextInteger("score"))
}

// randomRows returns SQL that fills the tables. Its rows need not have their parents.
func randomRows(r *rand.Rand) string {
	statements := []string{"SET session_replication_role = replica"}
	for _, table := range randomTables {
		for range 2 * maxRandomID {
			statements = append(statements, writeGrammar{table, r}.insert())
		}
	}
	return strings.Join(statements, ";\n")
}
