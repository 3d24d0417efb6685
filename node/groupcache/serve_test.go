package groupcache_test

import (
	"compress/gzip"
	"context"
	"io"
	"net/http"
	"net/url"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/groupcache"
)

// A router makes a program's pool, and returns what serves it beside the default mux's pages.
type router func(self string) (*groupcache.HTTPPool, http.Handler)

// routers are further values of program.Mount. All work with golang/groupcache.
var routers = map[string]router{
	"beside pages": func(self string) (*groupcache.HTTPPool, http.Handler) {
		pool := groupcache.NewHTTPPool(self)
		for pattern := range ownPages {
			http.HandleFunc(pattern, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, pattern) })
		}
		return pool, nil
	},
	"wrapped": behind(func(w http.ResponseWriter, r *http.Request, pool http.Handler) { pool.ServeHTTP(w, r) }),
	"timeout": behind(func(w http.ResponseWriter, r *http.Request, pool http.Handler) {
		http.TimeoutHandler(pool, time.Minute, "").ServeHTTP(w, r)
	}),
	"decoding proxy": behind(func(w http.ResponseWriter, r *http.Request, pool http.Handler) {
		r.URL.RawPath = ""
		r.RequestURI = r.URL.RequestURI()
		pool.ServeHTTP(w, r)
	}),
	"cleaning": behind(func(w http.ResponseWriter, r *http.Request, pool http.Handler) {
		r.URL.Path = cleaned(r.URL.Path)
		pool.ServeHTTP(w, r)
	}),
	"redirecting": behind(func(w http.ResponseWriter, r *http.Request, pool http.Handler) {
		if to := cleaned(r.URL.Path); to != r.URL.Path {
			http.Redirect(w, r, to, http.StatusMovedPermanently)
			return
		}
		pool.ServeHTTP(w, r)
	}),
	"gzip": behind(func(w http.ResponseWriter, r *http.Request, pool http.Handler) {
		if r.Header.Get("Accept-Encoding") == "gzip" {
			w.Header().Set("Content-Encoding", "gzip")
			zipped := gzip.NewWriter(w)
			defer zipped.Close()
			w = zippingWriter{w, zipped}
		}
		pool.ServeHTTP(w, r)
	}),
	"query": func(self string) (*groupcache.HTTPPool, http.Handler) {
		pool := groupcache.NewHTTPPool(self)
		pool.Transport = func(context.Context) http.RoundTripper { return withQuery{} }
		pool.Context = func(*http.Request) context.Context { return nil }
		return pool, nil
	},
	"no slash": func(self string) (*groupcache.HTTPPool, http.Handler) {
		pool := groupcache.NewHTTPPoolOpts(self, &groupcache.HTTPPoolOptions{BasePath: "/cache"})
		return pool, route("/cache", pool)
	},
	"stripped prefix": func(self string) (*groupcache.HTTPPool, http.Handler) {
		pool := groupcache.NewHTTPPoolOpts(self, nil)
		return pool, route("/app/", http.StripPrefix("/app", pool))
	},
	"trimmed prefix": func(self string) (*groupcache.HTTPPool, http.Handler) {
		pool := groupcache.NewHTTPPoolOpts(self, nil)
		return pool, route("/app/", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			r.URL.Path = strings.TrimPrefix(r.URL.Path, "/app")
			pool.ServeHTTP(w, r)
		}))
	},
}

// ownPages has patterns of a program, and a path that matches each.
var ownPages = map[string]string{
	"/_groupcache/stats":       "/_groupcache/stats",
	"/_groupcache/debug/":      "/_groupcache/debug/a/b",
	"GET /_groupcache/a/{key}": "/_groupcache/a/b",
}

// route sends the paths with a prefix to a handler, and all others to the default mux.
func route(prefix string, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, prefix) {
			h.ServeHTTP(w, r)
		} else {
			http.DefaultServeMux.ServeHTTP(w, r)
		}
	})
}

