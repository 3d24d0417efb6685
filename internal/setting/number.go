package setting

import (
	"regexp"
	"strconv"
)

// withExponent matches a number with an exponent. It takes all adjacent digits and separators, so
// that no part of a malformed number is rewritten.
var withExponent = regexp.MustCompile(`[\d.,]+[eE][+-]?[\d.,]+`)

// ExpandExponents rewrites each number with an exponent in text, such as 2.592e+06, in plain
// digits. Helm renders numbers of a million or more that way, so every parser of a numeric setting
// must accept them.
func ExpandExponents(text string) string {
	return withExponent.ReplaceAllStringFunc(text, func(number string) string {
		n, err := strconv.ParseFloat(number, 64)
		if err != nil {
			return number // the caller refuses it
		}
		return strconv.FormatFloat(n, 'f', -1, 64)
	})
}

// ParseInteger parses a whole number, which may have an exponent.
func ParseInteger(text string) (int, error) { return strconv.Atoi(ExpandExponents(text)) }
