//go:build unix

package differential_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// querySeeds names a random query. Queries with the same Text differ only in their arguments.
type querySeeds struct {
	Text, Args uint64
	From       string // if set, the query is a simple one of this view, function or subquery
	SQL        string // if set, the query is this one, and Args is an index of deskArguments
}

// generate returns a query whose set of rows depends only on the data.
func (s querySeeds) generate() (sql string, args []any) {
	if s.SQL != "" {
		return s.SQL, []any{deskArguments[s.Args].value}
	}
	g := &queryGrammar{text: seededRand(s.Text), values: seededRand(s.Args)}
	if s.From != "" {
		sql = g.filteredRelation(s.From)
		return sql, g.args
	}
	at := queryPlace{depth: pickFrom(g.text, 1, 1, 2, 2, 3)}
	switch g.text.IntN(12) {
	case 0, 1, 2:
		sql = g.filteredSubquery()
	case 3:
		sql = g.filteredTable()
	case 4:
		sql = g.query(at)
	case 5, 6:
		sql = g.correlatedAggregate()
	case 7, 8:
		sql = g.joinChain()
	default:
		sql = g.lookup(at)
	}
	return sql, g.args
}

// queryGrammar makes one query. It favors equalities, and puts them where they restrict the rows of
// a table, and where they only seem to.
type queryGrammar struct {
	text, values *rand.Rand
	args         []any
	aliases      int
}

// queryPlace is where a part of a query is.
type queryPlace struct {
	depth int       // how many more levels may be nested
	outer columnSet // of the queries around it
	ctes  []string
}

func (at queryPlace) deeper() queryPlace {
	at.depth--
	return at
}

func (at queryPlace) seeing(columns columnSet) queryPlace {
	at.outer = slices.Concat(at.outer, columns)
	return at
}

type columnRef struct{ alias, name string }

func (c columnRef) String() string       { return c.alias + "." + c.name }
func (c columnRef) domain() *valueDomain { return columnDomains[c.name] }

type columnSet []columnRef

func columnsOfAlias(alias string) (all columnSet) {
	for _, name := range randomColumns {
		all = append(all, columnRef{alias, name})
	}
	return all
}

func (s columnSet) where(keep func(columnRef) bool) columnSet {
	return slices.DeleteFunc(slices.Clone(s), func(c columnRef) bool { return !keep(c) })
}

func (s columnSet) texts() (all []string) {
	for _, c := range s {
		all = append(all, c.String())
	}
	return all
}

// fromClause is an item of a FROM clause. It has a column of each name in randomColumns.
type fromClause struct {
	sql     string
	columns columnSet
}

func (g *queryGrammar) alias() string {
	g.aliases++
	return fmt.Sprint("t", g.aliases)
}

// column returns a column that is likely to be watched.
func (g *queryGrammar) column(among columnSet) columnRef {
	return g.named(among, pickFrom(g.text, "id", "id", "id", "parent", "parent", "name", "name", "ref", "score"))
}

func (g *queryGrammar) named(among columnSet, name string) columnRef {
	return pickFrom(g.text, among.where(func(c columnRef) bool { return c.name == name })...)
}

// comparableTo returns a column with the domain of another.
func (g *queryGrammar) comparableTo(other columnRef, among columnSet) columnRef {
	if other.domain() != integerDomain {
		return g.named(among, other.name)
	}
	return g.named(among, pickFrom(g.text, "id", "id", "parent", "parent", "score"))
}

// Queries.

// lookup selects some columns by a key, as most queries of a program do.
func (g *queryGrammar) lookup(at queryPlace) string {
	from := g.from(at)
	where := g.equality(g.column(from.columns))
	if oneIn(g.text, 2) {
		where += " AND " + g.condition(at, from.columns)
	}
	outputs := g.someOutputs(from.columns)
	if oneIn(g.text, 5) {
		outputs = append(outputs, g.scalar(at, from.columns))
	}
	return fmt.Sprintf("SELECT %s FROM %s WHERE %s", commaList(outputs), from.sql, where)
}

// someOutputs mostly leaves out most columns, so that others are used only to filter or to join.
func (g *queryGrammar) someOutputs(among columnSet) []string {
	if oneIn(g.text, 3) {
		return among.texts()
	}
	return columnSet{pickFrom(g.text, among...), pickFrom(g.text, among...)}.texts()
}

