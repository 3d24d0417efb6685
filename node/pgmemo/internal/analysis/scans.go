package analysis

import (
	"maps"
	"slices"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/nodetree"
)

// The walk of a tree passes facts from each node down to its children. A fact says: a row of this
// node can affect the result only if this column has one of these values. A null is never among
// them. At a table, the facts about its own columns become those of its scan.
//
// Each fact holds for any data. So a write cannot change the result unless its old or its new row
// fits all facts of some scan. A scan without facts is always correct, and is the default.

// Constants of PostgreSQL's enums RTEKind and JoinType.
const (
	relationEntry = 0
	subqueryEntry = 1
	joinEntry     = 2
	cteEntry      = 6
	groupEntry    = 9

	innerJoin = 0
	leftJoin  = 1
	fullJoin  = 2
	rightJoin = 3
)

// sides are those of a join, each with the kind of outer join in which its rows need a match.
var sides = []struct {
	field     string
	matchedIn int
}{{"larg", rightJoin}, {"rarg", leftJoin}}

// scan is one use of a table.
type scan struct {
	relation uint32
	allowed  map[int][]Value // by the number of a column
	used     columnSet

	comparisons []comparison // with the clock
}

// variable is a column of an entry in the range table of a query. A negative number stands for
// lower(column).
type variable struct{ depth, entry, column int }

// facts are never changed once they are passed on.
type facts map[variable][]Value

// about returns the facts about the columns of an entry.
func (f facts) about(depth, entry int) map[int][]Value {
	allowed := make(map[int][]Value)
	for v, values := range f {
		if v.depth == depth && v.entry == entry {
			allowed[v.column] = values
		}
	}
	return allowed
}

// scope is where a node is.
type scope struct {
	queries  []*nodetree.Node // around the node, the innermost one last
	needed   []columnSet      // for each of these, its output columns that can affect the result
	compared *nodetree.Node   // the subquery of the IN whose comparison the node is part of, or nil
	views    []uint32         // that are being expanded
	ownsArgs bool             // parameters are those of the statement, and not those of a function

	followsJoins bool             // see scanner.derive
	resolving    []*nodetree.Node // the entries whose facts are being sought, so no join may read them
}

func (s scope) depth() int { return len(s.queries) - 1 }

// inside returns the scope of the parts of a query.
func (s scope) inside(q *nodetree.Node, needed columnSet) scope {
	s.needed = append(slices.Clip(s.needed[:len(s.queries)]), needed)
	s.queries = append(slices.Clip(s.queries), q)
	s.compared = nil
	return s
}

func (s scope) entryOf(v variable) *nodetree.Node {
	return item(s.queries[v.depth].Field("rtable"), v.entry)
}

type scanner struct {
	catalog     *catalog
	hiddenParam int // gives no facts
	scans       []scan
	joinSteps   int
	references  map[*nodetree.Node][]reference // by query
}

// findScans returns the scans of a statement, and of its views and functions.
func findScans(c *catalog, tree *nodetree.Node) []scan {
	s := &scanner{catalog: c}
	s.expression(tree, scope{ownsArgs: true}, nil)
	ofStatement := len(s.scans)
	for _, oid := range slices.Sorted(maps.Keys(c.functions)) {
		for _, tree := range c.functions[oid].trees {
			s.expression(tree, scope{}, nil)
		}
	}
	// A function may set its own TimeZone, and may share a view with the statement.
	if len(comparedTimes(s.scans[ofStatement:])) > 0 {
		for i := range s.scans {
			s.scans[i].comparisons = nil
		}
	}
	return s.scans
}

// expression walks the outermost queries in any node.
func (s *scanner) expression(n *nodetree.Node, in scope, known facts) {
	n.Walk(func(q *nodetree.Node) bool {
		switch {
		case q.Kind() == "QUERY":
			s.query(in.inside(q, allColumns), known, nil)
		case q.Kind() == "SUBLINK" && q.Int("subLinkType") == existsSubquery:
			s.query(in.inside(q.Field("subselect"), nil), known, nil)
		default:
			return true
		}
		return false
	})
}

// query walks the innermost query of a scope. outer is about the queries around it, and outputs is
// about its own columns.
func (s *scanner) query(in scope, outer facts, outputs map[int][]Value) {
	q := in.queries[in.depth()]
	from := q.Field("jointree")
	known := s.derive(s.pushDown(q, in, outer, outputs), in, conditionsOf(from))

	byEntry := make(map[int]facts)
	s.join(from, in, known, byEntry)
	for i, entry := range q.Field("rtable").Children() {
		own, isJoined := byEntry[i+1]
		if !isJoined { // such as an operand of UNION
			own = outer
		}
		s.entry(entry, i+1, in, own)
	}
	for field, value := range q.Fields() {
		switch field {
		case "jointree", "rtable":
		case "targetList", "havingQual":
			s.expression(value, in, factsOfOutput(q, in, outer, known))
		default:
			s.expression(value, in, outer)
		}
	}
}

