package origin_test

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
)

func TestRedirectChainUsesShortestTTL(t *testing.T) {
	for _, c := range []struct {
		status        int
		first, second string
		want          time.Duration
	}{
		{http.StatusFound, "", "max-age=60", notKept},
		{http.StatusSeeOther, "", "", notKept},
		{http.StatusTemporaryRedirect, "public", "max-age=60", notKept},
		{http.StatusFound, "max-age=5", "max-age=60", 5 * time.Second},
		{http.StatusFound, "max-age=60", "max-age=5", 5 * time.Second},
		{http.StatusFound, "max-age=60", "", time.Minute},
		{http.StatusFound, "max-age=60", "no-store", notKept},
		{http.StatusMovedPermanently, "", "max-age=60", time.Minute},
		{http.StatusPermanentRedirect, "", "", group},
		{http.StatusMovedPermanently, "max-age=5", "max-age=60", 5 * time.Second},
		{http.StatusMovedPermanently, "no-store", "max-age=60", notKept},
	} {
		s := service(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/k" {
				w.Header().Set("Cache-Control", c.first)
				http.Redirect(w, r, "/there", c.status)
				return
			}
			w.Header().Set("Cache-Control", c.second)
		})
		if v, err := loader(t, s.URL+"/{key}", "g")(t.Context(), "k"); err != nil || v.TTL != c.want {
			t.Errorf("%d with %q, then %q: lives %v, error %v; want %v", c.status, c.first, c.second, v.TTL, err, c.want)
		}
	}
}

// Two URLs may have the same ETag for different content, such as "1" for the first version.
func TestARedirectConfirmsNothing(t *testing.T) {
	to := ""
	s := service(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/k" && to != "" {
			http.Redirect(w, r, to, http.StatusFound)
			return
		}
		w.Header().Set("ETag", `"1"`)
		if r.Header.Get("If-None-Match") != "" {
			w.WriteHeader(http.StatusNotModified)
			return
		}
		io.WriteString(w, r.URL.Path)
	})
	load := kept(t, loader(t, s.URL+"/{key}", "g"))
	for _, to = range []string{"", "/a", "/b", ""} {
		want := to
		if to == "" {
			want = "/k"
		}
		if v, err := load(t.Context(), "k"); err != nil || v.String() != want {
			t.Errorf("got %q, error %v; want %q", v, err, want)
		}
	}
}

func TestARedirectErrorSaysWhatDiffers(t *testing.T) {
	const advice = "; to follow it, add the host and port to redirect-hosts"
	for _, c := range []struct{ from, to, want string }{
		{"http://a.test/k", "http://A.test:80/x", ""},
		{"https://a.test:443/k", "https://a.test/x", ""},
		{"http://a.test/k", "https://a.test/x", "redirect from http to https is not allowed; use https://a.test in the origin's URL"},
		{"https://a.test/k", "http://a.test/x", "redirect from https to http is not allowed; use http://a.test in the origin's URL"},
		{"http://a.test/k", "http://a.test:8080/x", "redirect to another port is not allowed: http://a.test:8080" + advice},
		{"http://a.test/k", "https://b.test/x", "redirect to another host is not allowed: https://b.test; to follow it, add the host to redirect-hosts"},
	} {
		var got string
		if err := origin.CheckRedirect(c.from, c.to); err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("from %s to %s: error %q, want %q", c.from, c.to, got, c.want)
		}
	}
}

func TestARedirectLeadsOnlyToAListedHost(t *testing.T) {
	for _, c := range []struct {
		scheme, listed, to string
		want               bool
	}{
		{"https", "cdn.test", "https://CDN.test.:443/x", true},
		{"http", "CDN.test", "https://cdn.test/x", true},
		{"http", "cdn.test", "http://cdn.test/x", true},
		{"https", "cdn.test", "http://cdn.test/x", false},
		{"https", "http://cdn.test/", "http://cdn.test/x", true},
		{"http", "https://cdn.test", "http://cdn.test/x", false},
		{"https", "cdn.test", "https://cdn.test:8443/x", false},
		{"https", "cdn.test:8443", "https://cdn.test:8443/x", true},
		{"https", "cdn.test", "https://a.cdn.test/x", false},
		{"https", "cdn.test", "https://cdn.test@b.test/x", false},
		{"https", "*.cdn.test", "https://a.b.cdn.test/x", true},
		{"https", "*.cdn.test", "https://cdn.test/x", false},
		{"https", "*.cdn.test", "https://acdn.test/x", false},
		{"https", "*.cdn.test", "https://[::1%25.cdn.test]/x", false},
		{"http", "[::1]:9000", "http://[::1]:9000/x", true},
	} {
		if err := origin.CheckRedirect(c.scheme+"://a.test/k", c.to, c.listed); (err == nil) != c.want {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

func TestCredentialsDoNotFollowARedirectToAnotherHost(t *testing.T) {
	var home string
	showRequest := func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, slices.Sorted(maps.Keys(r.Header))) }
	cdn := service(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/back" {
			http.Redirect(w, r, home+"/file", http.StatusFound)
			return
		}
		showRequest(w, r)
	}).URL
	home = service(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/file":
			showRequest(w, r)
		case "/near":
			http.Redirect(w, r, home+"/file", http.StatusFound)
		default:
			http.Redirect(w, r, cdn+r.URL.Path, http.StatusFound)
		}
	}).URL
	load := configured(t, origin.Config{
		Spec: strings.Replace(home, "://", "://user:password@", 1) + "/{key}?token=secret", RedirectHosts: []string{cdn},
		Headers: map[string]string{"X-Team": "secret", "Cookie": "secret"},
	})
	wantData(t, load, "far", "[Accept-Encoding User-Agent]")
	wantData(t, load, "back", "[Accept-Encoding User-Agent]")
	wantData(t, load, "near", "[Accept-Encoding Authorization Cookie Referer User-Agent X-Team]")
}

func TestTenRedirectsAreFollowed(t *testing.T) {
	load := loader(t, service(t, func(w http.ResponseWriter, r *http.Request) {
		if left, _ := strconv.Atoi(r.URL.Path[1:]); left > 0 {
			http.Redirect(w, r, strconv.Itoa(left-1), http.StatusFound)
		}
	}).URL+"/{key}", "g")
	wantData(t, load, "10", "")
	wantFailure(t, load, "11", "limit of 10")
}

// FuzzRedirectHosts checks that an entry allows no host that it does not name.
func FuzzRedirectHosts(f *testing.F) {
	for _, entry := range []string{"cdn.test", "*.test", "http://[::1]:9000/", "*", "b.test@cdn.test", "cdn.test:99999"} {
		f.Add(entry)
	}
	f.Fuzz(func(t *testing.T, entry string) {
		if origin.CheckRedirect("https://a.test/k", "https://b.other/x", entry) == nil && !strings.Contains(strings.ToLower(entry), "other") {
			t.Errorf("%q allows b.other", entry)
		}
	})
}