// joinChain looks up rows by a key, and follows their columns to other relations.
func (g *queryGrammar) joinChain() string {
	last := g.table()
	from := last.sql
	where := g.equality(g.column(last.columns))
	for range pickFrom(g.text, 1, 1, 2) {
		next := g.relation(queryPlace{})
		key := g.column(next.columns)
		from += fmt.Sprintf(" %s JOIN %s ON %s = %s", g.joinType(), next.sql, key, g.comparableTo(key, last.columns))
		last = next
	}
	output := pickFrom(g.text, last.columns...).String()
	if oneIn(g.text, 4) {
		output = last.columns[0].alias + "::text" // the whole row
	}
	return fmt.Sprintf("SELECT %s FROM %s WHERE %s", output, from, where)
}

// In a large query, some use of a table often depends on all its rows, and hides a wrong analysis
// of another. So some kinds of queries are small.

// filteredSubquery has an equality that may or may not hold for the rows that its subquery reads.
func (g *queryGrammar) filteredSubquery() string {
	table, alias := g.table(), g.alias()
	subquery := g.projection(queryPlace{}, table)
	where := g.equality(g.column(columnsOfAlias(alias)))
	return fmt.Sprintf("SELECT * FROM (%s) %s WHERE %s", subquery, alias, where)
}

func (g *queryGrammar) filteredTable() string {
	table := g.table()
	return fmt.Sprintf("SELECT * FROM %s WHERE %s", table.sql, g.condition(queryPlace{}, table.columns))
}

// filteredRelation selects most rows of a relation, so that most writes change its result.
func (g *queryGrammar) filteredRelation(relation string) string {
	from := g.aliased(relation)
	id := g.named(from.columns, "id")
	return fmt.Sprintf("SELECT * FROM %s WHERE %s <> %s", from.sql, id, g.parameter(integerDomain.value(g.values)))
}

// correlatedAggregate has a subquery whose WHERE clause restricts a column of the outer query. Most
// such subqueries yield a row for the other values too, and read a third table for it.
func (g *queryGrammar) correlatedAggregate() string {
	order := g.text.Perm(len(randomTables))
	outer := g.aliased(randomTables[order[0]].name)
	counted := g.aliased(randomTables[order[1]].name)
	third := g.aliased(randomTables[order[2]].name)

	link := g.named(outer.columns, pickFrom(g.text, "id", "id", "parent", "name"))
	own := g.comparableTo(link, counted.columns)
	where := fmt.Sprintf("%s = %s AND %s", own, link, g.equality(pickFrom(g.text, own, own, link)))
	sum := fmt.Sprintf("(SELECT coalesce(sum(%s), 0) FROM %s WHERE %s = %s)",
		g.named(third.columns, "score"), third.sql, g.named(third.columns, link.name), link)
	subquery := g.aggregate(counted.sql+" WHERE "+where, own, sum)

	switch g.text.IntN(4) {
	case 0:
		return fmt.Sprintf("SELECT * FROM %s, LATERAL (%s) %s", outer.sql, subquery, g.alias())
	case 1:
		return fmt.Sprintf("SELECT * FROM %s WHERE (%s) %% 2 = 0", outer.sql, subquery)
	}
	return fmt.Sprintf("SELECT %s, (%s) FROM %s", link, subquery, outer.sql)
}

// aggregate returns a query with one integer, which depends on an operand, and at most one row.
func (g *queryGrammar) aggregate(source string, column columnRef, operand string) string {
	forms := []string{
		"SELECT count(*) + %[3]s FROM %[1]s",
		"SELECT count(%[2]s) + %[3]s FROM %[1]s GROUP BY ()",
		"SELECT count(*) FROM %[1]s HAVING count(%[2]s) = %[3]s %% 2",
		"SELECT 0 FROM %[1]s HAVING %[3]s %% 2 = 0",
		"SELECT %[3]s FROM %[1]s HAVING true",
		"SELECT %[3]s FROM %[1]s GROUP BY ROLLUP (%[2]s) LIMIT 1",
		"SELECT %[3]s FROM %[1]s GROUP BY GROUPING SETS ((%[2]s), ()) LIMIT 1",
		"SELECT %[3]s FROM %[1]s ORDER BY count(%[2]s)",
		// These two evaluate the operand only for the rows that WHERE allows.
		"SELECT count(*) + %[3]s FROM %[1]s GROUP BY %[2]s",
		"SELECT max(%[3]s + length(%[2]s::text)) FROM %[1]s",
	}
	return fmt.Sprintf(pickFrom(g.text, forms...), source, column, operand)
}

