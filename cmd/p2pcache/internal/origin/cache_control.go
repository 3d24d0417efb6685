package origin

import (
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// directives has the directives of a Cache-Control header, in lower case, with their arguments.
type directives map[string]string

// directive matches a directive and its argument. A quoted argument may contain commas.
var directive = regexp.MustCompile(`([^\s,=]+)(?:\s*=\s*("(?:[^"\\]|\\.)*"|[^,]*))?`)

// directivesOf returns the directives in h. If one is repeated, the first counts.
func directivesOf(h http.Header) directives {
	given := directives{}
	for _, match := range directive.FindAllStringSubmatch(strings.Join(h.Values("Cache-Control"), ","), -1) {
		name := strings.ToLower(match[1])
		if _, repeated := given[name]; !repeated {
			given[name] = strings.Trim(strings.TrimSpace(match[2]), `"`)
		}
	}
	return given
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

// forbidStale reports whether the reply must never be used after it has expired.
func (d directives) forbidStale() bool {
	return d.hasAny("must-revalidate", "proxy-revalidate", "s-maxage")
}

// asGroup is a time of a node.Stale that stands for the group's setting.
const asGroup time.Duration = -1

// stale returns for how long the reply may be used after it has expired.
func (d directives) stale() node.Stale {
	return node.Stale{WhileRefreshed: d.staleTime("stale-while-revalidate"), IfError: d.staleTime("stale-if-error")}
}

// staleTime returns the argument of a directive, or asGroup if there is no valid one.
func (d directives) staleTime(name string) time.Duration {
	if n, ok := seconds(d[name]); ok {
		return time.Duration(n) * time.Second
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
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil || n > maxDeltaSeconds { // there are only digits, so the number is too large
		return maxDeltaSeconds, true
	}
	return n, true
}
