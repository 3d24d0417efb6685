package sqltext

import (
	"math"
	"strconv"
	"strings"
)

// A literal is replaced only where it is an operand. Elsewhere it may be a position, as in
// ORDER BY 1, or a part of a type. A string has no type until the server infers one, like a
// parameter. An integer has one, so its parameter gets a cast.

var beforeOperands = setOf("= < > <= >= <> != like ilike limit offset between")

// template returns a query with parameters in place of some literals, and their values.
func (s statement) template() (string, []any) {
	params := 0
	for i, t := range s.tokens {
		if t.kind == param {
			number, _ := strconv.Atoi(s.text(i)[1:]) // the server refuses one that is too large
			params = max(params, min(number, math.MaxUint16))
		}
	}
	var template strings.Builder
	var literals []any
	copied := s.tokens[0].start
	isInList := false // all tokens since "IN (" are single values and commas
	for i, t := range s.tokens {
		beginsList := s.is(i, "(") && s.is(i-1, "in")
		isValue := t.kind == plainText || t.kind == integer || t.kind == param
		isInList = beginsList || (isInList && (isValue || s.is(i, ",")))
		isUpperBound := s.is(i-1, "and") && s.is(i-3, "between")
		if !isInList && !isUpperBound && !s.isOneOf(i-1, beforeOperands) {
			continue
		}
		value, cast, ok := s.literal(i)
		if !ok {
			continue
		}
		literals = append(literals, value)
		template.WriteString(s.sql[copied:t.start])
		template.WriteString(" $" + strconv.Itoa(params+len(literals)) + cast + " ")
		copied = t.end
	}
	end := s.tokens[len(s.tokens)-1].end
	if literals == nil {
		return s.sql[copied:end], nil
	}
	template.WriteString(s.sql[copied:end])
	return template.String(), literals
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
