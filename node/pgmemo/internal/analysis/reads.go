package analysis

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
)

// Read is one use of a table in a query.
type Read struct {
	Table string   // as in SQL
	Root  uint32   // the OID of the table, or of the root of its partition tree
	Uses  []string // the columns whose updates can affect the result

	// Keys are watched columns or composite keys, the one with the fewest rows first. Only rows in
	// which each column of a key has one of its values can affect the result. Without keys, any can.
	Keys []Key

	// Whole is the shape of the read if no key can be used.
	Whole Shape

	// Unwatched is the best column that would give a key if it were watched, or empty.
	Unwatched string

	// Untracked says why a write of the table could be missed although it is watched, or is empty.
	// The result must not be cached then.
	Untracked string
}

// Key is a watched column or a composite key, with the values that a query allows.
type Key struct {
	Columns []Column
	Shape   Shape

	// Scope is a watched column with fewer values, such as the tenant, or nil. A write with too many
	// values of the key invalidates the rows with its values of that column, instead of all.
	Scope *Column

	number   int     // see p2pcache.keys_of
	isUnique bool    // at most one row has each combination of values
	rows     float64 // an estimate for all its values
}

// Column is a column with the values that a query allows for it.
type Column struct {
	Name   string
	Kind   Kind
	Values []Value
	Labels map[string]string // of an enum, with the text that the triggers record for each

	number int
}

// Shape is a key, or none, with the columns that a query uses. Each shape has tags of its own, so
// that an update invalidates only those whose columns it has changed. An untracked table has the
// zero Shape.
type Shape struct {
	ID string

	key   int   // 0 for none
	scope int   // the number of Key.Scope as a key, or 0
	mask  int64 // see sql/masks.sql
}

// maxMasks bounds the tags that one write invalidates if a program selects ever new sets of
// columns. Further queries of a table count as using all its columns.
const maxMasks = 32

// read returns the Read of a scan. Its values may still have joins.
func (c *catalog) read(s scan) Read {
	r := c.relations[s.relation]
	if r.Problem != "" {
		return Read{Table: r.Name, Root: r.Root, Untracked: r.Problem}
	}
	read := Read{Table: r.Name, Root: r.Root, Keys: r.keys(s.allowed), Unwatched: r.unwatched(s.allowed)}
	mask := int64(1)
	for _, number := range slices.Sorted(maps.Keys(r.Attributes)) {
		if s.used.has(number) {
			read.Uses = append(read.Uses, r.Attributes[number].Name)
			mask |= r.Attributes[number].Mask
		}
	}
	if len(r.KnownMasks) >= maxMasks && !slices.Contains(r.KnownMasks, mask) {
		mask = -1
	}
	read.Whole = named(Shape{mask: mask})
	for i, key := range read.Keys {
		shape := Shape{key: key.number, mask: mask}
		if scope := r.scopeOf(key, s.allowed); scope != nil {
			read.Keys[i].Scope = scope
			shape.scope = slices.Index(r.Spec.Columns, scope.Name) + 1
		}
		read.Keys[i].Shape = named(shape)
	}
	return read
}

// named may give two shapes the same ID. That only lets each invalidate the other.
func named(shape Shape) Shape {
	sum := sha256.Sum256(fmt.Append(nil, shape))
	shape.ID = hex.EncodeToString(sum[:3])
	return shape
}

// scopeOf returns the column that most resembles a tenant. It has a plain value, or else it is part
// of the key and needs no lookup of its own.
func (r *relation) scopeOf(key Key, allowed map[int][]Value) *Column {
	var candidates []Column
	for _, c := range r.restricted(allowed) {
		isInKey := key.covers([]int{c.number})
		isPlain := len(c.Values) == 1 && c.Values[0] == Value{Param: c.Values[0].Param} && c.Values[0].Param > 0
		isUsable := isPlain || (isInKey && r.leadsIndex(c))
		isIdentifier := c.Kind == Integer || c.Kind == Text || c.Kind == UUID
		isWider := !r.key(0, []Column{c}).isUnique && (!isInKey || len(key.Columns) > 1)
		if r.Columns[c.number].IsWatched && r.attributeOf(c.number).IsReadable && isUsable && isIdentifier && isWider {
			candidates = append(candidates, c)
		}
	}
	if len(candidates) == 0 {
		return nil
	}
	if i := slices.IndexFunc(candidates, r.leadsIndex); i >= 0 {
		return &candidates[i]
	}
	widest := slices.MaxFunc(candidates, func(a, b Column) int { return cmp.Compare(r.rowsPerValue(a), r.rowsPerValue(b)) })
	return &widest
}

// leadsIndex reports whether a column is the first of several in a unique index.
func (r *relation) leadsIndex(c Column) bool {
	return slices.ContainsFunc(r.Uniques, func(numbers []int) bool { return len(numbers) > 1 && numbers[0] == c.number })
}

