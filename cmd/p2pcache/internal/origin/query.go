package origin

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/p2pcache/p2pcache/node/objects"
)

// Values of Config.Query.
const (
	RefuseQuery = "refuse"
	IgnoreQuery = "ignore"
	KeepQuery   = "keep"
)

var queries = map[string]objects.Query{RefuseQuery: objects.RefuseQuery, IgnoreQuery: objects.IgnoreQuery, KeepQuery: objects.KeepQuery}

// ObjectsQuery returns the objects.Config.Query of a group with this origin.
func (c Config) ObjectsQuery() objects.Query {
	if c.Query == "" && !c.isHTTP() {
		return objects.IgnoreQuery
	}
	return queries[c.Query]
}

func (c Config) validateQuery() error {
	if _, ok := queries[c.Query]; !ok && c.Query != "" {
		return fmt.Errorf(`origin option "query" must be %q, %q or %q, got %q`, RefuseQuery, IgnoreQuery, KeepQuery, c.Query)
	}
	if c.Query == KeepQuery && !c.isHTTP() {
		return errors.New(`option "query: keep" is only for HTTP origins; set it to "ignore" or "refuse"`)
	}
	return nil
}

// notInQuery matches the bytes that would end a query or break a request. A client that sends
// the key itself, and not a URL, can put any there.
var notInQuery = regexp.MustCompile(`[^!-~]|#`)

// withQuery adds a client's query to a URL. ok is false if it has a parameter of the URL, because a
// service may prefer the client's value to the key, the tenant or the token that the URL gives.
func withQuery(target, query string) (text string, ok bool) {
	if query == "" {
		return target, true
	}
	query = notInQuery.ReplaceAllStringFunc(query, percentEncode)
	base, own, _ := strings.Cut(strings.TrimSuffix(target, "#"), "?")
	if own = strings.TrimRight(own, "&"); own == "" {
		return base + "?" + query, true
	}
	given := parameterNames(query)
	for name := range parameterNames(own) {
		if given[name] {
			return "", false
		}
	}
	return base + "?" + own + "&" + query, true
}

// parameterNames returns the names in a query, as the most lenient service reads them. Some ignore
// case or split at semicolons, and PHP takes a.b[] for a_b.
func parameterNames(query string) map[string]bool {
	names := map[string]bool{}
	for parameter := range strings.FieldsFuncSeq(query, func(r rune) bool { return r == '&' || r == ';' }) {
		name, _, _ := strings.Cut(parameter, "=")
		name, _, _ = strings.Cut(decoded(name), "[")
		words := strings.FieldsFunc(strings.ToLower(name), func(r rune) bool { return strings.ContainsRune(" +._", r) })
		names[strings.Join(words, "_")] = true
	}
	return names
}
