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
	"time"

	"github.com/p2pcache/p2pcache/node/objects"
)

func TestCommandsWorkOnObjects(t *testing.T) {
	t.Parallel()
	large := strings.Repeat("0123456", objects.MaxWholeBytes/7+1)
	contents := map[string]string{"/small": "small", "/dir/a": "in dir", "/large": large}
	var asked atomic.Int64
	from := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		content, ok := contents[r.URL.Path]
		if !ok {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Etag", `"1"`)
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(content))
	}))
	defer from.Close()
	secret := file(t, "secret", "a secret for objects\n")
	nodes := cluster(t, 2, "--group", "site=64MiB,chunk=1MiB,ttl=1h", "--origin", from.URL+"/{key}", "--secret-file", secret)
	do := func(args ...string) result {
		return p2p("", append(args, "--server", nodes[1].listen, "--secret-file", secret, "--timeout", waitTimeout.String())...)
	}
	succeed := func(args ...string) string {
		t.Helper()
		r := do(args...)
		if r.code != 0 || strings.ContainsRune(r.out, 0) {
			t.Errorf("%q: exit %d, %.200q, %q; want text", args, r.code, r.out, r.err)
		}
		return r.out
	}
	wantLoaded := func(key string, loaded bool) {
		t.Helper()
		before := asked.Load()
		want(t, do("get", "site", key), 0, contents["/"+key])
		if got := asked.Load() > before; got != loaded {
			t.Errorf("get %s: the origin was asked: %v, want %v", key, got, loaded)
		}
	}

	if r := do("exists", "site", "small"); r.code != 4 || asked.Load() != 0 {
		t.Errorf("exists before a get: %+v after %d requests to the origin, want exit 4 and none", r, asked.Load())
	}
	if out := succeed("warm", "site", file(t, "keys", "small\nlarge\ndir/a\nmissing\n")); !strings.HasPrefix(out, "3 keys warmed, 1 not found, 0 failed") {
		t.Errorf("warm printed %q", out)
	}
	wantLoaded("small", false)
	wantLoaded("large", false)
	want(t, do("get", "site", "small", "large", "dir/a"), 0, "small\n"+large+"\nin dir\n")
	want(t, do("get", "site", "missing", "large"), 4, large+"\n")
	wantError(t, do("get", "site", "missing"), 4, "not found")
	wantError(t, do("get", "site", "large", "--json"), 1, "too large for JSON")

	for _, key := range []string{"small", "large", "dir/a"} {
		want(t, do("exists", "site", key), 0, "yes\n")
		if left, err := time.ParseDuration(strings.TrimSpace(succeed("ttl", "site", key))); err != nil || left <= 0 || left > time.Hour {
			t.Errorf("ttl %s: %v, %v; want what is left of an hour", key, left, err)
		}
	}
	if out := succeed("owner", "site", "large"); !strings.Contains(out, "node") {
		t.Errorf("owner printed %q, want a member", out)
	}
	if out := succeed("hot"); !strings.Contains(out, "large") || strings.Contains(out, `\x00`) {
		t.Errorf("hot printed %q, want the large object", out)
	}

	wantError(t, do("put", "site", "small", "other"), 1, "write the object to the origin")
	wantError(t, do("expire", "site", "small", "1m"), 1, "write the object to the origin")
	succeed("rm", "site", "large")
	wantLoaded("large", true)
	succeed("rm", "site", "--prefix", "dir/")
	wantLoaded("dir/a", true)
	wantLoaded("small", false)
	succeed("purge", "site")
	wantLoaded("small", true)
}

// The object is replaced after its Info was cached.
func TestGetAndWarmReadReplacedObject(t *testing.T) {
	t.Parallel()
	path := file(t, "k", "")
	p := serve(t, "--group", "site=64MiB,chunk=1MiB", "--origin", "file:"+filepath.Dir(path))
	do := func(args ...string) result {
		return p2p("k\n", append(args, "--server", p.listen, "--timeout", waitTimeout.String())...)
	}
	for _, command := range [][]string{{"get", "site", "k"}, {"warm", "site", "-"}} {
		replace := func(length int64) {
			if err := os.Truncate(path, length); err != nil {
				t.Fatal(err)
			}
		}
		replace(objects.MaxWholeBytes + 1)
		p.ask(http.MethodDelete, value("site", "k"), "")
		p.ask(http.MethodHead, value("site", "k"), "")
		replace(objects.MaxWholeBytes + 2)
		if r := do(command...); r.code != 0 || command[0] == "get" && len(r.out) != objects.MaxWholeBytes+2 {
			t.Errorf("%s: exit %d after %d bytes: %s", command[0], r.code, len(r.out), r.err)
		}
	}
}

