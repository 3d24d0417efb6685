package analysis

import (
	"maps"
	"slices"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/nodetree"
)

// If a row b has a key, each of its other columns has one of the values that the table has for that
// key. So a.x = b.y gives a fact about a.x, whose values are a join.
//
// Unlike other facts, that one holds only while the rows with this key keep their values. A load
// therefore depends on these rows too: see Lookup.

const (
	// maxJoinSteps bounds the time for a query with many nested views or outer joins.
	maxJoinSteps = 20_000

	// maxChain is the most tables that lead to a joined row. Each costs a load one more query.
	maxChain = 8
)

// join stands for the values of a column in the rows that a scan allows.
type join struct {
	scan
	column    int
	nullTests []nullTest
	rows      float64          // an estimate, at least 1
	entry     *nodetree.Node   // of the scan
	chain     []*nodetree.Node // entry, and those from whose rows its facts come
}

// nullTest is a condition IS NULL or IS NOT NULL. It is no fact, but a lookup may need it to use a
// partial index, such as that of the rows which are not marked as deleted.
type nullTest struct {
	column int
	isNull bool
}

// joinedRows estimates how many rows the joins among some values read.
func joinedRows(values []Value) (sum float64) {
	for _, v := range values {
		if v.join != nil {
			sum += v.join.rows
		}
	}
	return sum
}

// comeFrom reports whether some values need the rows of one of some entries.
func comeFrom(values []Value, entries ...*nodetree.Node) bool {
	for _, v := range values {
		if v.join != nil && slices.ContainsFunc(v.join.chain, func(e *nodetree.Node) bool { return slices.Contains(entries, e) }) {
			return true
		}
	}
	return false
}

// learnJoined adds what follows for expr if it equals source.
func (s *scanner) learnJoined(known facts, in scope, expr, source *nodetree.Node) {
	v, ok := s.variable(expr, in)
	if !ok || !in.followsJoins || slices.Contains(in.resolving, in.entryOf(v)) {
		return
	}
	if old, isKnown := known[v]; isKnown && joinedRows(old) == 0 {
		return
	}
	in.resolving = append(slices.Clip(in.resolving), in.entryOf(v))
	s.learnEqual(known, in, expr, s.joined(known, in, source, s.kindOfLeaf(s.withoutCasts(expr))))
}

// learnFromExists adds what the WHERE of a subquery implies of the columns around it. That does not
// hold if the subquery may have a row although WHERE holds for none: see factsOfOutput.
func (s *scanner) learnFromExists(known facts, in scope, q *nodetree.Node) {
	isAggregated := q.Is("hasAggs") || q.Field("havingQual") != nil || q.Field("groupingSets") != nil
	if !in.followsJoins || isAggregated || q.Field("setOperations") != nil || !s.takeJoinStep() {
		return
	}
	for v, values := range s.derive(known, in.inside(q, nil), conditionsOf(q.Field("jointree"))) {
		if v.depth <= in.depth() {
			known.narrow(v, values)
		}
	}
}

func (s *scanner) takeJoinStep() bool {
	s.joinSteps++
	return s.joinSteps <= maxJoinSteps
}

// joined returns the values of a kind that an expression takes from rows, or nil if they are
// unknown. They hold only if the expression is not null.
func (s *scanner) joined(known facts, in scope, expr *nodetree.Node, kind Kind) []Value {
	if !s.takeJoinStep() {
		return nil
	}
	expr = s.withoutCasts(expr)
	if v, ok := s.variable(expr, in); ok && s.kindOfLeaf(expr) == kind {
		return s.valuesInRows(known, in, v, kind)
	}
	switch {
	case expr.Kind() == "PARAM" && expr.Int("paramkind") == subqueryParam:
		return s.valuesOfOutput(subquery{in: in.inside(in.compared, allColumns), outer: known}, expr.Int("paramid"), kind)
	case expr.Kind() == "SUBLINK" && expr.Int("subLinkType") == scalarSubquery:
		return s.valuesOfOutput(subquery{in: in.inside(expr.Field("subselect"), allColumns), outer: known}, 1, kind)
	}
	return nil
}

// valuesInRows is joined for a column of a table, a view, a subquery or a CTE.
func (s *scanner) valuesInRows(known facts, in scope, v variable, kind Kind) []Value {
	entry := in.entryOf(v)
	if slices.Contains(in.resolving, entry) {
		return nil
	}
	// Facts about deeper queries would be mistaken for those of the subqueries that follow.
	known = maps.Clone(known)
	maps.DeleteFunc(known, func(other variable, values []Value) bool {
		return other.depth > v.depth || comeFrom(values, in.resolving...)
	})
	in.queries, in.compared = in.queries[:v.depth+1], nil
	q := in.queries[v.depth]
	if conditions, _ := conditionsIfPresent(q.Field("jointree"), v.entry); len(conditions) > 0 {
		known = s.derive(known, in, conditions)
	}
	if values, isKnown := known[v]; isKnown && joinedRows(values) == 0 {
		return values
	}

	allowed, used := known.about(v.depth, v.entry), s.usedColumns(in, v.entry)
	switch entry.Int("rtekind") {
	case subqueryEntry:
		return s.valuesOfOutput(subquery{in: in.inside(entry.Field("subquery"), used), outer: known, outputs: allowed}, v.column, kind)
	case cteEntry:
		return s.valuesOfOutput(cteOf(entry, in), v.column, kind)
	case relationEntry:
		oid := entry.OID("relid")
		if view := s.catalog.relations[oid].view; view != nil {
			inView := scope{views: append(slices.Clip(in.views), oid), resolving: in.resolving}
			return s.valuesOfOutput(subquery{in: inView.inside(item(view, 1), used), outputs: allowed}, v.column, kind)
		}
		return s.valuesInTable(scan{relation: oid, allowed: allowed, used: used}, in, v)
	}
	return nil
}

