package main_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

const goodFile = `name: node1
listen: 127.0.0.1:0
gossip: 127.0.0.1:0
groups:
  pages:
    size: 1MiB
    ttl: 5m
    origin:
      url: http://127.0.0.1:1/{group}/{key}
      headers: {Authorization: 'Bearer ${PAGES_TOKEN}'}
      timeout: 2s
      retries: 2
      retry-budget: 10%
      revalidate: 1MiB
      heuristic: 10%
      proxy: none
  sessions: {size: 2MiB, replicas: 2, origin: none}
  demo: {size: 1MiB, origin: demo}
`

func TestConfigCheckAcceptsValidFile(t *testing.T) {
	t.Setenv("PAGES_TOKEN", "token")
	path := file(t, "conf.yaml", goodFile)
	good := path + " is valid: group pages (origin http://127.0.0.1:1/{group}/{key}), group sessions (origin none), group demo (origin demo)\n"
	if r := p2p("", "config", "check", path); r.code != 0 || !strings.HasPrefix(r.out, good) {
		t.Errorf("exit %d, %s%s; want %s", r.code, r.out, r.err, good)
	}
	const doc = `{"good":true,"groups":["pages","sessions","demo"],"settings":[{"name":"admin","value":"","source":"default"},`
	if r := p2p("", "config", "check", path, "--json"); r.code != 0 || !strings.HasPrefix(r.out, doc) {
		t.Errorf("exit %d, %s%s; want %s", r.code, r.out, r.err, doc)
	}
}

func TestConfigCheckReadsNamedFile(t *testing.T) {
	t.Setenv("P2PCACHE_CONFIG", file(t, "good.yaml", "zone: z\n"))
	wantError(t, p2p("", "config", "check", file(t, "bad.yaml", "weight: heavy\n")), 2, "bad.yaml:1: weight")
}

func TestHelpExampleConfigIsValid(t *testing.T) {
	t.Setenv("BACKEND_TOKEN", "token")
	help := p2p("", "help", "config").out
	_, shown, _ := strings.Cut(help, "name: node1")
	shown, _, _ = strings.Cut("name: node1"+shown, "\n\n")
	shown = strings.ReplaceAll(shown, "\n  ", "\n")
	shown = strings.Replace(shown, "/etc/p2pcache/secret", file(t, "secret", "secret"), 1)
	shown = strings.Replace(shown, "/srv/thumbnails", t.TempDir(), 1)
	if r := p2p("", "config", "check", file(t, "conf.yaml", shown)); r.code != 0 {
		t.Errorf("%s\n%s", shown, r.err)
	}
}

func TestConfigReportsAllErrorsWithLines(t *testing.T) {
	path := file(t, "conf.yaml", `listen: 0.0.0.0:1
weight: heavy
colour: blue
join: [nowhere]
groups:
  pages:
    ttl: soon
    origin: {url: 'http://h/', retries: 99, heuristic: 2}
  users: {size: 1MiB, origin: {headers: {A: b}}}
  photos: {size: 1MiB, colour: blue}
  broken: {size: 1MiB, origin: 'file:/absent'}
  twice: {size: 1MiB, ttl: 1m, ttl: 2m}
  plain: lots
`)
	r := p2p("", "config", "check", path, "--json")
	var doc struct {
		Good     bool
		Problems []string
	}
	if err := json.Unmarshal([]byte(r.out), &doc); err != nil || r.code != 2 || doc.Good {
		t.Fatalf("exit %d, %s %s: %v", r.code, r.out, r.err, err)
	}
	all := strings.Join(doc.Problems, "\n")
	for _, want := range []string{
		`conf.yaml:2: weight: "heavy": must be an integer from 1 to 100`,
		"conf.yaml:3: colour: unknown setting; valid settings are admin, ",
		`conf.yaml:7: groups.pages.ttl: "soon": must be a duration such as`,
		`conf.yaml:8: groups.pages.origin.retries: "99": must be an integer from 0 to 10`,
		`conf.yaml:8: groups.pages.origin.heuristic: "2": must be a percentage from 0% to 100%`,
		"conf.yaml:6: groups.pages: missing size; set the group's memory limit",
		`conf.yaml:9: groups.users.origin: missing option "url"; set it to`,
		"conf.yaml:10: groups.photos.colour: unknown option; valid options are size, origin, ttl,",
		"conf.yaml:12: groups.twice: line 12: duplicate YAML key ttl, first defined on line 12",
		`conf.yaml:13: groups.plain: size "lots" of group plain: must be a positive size`,
	} {
		if !strings.Contains(all, want) {
			t.Errorf("no %q in\n%s", want, all)
		}
	}
	if len(doc.Problems) != 10 {
		t.Errorf("%d problems, want one for each of 10 mistakes:\n%s", len(doc.Problems), all)
	}
	if strings.Contains(all, " json,") {
		t.Errorf("a flag of the check itself is named as a setting:\n%s", all)
	}
}