// behind serves the default pool through a middleware whose writer can neither hijack nor flush.
func behind(middleware func(w http.ResponseWriter, r *http.Request, pool http.Handler)) router {
	return func(self string) (*groupcache.HTTPPool, http.Handler) {
		return groupcache.NewHTTPPool(self), route("/_groupcache/", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			pool, _ := http.DefaultServeMux.Handler(&http.Request{Method: r.Method, URL: &url.URL{Path: "/_groupcache/g/k"}})
			middleware(struct{ http.ResponseWriter }{w}, r, pool)
		}))
	}
}

// cleaned is path.Clean that keeps a final slash, as routers do.
func cleaned(p string) string {
	if strings.HasSuffix(p, "/") {
		return strings.TrimSuffix(path.Clean(p), "/") + "/"
	}
	return path.Clean(p)
}

type zippingWriter struct {
	http.ResponseWriter
	zipped *gzip.Writer
}

// Write implements http.ResponseWriter.
func (w zippingWriter) Write(b []byte) (int, error) { return w.zipped.Write(b) }

type withQuery struct{}

// RoundTrip implements http.RoundTripper.
func (withQuery) RoundTrip(r *http.Request) (*http.Response, error) {
	r.URL.RawQuery = "sender=me"
	return http.DefaultTransport.RoundTrip(r)
}

// oddKeys returns keys that a careless path would change. Several of each kind reach both owners.
func oddKeys() (all []string) {
	for _, key := range []string{"a+b", "a b", "a +b", "a/b", "a//b", "/a", "a/./b", "a/x/../b", "100%", "%2F", "ü", "a?b=c#d"} {
		for _, suffix := range strings.Split("1234", "") {
			all = append(all, key+suffix)
		}
	}
	return append(all, "", ".", "a/")
}

func TestAProgramKeepsItsPagesBelowTheBasePath(t *testing.T) {
	t.Parallel()
	p := startAll(t, 1, program{Mount: "beside pages"})[0]
	for pattern, path := range ownPages {
		if got := p.page(t, path); got != pattern {
			t.Errorf("%s is served by %q, want %q", path, got, pattern)
		}
	}
}

func TestGroupcachesProtocolPassesRoutersAndMiddleware(t *testing.T) {
	t.Parallel()
	for mount, prefix := range map[string]string{
		"timeout": "", "decoding proxy": "", "cleaning": "", "gzip": "", "query": "", "no slash": "",
		"stripped prefix": "/app", "trimmed prefix": "/app",
	} {
		t.Run(mount, func(t *testing.T) {
			listeners, urls := listen(t, 2)
			peers := []string{urls[1] + prefix} // the asker is not listed, so it fetches all keys
			asker := startAt(t, listeners[0], urls[0], program{Self: urls[0] + prefix, Peers: peers, Mount: mount})
			startAt(t, listeners[1], urls[1], program{Self: peers[0], Peers: peers, Mount: mount})
			for _, key := range oddKeys() {
				asker.get(t, key)
			}
			if s := asker.state(t).Stats; int(s.PeerLoads) != len(oddKeys()) {
				t.Errorf("%+v", s)
			}
		})
	}
}

func TestMembersReadAndWriteThroughMiddleware(t *testing.T) {
	t.Parallel()
	for _, mount := range []string{"wrapped", "timeout", "decoding proxy", "cleaning", "gzip"} {
		t.Run(mount, func(t *testing.T) {
			a, b := startPair(t, program{Mount: mount}, program{Mount: mount})
			for _, key := range oddKeys() {
				query := "?key=" + url.QueryEscape(key)
				a.get(t, key)
				eventually(t, "Update succeeds", func() bool { return a.page(t, "/put"+query) == succeeded })
				if got := b.page(t, "/get"+query); got != "put" {
					t.Fatalf("got %q of key %q after an Update", got, key)
				}
				eventually(t, "Remove succeeds", func() bool { return a.page(t, "/remove"+query) == succeeded })
				b.get(t, key)
			}
		})
	}
}

func TestAKeyThatARouterRedirectsIsCached(t *testing.T) {
	t.Parallel()
	p, _ := startPair(t, program{Mount: "redirecting"}, program{Mount: "redirecting"})
	key := p.foreignKey(t, "a//")
	p.waitForHits(t, func() { p.get(t, key) })
}
