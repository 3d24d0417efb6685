package main_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

func TestTheOptionQueryFollowsAReload(t *testing.T) {
	t.Parallel()
	var release atomic.Int64
	from := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.RequestURI, " ", release.Load())
	}))
	defer from.Close()
	dir := filepath.Dir(file(t, "k", "file"))
	text := func(option string) string {
		return fmt.Sprintf("origin: {url: '%s/{key}', %s}\ngroups: {site: '8MiB,chunk=1KiB', plain: 1MiB, "+
			"files: {size: 8MiB, chunk: 1KiB, origin: 'file:%s'}}", from.URL, option, dir)
	}
	path := file(t, "p2pcache.yaml", text(""))
	p := serve(t, "--config", path)
	reload := func(option string) {
		if err := os.WriteFile(path, []byte(text(option)), 0o600); err != nil {
			t.Fatal(err)
		}
		p.reload("origin of group site")
	}
	do := func(args ...string) result { return p2p("", append(args, "--server", p.listen)...) }

	p.want(value("files", "k")+"?v=4", reply{http.StatusOK, "file"})
	url := value("site", "k") + "?v=4"
	if got := p.ask(http.MethodGet, url, ""); got.code != http.StatusBadRequest {
		t.Errorf("by default: %v, want the status 400", got)
	}
	reload("query: keep")
	p.want(url, reply{http.StatusOK, "/k?v=4 0"})
	want(t, do("get", "plain", "k?v=4"), 0, "/k%3Fv%3D4 0")
	release.Add(1)
	p.want(url, reply{http.StatusOK, "/k?v=4 0"})
	want(t, do("rm", "site", "k"), 0, "")
	p.want(url, reply{http.StatusOK, "/k?v=4 1"})
}

func TestAKeptQueryIsNeverLogged(t *testing.T) {
	t.Parallel()
	from := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/cut":
			panic(http.ErrAbortHandler)
		case "/loop":
			http.Redirect(w, r, r.RequestURI, http.StatusFound)
		default:
			w.Header().Set("Location", "/%zz?"+r.URL.RawQuery)
			w.WriteHeader(http.StatusFound)
		}
	}))
	defer from.Close()
	p := serve(t, "--config", file(t, "p2pcache.yaml",
		fmt.Sprintf("origin: {url: '%s/{key}', query: keep}\ngroups: {site: '8MiB,chunk=1KiB'}", from.URL)))
	for _, key := range []string{"cut", "loop", "invalid"} {
		if got := p.ask(http.MethodGet, value("site", key)+"?sig=hunter2", ""); got.code != http.StatusBadGateway {
			t.Errorf("%s: %v, want the status 502", key, got)
		}
	}
	p.terminate()
	logs := p.wholeLog()
	if !strings.Contains(logs, "failed to load from the origin") || !strings.Contains(logs, "download failed") {
		t.Errorf("the failures are not logged: %s", logs)
	}
	wantHidden(t, "the log", logs)
}

func TestConfigCheckReadsTheOptionQuery(t *testing.T) {
	const web, objects = "url: 'http://127.0.0.1/{key}'", "groups: {g: '8MiB,chunk=1KiB'}\n"
	for text, want := range map[string]string{
		objects + "origin: {query: Ignore, " + web + "}":                  "",
		objects + "origin: {query: drop, " + web + "}":                    `must be "refuse", "ignore" or "keep"`,
		objects + "origin: {query: refuse, url: 'file:.'}":                "",
		objects + "origin: {query: keep, url: 'file:.'}":                  "only for HTTP origins",
		objects + "origin: {query: keep, url: 's3://bucket'}":             "only for HTTP origins",
		"groups: {g: 8MiB}\norigin: {query: keep, " + web + "}":           `the option "chunk"`,
		"groups: {g: {size: 8MiB, origin: {query: ignore, " + web + "}}}": `the option "chunk"`,
	} {
		if r := p2p("", "config", "check", file(t, "p2pcache.yaml", text)); (r.code == 0) != (want == "") || !strings.Contains(r.err, want) {
			t.Errorf("%s: exit %d with %q, want %q", text, r.code, r.err, want)
		}
	}
}
