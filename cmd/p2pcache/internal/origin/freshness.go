package origin

import (
	"math"
	"net/http"
	"net/mail"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/p2pcache/p2pcache/node"
)

// freshness is how long a reply may still be used, by the rules of RFC 9111 for shared caches. The
// lower of two values is the stricter one. 0 means that the reply has expired.
type freshness time.Duration

const (
	// doNotKeep means that the reply answers only those who wait for it.
	doNotKeep freshness = -1
	// unlimited means that the reply sets no limit.
	unlimited freshness = math.MaxInt64
)

// or returns f, or fallback if f sets no limit.
func (f freshness) or(fallback freshness) freshness {
	if f == unlimited {
		return fallback
	}
	return f
}

// maxHeuristic is the longest time for which a reply without a lifetime is taken to be fresh.
const maxHeuristic = 24 * time.Hour

// exchange is a reply and the times that tell its age.
type exchange struct {
	header      http.Header
	control     directives // those of the header
	asked, read time.Time  // when it was asked for, and when it had arrived
	date        time.Time  // when it was made; without a valid Date, when it had arrived
}

func newExchange(h http.Header, asked, read time.Time) exchange {
	date, ok := parseDate(h.Get("Date"))
	if !ok {
		date = read
	}
	return exchange{h, directivesOf(h), asked, read, date}
}

// freshness returns how long the reply may still be used. heuristic is the part of a value's age
// for which it counts as fresh if the reply does not tell. 0 means that no such guess is made.
func (e exchange) freshness(heuristic float64) freshness {
	if e.control.forbidStoring() || e.forbidReuse() {
		return doNotKeep
	}
	life, ok := e.lifetime("s-maxage", "max-age")
	if !ok {
		life, ok = e.guessedLifetime(heuristic)
	}
	if !ok {
		return unlimited
	}
	return freshness(max(0, life-e.age()))
}

// forbidReuse reports whether no cache may use the reply again without asking the origin.
func (e exchange) forbidReuse() bool {
	return e.control.hasAny("no-cache") || httpguts.HeaderValuesContainsToken(e.header["Vary"], "*")
}

// stale returns for how long the reply may be used after its freshness. The times of RFC 5861 count
// from the end of its lifetime, which may have been before it arrived.
func (e exchange) stale() node.Stale {
	s := e.control.stale()
	life, ok := e.lifetime("s-maxage", "max-age")
	if !ok {
		return s
	}
	overdue := max(0, e.age()-life)
	remaining := func(allowed time.Duration) time.Duration {
		if allowed == asGroup {
			return asGroup
		}
		return max(0, allowed-overdue)
	}
	return node.Stale{WhileRefreshed: remaining(s.WhileRefreshed), IfError: remaining(s.IfError)}
}

// lifetime returns the lifetime that the reply gives itself, and false if there is none. The first
// of the named directives counts, and else Expires. A lifetime that cannot be read is 0, as RFC
// 9111, section 4.2.1, advises.
func (e exchange) lifetime(names ...string) (time.Duration, bool) {
	for _, name := range names {
		if limit, ok := e.control[name]; ok {
			n, _ := seconds(limit)
			return time.Duration(n) * time.Second, true
		}
	}
	if _, ok := e.header["Expires"]; !ok {
		return 0, false
	}
	expires, ok := parseDate(strings.Join(e.header.Values("Expires"), ", "))
	if !ok {
		return 0, true
	}
	// Dates may be so far apart that further calculations would overflow.
	return min(max(0, expires.Sub(e.date)), maxDeltaSeconds*time.Second), true
}

// guessedLifetime returns a part of the time since the value was last changed.
func (e exchange) guessedLifetime(part float64) (time.Duration, bool) {
	changed, ok := e.lastModified()
	if part == 0 || !ok {
		return 0, false
	}
	age := max(0, e.date.Sub(changed))
	return time.Duration(min(part*float64(age), float64(maxHeuristic))), true
}

// parseDate parses an HTTP date. Caches ignore its letter case (RFC 9111, section 4.2).
func parseDate(text string) (time.Time, bool) {
	date, err := http.ParseTime(strings.ToUpper(text))
	return date.UTC(), err == nil
}

// lastModified returns when the value was last changed. It also accepts the dates of e-mail, such
// as those that end with UTC or +0000, because a change must not go unnoticed for its spelling.
func (e exchange) lastModified() (time.Time, bool) {
	text := e.header.Get("Last-Modified")
	if text == "" { // each parser is slow to fail
		return time.Time{}, false
	}
	if changed, ok := parseDate(text); ok {
		return changed, true
	}
	changed, err := mail.ParseDate(text)
	return changed.UTC(), err == nil
}

// age returns for how long the reply has existed, in whole seconds (RFC 9111, section 4.2.3). Other
// caches tell it in Age. The Date can show that they did not.
func (e exchange) age() time.Duration {
	first, _, _ := strings.Cut(e.header.Get("Age"), ",")
	told, _ := seconds(strings.TrimSpace(first))
	sinceAsked := time.Duration(told)*time.Second + e.read.Sub(e.asked)
	// The reply may be from the end of the second that Date names.
	sinceDate := e.read.Sub(e.date.Add(time.Second))
	return max(sinceAsked, sinceDate).Truncate(time.Second)
}

// shortestTTL is the TTL of a value that has already expired on arrival. It cannot be 0, because
// that means the TTL of the group.
const shortestTTL = time.Nanosecond

// ttl returns f as the TTL of a node.Value.
func (f freshness) ttl() time.Duration {
	switch f {
	case unlimited:
		return 0
	case doNotKeep:
		return -1
	}
	return max(time.Duration(f), shortestTTL)
}
