package sqltext

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

var settingFunctions = setOf("set_config")

// target returns the Target of a statement whose effect is analysis.Writes.
func (s statement) target() string {
	var i int
	switch {
	case s.has(settingFunctions), s.has(advisoryFunctions):
		return ""
	case s.is(0, "insert") && s.is(1, "into"), s.is(0, "delete") && s.is(1, "from"):
		i = 2
	case s.is(0, "update"):
		i = 1
	default:
		return ""
	}
	if s.is(i, "only") {
		i++
	}
	return s.unqualifiedName(i)
}

// TableName returns the name of a table in SQL as the catalog has it, without its schema.
func TableName(sql string) string { return statement{sql, tokenize(sql, nil)}.unqualifiedName(0) }

// unqualifiedName returns "" unless a plain name begins at a token.
func (s statement) unqualifiedName(i int) string {
	for s.is(i+1, ".") {
		i += 2
	}
	switch text := s.text(i); {
	case text == "", s.is(i+1, "&"): // as in U&"name"
	case s.tokens[i].kind == quotedName && len(text) > 2:
		return strings.ReplaceAll(text[1:len(text)-1], `""`, `"`)
	case s.tokens[i].kind == word:
		return strings.Map(lowerASCII, text)
	}
	return ""
}

func lowerASCII(r rune) rune {
	if r < utf8.RuneSelf {
		return unicode.ToLower(r)
	}
	return r
}
