package origin_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
)

// configured returns a loader for the HTTP service in c.
// kept returns a Loader that calls another one for each call, by way of a node, which keeps the
// last value for it.
func kept(t testing.TB, load node.Loader) node.Loader {
	t.Helper()
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	var ttl time.Duration
	g, err := n.NewGroup("g", node.GroupConfig{Load: func(ctx context.Context, key string) (node.Value, error) {
		v, err := load(ctx, key)
		ttl, v.TTL = v.TTL, -1 // so that the next call loads it again
		return v, err
	}})
	if err != nil {
		t.Fatal(err)
	}
	return func(ctx context.Context, key string) (node.Value, error) {
		v, err := g.Get(ctx, key)
		return node.Value{Data: v.Data, TTL: ttl}, err
	}
}

func configured(t testing.TB, c origin.Config) node.Loader {
	t.Helper()
	_, load := originOf(t, c)
	return load
}

// originOf returns the origin in c, and its loader.
func originOf(t testing.TB, c origin.Config) (origin.Origin, node.Loader) {
	t.Helper()
	from, err := origin.New(c, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	load, err := from.Loader("g", limit)
	if err != nil {
		t.Fatal(err)
	}
	return from, load
}

// failing starts a service whose first replies fail. It counts the requests.
func failing(t testing.TB, times int64, fail http.HandlerFunc) (url string, asked *atomic.Int64) {
	t.Helper()
	asked = new(atomic.Int64)
	return service(t, func(w http.ResponseWriter, r *http.Request) {
		if asked.Add(1) <= times {
			fail(w, r)
			return
		}
		io.WriteString(w, "value")
	}).URL + "/{key}", asked
}

func status(code int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
}

func cut(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

func TestTransientErrorsAreRetried(t *testing.T) {
	for name, c := range map[string]struct {
		fail    http.HandlerFunc
		times   int64
		retries int
		asked   int64
		ok      bool
	}{
		"busy once":            {status(503), 1, 0, 2, true},
		"busy twice":           {status(503), 2, 0, 2, false},
		"busy twice, asked on": {status(429), 2, 2, 3, true},
		"cut":                  {cut, 1, 0, 2, true},
		"never asked again":    {status(502), 1, -1, 1, false},
		"forbidden":            {status(403), 1, 3, 1, false},
		"broken":               {status(500), 1, 3, 1, false},
		"not found":            {status(404), 1, 3, 1, false},
		"sent to another place": {func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "http://192.0.2.1/", http.StatusFound)
		}, 1, 3, 1, false},
	} {
		url, asked := failing(t, c.times, c.fail)
		v, err := configured(t, origin.Config{Spec: url, Retries: c.retries})(t.Context(), "k")
		if (err == nil) != c.ok || asked.Load() != c.asked || c.ok && v.String() != "value" {
			t.Errorf("%s: asked %d times, error %v; want %d and success %v", name, asked.Load(), err, c.asked, c.ok)
		}
	}
}

func TestRetriesHaveABudget(t *testing.T) {
	url, asked := failing(t, 1<<30, status(503))
	load := configured(t, origin.Config{Spec: url, RetryBudget: 0.1})
	for range 200 {
		if _, err := load(t.Context(), "k"); err == nil {
			t.Fatal("no error")
		}
	}
	if n := asked.Load(); n < 220 || n > 232 {
		t.Errorf("asked %d times for 200 loads that fail, want a tenth more and the ten at first", n)
	}
}

func TestARequestHasATimeLimit(t *testing.T) {
	release := make(chan struct{})
	url, asked := failing(t, 1, func(_ http.ResponseWriter, r *http.Request) {
		select {
		case <-r.Context().Done():
		case <-release:
		}
	})
	defer close(release)
	// On a busy machine, the second request may run out of time too.
	v, err := configured(t, origin.Config{Spec: url, Timeout: 500 * time.Millisecond, Retries: 3})(t.Context(), "k")
	if err != nil || v.String() != "value" || asked.Load() < 2 {
		t.Errorf("got %q, error %v, asked %d times; want a later answer than the first", v, err, asked.Load())
	}
}

