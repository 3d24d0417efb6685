package origin

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
)

const maxRedirects = 10

// errRedirect marks redirects that are not followed. They are not retried, because the result would
// be the same.
var errRedirect = errors.New("redirect")

// publicFields are the only fields of a request that are sent to another host. Any field of the
// operator may be a credential, and the Referer that net/http adds has the query of the origin.
var publicFields = []string{"Accept", "Accept-Encoding", "Range", "User-Agent"}

// redirectHosts are the hosts to which redirects may lead, besides that of the origin. Without such
// a list, an origin could send nodes to any host that trusts them.
type redirectHosts []hostPattern

// checkRedirect implements http.Client.CheckRedirect.
func (hosts redirectHosts) checkRedirect(next *http.Request, via []*http.Request) error {
	if len(via) > maxRedirects {
		return fmt.Errorf("%w limit of %d exceeded; check the origin for a redirect loop", errRedirect, maxRedirects)
	}
	home := via[0].URL
	isAway := func(r *http.Request) bool { return hostID(r.URL) != hostID(home) }
	isListed := slices.ContainsFunc(hosts, func(p hostPattern) bool { return p.matches(next.URL, home.Scheme) })
	if isAway(next) && !isListed {
		return unlistedHostError(home, next.URL)
	}
	// Validators belong to the first URL. Another one may have the same for other content.
	next.Header.Del("If-None-Match")
	next.Header.Del("If-Modified-Since")

	// A redirect back to the origin gets no credentials either, because another host has chosen it.
	if isAway(next) || slices.ContainsFunc(via, isAway) {
		maps.DeleteFunc(next.Header, func(name string, _ []string) bool { return !slices.Contains(publicFields, name) })
	} else if next.URL.User == nil { // net/http keeps the password only for a relative Location
		next.URL.User = home.User
	}
	return nil
}

func unlistedHostError(from, to *url.URL) error {
	place := to.Scheme + "://" + sanitize.Line(to.Host)
	switch {
	case !strings.EqualFold(from.Hostname(), to.Hostname()):
		return fmt.Errorf("%w to another host is not allowed: %s; to follow it, add the host to redirect-hosts", errRedirect, place)
	case from.Scheme != to.Scheme:
		return fmt.Errorf("%w from %s to %s is not allowed; use %s in the origin's URL", errRedirect, from.Scheme, to.Scheme, place)
	}
	return fmt.Errorf("%w to another port is not allowed: %s; to follow it, add the host and port to redirect-hosts", errRedirect, place)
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

func wasRedirected(reply *http.Response) bool { return reply.Request.Response != nil }

// hostPattern is an entry of Config.RedirectHosts.
type hostPattern struct {
	scheme     string // if empty, https or the scheme of the origin
	subdomains bool   // it matches the names below name, and not name itself
	name       string // in lower case
	port       string // if empty, the default port of the scheme
}

// hostSyntax matches a hostPattern in lower case. Its groups are the fields of that type.
var hostSyntax = regexp.MustCompile(`^(?:(https?)://)?(\*\.)?([a-z0-9_-]+(?:\.[a-z0-9_-]+)*|\[[0-9a-f:.]+\])\.?(?::([1-9][0-9]*))?/?$`)

func parseRedirectHosts(entries []string) (redirectHosts, error) {
	var hosts redirectHosts
	for _, entry := range entries {
		match := hostSyntax.FindStringSubmatch(strings.ToLower(strings.TrimSpace(entry)))
		if match == nil || !isPortOrEmpty(match[4]) {
			return nil, fmt.Errorf("invalid redirect-hosts entry %q: expected a host such as cdn.example.com, *.example.com or http://10.0.0.5:9000",
				sanitize.URL(entry))
		}
		hosts = append(hosts, hostPattern{scheme: match[1], subdomains: match[2] != "", name: strings.Trim(match[3], "[]"), port: match[4]})
	}
	return hosts, nil
}

func isPortOrEmpty(text string) bool {
	_, err := strconv.ParseUint(text, 10, 16)
	return text == "" || err == nil
}

// matches reports whether an origin with a scheme may redirect to u. A redirect from https to http
// needs a pattern that says so.
func (p hostPattern) matches(u *url.URL, originScheme string) bool {
	schemes := []string{p.scheme}
	if p.scheme == "" {
		schemes = []string{"https", originScheme}
	}
	port := cmp.Or(p.port, portOf(&url.URL{Scheme: u.Scheme}))
	if !slices.Contains(schemes, u.Scheme) || portOf(u) != port {
		return false
	}
	name := strings.TrimSuffix(strings.ToLower(u.Hostname()), ".")
	if p.subdomains {
		// The zone of an IPv6 address can be any text.
		return strings.HasSuffix(name, "."+p.name) && !strings.Contains(name, ":")
	}
	return name == p.name
}
