package auth

import (
	"context"
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// Caller is what a request shows of its sender.
type Caller struct {
	Local bool   // a program on this machine, without a proxy in between
	token string // the valid token that it shows, or ""

	refusal   error      // the error of Identify, if any
	logsIn    bool       // it shows a password that may count as the token
	forwarded bool       // a proxy has passed the request on
	from, to  netip.Addr // the ends of the connection
}

// Identify finds out who sent r. tokens are the server's tokens for outside clients. The error says
// why r must be refused: it shows a wrong token, or a browser on this machine sent it for a foreign
// web page.
func Identify(r *http.Request, tokens access.Tokens) (Caller, error) {
	// A proxy cannot mark the requests inside a tunnel, so all of them count as forwarded.
	c := Caller{forwarded: access.IsForwarded(r.Header) || TunnelKey(r) != nil}
	shown, ok := tokenOf(r)
	if ok {
		c.token = tokens.Match(shown)
	}
	c.from, c.to = access.Ends(r)
	onMachine := access.IsLocal(c.from, c.to)
	c.Local = onMachine && !c.forwarded
	switch {
	case ok && len(tokens) > 0 && c.token == "":
		return Caller{refusal: errToken}, errToken
	case onMachine && isForeignPage(r) && c.token == "":
		return Caller{refusal: errForeignPage}, errForeignPage
	case !ok && c.Local:
		c.token, c.logsIn = loginOf(r, tokens)
	}
	return c, nil
}

// loginOf returns the token with which a browser has logged in, or "", and whether it has tried to.
// The user name is ignored. A wrong password is no error, because it may not be meant for this
// server: see tokenOf.
func loginOf(r *http.Request, tokens access.Tokens) (token string, tried bool) {
	_, password, ok := r.BasicAuth()
	if !ok || !access.MayLogIn(r) {
		return "", false
	}
	return tokens.Match(password), true
}

// isForeignPage reports whether a browser sent r for a web page that this server did not serve.
// Clients on this machine need no secret, so such a page must not pass for one of them.
//
// A write is a foreign page's if its Origin is another site. A read or write is one, too, if the
// page's site has a name that may belong to somebody else. An attacker can point such a name at
// this machine (DNS rebinding), and the browser then takes the page for this server's. A proxy's
// fields excuse neither, because a page can add them.
func isForeignPage(r *http.Request) bool {
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		return mayBeBrowser(r) && !isOwnName((&url.URL{Host: r.Host}).Hostname())
	}
	origin := wire.FirstValue(r.Header, "Origin") // only browsers send it
	if origin == "" {
		return false
	}
	page, err := url.Parse(origin)
	return err != nil || page.Host != r.Host || !isOwnName(page.Hostname())
}

// mayBeBrowser reports whether a browser may have sent a read. A page can change or avoid the other
// signs: a read of what the browser takes for the same site has no Origin, plain HTTP has no
// Sec-Fetch-Site, and scripts can set User-Agent. They can change Accept-Language but not remove
// it.
func mayBeBrowser(r *http.Request) bool { return len(r.Header["Accept-Language"]) > 0 }

// isOwnName reports whether host is an address or localhost, which cannot be another site's name.
func isOwnName(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil || host == "localhost" || strings.HasSuffix(host, ".localhost")
}

// HeaderToken carries the token of an outside client, after bearer.
const (
	HeaderToken = "Authorization"
	Bearer      = "Bearer "

	// byteOrderMark precedes the token if a client sends a file that was saved on Windows.
	byteOrderMark = "\ufeff"

	Challenge = Bearer + `realm="p2pcache"` // asks for a token, as in RFC 6750
)

// tokenOf returns the bearer token of a request. It returns false if there is none. Credentials of
// other schemes may not be for this server: curl sends those of ~/.netrc, and a proxy may pass on
// its own.
func tokenOf(r *http.Request) (string, bool) {
	scheme, token, _ := strings.Cut(wire.FirstValue(r.Header, HeaderToken), " ")
	return strings.TrimPrefix(strings.TrimLeft(token, " "), byteOrderMark), strings.EqualFold(scheme, strings.TrimSpace(Bearer))
}

// clientsOnly is the key of a context value. It marks requests from a listener that does not serve
// members.
type clientsOnly struct{}

// WithClientsOnly returns the context for the requests of a listener that does not serve members.
func WithClientsOnly(ctx context.Context) context.Context {
	return context.WithValue(ctx, clientsOnly{}, true)
}

// IsClientsOnly reports whether a request came from a listener that does not serve members.
func IsClientsOnly(r *http.Request) bool { return r.Context().Value(clientsOnly{}) != nil }
