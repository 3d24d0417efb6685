package analysis

import (
	"encoding/binary"
	"maps"
	"regexp"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/nodetree"
)

// These match built-in functions. A cast between integers keeps the value, or fails.
var (
	equalityFunction = regexp.MustCompile(`^(int[248]{1,2}eq|texteq|uuid_eq|booleq|enum_eq|date_eq|byteaeq)$`)
	integerCast      = regexp.MustCompile(`^int[248]$`)
	lowerFunction    = regexp.MustCompile(`^lower$`)
	unnestFunction   = regexp.MustCompile(`^unnest$`)
)

// Constants of PostgreSQL's enums ParamKind and SubLinkType.
const (
	externalParam = 0
	subqueryParam = 2

	existsSubquery = 0
	anySubquery    = 2
	scalarSubquery = 4
)

const defaultCollation = 100

// narrow adds a fact, unless one with fewer values is known.
func (f facts) narrow(v variable, values []Value) {
	if old, ok := f[v]; !ok || weight(values) < weight(old) {
		f[v] = values
	}
}

// weight takes an array for a few values. A join costs a query, so it weighs more than any others.
func weight(values []Value) (sum int) {
	const ofJoin, mostRows = 100_000, 1e9
	for _, v := range values {
		switch {
		case v.join != nil:
			sum += ofJoin + int(min(v.join.rows, mostRows))
		case v.IsArray:
			sum += 4
		default:
			sum++
		}
	}
	return sum
}

// progress changes whenever narrow adds or replaces a fact.
func (f facts) progress() [2]int {
	total := 0
	for _, values := range f {
		total += weight(values)
	}
	return [2]int{len(f), total}
}

// derive returns what is known of the rows that also satisfy some conditions. Joins come last,
// because they use all other facts about their tables.
func (s *scanner) derive(known facts, in scope, conditions []*nodetree.Node) facts {
	all := make(facts)
	maps.Copy(all, known)
	for _, followsJoins := range []bool{false, true} {
		in.followsJoins = followsJoins
		for before := [2]int{-1}; before != all.progress(); { // a = b may come before b = $1
			before = all.progress()
			for _, condition := range conditions {
				s.learn(all, in, condition)
			}
		}
	}
	return all
}

// learn adds what follows if a condition is true.
func (s *scanner) learn(known facts, in scope, condition *nodetree.Node) {
	args := condition.Field("args").Children()
	switch kind, op := condition.Kind(), condition.Field("boolop").Text(); {
	case kind == "BOOLEXPR" && op == "and":
		for _, arg := range args {
			s.learn(known, in, arg)
		}
	case kind == "BOOLEXPR" && op == "or":
		s.learnFromAny(known, in, args)
	case kind == "BOOLEXPR" && op == "not":
		s.learnEqual(known, in, args[0], []Value{{Literal: "f"}})
	case kind == "VAR":
		s.learnEqual(known, in, condition, []Value{{Literal: "t"}})
	case kind == "OPEXPR" && s.isEquality(condition):
		s.learnEqual(known, in, args[0], s.values(known, in, args[1]))
		s.learnEqual(known, in, args[1], s.values(known, in, args[0]))
		s.learnJoined(known, in, args[0], args[1])
		s.learnJoined(known, in, args[1], args[0])
	case kind == "SCALARARRAYOPEXPR" && condition.Is("useOr") && s.isEquality(condition):
		s.learnEqual(known, in, args[0], s.elements(known, in, args[1]))
	case kind == "SUBLINK" && condition.Int("subLinkType") == existsSubquery:
		s.learnFromExists(known, in, condition.Field("subselect"))
	case kind == "SUBLINK" && condition.Int("subLinkType") == anySubquery:
		in.compared = condition.Field("subselect")
		s.learn(known, in, condition.Field("testexpr"))
	}
}

// learnFromAny adds the columns that each of some conditions restricts.
func (s *scanner) learnFromAny(known facts, in scope, conditions []*nodetree.Node) {
	var union facts
	for i, condition := range conditions {
		branch := maps.Clone(known)
		s.learn(branch, in, condition)
		if i == 0 {
			union = branch
			continue
		}
		for v, values := range union {
			if more, ok := branch[v]; ok {
				union[v] = unite(values, more)
			} else {
				delete(union, v)
			}
		}
	}
	for v, values := range union {
		known.narrow(v, values)
	}
}

func unite(values, more []Value) []Value {
	all := slices.Clone(values)
	for _, v := range more {
		if !slices.Contains(values, v) {
			all = append(all, v)
		}
	}
	return all
}