// query returns a query with randomColumns.
func (g *queryGrammar) query(at queryPlace) string {
	switch choice := g.text.IntN(10); {
	case at.depth > 0 && choice == 0:
		operator := pickFrom(g.text, "UNION", "UNION ALL", "EXCEPT", "EXCEPT ALL", "INTERSECT")
		return fmt.Sprintf("(%s) %s (%s)", g.query(at.deeper()), operator, g.query(at.deeper()))
	case at.depth > 0 && choice == 1:
		name, body := g.alias(), g.query(at.deeper())
		at.ctes = append(slices.Clip(at.ctes), name)
		mode := pickFrom(g.text, "", "MATERIALIZED ")
		return fmt.Sprintf("WITH %s AS %s(%s) %s", name, mode, body, g.selection(at))
	}
	return g.selection(at)
}

func (g *queryGrammar) selection(at queryPlace) string {
	from := g.from(at)
	from.sql += g.where(at, from.columns)
	return g.projection(at, from)
}

// projection selects randomColumns, mostly so that one row can affect the output of another. The
// FROM clause may end with a WHERE clause.
func (g *queryGrammar) projection(at queryPlace, from fromClause) string {
	var columns columnSet
	for _, name := range randomColumns {
		columns = append(columns, g.output(name, from.columns))
	}
	return g.projectionOf(at, from, columns)
}

// projectionOf is projection with a given column for each of randomColumns.
func (g *queryGrammar) projectionOf(at queryPlace, from fromClause, columns columnSet) string {
	outputs := columns.texts()
	score := &outputs[slices.Index(randomColumns, "score")]

	// Rows that are equal in this order are the same, so it does not matter which is taken.
	const totalOrder = "1, 2, 3, 4, 5"
	var distinct, tail string
	switch g.text.IntN(13) {
	case 0:
		distinct = "DISTINCT "
	case 1, 2:
		first := g.column(from.columns)
		distinct = fmt.Sprintf("DISTINCT ON (%s) ", first)
		tail = fmt.Sprintf(" ORDER BY %s, %s", first, totalOrder)
	case 3, 4:
		tail = " ORDER BY " + totalOrder + pickFrom(g.text, " LIMIT 1", " LIMIT 4", " OFFSET 2")
	case 5, 6:
		*score = fmt.Sprintf(pickFrom(g.text, "count(*) OVER (PARTITION BY %s)", "rank() OVER (ORDER BY %s)"), g.column(from.columns))
	case 7, 8, 9:
		return g.grouping(from.sql, columns)
	case 10:
		*score = g.scalar(at, from.columns)
	}
	return fmt.Sprintf("SELECT %s%s FROM %s%s", distinct, selectList(outputs), from.sql, tail)
}

// output mostly keeps the name of a column.
func (g *queryGrammar) output(name string, among columnSet) columnRef {
	c := g.named(among, name)
	if oneIn(g.text, 4) {
		return g.comparableTo(c, among)
	}
	return c
}

func selectList(outputs []string) string {
	var all []string
	for i, name := range randomColumns {
		all = append(all, outputs[i]+" AS "+name)
	}
	return commaList(all)
}

// grouping groups by some of the columns, and aggregates the others.
func (g *queryGrammar) grouping(source string, columns columnSet) string {
	keys := columns.where(func(columnRef) bool { return oneIn(g.text, 3) })
	var outputs []string
	for _, c := range columns {
		switch {
		case slices.Contains(keys, c):
			outputs = append(outputs, c.String())
		case c.domain() == integerDomain:
			outputs = append(outputs, fmt.Sprintf(pickFrom(g.text, "count(%s)", "min(%s)", "max(%s)"), c))
		default:
			outputs = append(outputs, fmt.Sprintf("(array_agg(%[1]s ORDER BY %[1]s))[1]", c))
		}
	}
	sql := fmt.Sprintf("SELECT %s FROM %s", selectList(outputs), source)
	if len(keys) == 0 {
		return sql
	}
	sql += fmt.Sprintf(pickFrom(g.text, " GROUP BY %s", " GROUP BY %s", " GROUP BY ROLLUP (%s)"), commaList(keys.texts()))
	if oneIn(g.text, 4) {
		sql += " HAVING " + g.equality(pickFrom(g.text, keys...))
	}
	return sql
}

// scalar returns an integer that depends on other rows.
func (g *queryGrammar) scalar(at queryPlace, columns columnSet) string {
	if oneIn(g.text, 5) {
		return fmt.Sprintf("score_of(%s)", g.named(columns, "parent"))
	}
	at = at.deeper().seeing(columns)
	from := g.from(at)
	sum := fmt.Sprintf("sum(%s)::int", g.named(from.columns, "score"))
	if at.depth >= 0 && oneIn(g.text, 3) {
		sum = fmt.Sprintf("coalesce(%s, %s)", sum, g.scalar(at, columns))
	}
	return fmt.Sprintf("(SELECT %s FROM %s%s)", sum, from.sql, g.where(at, from.columns))
}