func (s *scanner) valuesInTable(source scan, in scope, v variable) []Value {
	r := s.catalog.relations[source.relation]
	keys := r.keys(source.allowed)
	if r.Problem != "" || len(keys) == 0 || r.Columns[v.column].Kind == "" || !r.attributeOf(v.column).IsReadable {
		return nil
	}
	maps.DeleteFunc(source.allowed, func(number int, values []Value) bool {
		return joinedRows(values) > 0 && !keys[0].covers([]int{number})
	})

	// A lookup reads these columns even if only an unused output of a subquery refers to them.
	for _, number := range append(slices.Collect(maps.Keys(source.allowed)), v.column) {
		source.used = append(slices.Clip(source.used), max(number, -number))
	}
	j := &join{scan: source, column: v.column, nullTests: nullTests(r, in, v.entry), rows: keys[0].rows, entry: in.entryOf(v)}
	j.addToChain(j.entry)
	for _, c := range keys[0].Columns {
		if !r.attributeOf(c.number).IsReadable {
			return nil
		}
		for _, value := range c.Values {
			if value.join != nil {
				j.addToChain(value.join.chain...)
			}
		}
	}
	if len(j.chain) > maxChain {
		return nil
	}
	return []Value{{join: j}}
}

func (j *join) addToChain(entries ...*nodetree.Node) {
	for _, entry := range entries {
		if !slices.Contains(j.chain, entry) {
			j.chain = append(j.chain, entry)
		}
	}
}

// nullTests returns those that the innermost query makes of all rows of an entry. If an outer join
// can put nulls in their place, a row that fails a test still matters, because it prevents that.
func nullTests(r *relation, in scope, entry int) (tests []nullTest) {
	from := in.queries[in.depth()].Field("jointree")
	if _, presence := conditionsIfPresent(from, entry); presence != always {
		return nil
	}
	conditions := conditionsOf(from)
	for len(conditions) > 0 {
		condition, arg := conditions[0], conditions[0].Field("arg")
		conditions = conditions[1:]
		if condition.Kind() == "BOOLEXPR" && condition.Field("boolop").Text() == "and" {
			conditions = append(conditions, condition.Field("args").Children()...)
		}
		isOfEntry := arg.Kind() == "VAR" && arg.Int("varlevelsup") == 0 && arg.Int("varno") == entry
		if condition.Kind() == "NULLTEST" && isOfEntry && r.Attributes[arg.Int("varattno")].IsReadable {
			tests = append(tests, nullTest{column: arg.Int("varattno"), isNull: condition.Int("nulltesttype") == 0})
		}
	}
	return tests
}

// subquery has the arguments of scanner.query.
type subquery struct {
	in      scope
	outer   facts
	outputs map[int][]Value
}

// valuesOfOutput is joined for a column of a subquery. Whatever LIMIT or GROUP BY do, a column that
// is not null has its value from a row that satisfies WHERE.
func (s *scanner) valuesOfOutput(sub subquery, number int, kind Kind) []Value {
	in := sub.in
	q := in.queries[in.depth()]
	if q == nil || q.Field("setOperations") != nil {
		return nil
	}
	expr := item(q.Field("targetList"), number).Field("expr")
	if v, ok := s.variable(expr, in); !ok || v.depth != in.depth() { // see factsOfOutput
		return nil
	}
	known := s.derive(s.pushDown(q, in, sub.outer, sub.outputs), in, conditionsOf(q.Field("jointree")))
	return s.joined(known, in, expr, kind)
}

// cteOf returns the query that an entry refers to. No facts hold there, because all its references
// share it.
func cteOf(entry *nodetree.Node, in scope) subquery {
	in.queries = in.queries[:len(in.queries)-entry.Int("ctelevelsup")]
	for _, cte := range in.queries[in.depth()].Field("cteList").Children() {
		if cte.Field("ctename").Text() == entry.Field("ctename").Text() {
			return subquery{in: in.inside(cte.Field("ctequery"), allColumns)}
		}
	}
	return subquery{in: in.inside(nil, nil)}
}

// presence says which rows of a join have a row of an entry.
type presence int

const (
	never     presence = iota // the entry is not part of the join
	sometimes                 // an outer join can put nulls in its place
	always
)

// conditionsIfPresent returns the conditions that a row of a join satisfies if it has a row of an
// entry. It leaves out the conditionsOf all rows.
func conditionsIfPresent(n *nodetree.Node, entry int) ([]*nodetree.Node, presence) {
	switch n.Kind() {
	case "RANGETBLREF":
		if n.Int("rtindex") == entry {
			return nil, always
		}
	case "FROMEXPR":
		for _, part := range n.Field("fromlist").Children() {
			if conditions, inPart := conditionsIfPresent(part, entry); inPart != never {
				return conditions, inPart
			}
		}
	case "JOINEXPR":
		for _, side := range sides {
			part := n.Field(side.field)
			conditions, inPart := conditionsIfPresent(part, entry)
			switch {
			case inPart == never:
			case n.Int("jointype") == side.matchedIn:
				return slices.Concat(conditions, conditionsOf(part), []*nodetree.Node{n.Field("quals")}), sometimes
			case n.Int("jointype") == fullJoin:
				return append(conditions, conditionsOf(part)...), sometimes
			default:
				return conditions, inPart
			}
		}
	}
	return nil, never
}