// factsOfOutput returns the facts for the select list and HAVING of a query. known are those of its
// FROM clause.
//
// An aggregate without GROUP BY, or with an empty grouping set, has a row even if WHERE holds for
// none. So what WHERE implies of outer columns does not hold there. What it implies of the query's
// own columns does, because these only occur in the arguments of aggregates, or are null.
func factsOfOutput(q *nodetree.Node, in scope, outer, known facts) facts {
	isAggregated := q.Is("hasAggs") || q.Field("havingQual") != nil
	isOneGroup := isAggregated && q.Field("groupClause") == nil
	if !isOneGroup && q.Field("groupingSets") == nil {
		return known
	}
	kept := make(facts)
	maps.Copy(kept, outer)
	for v, values := range known {
		if v.depth == in.depth() {
			kept[v] = values
		}
	}
	return kept
}

// pushDown turns facts about the columns of a query into facts about its FROM clause. That is
// wrong if one row can affect the output that is made of another.
func (s *scanner) pushDown(q *nodetree.Node, in scope, outer facts, outputs map[int][]Value) facts {
	known := make(facts)
	maps.Copy(known, outer)
	for _, clause := range []string{"limitCount", "limitOffset", "windowClause", "setOperations", "groupingSets"} {
		if q.Field(clause) != nil {
			return known
		}
	}
	if q.Is("hasDistinctOn") {
		return known
	}
	for _, target := range q.Field("targetList").Children() {
		v, ok := s.variable(target.Field("expr"), in)
		if !ok || v.depth != in.depth() {
			continue
		}
		if values, isKnown := outputs[target.Int("resno")]; isKnown {
			known.narrow(v, values)
		}
		if values, isKnown := outputs[-target.Int("resno")]; isKnown && v.column > 0 {
			v.column = -v.column
			known.narrow(v, values)
		}
	}
	return known
}

// conditionsOf returns the conditions that all rows of a join satisfy.
func conditionsOf(join *nodetree.Node) (all []*nodetree.Node) {
	var parts []*nodetree.Node
	switch kind := join.Kind(); {
	case kind == "FROMEXPR":
		all, parts = append(all, join.Field("quals")), join.Field("fromlist").Children()
	case kind != "JOINEXPR":
	case join.Int("jointype") == innerJoin:
		all, parts = append(all, join.Field("quals")), append(parts, join.Field("larg"), join.Field("rarg"))
	case join.Int("jointype") == leftJoin:
		parts = append(parts, join.Field("larg"))
	case join.Int("jointype") == rightJoin:
		parts = append(parts, join.Field("rarg"))
	}
	for _, part := range parts {
		all = append(all, conditionsOf(part)...)
	}
	return all
}

// join notes the facts for each entry of a join. known includes its conditionsOf.
func (s *scanner) join(n *nodetree.Node, in scope, known facts, byEntry map[int]facts) {
	s.expression(n.Field("quals"), in, known)
	switch n.Kind() {
	case "RANGETBLREF":
		byEntry[n.Int("rtindex")] = known
	case "FROMEXPR":
		for _, part := range n.Field("fromlist").Children() {
			s.join(part, in, known, byEntry)
		}
	case "JOINEXPR":
		// The ON clause of an outer join restricts only the side whose rows need a match.
		for _, side := range sides {
			part := n.Field(side.field)
			conditions := conditionsOf(part)
			if n.Int("jointype") == side.matchedIn {
				conditions = append(conditions, n.Field("quals"))
			}
			s.join(part, in, s.derive(known, in, conditions), byEntry)
		}
	}
}

// entry walks the entry of a range table that has an index.
func (s *scanner) entry(entry *nodetree.Node, index int, in scope, known facts) {
	allowed := known.about(in.depth(), index)
	switch oid := entry.OID("relid"); {
	case entry.Int("rtekind") == subqueryEntry:
		s.query(in.inside(entry.Field("subquery"), s.usedColumns(in, index)), known, allowed)
	case entry.Int("rtekind") != relationEntry:
		s.expression(entry, in, known)
	case s.catalog.relations[oid].view == nil:
		s.scans = append(s.scans, scan{oid, allowed, s.usedColumns(in, index), s.comparisons(in, index, s.catalog.relations[oid])})
	case !slices.Contains(in.views, oid): // in version 15, a view has two entries for itself
		inView := scope{views: append(slices.Clip(in.views), oid)}
		for _, q := range s.catalog.relations[oid].view.Children() {
			s.query(inView.inside(q, s.usedColumns(in, index)), nil, allowed)
		}
	}
}