// FROM clauses.

func (g *queryGrammar) from(at queryPlace) fromClause {
	if at.depth <= 0 || oneIn(g.text, 2) {
		return g.relation(at)
	}
	if oneIn(g.text, 5) {
		return g.joinUsing(at.deeper())
	}
	if oneIn(g.text, 5) {
		return g.joinLateral(at.deeper())
	}
	return g.joinOn(at.deeper())
}

// relation returns a table, a view, a CTE or a subquery.
func (g *queryGrammar) relation(at queryPlace) fromClause {
	var sql string
	switch {
	case len(at.ctes) > 0 && !oneIn(g.text, 3):
		sql = pickFrom(g.text, at.ctes...)
	case at.depth > 0 && !oneIn(g.text, 3):
		sql = "(" + g.query(at.deeper()) + ")"
	case oneIn(g.text, 6):
		sql = pickFrom(g.text, randomViews...)
	case oneIn(g.text, 10):
		sql = pickFrom(g.text, randomPartitions...)
	default:
		return g.table()
	}
	return g.aliased(sql)
}

func (g *queryGrammar) table() fromClause { return g.aliased(pickFrom(g.text, randomTables...).name) }

func (g *queryGrammar) aliased(relation string) fromClause {
	alias := g.alias()
	return fromClause{relation + " " + alias, columnsOfAlias(alias)}
}

func (g *queryGrammar) joinType() string {
	return pickFrom(g.text, "INNER", "INNER", "LEFT", "LEFT", "RIGHT", "FULL")
}

// joinOn always has an equality of both sides, which a full join needs.
func (g *queryGrammar) joinOn(at queryPlace) fromClause {
	left, right := g.from(at), g.from(at)
	columns := slices.Concat(left.columns, right.columns)
	key := g.column(left.columns)
	on := fmt.Sprintf("%s = %s", key, g.comparableTo(key, right.columns))
	if oneIn(g.text, 2) {
		on += " AND " + g.condition(at, columns)
	}
	return fromClause{fmt.Sprintf("(%s %s JOIN %s ON %s)", left.sql, g.joinType(), right.sql, on), columns}
}

func (g *queryGrammar) joinUsing(at queryPlace) fromClause {
	left, right := g.relation(at), g.relation(at)
	merged := columnRef{g.alias(), g.column(left.columns).name}
	sql := fmt.Sprintf("(%s %s JOIN %s USING (%s) AS %s)", left.sql, g.joinType(), right.sql, merged.name, merged.alias)
	return fromClause{sql, slices.Concat(left.columns, right.columns, columnSet{merged, merged})}
}

func (g *queryGrammar) joinLateral(at queryPlace) fromClause {
	left, alias := g.from(at), g.alias()
	right := g.query(at.seeing(left.columns))
	columns := slices.Concat(left.columns, columnsOfAlias(alias))
	on := "true"
	if oneIn(g.text, 3) {
		on = g.condition(at, columns)
	}
	joinType := pickFrom(g.text, "INNER", "LEFT")
	return fromClause{fmt.Sprintf("(%s %s JOIN LATERAL (%s) %s ON %s)", left.sql, joinType, right, alias, on), columns}
}

// Conditions.

// where returns a WHERE clause, or nothing. In a subquery, it is mostly correlated.
func (g *queryGrammar) where(at queryPlace, columns columnSet) string {
	var all []string
	if len(at.outer) > 0 && !oneIn(g.text, 5) {
		c := g.column(columns)
		all = append(all, fmt.Sprintf("%s = %s", c, g.comparableTo(c, at.outer)))
	}
	if oneIn(g.text, 2) {
		all = append(all, g.condition(at, columns))
	}
	if len(all) == 0 {
		return ""
	}
	return " WHERE " + strings.Join(all, " AND ")
}

