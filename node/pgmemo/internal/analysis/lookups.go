package analysis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Lookup is a query that finds the values of joined keys. A load reads the stamps of the Source,
// runs the lookup, reads the stamps of the joined rows, and then runs its own query. If the result
// of the lookup changes meanwhile, a stamp of the Source is outdated. If it does not, each joined
// row that the query reads is among those whose stamps were read before.
//
// More columns in the query's own result could not replace it: they would arrive after the rows
// were read, and would lack the rows that a condition has removed.
type Lookup struct {
	Source  Read    // it has one key
	Inputs  []Input // the parameters of the SQL; the columns of that key come first
	Outputs []Column

	// SQL selects the texts of the source's key, separated by commas, and then those of the Outputs.
	SQL string

	relation  *relation
	nullTests []nullTest
}

// Input is a column by which a Lookup selects rows.
type Input struct {
	Column
	IsArray bool // else it has at most one value
}

// IsSkewed reports whether the statistics suggest that its cost varies widely with its arguments.
func (l *Lookup) IsSkewed() bool {
	var key Key
	for _, input := range l.Inputs {
		key.Columns = append(key.Columns, input.Column)
	}
	r := l.relation
	return !slices.ContainsFunc(r.Uniques, key.covers) && slices.ContainsFunc(key.Columns, func(c Column) bool {
		return slices.Contains(r.IndexedFirst, c.number) && r.Columns[c.number].hasCommonValue()
	})
}

func (l *Lookup) sql() string {
	var key, outputs []string
	for _, c := range l.Source.Keys[0].Columns {
		key = append(key, l.relation.Columns[c.number].TextSQL)
	}
	for _, c := range l.Outputs {
		name, text := l.relation.attributeOf(c.number).Identifier, l.relation.Columns[c.number].TextSQL
		outputs = append(outputs, fmt.Sprintf("CASE WHEN r.%s IS NOT NULL THEN pg_catalog.concat(%s) END", name, text))
	}
	return fmt.Sprintf("SELECT pg_catalog.concat_ws(',', %s), %s FROM %s r WHERE %s",
		strings.Join(key, ", "), strings.Join(outputs, ", "), l.relation.QualifiedName, strings.Join(l.conditions(1), " AND "))
}

// conditions returns those for the rows r. The parameters of the Inputs begin with a number.
func (l *Lookup) conditions(first int) (conditions []string) {
	for i, input := range l.Inputs {
		conditions = append(conditions, l.condition(input, first+i))
	}
	for _, test := range l.nullTests {
		operator := " IS NOT NULL"
		if test.isNull {
			operator = " IS NULL"
		}
		conditions = append(conditions, "r."+l.relation.attributeOf(test.column).Identifier+operator)
	}
	return conditions
}

// parameterTypes has no type for the kinds whose parameters take that of their column.
var parameterTypes = map[Kind]string{Integer: "int8", Text: "text", UUID: "uuid", Boolean: "bool", Date: "date", Bytes: "bytea"}

func (l *Lookup) condition(input Input, number int) string {
	described := l.relation.Columns[input.number]
	left := "r." + l.relation.attributeOf(input.number).Identifier
	if input.number < 0 {
		left = "pg_catalog.lower(" + left + ")"
	}
	right := fmt.Sprintf("$%d", number)
	if name, ok := parameterTypes[input.Kind]; ok {
		right += "::pg_catalog." + name
		if input.IsArray {
			right += "[]"
		}
	}
	if input.IsArray {
		right = "ANY (" + right + ")"
	}
	return fmt.Sprintf("%s OPERATOR(%s.=) %s", left, cmp.Or(described.Schema, "pg_catalog"), right)
}

// lookups turns joins into Lookups. Joins of the same rows share one.
type lookups struct {
	catalog *catalog
	all     []*Lookup
	byJoin  map[*join]*Lookup
}

// resolve gives each join among the values of a key its Lookup.
func (ls *lookups) resolve(key *Key) {
	key.Columns = slices.Clone(key.Columns)
	for i, column := range key.Columns {
		values := slices.Clone(column.Values)
		for j, v := range values {
			if v.join == nil {
				continue
			}
			if ls.byJoin[v.join] == nil {
				ls.byJoin[v.join] = ls.lookupOf(v.join)
			}
			values[j].Lookup = ls.byJoin[v.join]
			values[j].Output = values[j].Lookup.output(v.join.column)
		}
		key.Columns[i].Values = values
		if key.Scope != nil && key.Scope.number == column.number {
			key.Scope = &key.Columns[i]
		}
	}
}

func (ls *lookups) lookupOf(j *join) *Lookup {
	l := &Lookup{Source: ls.catalog.read(j.scan), relation: ls.catalog.relations[j.relation], nullTests: j.nullTests}
	l.Source.Keys = l.Source.Keys[:1]
	key := &l.Source.Keys[0]
	ls.resolve(key)

	l.setInputs(*key, j.scan)
	if i := slices.IndexFunc(ls.all, l.hasSameRows); i >= 0 {
		return ls.all[i]
	}
	ls.all = append(ls.all, l)
	return l
}

// setInputs takes a key whose joins have their Lookups, and the other facts of its scan.
func (l *Lookup) setInputs(key Key, s scan) {
	// The other conditions need not be watched, because the shape has their columns.
	columns := slices.Clone(key.Columns)
	for _, c := range l.relation.restricted(s.allowed) {
		if !key.covers([]int{c.number}) && !c.isJoined() && l.relation.attributeOf(c.number).IsReadable {
			columns = append(columns, c)
		}
	}
	for _, c := range columns {
		isArray := len(c.Values) > 1 || c.Values[0].IsArray || c.isJoined()
		l.Inputs = append(l.Inputs, Input{Column: c, IsArray: isArray})
	}
}

func (l *Lookup) hasSameRows(other *Lookup) bool {
	isSameValue := func(a, b Value) bool {
		a.join, b.join = nil, nil
		return a == b
	}
	isSameInput := func(a, b Input) bool {
		return a.number == b.number && slices.EqualFunc(a.Values, b.Values, isSameValue)
	}
	return l.relation == other.relation && l.Source.Keys[0].Shape == other.Source.Keys[0].Shape &&
		slices.EqualFunc(l.Inputs, other.Inputs, isSameInput) && slices.Equal(l.nullTests, other.nullTests)
}

// output returns the index of a column in the Outputs, and adds it if necessary.
func (l *Lookup) output(number int) int {
	if i := slices.IndexFunc(l.Outputs, func(c Column) bool { return c.number == number }); i >= 0 {
		return i
	}
	described := l.relation.Columns[number]
	l.Outputs = append(l.Outputs, Column{Name: described.Name, Kind: described.Kind, number: number})
	return len(l.Outputs) - 1
}

// canPay reports whether the joined key of a read could save a reload. It cannot if the result is
// not cached, or if another read depends on all rows in the same columns.
func canPay(read Read, all []Read) bool {
	return !slices.ContainsFunc(all, func(other Read) bool {
		covers := other.Root == read.Root && len(other.Keys) == 0 && read.Whole.mask&^other.Whole.mask == 0
		return covers || other.Untracked != ""
	})
}
