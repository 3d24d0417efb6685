// Package redact hides credentials in the text of an error that another program has written. It
// knows the usual forms, and cannot recognize a secret that stands by itself.
package redact

import (
	"regexp"
	"strings"
)

const hidden = "xxxxx"

var (
	word = regexp.MustCompile(`[^\s"]+`)

	// setting matches a credential as in a connection string, in JSON or in an HTTP header. Its
	// first group is the part to keep.
	setting = regexp.MustCompile(`(?i)((?:password|passwd|pwd|secret|token|signature|credential|(?:api|access)[_-]?key)s?` +
		`(?: ?= ?|": ?)|\bbearer |authorization: (?:\w+ )?)(?:"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|\S+)`)
)

// Secrets returns a text without the users, passwords and queries of its URLs, and without the
// values of settings such as "password=".
func Secrets(text string) string {
	return setting.ReplaceAllString(word.ReplaceAllStringFunc(text, inURL), "${1}"+hidden)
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
			return word[:min(start, query)] + hidden
		}
		word = word[:start] + hidden + word[at:]
	}
	if path, query, _ := strings.Cut(word, "?"); query != "" {
		return path + "?" + hidden
	}
	return word
}