func TestAReloadChangesTheOriginOfObjects(t *testing.T) {
	t.Parallel()
	text := func(content string) string {
		return fmt.Sprintf("groups: {site: {size: 8MiB, chunk: 1KiB, ttl: 1ms, origin: 'file:%s'}}", filepath.Dir(file(t, "k", content)))
	}
	path := file(t, "p2pcache.yaml", text("before"))
	p := serve(t, "--config", path)
	p.want(value("site", "k"), reply{http.StatusOK, "before"})
	got := p.ask(http.MethodPut, value("site", "k"), "x")
	if got.code != http.StatusMethodNotAllowed || !strings.Contains(got.body, "write the object to the origin") {
		t.Errorf("PUT gives %v, want 405 and the reason", got)
	}
	if err := os.WriteFile(path, []byte(text("after")), 0o600); err != nil {
		t.Fatal(err)
	}
	p.reload("origin of group site")
	eventually(t, waitTimeout, "the new origin serves", func() bool { return p.ask(http.MethodGet, value("site", "k"), "").body == "after" })
}

func TestConfigCheckReadsTheOptionChunk(t *testing.T) {
	const web = "origin: 'http://127.0.0.1/{key}'"
	for text, want := range map[string]string{
		"groups: {g: {size: 64MiB, chunk: 2MiB, " + web + "}}":                             "",
		"groups: {g: {size: 64MiB, chunk: 2MiB, origin: none}}":                            `a group with the option "chunk" requires`,
		"groups: {g: {size: 64MiB, chunk: 2MiB, origin: demo}}":                            `a group with the option "chunk" requires`,
		"groups: {g: {size: 64MiB, chunk: 2, " + web + "}}":                                "at least 1KiB",
		"groups: {g: {size: 1GiB, chunk: 65MiB, " + web + "}}":                             "64",
		"groups: {g: {size: 4MiB, chunk: 2MiB, " + web + "}}":                              "less than half of the group's size",
		"memcached: 127.0.0.1:11211\ngroups: {g: {size: 64MiB, chunk: 2MiB, " + web + "}}": "it caches large objects",
	} {
		if r := p2p("", "config", "check", file(t, "p2pcache.yaml", text)); (r.code == 0) != (want == "") || !strings.Contains(r.err, want) {
			t.Errorf("%s: exit %d with %q, want %q", text, r.code, r.err, want)
		}
	}
}

// Only one of the members treats the group as a group of objects.
func TestJoinerExitsOnObjectsSettingMismatch(t *testing.T) {
	t.Parallel()
	origin := "file:" + filepath.Dir(file(t, "k", "content"))
	for _, groups := range [][2]string{{"site=8MiB", "site=8MiB,chunk=1KiB"}, {"site=8MiB,chunk=1KiB", "site=8MiB"}} {
		first := serve(t, slowSuspicion, "--group", groups[0], "--origin", origin)
		var joiner *process
		eventually(t, waitTimeout, "the joiner ends before it is ready", func() bool { // a slow member is not compared
			p, out := launch(t, slowSuspicion, "--group", groups[1], "--origin", origin, "--join", first.gossip)
			if _, err := out.ReadString('\n'); err == nil {
				p.signal(os.Interrupt)
			}
			joiner = p
			return p.exitCode() == 2
		})
		if logs := joiner.wholeLog(); !strings.Contains(logs, `the group "site" holds objects on`) {
			t.Errorf("the log does not name the difference:\n%s", logs)
		}
		first.want(value("site", "k"), reply{http.StatusOK, "content"})
	}
}

func TestMembersWithDifferentChunksServeTheSameObjects(t *testing.T) {
	t.Parallel()
	content := strings.Repeat("0123456", 10_000)
	origin := "file:" + filepath.Dir(file(t, "k", content))
	first := serve(t, slowSuspicion, "--group", "site=8MiB,chunk=1KiB", "--origin", origin)
	second := serve(t, slowSuspicion, "--group", "site=8MiB,chunk=3KiB", "--origin", origin, "--join", first.gossip)
	awaitAgreement(t, waitTimeout, first, second)
	first.want(value("site", "k"), reply{http.StatusOK, content})
	second.want(value("site", "k"), reply{http.StatusOK, content})
}
