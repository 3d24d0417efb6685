package sqltext

import (
	"math"
	"slices"
	"strconv"
	"strings"
)

// A literal is replaced only where it is an operand. Elsewhere it may be a position, as in
// ORDER BY 1, or a part of a type. A string has no type until the server infers one, like a
// parameter. An integer has one, so its parameter gets a cast.
//
// A list after IN becomes one array, so that all lengths share an analysis. That could not have
// more than 100 parameters anyway.

var beforeOperands = setOf("= < > <= >= <> != like ilike limit offset between")

// replacement puts a new parameter in place of some tokens.
type replacement struct {
	first, last   int
	before, after string // the parameter
	value         any    // a literal, a []any of such, or a paramList
}

// paramList has the numbers of the query's own parameters that make up an array.
type paramList []int

// Arguments returns those of the Template for those of the query. It fails if their number is
// wrong. An array is a []any.
func (t *Text) Arguments(args []any) (_ []any, ok bool) {
	if len(args) != t.params {
		return nil, false
	}
	if t.added == nil {
		return args, true
	}
	type moved struct{}
	all := slices.Clone(args)
	for _, value := range t.added {
		if numbers, isList := value.(paramList); isList {
			elements := make([]any, len(numbers))
			for i, number := range numbers {
				elements[i] = args[number-1]
				all[number-1] = moved{}
			}
			value = elements
		}
		all = append(all, value)
	}
	return slices.DeleteFunc(all, func(v any) bool { return v == moved{} }), true
}

// IsInList reports whether the query's parameter with a number is a part of an IN list.
func (t *Text) IsInList(number int) bool {
	_, found := slices.BinarySearch(t.moved, number)
	return found
}

// IsAdded reports whether the Template's parameter with a number replaces a literal or an IN list.
func (t *Text) IsAdded(number int) bool { return number > t.params-len(t.moved) }

// WithoutList replaces "= ANY ($number)" in a Template by "IS NOT NULL", and closes the gap in the
// numbers. It fails if the parameter is used in another way.
func WithoutList(template string, number int) (_ string, ok bool) {
	s := statement{template, tokenize(template, nil)}
	var wider strings.Builder
	copied := 0
	for i := range s.tokens {
		first, last, text := i, i, "$"+strconv.Itoa(s.paramNumber(i)-1)
		if s.paramNumber(i) < number {
			continue
		}
		if s.paramNumber(i) == number {
			first, last, text = i-3, i+1, " IS NOT NULL "
			if s.is(i+1, ":") && s.is(i+2, ":") && s.is(i+4, "[") && s.is(i+5, "]") {
				last = i + 6
			}
			if !s.is(first, "=") || !s.is(i-2, "any") || !s.is(i-1, "(") || !s.is(last, ")") {
				return "", false
			}
		}
		wider.WriteString(template[copied:s.tokens[first].start] + text)
		copied = s.tokens[last].end
	}
	return wider.String() + template[copied:], true
}

// setTemplate sets the Template of a query, and what Arguments needs.
func (t *Text) setTemplate(s statement) {
	for i := range s.tokens {
		t.params = max(t.params, s.paramNumber(i))
	}
	replacements := s.replacements(t.params)
	copied, end := s.tokens[0].start, s.tokens[len(s.tokens)-1].end
	if replacements == nil {
		t.Template = s.sql[copied:end]
		return
	}
	var moved []int
	for _, r := range replacements {
		numbers, _ := r.value.(paramList)
		moved = append(moved, numbers...)
	}
	slices.Sort(moved)
	t.moved = moved

	var template strings.Builder
	replace := func(first, last int, text string) {
		template.WriteString(s.sql[copied:s.tokens[first].start])
		template.WriteString(text)
		copied = s.tokens[last].end
	}
	for i := 0; i < len(s.tokens); i++ {
		if next := len(t.added); next < len(replacements) && replacements[next].first == i {
			r := replacements[next]
			t.added = append(t.added, r.value)
			replace(r.first, r.last, r.before+"$"+strconv.Itoa(t.params-len(moved)+len(t.added))+r.after)
			i = r.last
		} else if number := s.paramNumber(i); number > 0 && moved != nil {
			lower, _ := slices.BinarySearch(moved, number)
			replace(i, i, "$"+strconv.Itoa(number-lower))
		}
	}
	template.WriteString(s.sql[copied:end])
	t.Template = template.String()
}

