package origin

import (
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
)

// redirectTarget is the URL to which redirects have led. A validator identifies a version of one
// URL only (RFC 9110, section 8.8.1), so the target is part of an object's version. A signed URL
// changes while the object stays, so the parts that change are left empty.
type redirectTarget struct{ host, path, query string }

// newTarget returns the target for u, without the parts that are visibly signed. Such a part often
// changes only once a second, so consecutive requests would not show that it changes.
func newTarget(u *url.URL, now time.Time) redirectTarget {
	t := redirectTarget{hostID(u), u.EscapedPath(), u.RawQuery}
	if hasExpiry(t.path, now) {
		t.path = ""
	}
	if hasExpiry(t.query, now) || hasCredential(t.query) {
		t.query = ""
	}
	return t
}

// scopes returns what may be part of a version, the most specific first: all of the target, its
// path, or nothing.
func (t redirectTarget) scopes() [3]redirectTarget {
	return [...]redirectTarget{t, {path: t.path}, {}}
}

// digest identifies the target without revealing it, because it may be signed.
func (t redirectTarget) digest() string {
	return fmt.Sprintf("%016x", xxhash.Sum64String(t.host+" "+t.path+" "+t.query))
}

// stableScope returns the index of the first of the scopes in which two of the targets agree.
func stableScope(seen []redirectTarget) int {
	last := len(redirectTarget{}.scopes()) - 1
	for scope := range last {
		distinct := map[redirectTarget]bool{}
		for _, t := range seen {
			distinct[t.scopes()[scope]] = true
		}
		if len(distinct) < len(seen) {
			return scope
		}
	}
	return last
}

func hasCredential(query string) bool {
	return slices.ContainsFunc(strings.Split(query, "&"), func(parameter string) bool {
		name, _, _ := strings.Cut(parameter, "=")
		return isCredential(name)
	})
}

const (
	// A time in a signed URL is when it was signed, or when it expires. S3 allows a week.
	maxSignatureAge  = 5 * time.Second
	maxSignatureLife = 8 * 24 * time.Hour
)

var word = regexp.MustCompile(`[0-9A-Za-z]+`)

// hasExpiry reports whether a part of a URL has a Unix time that is now, or in the next days.
func hasExpiry(text string, now time.Time) bool {
	return slices.ContainsFunc(word.FindAllString(decoded(text), -1), func(w string) bool {
		left := unixTime(w).Sub(now)
		return -maxSignatureAge <= left && left <= maxSignatureLife
	})
}

// unixTime parses seconds in 8 hexadecimal or 10 decimal digits, or milliseconds in 13. For any
// other word, it returns a time in 1970.
func unixTime(word string) time.Time {
	var n int64
	switch len(word) {
	case 8:
		n, _ = strconv.ParseInt(word, 16, 64)
	case 10, 13:
		n, _ = strconv.ParseInt(word[:10], 10, 64)
	}
	return time.Unix(n, 0)
}
