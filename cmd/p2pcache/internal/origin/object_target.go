package origin

import (
	"fmt"
	"net/url"
	"time"

	"github.com/cespare/xxhash/v2"
)

// redirectTarget is the URL to which redirects have led. A validator identifies a version of one
// URL only (RFC 9110, section 8.8.1), so the target is part of an object's version. A signed URL
// changes while the object stays, so the parts that change are left out.
type redirectTarget struct {
	host, path, query string
	isPathSigned      bool // segments of path are left out
}

// newTarget returns the target for u, without the parts that are visibly signed. Such a part often
// changes only once a second, so consecutive requests would not show that it changes.
func newTarget(u *url.URL, now time.Time) redirectTarget {
	path := unsignedPath(u.EscapedPath(), now)
	return redirectTarget{
		host: hostID(u), path: path, query: unsignedQuery(u.RawQuery, now), isPathSigned: path != u.EscapedPath(),
	}
}

// hasWholePath reports whether t has the path of its URL, with all segments.
func (t redirectTarget) hasWholePath() bool { return t.path != "" && !t.isPathSigned }

// scopes returns what may be part of a version, the most specific first: all of the target, its
// path, or nothing.
func (t redirectTarget) scopes() [3]redirectTarget {
	return [...]redirectTarget{t, {path: t.path, isPathSigned: t.isPathSigned}, {}}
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
