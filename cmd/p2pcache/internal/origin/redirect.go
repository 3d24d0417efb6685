package origin

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/node"
)

const maxRedirects = 10

// errRedirect marks redirects that are not followed. They are not retried, because the result would
// be the same.
var errRedirect = errors.New("redirect")

// checkRedirect follows redirects only to the same host. Otherwise an origin could send nodes to
// other hosts, which may trust them.
func checkRedirect(next *http.Request, via []*http.Request) error {
	from, to := via[0].URL, next.URL
	place := to.Scheme + "://" + sanitize.Line(to.Host)
	switch {
	case !strings.EqualFold(from.Hostname(), to.Hostname()):
		return fmt.Errorf("%w to another host, %s", errRedirect, place)
	case from.Scheme != to.Scheme:
		return fmt.Errorf("%w from %s to %s: write %s in the origin's URL", errRedirect, from.Scheme, to.Scheme, place)
	case portOf(from) != portOf(to):
		return fmt.Errorf("%w to another port, %s", errRedirect, place)
	case len(via) >= maxRedirects:
		return fmt.Errorf("%w: over %d, one after the other", errRedirect, maxRedirects)
	}
	// Validators belong to the first URL. Another one may have the same for other content.
	next.Header.Del("If-None-Match")
	next.Header.Del("If-Modified-Since")
	return nil
}

func portOf(u *url.URL) string {
	switch port := u.Port(); {
	case port != "":
		return port
	case u.Scheme == "https":
		return "443"
	}
	return "80"
}

// staleAfterRedirect returns the stale times of a reply that redirects have led to. Its own do not
// count, because a redirect may not allow them. The group's time for errors may be longer than one
// that is given on the way, so there is none then.
func staleAfterRedirect(reply *http.Response) node.Stale {
	for r := reply; r != nil; r = r.Request.Response {
		if directivesOf(r.Header).stale().IfError != asGroup {
			return node.Stale{WhileRefreshed: asGroup}
		}
	}
	return node.Stale{WhileRefreshed: asGroup, IfError: asGroup}
}

// redirectFreshness returns how long a redirect may be followed without asking again. A temporary
// one must say so itself. A permanent one has no limit unless it sets one.
func redirectFreshness(e exchange, status int) freshness {
	f := e.freshness(0)
	permanent := status == http.StatusMovedPermanently || status == http.StatusPermanentRedirect
	if f == unlimited && !permanent {
		return doNotKeep
	}
	return f
}