func (s *scanner) learnEqual(known facts, in scope, expr *nodetree.Node, values []Value) {
	if v, ok := s.variable(expr, in); ok && len(values) > 0 && !comeFrom(values, in.entryOf(v)) {
		known.narrow(v, values)
	}
}

// isEquality reports whether an operator is true only for operands that are the same key.
func (s *scanner) isEquality(op *nodetree.Node) bool {
	oid, collation := op.OID("opfuncid"), op.OID("inputcollid")
	f, isKnown := s.catalog.functions[oid]
	isCitext := isKnown && f.IsNative && f.Name == "citext_eq"
	return (isCitext || s.catalog.isBuiltIn(oid, equalityFunction)) && (collation == 0 || s.catalog.collations[collation])
}

func (c *catalog) isBuiltIn(oid uint32, name *regexp.Regexp) bool {
	f, ok := c.functions[oid]
	return ok && oid < firstUserOID && name.MatchString(f.Name)
}

// withoutCasts strips the casts that keep the text of a value or of its elements. The caller must
// check the type of what is left, because any type with the same bytes may be relabeled.
func (s *scanner) withoutCasts(expr *nodetree.Node) *nodetree.Node {
	args := expr.Field("args").Children()
	switch kind := expr.Kind(); {
	case kind == "RELABELTYPE" && s.kindOf(expr.OID("resulttype")) != "":
		inner := s.withoutCasts(expr.Field("arg"))
		if from := s.kindOfLeaf(inner); from == "" || from == s.kindOf(expr.OID("resulttype")) { // unlike text and citext
			return inner
		}
	case kind == "COERCETODOMAIN":
		return s.withoutCasts(expr.Field("arg"))
	case kind == "FUNCEXPR" && len(args) == 1 && s.catalog.isBuiltIn(expr.OID("funcid"), integerCast):
		if inner := s.withoutCasts(args[0]); s.kindOfLeaf(inner) == Integer {
			return inner
		}
	case kind == "ARRAYCOERCEEXPR" && s.withoutCasts(expr.Field("elemexpr")).Kind() == "CASETESTEXPR":
		return s.withoutCasts(expr.Field("arg"))
	}
	return expr
}

func (s *scanner) kindOf(oid uint32) Kind { return s.catalog.types[oid].Kind }

// typeFields has the field with the type of a node, by its kind.
var typeFields = map[string]string{
	"VAR": "vartype", "PARAM": "paramtype", "CONST": "consttype", "CASETESTEXPR": "typeId",
	"FUNCEXPR": "funcresulttype", "ARRAYEXPR": "array_typeid",
}

// kindOfLeaf returns the kind of an expression without casts, if that has one of the typeFields.
func (s *scanner) kindOfLeaf(expr *nodetree.Node) Kind {
	return s.kindOf(expr.OID(typeFields[expr.Kind()]))
}

// argumentOfLower returns that of a call of lower for a text in the default collation, or nil.
func (s *scanner) argumentOfLower(expr *nodetree.Node) *nodetree.Node {
	if expr.Kind() != "FUNCEXPR" || !s.catalog.isBuiltIn(expr.OID("funcid"), lowerFunction) || expr.OID("inputcollid") != defaultCollation {
		return nil
	}
	if arg := s.withoutCasts(item(expr.Field("args"), 1)); s.kindOfLeaf(arg) == Text {
		return arg
	}
	return nil
}

// variable returns the column that an expression is. It looks through the columns of a join, and
// those of GROUP BY.
func (s *scanner) variable(expr *nodetree.Node, in scope) (variable, bool) {
	expr = s.withoutCasts(expr)
	if arg := s.argumentOfLower(expr); arg != nil {
		v, ok := s.variable(arg, in)
		v.column = -v.column
		return v, ok && v.column < 0
	}
	if expr.Kind() != "VAR" || s.kindOfLeaf(expr) == "" {
		return variable{}, false
	}
	v := variable{depth: in.depth() - expr.Int("varlevelsup"), entry: expr.Int("varno"), column: expr.Int("varattno")}
	in.queries = in.queries[:v.depth+1]
	switch entry := in.entryOf(v); entry.Int("rtekind") {
	case joinEntry:
		return s.variable(item(entry.Field("joinaliasvars"), v.column), in)
	case groupEntry:
		return s.variable(item(entry.Field("groupexprs"), v.column), in)
	}
	return v, true
}

// item returns an item of a list, counted from 1, or nil.
func item(list *nodetree.Node, number int) *nodetree.Node {
	if items := list.Children(); number >= 1 && number <= len(items) {
		return items[number-1]
	}
	return nil
}