func TestRevalidationSkipsUnchangedBody(t *testing.T) {
	version, sent := "1", 0
	s := service(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"`+version+`"`)
		w.Header().Set("Cache-Control", "max-age=60")
		if r.Header.Get("If-None-Match") == `"`+version+`"` {
			w.WriteHeader(http.StatusNotModified)
			return
		}
		sent++
		io.WriteString(w, "version "+version)
	})
	load := kept(t, configured(t, origin.Config{Spec: s.URL + "/{key}"}))
	want := func(text string, times int) {
		t.Helper()
		v, err := load(t.Context(), "k")
		if err != nil || v.String() != text || v.TTL != time.Minute || sent != times {
			t.Errorf("got %q for %v, sent %d times, error %v; want %q for a minute, sent %d times", v, v.TTL, sent, err, text, times)
		}
	}
	want("version 1", 1)
	want("version 1", 1)
	version = "2"
	want("version 2", 2)
	want("version 2", 2)
}

func TestEveryCachedValueCanBeRevalidated(t *testing.T) {
	testenv.Long(t)
	const keys = 2000
	sent, value := 0, strings.Repeat("x", 1000)
	s := service(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"1"`)
		if r.Header.Get("If-None-Match") != "" {
			w.WriteHeader(http.StatusNotModified)
			return
		}
		sent++
		io.WriteString(w, value)
	})
	load := kept(t, configured(t, origin.Config{Spec: s.URL + "/{key}", RevalidateBytes: 1 << 20}))
	for i := range 2 * keys {
		if v, err := load(t.Context(), strconv.Itoa(i%keys)); err != nil || v.String() != value {
			t.Fatalf("%d bytes, %v", len(v.Data), err)
		}
	}
	if sent != keys {
		t.Errorf("%d values were sent, want each of %d once", sent, keys)
	}
}

func TestRevalidationUpdatesMetadata(t *testing.T) {
	etag, control := `"1"`, "max-age=60"
	s := service(t, func(w http.ResponseWriter, r *http.Request) {
		if control != "" {
			w.Header().Set("Cache-Control", control)
		}
		if strings.Contains(r.Header.Get("If-None-Match"), etag) {
			w.WriteHeader(http.StatusNotModified)
			return
		}
		w.Header().Set("ETag", etag)
		io.WriteString(w, "value")
	})
	load := kept(t, loader(t, s.URL+"/{key}", "g"))
	for _, c := range []struct {
		control string
		want    time.Duration
	}{{"max-age=60", time.Minute}, {"", time.Minute}, {"max-age=5", 5 * time.Second}, {"", 5 * time.Second}} {
		control = c.control
		if v, err := load(t.Context(), "k"); err != nil || v.String() != "value" || v.TTL != c.want {
			t.Errorf("Cache-Control %q: %q lives %v, error %v; want %v", c.control, v, v.TTL, err, c.want)
		}
	}
}

func TestUncacheableValueIsFetchedUnconditionally(t *testing.T) {
	for name, c := range map[string]struct {
		config  origin.Config
		control string
	}{
		"no-store":  {origin.Config{}, "no-store"},
		"private":   {origin.Config{}, "private"},
		"no memory": {origin.Config{RevalidateBytes: -1}, ""},
		"too large": {origin.Config{RevalidateBytes: 1000}, ""},
	} {
		s := service(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("If-Modified-Since") != "" {
				t.Errorf("%s: asked whether it is still good", name)
			}
			w.Header().Set("Last-Modified", "Mon, 02 Jan 2006 15:04:05 GMT")
			w.Header().Set("Cache-Control", c.control)
			io.WriteString(w, "value")
		})
		c.config.Spec = s.URL + "/{key}"
		load := kept(t, configured(t, c.config))
		for range 2 {
			if _, err := load(t.Context(), "k"); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}

// Last-Modified has whole seconds. So do the times from which some servers derive ETags.
func TestJustModifiedValueIsFetchedUnconditionally(t *testing.T) {
	sent := time.Date(2026, 1, 2, 15, 4, 5, 0, time.UTC)
	for age, conditional := range map[time.Duration]bool{0: false, time.Second: false, 2 * time.Second: true, time.Hour: true} {
		asked := false
		s := service(t, func(w http.ResponseWriter, r *http.Request) {
			asked = r.Header.Get("If-None-Match")+r.Header.Get("If-Modified-Since") != ""
			w.Header().Set("Date", sent.Format(http.TimeFormat))
			w.Header().Set("Last-Modified", sent.Add(-age).Format(http.TimeFormat))
			w.Header().Set("ETag", `"6955e0a5-3"`)
		})
		load := kept(t, configured(t, origin.Config{Spec: s.URL + "/{key}"}))
		for range 2 {
			if _, err := load(t.Context(), "k"); err != nil {
				t.Fatal(err)
			}
		}
		if asked != conditional {
			t.Errorf("changed %v before it was sent: asked whether it is still good: %v, want %v", age, asked, conditional)
		}
	}
}

func TestHeadersComeFromTheEnvironment(t *testing.T) {
	t.Setenv("ORIGIN_TOKEN", "s3cret")
	s := service(t, func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, r.Header.Get("Authorization")+"|"+r.Header.Get("X-Price")+"|"+r.UserAgent())
	})
	load := configured(t, origin.Config{Spec: s.URL + "/{key}", Headers: map[string]string{"authorization": "Bearer ${ORIGIN_TOKEN}", "X-Price": "$5"}})
	if v, err := load(t.Context(), "k"); err != nil || v.String() != "Bearer s3cret|$5|p2pcache" {
		t.Errorf("got %q, error %v", v, err)
	}
}

