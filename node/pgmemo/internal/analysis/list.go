package analysis

import (
	"slices"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/nodetree"
)

// List is the condition "column = ANY (parameter)" of a query that only filters one table, and
// selects that column. Its result is the union of those for the single values, in no defined order.
type List struct {
	Param  int    // from 1
	Output int    // the index of the column in the result
	Type   uint32 // one of keyTypes; a value of it is valid for the column and for the parameter

	// CanWiden says that the query has an index without the condition too, and cannot fail for any
	// row.
	CanWiden bool
}

// keyTypes are in the order of their ranges. arrayTypes has their arrays.
var (
	keyTypes   = []uint32{pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.TextOID, pgtype.VarcharOID, pgtype.UUIDOID}
	arrayTypes = []uint32{pgtype.Int2ArrayOID, pgtype.Int4ArrayOID, pgtype.Int8ArrayOID, pgtype.TextArrayOID, pgtype.VarcharArrayOID, pgtype.UUIDArrayOID}
)

// findList returns the List of a statement whose other fields are complete, or nil.
func findList(c *catalog, tree *nodetree.Node, described *Query, scans []scan) *List {
	q := outermostQuery(tree)
	if len(scans) != 1 || !onlyFilters(q, scans[0].relation) {
		return nil
	}
	isText := func(oid uint32) bool { return c.types[oid].Kind == Text }
	if !described.IsUTF8 && slices.ContainsFunc(described.Params, isText) { // a valid one could fail
		return nil
	}
	s, conditions := &scanner{catalog: c}, conjuncts(q.Field("jointree").Field("quals"))
	for i, condition := range conditions {
		if condition.Kind() != "SCALARARRAYOPEXPR" || !condition.Is("useOr") || !s.isEquality(condition) {
			continue
		}
		args := condition.Field("args").Children()
		column, array := s.withoutCasts(args[0]), s.withoutCasts(args[1])
		l := &List{Param: s.paramOf(array, scope{ownsArgs: true})}
		l.Output = slices.IndexFunc(q.Field("targetList").Children(), func(target *nodetree.Node) bool {
			expr := target.Field("expr")
			return expr.Kind() == "VAR" && expr.Int("varattno") == column.Int("varattno")
		})
		narrower := min(slices.Index(keyTypes, column.OID("vartype")), slices.Index(arrayTypes, array.OID("paramtype")))
		if narrower < 0 || l.Output < 0 || !slices.Contains(described.Separable, l.Param) {
			continue
		}
		l.Type = keyTypes[narrower]
		others := slices.Delete(slices.Clone(conditions), i, i+1)
		l.CanWiden = isPlainValue(args[0]) && s.cannotFail(q, others) && c.hasWiderKey(scans[0], column.Int("varattno"))
		return l
	}
	return nil
}

// onlyFilters reports whether each row of a query is made of one row of a table, and has no order.
func onlyFilters(q *nodetree.Node, table uint32) bool {
	clauses := []string{
		"cteList", "groupClause", "groupingSets", "havingQual", "windowClause", "distinctClause",
		"sortClause", "limitCount", "limitOffset", "setOperations",
	}
	hasClause := slices.ContainsFunc(clauses, func(name string) bool { return q.Field(name) != nil })
	entries := q.Field("rtable").Children()
	isOfTable := len(entries) == 1 && entries[0].OID("relid") == table
	return isOfTable && !hasClause && !slices.ContainsFunc([]string{"hasAggs", "hasTargetSRFs", "hasSubLinks"}, q.Is)
}

// conjuncts returns the parts of a condition that AND connects.
func conjuncts(condition *nodetree.Node) (all []*nodetree.Node) {
	if condition.Field("boolop").Text() != "and" {
		return []*nodetree.Node{condition}
	}
	for _, arg := range condition.Field("args").Children() {
		all = append(all, conjuncts(arg)...)
	}
	return all
}

// cannotFail reports whether a query selects only stored columns, and some conditions only compare
// such columns.
func (s *scanner) cannotFail(q *nodetree.Node, conditions []*nodetree.Node) bool {
	var values []*nodetree.Node
	for _, target := range q.Field("targetList").Children() {
		values = append(values, target.Field("expr"))
	}
	for _, condition := range conditions {
		switch {
		case condition.Kind() == "OPEXPR" && s.isEquality(condition):
			values = append(values, condition.Field("args").Children()...)
		case condition.Kind() == "NULLTEST":
			values = append(values, condition.Field("arg"))
		default:
			values = append(values, condition)
		}
	}
	for _, column := range s.catalog.relations[item(q.Field("rtable"), 1).OID("relid")].Attributes {
		if column.Mask == -1 { // a virtual column is an expression
			return false
		}
	}
	return !slices.ContainsFunc(values, func(n *nodetree.Node) bool { return !isPlainValue(n) })
}

func isPlainValue(n *nodetree.Node) bool {
	if n.Kind() == "RELABELTYPE" {
		n = n.Field("arg")
	}
	return n.Kind() == "VAR" || n.Kind() == "PARAM" || n.Kind() == "CONST"
}

// hasWiderKey reports whether an index finds few rows of a scan by any one value of another column
// than that of the list. If the list has unique keys, its single rows are invalidated less often.
func (c *catalog) hasWiderKey(s scan, listed int) bool {
	r := c.relations[s.relation]
	if slices.ContainsFunc(r.Uniques, func(numbers []int) bool { return slices.Equal(numbers, []int{listed}) }) {
		return false
	}
	return slices.ContainsFunc(r.restricted(s.allowed), func(column Column) bool {
		described := r.Columns[column.number]
		isIndexed := described.IsWatched && slices.Contains(r.IndexedFirst, column.number)
		findsFew := column.Kind != Boolean && !column.Values[0].IsArray && !described.hasCommonValue()
		return isIndexed && findsFew && column.number != listed
	})
}