// values returns those that an expression may have, or nil if they are unknown.
func (s *scanner) values(known facts, in scope, expr *nodetree.Node) []Value {
	if v, ok := s.variable(expr, in); ok {
		if values, isKnown := known[v]; isKnown {
			return values
		}
		return s.unnested(v, in)
	}
	expr = s.withoutCasts(expr)
	if expr.Kind() == "PARAM" && expr.Int("paramkind") == subqueryParam {
		return s.outputs(in, expr.Int("paramid"))
	}
	isLower := false
	if arg := s.argumentOfLower(expr); arg != nil {
		expr, isLower = arg, true
	}
	if number := s.paramOf(expr, in); number > 0 {
		return []Value{{Param: number, IsLower: isLower}}
	}
	if text, ok := s.literalOf(expr); ok {
		return []Value{{Literal: text, IsLower: isLower}}
	}
	return nil
}

// unnested returns the values of a column of unnest in a FROM clause, or nil for other columns.
func (s *scanner) unnested(v variable, in scope) []Value {
	in.queries = in.queries[:v.depth+1]
	functions := in.entryOf(v).Field("functions")
	for _, f := range functions.Children() {
		if f.Int("funccolcount") != 1 {
			return nil
		}
	}
	return s.resultsOfUnnest(item(functions, v.column).Field("funcexpr"), in)
}

func (s *scanner) resultsOfUnnest(call *nodetree.Node, in scope) []Value {
	if call.Kind() != "FUNCEXPR" || !s.catalog.isBuiltIn(call.OID("funcid"), unnestFunction) {
		return nil
	}
	return s.elements(nil, in, item(call.Field("args"), 1))
}

// outputs returns the values of a column of the subquery of IN, if they come from no table.
func (s *scanner) outputs(in scope, number int) []Value {
	q := in.compared
	if q == nil || q.Field("setOperations") != nil {
		return nil
	}
	in = in.inside(q, allColumns)
	expr := item(q.Field("targetList"), number).Field("expr")
	if values := s.resultsOfUnnest(s.withoutCasts(expr), in); values != nil {
		return values
	}
	return s.values(nil, in, expr)
}

// elements returns those that an array may have, or nil if they are unknown.
func (s *scanner) elements(known facts, in scope, array *nodetree.Node) (all []Value) {
	array = s.withoutCasts(array)
	if number := s.paramOf(array, in); number > 0 {
		return []Value{{Param: number, IsArray: true}}
	}
	if array.Kind() != "ARRAYEXPR" || array.Is("multidims") {
		return nil
	}
	for _, element := range array.Field("elements").Children() {
		values := s.values(known, in, element)
		if values == nil {
			return nil
		}
		all = append(all, values...)
	}
	return all
}

// paramOf returns the number of the statement's parameter that an expression is, or 0.
func (s *scanner) paramOf(expr *nodetree.Node, in scope) int {
	if expr.Kind() != "PARAM" || expr.Int("paramkind") != externalParam || !in.ownsArgs {
		return 0
	}
	oid := expr.OID("paramtype")
	isDomain := s.catalog.types[oid].Base != oid
	if s.kindOf(oid) == "" || isDomain || expr.Int("paramid") == s.hiddenParam {
		return 0
	}
	return expr.Int("paramid")
}

// literalOf returns the text of a constant. Its datum is as in the memory of the server, which
// SelfTest proves to be little-endian. A date is left out, because it may depend on DateStyle.
// A bytea is left out too, so neither kind of literal narrows a query to its rows.
func (s *scanner) literalOf(expr *nodetree.Node) (string, bool) {
	if expr.Kind() != "CONST" || expr.Is("constisnull") {
		return "", false
	}
	datum := []byte(expr.Field("constvalue").Text())
	const header = 4 // of a text; it has four times the length
	switch kind, length := s.kindOfLeaf(expr), expr.Int("constlen"); {
	case kind == Boolean && length > 0 && len(datum) == 8:
		return strconv.FormatBool(datum[0] != 0), true
	case kind == Enum && length > 0 && len(datum) == 8:
		label, ok := s.catalog.types[expr.OID("consttype")].Labels[binary.LittleEndian.Uint32(datum)]
		return label, ok
	case kind == Integer && length > 0 && len(datum) == 8: // it is sign-extended
		return strconv.FormatInt(int64(binary.LittleEndian.Uint64(datum)), 10), true
	case kind == UUID && len(datum) == 16:
		return pgtype.UUID{Bytes: [16]byte(datum), Valid: true}.String(), true
	case (kind == Text || kind == Citext) && len(datum) >= header && int(binary.LittleEndian.Uint32(datum)) == 4*len(datum):
		return string(datum[header:]), true
	}
	return "", false
}
