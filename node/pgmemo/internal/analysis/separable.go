package analysis

import (
	"slices"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/nodetree"
)

// An array parameter is separable if the result has a column that assigns each row to an element,
// and no element's rows are affected by the table rows that another element selects.
//
// The proof is a second walk, of "SELECT * FROM (query) WHERE column = element". Its fact about the
// column must reach all that the parameter restricts. It stops wherever one row can affect the
// output that is made of another: see pushDown.

// element stands for one element of an array. No parameter or literal is equal to it.
var element = Value{Param: -1}

// findSeparable returns the numbers of the separable parameters of a statement with some scans.
func findSeparable(c *catalog, tree *nodetree.Node, scans []scan) (separable []int) {
	q := outermostQuery(tree)
	for _, param := range arraysUsedOnce(c, tree, scans) {
		isSeparatedBy := func(target *nodetree.Node) bool {
			if target.Is("resjunk") { // only ORDER BY or GROUP BY has it
				return false
			}
			s := &scanner{catalog: c, hiddenParam: param}
			s.query(scope{ownsArgs: true}.inside(q, allColumns), nil, map[int][]Value{target.Int("resno"): {element}})
			return reachesAll(Value{Param: param, IsArray: true}, scans, s.scans)
		}
		if slices.ContainsFunc(q.Field("targetList").Children(), isSeparatedBy) {
			separable = append(separable, param)
		}
	}
	return separable
}

// arraysUsedOnce returns the array parameters that restrict a scan, and have no other use. With a
// second use, a row could belong to two elements.
func arraysUsedOnce(c *catalog, tree *nodetree.Node, scans []scan) (params []int) {
	s := &scanner{catalog: c}
	uses := make(map[int]int)
	tree.Walk(func(n *nodetree.Node) bool {
		uses[s.paramOf(n, scope{ownsArgs: true})]++
		return true
	})
	for _, scan := range scans {
		for _, values := range scan.allowed {
			for _, v := range values {
				if v.IsArray && uses[v.Param] == 1 {
					params = append(params, v.Param)
				}
			}
		}
	}
	return sortedSet(params)
}

func outermostQuery(tree *nodetree.Node) (q *nodetree.Node) {
	tree.Walk(func(n *nodetree.Node) bool {
		if n.Kind() == "QUERY" {
			q = n
		}
		return q == nil
	})
	return q
}

// reachesAll reports whether each column that an array restricts in scans is restricted to the
// element in ofElement. Both walks visit the scans in the same order. The second one lacks those
// of functions, which come last, and which no parameter restricts.
func reachesAll(array Value, scans, ofElement []scan) bool {
	for i, s := range scans {
		if s.uses(array) && !reaches(array, s, ofElement[i]) {
			return false
		}
	}
	return true
}

// reaches is reachesAll for one scan, and for those from which its joins take their values.
func reaches(array Value, s, ofElement scan) bool {
	for column, values := range s.allowed {
		others := ofElement.allowed[column]
		if slices.Contains(values, array) && (len(values) > 1 || !slices.Equal(others, []Value{element})) {
			return false
		}
		for i, v := range values {
			if v.join == nil || !v.join.uses(array) {
				continue
			}
			if len(others) != len(values) || !v.join.isSameColumn(others[i].join) || !reaches(array, v.join.scan, others[i].join.scan) {
				return false
			}
		}
	}
	return true
}

// uses reports whether a value restricts a scan, also through joins.
func (s scan) uses(value Value) bool {
	for _, values := range s.allowed {
		for _, v := range values {
			if v == value || (v.join != nil && v.join.uses(value)) {
				return true
			}
		}
	}
	return false
}

func (j *join) isSameColumn(other *join) bool {
	return other != nil && j.entry == other.entry && j.column == other.column
}
