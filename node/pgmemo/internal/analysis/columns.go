package analysis

import (
	"slices"
	"strconv"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/nodetree"
)

// columnSet has the numbers of some columns.
type columnSet []int

// wholeRow is the number of the column that stands for all.
const wholeRow = 0

var allColumns = columnSet{wholeRow}

func (c columnSet) has(number int) bool {
	return slices.Contains(c, number) || slices.Contains(c, wholeRow)
}

// usedColumns returns the columns of an entry of the innermost query that can affect the result.
// The server lists those of a table or a view. But it includes all that a view or a subquery
// selects, even if the query around it does not use them.
func (s *scanner) usedColumns(in scope, index int) columnSet {
	q, needed := in.queries[in.depth()], in.needed[in.depth()]
	entry := item(q.Field("rtable"), index)
	listed := allColumns
	if entry.Int("rtekind") == relationEntry {
		listed = selectedColumns(q, entry)
		if needed.has(wholeRow) {
			return listed
		}
	}
	if q.Field("setOperations") != nil { // no variable refers to most of their operands
		return listed
	}

	// DISTINCT, GROUP BY, ORDER BY and windows refer to their targets by ressortgroupref.
	isUnused := func(target *nodetree.Node) bool {
		isNeeded := needed.has(target.Int("resno")) || target.Int("ressortgroupref") != 0
		return !isNeeded && !q.Is("hasTargetSRFs")
	}
	var used columnSet
	for _, r := range s.referencesOf(q) {
		switch {
		case r.target != nil && isUnused(r.target):
		case item(q.Field("rtable"), r.entry).Int("rtekind") == joinEntry: // it may stand for any
			return listed
		case r.entry == index:
			used = append(used, r.column)
		}
	}
	return sortedSet(used)
}

// reference is a variable in a query, or in its subqueries, that refers to an entry of that query.
type reference struct {
	entry, column int
	target        *nodetree.Node // the item of the select list that it is part of, or nil
}

func (s *scanner) referencesOf(q *nodetree.Node) []reference {
	all, ok := s.references[q]
	if ok {
		return all
	}
	for field, value := range q.Fields() {
		if field != "targetList" {
			all = appendReferences(all, value, 0, nil)
			continue
		}
		for _, target := range value.Children() {
			all = appendReferences(all, target, 0, target)
		}
	}
	if s.references == nil {
		s.references = make(map[*nodetree.Node][]reference)
	}
	s.references[q] = all
	return all
}

// appendReferences appends those in a node that is some levels of subqueries below their query.
func appendReferences(all []reference, root *nodetree.Node, levels int, target *nodetree.Node) []reference {
	root.Walk(func(n *nodetree.Node) bool {
		switch kind := n.Kind(); {
		case kind == "VAR" && n.Int("varlevelsup") == levels:
			all = append(all, reference{entry: n.Int("varno"), column: n.Int("varattno"), target: target})
		case kind == "RANGETBLENTRY" && n.Int("rtekind") == joinEntry: // it lists all columns of both sides
			return false
		case kind == "QUERY":
			for _, value := range n.Fields() {
				all = appendReferences(all, value, levels+1, target)
			}
			return false
		}
		return true
	})
	return all
}

// selectedColumns returns the columns of an entry of a query for which the server checks the
// privilege SELECT. From version 16 on, they are in a list of the query.
func selectedColumns(q, entry *nodetree.Node) (numbers columnSet) {
	const offset = 7 // for the system columns
	if index := entry.Int("perminfoindex"); index > 0 {
		entry = item(q.Field("rteperminfos"), index)
	}
	set := entry.Field("selectedCols").Children()
	if len(set) == 0 {
		return allColumns
	}
	for _, member := range set[1:] { // a set begins with "b"
		number, _ := strconv.Atoi(member.Text()) // SelfTest checks the format
		numbers = append(numbers, number-offset)
	}
	return numbers
}