func TestConfigConflictsNameTheirSource(t *testing.T) {
	t.Setenv("P2PCACHE_PEERS", "http://127.0.0.1:1")
	path := file(t, "conf.yaml", `listen: 0.0.0.0:1
join: [127.0.0.1:2, 'no:where']
groups:
  pages: {size: 1MiB, origin: 'http://h/'}
  other: {size: 1MiB, origin: {url: 'http://h/{key}', headers: {A: '${P2P_UNSET}'}}}
  large: {size: 1MiB, max-key: 1MiB}
`)
	r := p2p("", "config", "check", path)
	for _, want := range []string{
		"P2PCACHE_PEERS and " + path + ":2: join are mutually exclusive",
		path + ":2: join \"no:where\":",
		path + ":1: listen 0.0.0.0:1 can be reached from other machines",
		path + `:4: groups.pages.origin "http://h/": the URL must contain {key}`,
		path + `:5: groups.other.origin "http://h/{key}": header "A": the variable P2P_UNSET is not set`,
		path + ":6: groups.large: node: ",
	} {
		if r.code != 2 || !strings.Contains(r.err, "p2pcache: "+want) {
			t.Errorf("exit %d, no %q in\n%s", r.code, want, r.err)
		}
	}
	if lines := regexp.MustCompile(`(?m)^p2pcache: `).FindAllString(r.err, -1); len(lines) != 6 {
		t.Errorf("%d problems, want 6:\n%s", len(lines), r.err)
	}
}

func TestAFileHasItsGroupsInOnePlace(t *testing.T) {
	both := file(t, "both.yaml", "group: c=1MiB\ngroups: {a: {size: 1MiB}}\n")
	wantError(t, p2p("", "config", "check", both), 2, `both.yaml:2: groups: cannot be combined with the setting "group";`)
	both = file(t, "both.yaml", "groups: {a: {size: 1MiB}}\ngroup: c=1MiB\n")
	wantError(t, p2p("", "config", "check", both), 2, `both.yaml:2: group: cannot be combined with the setting "groups";`)
}

func TestHUPAddsRemovesAndChangesGroups(t *testing.T) {
	t.Parallel()
	path := file(t, "conf.yaml", "groups: {kept: 1MiB, gone: 1MiB}")
	p := serveUnder(t, "export GOMEMLIMIT=256MiB", "--config", path)
	reload := func(text, logged string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		p.reload(logged)
	}
	p.ask(http.MethodPut, value("kept", "old"), "v")
	p.ask(http.MethodPut, value("gone", "k"), "v")
	reload("groups: {kept: 1GiB, fresh: 1}", "configuration reload failed")
	p.want(value("gone", "k"), reply{http.StatusOK, "v"})

	reload("groups: {kept: {size: 1GiB, ttl: 1ms, stale-for: 1ms, stale-if-error: 1ms, soft-timeout: 1s, hot-ttl: 0, refresh-ahead: 0.2, load-timeout: 1m}, fresh: 1MiB}", "needs_restart=[]")
	for _, want := range []string{"removed group gone", "size of group kept", "TTLs and timeouts of group kept", "added group fresh", "more memory than GOMEMLIMIT"} {
		p.awaitLogged(want)
	}
	p.ask(http.MethodPut, value("kept", "new"), "v")
	eventually(t, waitTimeout, "a new value expires", func() bool { return p.ask(http.MethodGet, value("kept", "new"), "").code == http.StatusNotFound })
	p.want(value("kept", "old"), reply{http.StatusOK, "v"})
	p.ask(http.MethodPut, value("fresh", "k"), "v")
	p.want(value("fresh", "k"), reply{http.StatusOK, "v"})
	if r := tool(t, "config", "show", "--server", p.listen); !strings.Contains(r.out, "1GiB") || strings.Contains(r.out, "gone") {
		t.Errorf("config show has the old groups:\n%s%s", r.out, r.err)
	}
	if m := p.ask(http.MethodGet, "/metrics", "").body; !strings.Contains(m, `{group="kept"} 1.073741824e+09`) || strings.Contains(m, `group="gone"`) {
		t.Errorf("the metrics have the old groups:\n%s", m)
	}
}

func TestHUPKeepsTheGroupOfMemcached(t *testing.T) {
	t.Parallel()
	path := file(t, "conf.yaml", "groups: {a: 1MiB}")
	p := serve(t, "--config", path, "--memcached", "127.0.0.1:0")
	p.ask(http.MethodPut, value("a", "k"), "v")
	if err := os.WriteFile(path, []byte("groups: {b: 1MiB}"), 0o600); err != nil {
		t.Fatal(err)
	}
	p.reload("cannot remove group a while --memcached serves it")
	p.want(value("a", "k"), reply{http.StatusOK, "v"})
}

func TestHUPReadsTheFileAgain(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = w.Write([]byte(r.Header.Get("X-From") + r.URL.Path))
	}))
	t.Cleanup(s.Close)
	config := func(level, from, size string) string {
		return "log-level: " + level + "\ngroups: {pages: {size: " + size + ", origin: {url: '" + s.URL + "/{key}', headers: {X-From: " + from + "}}}}\n"
	}
	path := file(t, "conf.yaml", config("info", "old", "1MiB"))
	p := serve(t, "--config", path, "--zone", "z")
	get := func(key, want string) { t.Helper(); p.want(value("pages", key), reply{http.StatusOK, want}) }
	get("a", "old/a")
	reload := func(text, logged string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		p.reload(logged)
	}
	reload("groups: {pages: {size: x}}\n", "configuration reload failed; keeping the previous configuration")
	get("b", "old/b")
	reload("weight: 2\n"+config("info", "new", "2MiB, max-loads: 9"), `needs_restart=["group pages","weight"]`)
	get("c", "old/c")
	reload(config("debug", "new", "1MiB"), `reloaded=["log-level","origin of group pages"]`)
	get("d", "new/d")
	get("a", "new/a") // the group was purged
	p.signal(syscall.SIGTERM)
	if code := p.exitCode(); code != 0 {
		t.Errorf("exit %d, want 0", code)
	}
}
