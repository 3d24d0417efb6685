package groupcache

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"path"
	"strings"

	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/transport"
)

const (
	// memberHeader marks the requests of nodes.
	memberHeader = "Gocache-Hop"

	// plusHeader marks the requests of httpPeer. Like a node, and unlike golang/groupcache, it does
	// not send a space as a plus.
	plusHeader = "Gocache-Plus"
)

// ServeHTTP implements [http.Handler]. It answers peers from memory, by calling the [Getter], or by
// asking the member that owns the key. The package documentation says who may write.
func (p *HTTPPool) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	escaped, ok := pathBelow(p.opts.BasePath, r)
	if ok || strings.HasPrefix(r.URL.Path, transport.Prefix) { // anyone may read values, but not the admin pages
		r = r.WithContext(access.AllowExposure(r.Context()))
	}
	if ok {
		r.URL = new(*r.URL)
		r.URL.RawPath = p.nodePath + escaped
		r.URL.Path, _ = url.PathUnescape(r.URL.RawPath) // pathBelow returns valid escapes
	}
	if ok && isGet(r) {
		p.serveGet(w, r, escaped)
	} else {
		p.node.Handler().ServeHTTP(w, r)
	}
}

// isGet reports whether r is a request in groupcache's protocol. The requests of nodes have fields
// that those do not have.
func isGet(r *http.Request) bool {
	return r.Method == http.MethodGet && r.Header.Get(memberHeader) == "" && r.Header.Get("Upgrade") == ""
}

// serveGet serves a request in groupcache's protocol. escaped is its path below the base path.
func (p *HTTPPool) serveGet(w http.ResponseWriter, r *http.Request, escaped string) {
	if escaped == "" && haveAllLeft() {
		w.Header().Set(leftHeader, "1") // a closed node cannot receive an invalidation
	}
	name, _, hasKey := strings.Cut(escaped, "/")
	name, _ = url.QueryUnescape(name)
	g := GetGroup(name)
	c := &call{}
	r = r.Clone(context.WithValue(r.Context(), callKey{}, c))
	if p.opts.BasePath != transport.Prefix && !p.hasSecret() { // clients of this project ask there as well
		r.Header.Del("Accept") // so that the reply is in groupcache's protocol
		w = lengthlessWriter{w}
		if g != nil {
			r.URL.RawQuery = "" // an HTTPPool.Transport may have added one for a middleware
		}
	}
	p.node.Handler().ServeHTTP(w, r)
	if g != nil && hasKey {
		g.Stats.countServed(1, c.loads.Load())
	}
}

// pathBelow returns the escaped path of r after a base path, or false if it has no such prefix.
//
// A middleware that assigns URL.Path loses which slashes and pluses were escaped, and one that
// cleans it changes keys. A Get would return the value of another key, and a Remove would miss its
// own. So pathBelow returns what the peer has sent, unless the program has changed more than that.
func pathBelow(base string, r *http.Request) (escaped string, ok bool) {
	routed, ok := strings.CutPrefix(r.URL.Path, base)
	if !ok {
		return "", false
	}
	sent, _, _ := strings.Cut(cmp.Or(r.RequestURI, r.URL.EscapedPath()), "?")
	_, escaped, _ = strings.Cut(sent, base)
	if decoded, err := url.PathUnescape(escaped); err != nil || !isSameRoute(decoded, routed) {
		escaped = (&url.URL{Path: routed}).EscapedPath()
	}
	escapesSpaces := r.Header.Get(memberHeader) != "" || r.Header.Get(plusHeader) != ""
	if escapesSpaces || !strings.Contains(sent, "+") { // a proxy or a middleware has decoded it
		escaped = strings.ReplaceAll(escaped, "+", "%2B")
	}
	return escaped, true
}

// isSameRoute reports whether two paths name one group, and are equal when cleaned.
func isSameRoute(a, b string) bool {
	groupA, _, _ := strings.Cut(a, "/")
	groupB, _, _ := strings.Cut(b, "/")
	return groupA == groupB && path.Clean(a) == path.Clean(b)
}

// lengthlessWriter drops Content-Length. golang/groupcache sets none, so a middleware that
// compresses its replies need not correct it.
type lengthlessWriter struct{ http.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (w lengthlessWriter) WriteHeader(status int) {
	w.Header().Del("Content-Length")
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w lengthlessWriter) Write(b []byte) (int, error) {
	w.Header().Del("Content-Length")
	return w.ResponseWriter.Write(b)
}

// Unwrap is for http.ResponseController.
func (w lengthlessWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
