package pages

import (
	"net/http"
	"strings"
)

// The pages may be served under a path prefix, which a reverse proxy or http.StripPrefix removes.
// They never learn it, so all their URLs are relative.

// withLeadingSlash returns r with a path that begins with a slash. http.StripPrefix leaves none if
// the prefix ends with one, or is the whole path.
func withLeadingSlash(r *http.Request) *http.Request {
	if strings.HasPrefix(r.URL.Path, "/") || r.RequestURI == "*" {
		return r
	}
	rooted := r.Clone(r.Context())
	rooted.URL.Path = "/" + r.URL.Path
	if r.URL.RawPath != "" {
		rooted.URL.RawPath = "/" + r.URL.RawPath
	}
	return rooted
}

// withRelativeRedirects keeps the redirects of a ServeMux, such as from /debug/pprof to
// /debug/pprof/, under the prefix.
func withRelativeRedirects(mux *http.ServeMux) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mux.ServeHTTP(relativeRedirects{w, r.URL.EscapedPath()}, r)
	})
}

// relativeRedirects makes a Location relative to the requested path.
type relativeRedirects struct {
	http.ResponseWriter
	path string
}

// WriteHeader implements http.ResponseWriter.
func (w relativeRedirects) WriteHeader(status int) {
	if target, ok := strings.CutPrefix(w.Header().Get("Location"), "/"); ok {
		depth := max(0, strings.Count(w.path, "/")-1)
		w.Header().Set("Location", "./"+strings.Repeat("../", depth)+target)
	}
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap lets http.ResponseController reach the connection.
func (w relativeRedirects) Unwrap() http.ResponseWriter { return w.ResponseWriter }
