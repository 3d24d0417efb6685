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
	equalityFunction = regexp.MustCompile(`^(int[248]{1,2}eq|texteq|uuid_eq)$`)
	integerCast      = regexp.MustCompile(`^int[248]$`)
	unnestFunction   = regexp.MustCompile(`^unnest$`)
)

// Constants of PostgreSQL's enums ParamKind and SubLinkType.
const (
	externalParam = 0
	subqueryParam = 2

	anySubquery = 2
)

// KindOf returns the kind of a type, or of its elements. It is empty for other types.
func KindOf(oid uint32) Kind {
	switch oid {
	case pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.Int2ArrayOID, pgtype.Int4ArrayOID, pgtype.Int8ArrayOID:
		return Integer
	case pgtype.TextOID, pgtype.VarcharOID, pgtype.TextArrayOID, pgtype.VarcharArrayOID:
		return Text
	case pgtype.UUIDOID, pgtype.UUIDArrayOID:
		return UUID
	}
	return ""
}

// narrow adds a fact, unless one with fewer values is known.
func (f facts) narrow(v variable, values []Value) {
	if old, ok := f[v]; !ok || weight(values) < weight(old) {
		f[v] = values
	}
}

// weight takes an array for a few values.
func weight(values []Value) (sum int) {
	for _, v := range values {
		sum++
		if v.IsArray {
			sum += 3
		}
	}
	return sum
}

