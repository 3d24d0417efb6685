// Package redact hides credentials in the text of an error that another program has written. It
// knows the usual forms, and cannot recognize a secret that stands by itself. It also hides the
// keys of groups whose keys are secrets.
package redact

import (
	"regexp"
	"strings"
)

// Hidden replaces a secret.
const Hidden = "xxxxx"

const (
	scheme = `[a-zA-Z][a-zA-Z0-9+.-]*://`

	// inQuotes matches the text between double quotes, as %q prints it.
	inQuotes = `(?:[^"\\]|\\.)*`
)

var (
	// A quoted URL is one word, because its password may contain a space or a quote.
	word = regexp.MustCompile(`"` + scheme + inQuotes + `"|[^\s"]+`)

	// invalidURL matches what the errors of url.Parse quote. An unescaped password is their usual
	// cause, and a part of it is then taken for a port. Its first group is the part to keep.
	invalidURL = regexp.MustCompile(`(\bparse "` + scheme + `|\binvalid (?:port|URL escape) ")` + inQuotes)

	// setting matches a credential as in a connection string, in JSON, in an HTTP header or in a
	// printed struct. Its first group is the part to keep. A text that was cut may end within quotes.
	setting = regexp.MustCompile(`(?i)((?:password|passwd|pwd|secret|token|signature|credential|(?:api|access)[_-]?key)s?` +
		`(?: ?= ?|\\?": ?|:)|\bbearer |authorization:[ \[](?:\w+ )?|\bx-[\w-]*(?:key|token): )` +
		`(?:"` + inQuotes + `(?:"|$)|'(?:[^'\\]|\\.)*(?:'|$)|\S+)`)
)

// Secrets returns a text without the users, passwords and queries of its URLs, and without the
// values of settings such as "password=".
func Secrets(text string) string {
	text = invalidURL.ReplaceAllString(text, "${1}"+Hidden)
	text = word.ReplaceAllStringFunc(text, inWord)
	return setting.ReplaceAllString(text, "${1}"+Hidden)
}

// inWord is inURL for a word that may be in quotes.
func inWord(word string) string {
	if strings.HasPrefix(word, `"`) {
		return `"` + inURL(word[1:len(word)-1]) + `"`
	}
	return inURL(word)
}

// inURL redacts a word that may be a URL, a path with a query, or "user:password@address".
func inURL(word string) string {
	start := 0
	if i := strings.Index(word, "://"); i >= 0 {
		start = i + len("://")
	}
	at := strings.LastIndexByte(word, '@')
	if at >= start && strings.Contains(word[:at], ":") {
		if query := strings.IndexByte(word, '?'); query >= 0 && query < at { // either may be in a secret
			return word[:min(start, query)] + Hidden
		}
		word = word[:start] + Hidden + word[at:]
	}
	if path, query, _ := strings.Cut(word, "?"); query != "" {
		return path + "?" + Hidden
	}
	return word
}