// keys returns the keys that some facts give. A key that needs a join costs another query, so it
// is only among them if it is the best one.
func (r *relation) keys(allowed map[int][]Value) []Key {
	watched := make(map[string]Column)
	for _, column := range r.restricted(allowed) {
		if r.Columns[column.number].IsWatched {
			watched[column.Name] = column
		}
	}
	var direct, joined []Key
	add := func(number int, names ...string) {
		var columns []Column
		for _, name := range names {
			column, ok := watched[name]
			if !ok {
				return
			}
			columns = append(columns, column)
		}
		if key := r.key(number, columns); key.IsJoined() {
			joined = append(joined, key)
		} else {
			direct = append(direct, key)
		}
	}
	for i, names := range r.Spec.Keys {
		add(len(r.Spec.Columns)+i+1, names...)
	}
	for i, name := range r.Spec.Columns {
		add(i+1, name)
	}
	slices.SortStableFunc(direct, compareKeys)
	if len(joined) == 0 {
		return direct
	}
	best := slices.MinFunc(joined, compareKeys)
	if len(direct) > 0 && !best.isWorthALookup(direct[0]) {
		return direct
	}
	return slices.Insert(direct, 0, best)
}

// isWorthALookup reports whether a joined key is better than a direct one. Estimates are averages,
// which say little of the largest tenant. So they do not count if the join has the same conditions.
func (k Key) isWorthALookup(direct Key) bool {
	isNarrower := true
	for _, c := range direct.Columns {
		isKept := k.covers([]int{c.number}) || (k.isUnique && k.joinsBy(c.Values))
		isNarrower = isNarrower && isKept
	}
	return !direct.isUnique && (isNarrower || compareKeys(k, direct) < 0)
}

// joinsBy reports whether some values also restrict rows from which a key takes its own.
func (k Key) joinsBy(values []Value) bool {
	for _, column := range k.Columns {
		for _, v := range column.Values {
			if v.join != nil && v.join.uses(values[0]) {
				return true
			}
		}
	}
	return false
}

// unwatched returns the best column that some facts restrict, and that is not watched.
func (r *relation) unwatched(allowed map[int][]Value) string {
	var keys []Key
	for _, column := range r.restricted(allowed) {
		if !r.Columns[column.number].IsWatched && column.Kind != Boolean {
			keys = append(keys, r.key(0, []Column{column}))
		}
	}
	if len(keys) == 0 {
		return ""
	}
	return slices.MinFunc(keys, compareKeys).Columns[0].Name
}

// restricted returns the columns that some facts are about, and that could be watched.
func (r *relation) restricted(allowed map[int][]Value) (columns []Column) {
	for _, number := range slices.Sorted(maps.Keys(allowed)) {
		if c, ok := r.Columns[number]; ok {
			columns = append(columns, Column{Name: c.Name, Kind: c.Kind, Values: allowed[number], Labels: c.Labels, number: number})
		}
	}
	return columns
}

// key estimates the rows of a key. Estimates decide only how precise a dependency is.
func (r *relation) key(number int, columns []Column) Key {
	key := Key{Columns: columns, number: number}
	key.isUnique = slices.ContainsFunc(r.Uniques, key.covers)
	key.rows = 1
	if !key.isUnique {
		var each []float64
		for _, column := range columns {
			each = append(each, r.rowsPerValue(column))
		}
		key.rows = max(1, slices.Min(each)/float64(len(columns)))
	}
	combinations := 1.0 // the joined columns of a key mostly come from the same rows
	for _, column := range columns {
		combinations = max(combinations, joinedRows(column.Values))
	}
	key.rows *= combinations
	return key
}

func (r *relation) rowsPerValue(column Column) float64 {
	const (
		withoutStatistics = 10
		ofAStatus         = 1000 // a literal is mostly a status or the like
	)
	rows := cmp.Or(r.Columns[column.number].RowsPerValue, withoutStatistics)
	isLiteral := !slices.ContainsFunc(column.Values, func(v Value) bool { return v.Param != 0 || v.join != nil })
	if isLiteral || column.Kind == Boolean || column.Kind == Enum {
		return rows * ofAStatus
	}
	return rows
}

// covers reports whether a key has all of some columns.
func (k Key) covers(numbers []int) bool {
	for _, number := range numbers {
		if !slices.ContainsFunc(k.Columns, func(c Column) bool { return c.number == number }) {
			return false
		}
	}
	return true
}

// IsJoined reports whether some values of a key come from rows.
func (k Key) IsJoined() bool { return slices.ContainsFunc(k.Columns, Column.isJoined) }

func (c Column) isJoined() bool { return joinedRows(c.Values) > 0 }

// compareKeys puts the better key first.
func compareKeys(a, b Key) int {
	switch {
	case a.rows != b.rows:
		return cmp.Compare(a.rows, b.rows)
	case a.isUnique == b.isUnique:
		return 0
	case a.isUnique:
		return -1
	}
	return 1
}

// Hint returns the statement that would give a read a key, or "".
func (r Read) Hint() string {
	if len(r.Keys) > 0 || r.Unwatched == "" {
		return ""
	}
	return fmt.Sprintf("SELECT p2pcache.watch(%s, %s)", Literal(r.Table), Literal(r.Unwatched))
}