func TestATokenMayEndWithANewline(t *testing.T) {
	t.Setenv("ORIGIN_TOKEN", "s3cret\n")
	s := service(t, func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, r.Header.Get("Authorization")+"|"+r.Header.Get("X-Block"))
	})
	load := configured(t, origin.Config{Spec: s.URL + "/{key}", Headers: map[string]string{
		"Authorization": "Bearer ${ORIGIN_TOKEN}", "X-Block": "a block of YAML\n",
	}})
	if v, err := load(t.Context(), "k"); err != nil || v.String() != "Bearer s3cret|a block of YAML" {
		t.Errorf("got %q, error %v", v, err)
	}
}

func TestSpacesInAURLAreEncodedOrLeftOut(t *testing.T) {
	s := service(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.RequestURI) })
	load := configured(t, origin.Config{Spec: " " + s.URL + "/a b/{key}?c d={key} \n"})
	if v, err := load(t.Context(), "k"); err != nil || v.String() != "/a%20b/k?c%20d=k" {
		t.Errorf("asked for %q, error %v", v, err)
	}
}

func TestAnOriginChoosesItsProxy(t *testing.T) {
	proxy := service(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, "by proxy: "+r.RequestURI) })
	direct := service(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.RequestURI) })
	t.Setenv("ORIGIN_PROXY", strings.TrimPrefix(proxy.URL, "http://"))
	for _, c := range []struct{ proxy, spec, want string }{
		{"http://${ORIGIN_PROXY}", "http://origin.test/{key}", "by proxy: http://origin.test/k"},
		{origin.NoProxy, direct.URL + "/{key}", "/k"},
	} {
		if v, err := configured(t, origin.Config{Spec: c.spec, Proxy: c.proxy})(t.Context(), "k"); err != nil || v.String() != c.want {
			t.Errorf("proxy %q: got %q, error %v; want %q", c.proxy, v, err, c.want)
		}
	}
}

func TestTheHostCanBeNamed(t *testing.T) {
	s := service(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.Host) })
	for name, want := range map[string]string{"host": "pages.example", "X-Other": strings.TrimPrefix(s.URL, "http://")} {
		load := configured(t, origin.Config{Spec: s.URL + "/{key}", Headers: map[string]string{name: "pages.example"}})
		if v, err := load(t.Context(), "k"); err != nil || v.String() != want {
			t.Errorf("with the header %s, %q was asked, error %v; want %s", name, v, err, want)
		}
	}
}

func TestInvalidConfigIsRejected(t *testing.T) {
	const spec = "http://h/{key}"
	for want, c := range map[string]origin.Config{
		"the variable P2P_UNSET is not set":                                    {Headers: map[string]string{"A": "${P2P_UNSET}"}},
		"invalid environment variable reference; write ${NAME}":                {Headers: map[string]string{"A": "${}"}},
		`header "a b": invalid header name`:                                    {Headers: map[string]string{"a b": "x"}},
		`header "A": the header value contains characters`:                     {Headers: map[string]string{"A": "x\ny"}},
		"p2pcache sets this header itself":                                     {Headers: map[string]string{"if-none-match": "x"}},
		`origin option "timeout" must not be negative, got -1ns`:               {Timeout: -1},
		`origin option "retries" must be at most 10, got 11`:                   {Retries: 11},
		`origin option "retry-budget" must be a fraction from 0 to 1, got 1.5`: {RetryBudget: 1.5},
		`origin option "heuristic" must be a fraction from 0 to 1, got 1.5`:    {Heuristic: 1.5},
		`origin option "proxy" must be a URL such as http://HOST:PORT`:         {Proxy: "proxy:3128"},
		"proxy: the variable P2P_UNSET":                                        {Proxy: "http://${P2P_UNSET}"},
		"proxy: invalid port":                                                  {Proxy: "http://user:s3/cret@proxy"},
	} {
		c.Spec = spec
		if _, err := origin.New(c, zerolog.Nop()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q", err, want)
		}
	}
	if _, err := origin.New(origin.Config{Spec: spec}, zerolog.Nop()); errors.Is(err, node.ErrNotFound) || err != nil {
		t.Error(err)
	}
}