// paramNumber returns 0 unless a token is a parameter.
func (s statement) paramNumber(i int) int {
	if s.tokens[i].kind != param {
		return 0
	}
	number, _ := strconv.Atoi(s.text(i)[1:]) // the server refuses one that is too large
	return min(number, math.MaxUint16)
}

// replacements returns those of a query with so many parameters, in the order of its text.
func (s statement) replacements(params int) (all []replacement) {
	var uses []int // of each parameter; nil until it is needed
	clauses := clauses{isGrouped: s.has(groupingWords)}
	isInList := false // all tokens since "IN (" are single values and commas
	for i := 0; i < len(s.tokens); i++ {
		if clauses.mustMatch(s, i) {
			isInList = false
			continue
		}
		if s.is(i, "in") && s.is(i+1, "(") && !s.is(i-1, ".") {
			if uses == nil {
				uses = s.paramUses(params)
			}
			if r, ok := s.array(i, uses); ok {
				all = append(all, r)
				i = r.last
				continue
			}
		}
		kind := s.tokens[i].kind
		beginsList := s.is(i, "(") && s.is(i-1, "in")
		isValue := kind == plainText || kind == integer || kind == param
		isInList = beginsList || (isInList && (isValue || s.is(i, ",")))
		isUpperBound := s.is(i-1, "and") && s.is(i-3, "between")
		if !isValue || (!isInList && !isUpperBound && !s.isOneOf(i-1, beforeOperands)) {
			continue
		}
		if value, cast, ok := s.literal(i); ok {
			all = append(all, replacement{first: i, last: i, before: " ", after: cast + " ", value: value})
		}
	}
	return all
}

func (s statement) paramUses(params int) []int {
	uses := make([]int, params+1)
	for i := range s.tokens {
		uses[s.paramNumber(i)]++
	}
	return uses
}

// array replaces the list after the keyword IN, if all its values are of one kind. A
// parameter that is used elsewhere too may get its type from there, so it must stay.
func (s statement) array(in int, uses []int) (_ replacement, ok bool) {
	var literals []any
	var numbers paramList
	first, last := in+2, in+1
	for ; last == in+1 || s.is(last, ","); last += 2 {
		i := last + 1
		if i >= len(s.tokens) || s.tokens[i].kind != s.tokens[first].kind {
			return replacement{}, false
		}
		value, _, isLiteral := s.literal(i)
		switch number := s.paramNumber(i); {
		case isLiteral:
			literals = append(literals, value)
		case number > 0 && uses[number] == 1:
			numbers = append(numbers, number)
		default:
			return replacement{}, false
		}
	}
	r := replacement{first: in, last: last, before: " = ANY (", after: ")", value: literals}
	if s.is(in-1, "not") {
		r.first, r.before = in-1, " <> ALL ("
	}
	switch s.tokens[first].kind {
	case integer:
		r.after = "::int8[])"
	case param:
		r.value = numbers
	}
	return r, s.is(last, ")")
}

// literal returns the value of a token, and the cast that gives a parameter the same type.
func (s statement) literal(i int) (value any, cast string, ok bool) {
	switch text := s.text(i); s.tokens[i].kind {
	case plainText:
		return strings.ReplaceAll(text[1:len(text)-1], "''", "'"), "", true
	case integer:
		number, err := strconv.ParseInt(text, 10, 64)
		if number > math.MaxInt32 {
			return number, "::int8", err == nil
		}
		return number, "::int4", true
	}
	return nil, "", false
}

var (
	groupingWords = setOf("group distinct")
	outputWords   = setOf("select group having order window")
	filterWords   = setOf("where on limit offset")
)

// clauses follows the clauses of a query. With GROUP BY or DISTINCT, the server matches the
// expressions in some of them with each other, and two parameters never match.
type clauses struct {
	isGrouped  bool
	isInOutput bool
	outer      []bool // isInOutput at each open parenthesis
}

// mustMatch must be called for the tokens in their order.
func (c *clauses) mustMatch(s statement, i int) bool {
	switch last := len(c.outer) - 1; {
	case !c.isGrouped:
	case s.is(i, "("):
		c.outer = append(c.outer, c.isInOutput)
	case s.is(i, ")") && last >= 0:
		c.isInOutput = c.outer[last]
		c.outer = c.outer[:last]
	case s.isOneOf(i, outputWords):
		c.isInOutput = true
	case s.isOneOf(i, filterWords) && !s.is(i-1, "distinct"):
		c.isInOutput = false
	}
	return c.isInOutput
}