func (g *queryGrammar) condition(at queryPlace, columns columnSet) string {
	c := g.column(columns)
	switch g.text.IntN(16) {
	case 0:
		return fmt.Sprintf("(%s OR %s)", g.equality(c), g.equality(c))
	case 1, 2:
		return fmt.Sprintf("(%s OR %s)", g.equality(c), g.condition(at, columns))
	case 3:
		return fmt.Sprintf("(%s AND %s OR %s)", g.equality(c), g.condition(at, columns), g.equality(c))
	case 4:
		return fmt.Sprintf(pickFrom(g.text, "NOT (%s)", "(%s) IS NOT TRUE"), g.condition(at, columns))
	case 5:
		return fmt.Sprintf("%s = %s", c, g.comparableTo(c, slices.Concat(columns, at.outer)))
	case 6:
		return g.compositeKey(columns)
	case 7, 8:
		return g.nearEquality(c)
	case 9, 10, 11:
		if at.depth >= 0 {
			return g.subqueryCondition(at.deeper().seeing(columns), c)
		}
	case 12:
		if len(at.outer) > 0 {
			return g.equality(g.column(at.outer))
		}
	}
	return g.equality(c)
}

// equality allows only some values for a column.
func (g *queryGrammar) equality(c columnRef) string {
	d := c.domain()
	switch g.text.IntN(8) {
	case 0:
		return fmt.Sprintf("%s = %s", g.operand(d), c)
	case 1:
		return fmt.Sprintf("%s IN (%s, %s)", c, g.operand(d), g.operand(d))
	case 2:
		return fmt.Sprintf("%s = ANY (%s)", c, g.array(d))
	case 3:
		return fmt.Sprintf("%s::%s = %s", c, d.sqlType, g.operand(d))
	}
	return fmt.Sprintf("%s = %s", c, g.operand(d))
}

// nearEquality looks like an equality, but allows other values too.
func (g *queryGrammar) nearEquality(c columnRef) string {
	d := c.domain()
	switch g.text.IntN(6) {
	case 0:
		return fmt.Sprintf("%s %s (%s)", c, pickFrom(g.text, "= ALL", "<> ALL", "<> ANY"), g.array(d))
	case 1:
		return fmt.Sprintf("coalesce(%s, %s) = %s", c, g.operand(d), g.operand(d))
	case 2:
		return fmt.Sprintf("(%s OR %s IS NULL)", g.equality(c), c)
	case 3:
		return fmt.Sprintf("%s IS %s", c, pickFrom(g.text, "NULL", "NOT NULL"))
	}
	return fmt.Sprintf("%s %s %s", c, pickFrom(g.text, "<>", "<=", "IS NOT DISTINCT FROM"), g.operand(d))
}

func (g *queryGrammar) compositeKey(columns columnSet) string {
	id := g.named(columns, "id")
	other := g.named(columns, pickFrom(g.text, "name", "ref"))
	pair := func() string { return fmt.Sprintf("(%s, %s)", g.operand(id.domain()), g.operand(other.domain())) }
	if oneIn(g.text, 2) {
		return fmt.Sprintf("(%s, %s) IN (%s, %s)", id, other, pair(), pair())
	}
	return g.equality(id) + " AND " + g.equality(other)
}

func (g *queryGrammar) subqueryCondition(at queryPlace, c columnRef) string {
	not := pickFrom(g.text, "", "NOT ")
	from := g.from(at)
	source := from.sql + g.where(at, from.columns)
	if oneIn(g.text, 3) {
		return fmt.Sprintf("%s %sIN (SELECT %s FROM %s)", c, not, g.comparableTo(c, from.columns), source)
	}
	return fmt.Sprintf("%sEXISTS (SELECT FROM %s)", not, source)
}

// Values.

func (g *queryGrammar) operand(d *valueDomain) string {
	switch g.text.IntN(6) {
	case 0, 1:
		return sqlLiteral(d.value(g.text))
	case 2:
		return g.parameter(d.valueOrNull(g.values)) + "::" + d.sqlType
	}
	return g.parameter(d.valueOrNull(g.values))
}

func (g *queryGrammar) array(d *valueDomain) string {
	if oneIn(g.text, 3) {
		return fmt.Sprintf("ARRAY[%s, %s]::%s[]", g.operand(d), g.operand(d), d.sqlType)
	}
	if d == integerDomain {
		return g.parameter(randomArray[int](g.values, d))
	}
	return g.parameter(randomArray[string](g.values, d))
}

// randomArray may be empty, and may have nulls.
func randomArray[T any](r *rand.Rand, d *valueDomain) []*T {
	elements := make([]*T, r.IntN(4))
	for i := range elements {
		if value, ok := d.valueOrNull(r).(T); ok {
			elements[i] = &value
		}
	}
	return elements
}

func (g *queryGrammar) parameter(value any) string {
	g.args = append(g.args, value)
	return fmt.Sprint("$", len(g.args))
}
