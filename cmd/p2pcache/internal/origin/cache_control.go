package origin

import (
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/p2pcache/p2pcache/node"
)

// directives has the directives of a Cache-Control header, in lower case, with their arguments.
type directives map[string]string

// directive matches a directive and its argument. A quoted argument may contain commas.
var directive = regexp.MustCompile(`([^\s,=]+)(?:\s*=\s*("(?:[^"\\]|\\.)*"|[^,]*))?`)

// directivesOf returns the directives in h. If one is repeated, the first counts. It leaves out
// those that restrict only fields that are never cached.
func directivesOf(h http.Header) directives {
	given := directives{}
	for _, match := range directive.FindAllStringSubmatch(strings.Join(h.Values("Cache-Control"), ","), -1) {
		name := strings.ToLower(match[1])
		argument := strings.TrimSpace(match[2])
		if (name == "no-cache" || name == "private") && namesOnlyUncachedFields(argument, h) {
			continue
		}
		if _, repeated := given[name]; !repeated {
			given[name] = strings.Trim(argument, `"`)
		}
	}
	return given
}

// cachedFields are the fields of a reply that clients may get from the cache, in some form.
var cachedFields = slices.Concat(contentFields, policyFields, []string{"Age", "Content-Length", "Content-Range", "Date", "Location"})

// namesOnlyUncachedFields reports whether the argument of no-cache or private is a list of fields,
// none of which is cached. With any other argument, the directive applies to the whole reply, as
// RFC 9111, sections 5.2.2.4 and 5.2.2.7, allows.
func namesOnlyUncachedFields(argument string, h http.Header) bool {
	isQuoted := len(argument) >= 2 && argument[0] == '"' && argument[len(argument)-1] == '"'
	switch {
	case isQuoted:
		argument = argument[1 : len(argument)-1]
	case !strings.Contains(argument, "-") && h.Values(argument) == nil: // such as private=true
		return false
	}
	names := strings.FieldsFunc(argument, func(r rune) bool { return r == ',' || r == ' ' || r == '\t' })
	mayBeCached := func(name string) bool {
		return !httpguts.ValidHeaderFieldName(name) || name == "*" || slices.Contains(cachedFields, http.CanonicalHeaderKey(name))
	}
	return len(names) > 0 && !slices.ContainsFunc(names, mayBeCached)
}

// hasAny reports whether one of the directives is given.
func (d directives) hasAny(names ...string) bool {
	for _, name := range names {
		if _, ok := d[name]; ok {
			return true
		}
	}
	return false
}

// forbidStoring reports whether a shared cache must not store the reply in any way. A reply that
// must be understood may be stored all the same by a cache that knows its status, and p2pcache
// stores no others (RFC 9111, section 5.2.2.3).
func (d directives) forbidStoring() bool {
	return d.hasAny("private") || d.hasAny("no-store") && !d.hasAny("must-understand")
}

// asGroup is a time of a node.Stale that stands for the group's setting.
const asGroup time.Duration = -1

// groupStale are the stale times of a reply that neither allows nor forbids any.
var groupStale = node.Stale{WhileRefreshed: asGroup, IfError: asGroup}

// stale returns for how long the reply may be used after its lifetime.
func (d directives) stale() node.Stale {
	return node.Stale{WhileRefreshed: d.staleTime("stale-while-revalidate"), IfError: d.staleTime("stale-if-error")}
}

// staleTime returns the time that a directive of RFC 5861 allows. s-maxage rules out the group's
// time (RFC 9111, section 5.2.2.10), but not one that the origin gives explicitly, as with CDNs.
func (d directives) staleTime(name string) time.Duration {
	n, isExplicit := seconds(d[name])
	switch {
	case d.hasAny("must-revalidate", "proxy-revalidate"):
		return 0
	case isExplicit:
		return time.Duration(n) * time.Second
	case d.hasAny("s-maxage"):
		return 0
	}
	return asGroup
}

// maxDeltaSeconds replaces any higher number of seconds, as RFC 9111, section 1.2.2, requires.
const maxDeltaSeconds = 1 << 31

// seconds parses a number of seconds, which must consist of digits. It returns at most
// maxDeltaSeconds.
func seconds(s string) (int64, bool) {
	if s == "" || strings.Trim(s, "0123456789") != "" {
		return 0, false
	}
	n, _ := strconv.ParseInt(s, 10, 64) // digits can only overflow, and then n is the highest int64
	return min(n, maxDeltaSeconds), true
}
