package sqltext

import "strings"

type tokenKind uint8

const (
	word       tokenKind = iota // a keyword, or a name without quotes
	quotedName                  // "name"
	plainText                   // 'text', which is complete and has no prefix
	integer
	param    // $1
	operator // a run of operator characters
	mark     // one of ( ) , ; . and the like
	constant // any other string or number
)

// token is sql[start:end].
type token struct {
	kind       tokenKind
	start, end int
}

const operatorChars = "+-*/<>=~!@#%^&|`?"

// tokenize follows PostgreSQL's scanner with standard_conforming_strings. It leaves out white
// space and comments. A token that does not end takes the rest of the text.
func tokenize(sql string, tokens []token) []token {
	for at := skipSpace(sql, 0); at < len(sql); at = skipSpace(sql, at) {
		kind, end := scan(sql, at)
		tokens = append(tokens, token{kind, at, end})
		at = end
	}
	return tokens
}

func scan(sql string, at int) (_ tokenKind, end int) {
	switch c := sql[at]; {
	case c == '\'':
		return scanText(sql, at, false)
	case c == '"':
		end, _ := endOfQuoted(sql, at, false)
		return quotedName, end
	case (c == 'e' || c == 'E') && strings.HasPrefix(sql[at+1:], "'"):
		return scanText(sql, at+1, true)
	case c == '$':
		return scanDollar(sql, at)
	case isDigit(c):
		digits := skipWhile(sql, at, isDigit)
		end := skipWhile(sql, digits, func(c byte) bool { return isNameByte(c) || c == '.' })
		if end > digits {
			return constant, end
		}
		return integer, end
	case isNameByte(c):
		return word, skipWhile(sql, at, func(c byte) bool { return isNameByte(c) || c == '$' })
	case strings.IndexByte(operatorChars, c) >= 0:
		end := at + 1
		for end < len(sql) && strings.IndexByte(operatorChars, sql[end]) >= 0 && !beginsComment(sql[end:]) {
			end++
		}
		return operator, end
	}
	return mark, at + 1
}

// scanText also takes the strings that continue one after a line break, which keep its escapes.
func scanText(sql string, at int, hasEscapes bool) (_ tokenKind, end int) {
	end, isComplete := endOfQuoted(sql, at, hasEscapes)
	kind := plainText
	if hasEscapes || !isComplete {
		kind = constant
	}
	for next := skipSpace(sql, end); strings.HasPrefix(sql[next:], "'"); next = skipSpace(sql, end) {
		end, _ = endOfQuoted(sql, next, hasEscapes)
		kind = constant
	}
	return kind, end
}

// endOfQuoted returns the end of what begins with the quote at sql[at].
func endOfQuoted(sql string, at int, hasEscapes bool) (end int, isComplete bool) {
	quote := sql[at]
	for i := at + 1; i < len(sql); i++ {
		switch {
		case sql[i] == '\\' && hasEscapes:
			i++
		case sql[i] != quote:
		case i+1 < len(sql) && sql[i+1] == quote:
			i++
		default:
			return i + 1, true
		}
	}
	return len(sql), false
}

func scanDollar(sql string, at int) (_ tokenKind, end int) {
	if digits := skipWhile(sql, at+1, isDigit); digits > at+1 {
		return param, digits
	}
	name := skipWhile(sql, at+1, isNameByte)
	if !strings.HasPrefix(sql[name:], "$") {
		return mark, at + 1
	}
	delimiter, body := sql[at:name+1], name+1
	length := strings.Index(sql[body:], delimiter)
	if length < 0 {
		return constant, len(sql)
	}
	return constant, body + length + len(delimiter)
}

func skipSpace(sql string, at int) int {
	for {
		at = skipWhile(sql, at, func(c byte) bool { return c == ' ' || ('\t' <= c && c <= '\r') })
		switch {
		case strings.HasPrefix(sql[at:], "--"):
			at = endOfLine(sql, at)
		case strings.HasPrefix(sql[at:], "/*"):
			at, _ = endOfComment(sql, at)
		default:
			return at
		}
	}
}

// endOfComment allows for nested comments.
func endOfComment(sql string, at int) (end int, isComplete bool) {
	for depth := 0; at < len(sql); {
		switch {
		case strings.HasPrefix(sql[at:], "/*"):
			depth++
			at += 2
		case strings.HasPrefix(sql[at:], "*/"):
			depth--
			at += 2
		default:
			at++
		}
		if depth == 0 {
			return at, true
		}
	}
	return at, false
}

// hintsIn returns the planner hints in a text without a statement, and a comment that the server
// refuses because it does not end.
func hintsIn(sql string) string {
	var hints strings.Builder
	for at := 0; at < len(sql); {
		end, isComplete := at+1, true
		switch {
		case strings.HasPrefix(sql[at:], "--"):
			end = endOfLine(sql, at)
		case strings.HasPrefix(sql[at:], "/*"):
			end, isComplete = endOfComment(sql, at)
		}
		if !isComplete || strings.Contains(sql[at:end], "/*+") {
			hints.WriteString(sql[at:end])
		}
		at = end
	}
	return hints.String()
}

func endOfLine(sql string, at int) int {
	return skipWhile(sql, at, func(c byte) bool { return c != '\n' && c != '\r' })
}

func skipWhile(sql string, at int, holds func(byte) bool) int {
	for at < len(sql) && holds(sql[at]) {
		at++
	}
	return at
}

func beginsComment(rest string) bool {
	return strings.HasPrefix(rest, "--") || strings.HasPrefix(rest, "/*")
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

func isNameByte(c byte) bool {
	return isDigit(c) || ('a' <= c|0x20 && c|0x20 <= 'z') || c == '_' || c >= 0x80
}