// derive returns what is known of the rows that also satisfy some conditions.
func (s *scanner) derive(known facts, in scope, conditions []*nodetree.Node) facts {
	all := make(facts)
	maps.Copy(all, known)
	for count := -1; count < len(all); { // a = b may come before b = $1
		count = len(all)
		for _, condition := range conditions {
			s.learn(all, in, condition)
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
	case kind == "OPEXPR" && s.isEquality(condition):
		s.learnEqual(known, in, args[0], s.values(known, in, args[1]))
		s.learnEqual(known, in, args[1], s.values(known, in, args[0]))
	case kind == "SCALARARRAYOPEXPR" && condition.Is("useOr") && s.isEquality(condition):
		s.learnEqual(known, in, args[0], s.elements(known, in, args[1]))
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
	if v, ok := s.variable(expr, in); ok && len(values) > 0 {
		known.narrow(v, values)
	}
}

// isEquality reports whether an operator is true only for operands that have the same text.
func (s *scanner) isEquality(op *nodetree.Node) bool {
	collation := op.OID("inputcollid")
	return s.isBuiltIn(op.OID("opfuncid"), equalityFunction) && (collation == 0 || s.catalog.collations[collation])
}

func (s *scanner) isBuiltIn(oid uint32, name *regexp.Regexp) bool {
	f, ok := s.catalog.functions[oid]
	return ok && oid < firstUserOID && name.MatchString(f.Name)
}

// withoutCasts strips the casts that keep the text of a value or of its elements. The caller must
// check the type of what is left, because any type with the same bytes may be relabeled.
func (s *scanner) withoutCasts(expr *nodetree.Node) *nodetree.Node {
	args := expr.Field("args").Children()
	switch kind := expr.Kind(); {
	case kind == "RELABELTYPE" && s.kindOf(expr.OID("resulttype")) != "":
		return s.withoutCasts(expr.Field("arg"))
	case kind == "COERCETODOMAIN":
		return s.withoutCasts(expr.Field("arg"))
	case kind == "FUNCEXPR" && len(args) == 1 && s.isBuiltIn(expr.OID("funcid"), integerCast):
		if inner := s.withoutCasts(args[0]); s.kindOfLeaf(inner) == Integer {
			return inner
		}
	case kind == "ARRAYCOERCEEXPR" && s.withoutCasts(expr.Field("elemexpr")).Kind() == "CASETESTEXPR":
		return s.withoutCasts(expr.Field("arg"))
	}
	return expr
}

func (s *scanner) kindOf(oid uint32) Kind {
	if base, ok := s.catalog.types[oid]; ok {
		return KindOf(base)
	}
	return KindOf(oid)
}

// kindOfLeaf returns the kind of a column, a parameter, a constant, or an element in a cast.
func (s *scanner) kindOfLeaf(expr *nodetree.Node) Kind {
	typeFields := map[string]string{"VAR": "vartype", "PARAM": "paramtype", "CONST": "consttype", "CASETESTEXPR": "typeId"}
	return s.kindOf(expr.OID(typeFields[expr.Kind()]))
}

// variable returns the column that an expression is. It looks through the columns of a join, and
// those of GROUP BY.
func (s *scanner) variable(expr *nodetree.Node, in scope) (variable, bool) {
	expr = s.withoutCasts(expr)
	if expr.Kind() != "VAR" || s.kindOfLeaf(expr) == "" {
		return variable{}, false
	}
	v := variable{depth: in.depth() - expr.Int("varlevelsup"), entry: expr.Int("varno"), column: expr.Int("varattno")}
	in.queries = in.queries[:v.depth+1]
	switch entry := item(in.queries[v.depth].Field("rtable"), v.entry); entry.Int("rtekind") {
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
	if number := paramOf(expr, in); number > 0 {
		return []Value{{Param: number}}
	}
	if text, ok := literalOf(expr, s.kindOfLeaf(expr)); ok {
		return []Value{{Literal: text}}
	}
	return nil
}

// unnested returns the values of a column of unnest in a FROM clause, or nil for other columns.
func (s *scanner) unnested(v variable, in scope) []Value {
	in.queries = in.queries[:v.depth+1]
	functions := item(in.queries[v.depth].Field("rtable"), v.entry).Field("functions")
	for _, f := range functions.Children() {
		if f.Int("funccolcount") != 1 {
			return nil
		}
	}
	return s.resultsOfUnnest(item(functions, v.column).Field("funcexpr"), in)
}

func (s *scanner) resultsOfUnnest(call *nodetree.Node, in scope) []Value {
	if call.Kind() != "FUNCEXPR" || !s.isBuiltIn(call.OID("funcid"), unnestFunction) {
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
	in.queries, in.compared = append(slices.Clip(in.queries), q), nil
	expr := item(q.Field("targetList"), number).Field("expr")
	if values := s.resultsOfUnnest(s.withoutCasts(expr), in); values != nil {
		return values
	}
	return s.values(nil, in, expr)
}

// elements returns those that an array may have, or nil if they are unknown.
func (s *scanner) elements(known facts, in scope, array *nodetree.Node) (all []Value) {
	array = s.withoutCasts(array)
	if number := paramOf(array, in); number > 0 {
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
func paramOf(expr *nodetree.Node, in scope) int {
	if expr.Kind() != "PARAM" || expr.Int("paramkind") != externalParam || !in.ownsArgs || KindOf(expr.OID("paramtype")) == "" {
		return 0
	}
	return expr.Int("paramid")
}

// literalOf returns the text of a constant. Its datum is as in the memory of the server, which
// SelfTest proves to be little-endian.
func literalOf(expr *nodetree.Node, kind Kind) (string, bool) {
	if expr.Kind() != "CONST" || expr.Is("constisnull") {
		return "", false
	}
	datum := []byte(expr.Field("constvalue").Text())
	const header = 4 // of a text; it has four times the length
	switch length := expr.Int("constlen"); {
	case kind == Integer && length > 0 && len(datum) == 8: // it is sign-extended
		return strconv.FormatInt(int64(binary.LittleEndian.Uint64(datum)), 10), true
	case kind == UUID && len(datum) == 16:
		return pgtype.UUID{Bytes: [16]byte(datum), Valid: true}.String(), true
	case kind == Text && len(datum) >= header && int(binary.LittleEndian.Uint32(datum)) == 4*len(datum):
		return string(datum[header:]), true
	}
	return "", false
}
