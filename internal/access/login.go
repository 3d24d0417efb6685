package access

import (
	"errors"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
)

// LoginChallenge makes a browser ask for a password (RFC 7617), which is the client token.
const LoginChallenge = `Basic realm="p2pcache: the password is the client token", charset="UTF-8"`

// ErrNoToken means that a request lacks the client token, and that the member has one.
var ErrNoToken = errors.New(`authentication required; send the client token in the header "Authorization: Bearer TOKEN"`)

// ErrWrongLogin means that a request may log in, and that its password is not the client token.
var ErrWrongLogin = errors.New("wrong client token: the password is not one of this member's tokens; " +
	"if the token was rotated, log in with the new one")

// ErrTokenNotSet means that a client must authenticate, but that the member has no client token.
var ErrTokenNotSet = errors.New("authentication required, but this member has no client token; " +
	"configure a client token on all members, and send it with each request")

// MayLogIn reports whether a password in r may count as the client token. Unlike a bearer token, a
// browser adds the password to the requests of any web site. So r must come from this machine, be
// addressed to loopback, and be sent by the user or by a page of the same origin.
func MayLogIn(r *http.Request) bool {
	isDirect := IsLocal(Ends(r)) && !IsForwarded(r.Header)
	return isDirect && isLoopbackHost(r.Host) && !isCrossOrigin(r)
}

// isLoopbackHost reports whether a Host header names loopback, on any port. Another name may be an
// attacker's (DNS rebinding). Another address will not do either: over plain HTTP, browsers send
// Sec-Fetch-Site only to loopback.
func isLoopbackHost(hostPort string) bool {
	host := (&url.URL{Host: hostPort}).Hostname()
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.IsLoopback()
	}
	return host == "localhost" || strings.HasSuffix(host, ".localhost")
}

// isCrossOrigin reports whether a browser sent r for a page of another origin, which includes other
// ports of localhost. Reads count too, because they trigger loads. Both headers are needed: the
// request for an image has no Origin, and that for a WebSocket may have no Sec-Fetch-Site.
func isCrossOrigin(r *http.Request) bool {
	switch r.Header.Get("Sec-Fetch-Site") {
	case "", "none", "same-origin":
	default:
		return true
	}
	origin := r.Header.Get("Origin")
	return origin != "" && origin != "http://"+r.Host && origin != "https://"+r.Host
}
