package main_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"
)

// password is in every part of an origin that may contain a secret.
const password = "hunter2"

// wantHidden requires that text does not contain the password, but the text that replaces it.
func wantHidden(t testing.TB, what, text string) {
	t.Helper()
	if at := strings.Index(text, password); at >= 0 {
		t.Errorf("%s tells the password: %s", what, text[max(0, at-200):min(len(text), at+50)])
	}
}

// wrongOrigins are refused. Many of them are wrong because of a character in the password.
var wrongOrigins = []string{
	"http://user:hunter2@127.0.0.1/",
	"http://user:hunter2@127.0.0.1/{key}/%zz",
	"http://user:hunter2@127.0.0.1:port/{key}",
	"http://user:hunter2/x@127.0.0.1/{key}",
	"http://user:x/hunter2@127.0.0.1/{key}",
	"http://user:hunter2?x@127.0.0.1/{key}",
	"http://user:hunter2#x@127.0.0.1/{key}",
	"http://user:x hunter2@127.0.0.1/{key}",
	`http://user:x"hunter2@127.0.0.1/{key}`,
	"http://user:hunter2%zz@127.0.0.1/{key}",
	"http://user:hunter2{@127.0.0.1/{key}",
	"http:/user:hunter2@127.0.0.1/{key}",
	"user:hunter2@127.0.0.1/{key}",
	"redis://user:hunter2@127.0.0.1/{key}",
	"http://127.0.0.1/?token=hunter2",
	"http://127.0.0.1/{key}#hunter2",
}

func TestOriginErrorHidesPassword(t *testing.T) {
	for _, origin := range wrongOrigins {
		quoted := strings.ReplaceAll(origin, "'", "''")
		alone := file(t, "alone.yaml", "groups: {g: {size: 1MiB}}\norigin: '"+quoted+"'\n")
		written := file(t, "written.yaml", "groups: {g: {size: 1MiB, origin: {url: '"+quoted+"'}}}\n")
		r := tool(t, "serve", "--group", "g=1MiB", "--origin", origin)
		wantError(t, r, 2, "p2pcache: --origin")
		wantHidden(t, "serve", r.err)
		for _, args := range [][]string{
			{"serve", "--origin=" + origin},
			{"serve", "-origin=" + origin},
			{"serve", "--group", "g=1MiB,origin=" + origin},
			{"serve", "--config", alone},
			{"config", "check", alone},
			{"config", "check", written, "--json"},
			{"config", "check", file(t, "key.yaml", "origin: {'"+quoted+"': }\n")},
			{origin},
		} {
			r := p2p("", args...)
			if r.code != 2 || r.err == "" {
				t.Errorf("%q: exit %d, %q; want 2 and why", args, r.code, r.err)
			}
			wantHidden(t, args[0], r.out+r.err)
		}
	}
}

func TestVariableErrorHidesPassword(t *testing.T) {
	t.Setenv("P2PCACHE_GROUP", "g=1MiB,origin=http://user:hunter2@127.0.0.1/{key}")
	r := tool(t, "serve")
	wantError(t, r, 2, "unknown option")
	wantHidden(t, "serve", r.err)
}

// leakyOrigin starts a service that fails in many ways and repeats the requested URL.
func leakyOrigin(t *testing.T) (host string) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, pw, _ := r.BasicAuth()
		own := "http://" + user + ":" + pw + "@" + r.Host
		switch r.URL.Path {
		case "/elsewhere":
			w.Header().Set("Location", "http://"+user+":"+pw+"@elsewhere.invalid/")
			w.WriteHeader(http.StatusFound)
		case "/nowhere":
			w.Header().Set("Location", own+"/%zz")
			w.WriteHeader(http.StatusFound)
		case "/relative":
			w.Header().Set("Location", "/%zz?"+r.URL.RawQuery)
			w.WriteHeader(http.StatusFound)
		case "/loop":
			http.Redirect(w, r, own+r.URL.RequestURI(), http.StatusFound)
		case "/broken":
			http.Error(w, own, http.StatusInternalServerError)
		case "/cut":
			panic(http.ErrAbortHandler)
		default:
			io.WriteString(w, "good")
		}
	}))
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

func TestNodesNeverRevealOriginPasswords(t *testing.T) {
	t.Parallel()
	host, away := leakyOrigin(t), freePorts(t, 1)[0]
	config := "log-level: trace\ngroups:\n" +
		"  up: {size: 1MiB, expose-errors: true, origin: {url: 'http://user:hunter2@" + host + "/{key}?token=hunter2'}}\n" +
		"  down: {size: 1MiB, expose-errors: true, origin: {url: 'http://user:hunter2@" + away + "/{key}?token=hunter2'}}\n"
	path := file(t, "conf.yaml", config)
	good := path + " is valid: group up (origin http://xxxxx@" + host + "/{key}?token=xxxxx)" +
		", group down (origin http://xxxxx@" + away + "/{key}?token=xxxxx)\n"
	if r := tool(t, "config", "check", path); r.code != 0 || !strings.HasPrefix(r.out, good) || strings.Contains(r.out, "hunter2") {
		t.Errorf("exit %d, %s%s; want %s and no password", r.code, r.out, r.err, good)
	}

	args := []string{slowSuspicion, "--config", path, "--admin", "127.0.0.1:0", "--origin", "http://user:hunter2@" + away + "/{key}"}
	nodes := []*process{serve(t, args...)}
	nodes = append(nodes, serve(t, append(args, "--join", nodes[0].gossip)...))
	var admins []*process // the same nodes, at their operators' addresses
	for _, p := range nodes {
		admins = append(admins, &process{t: t, listen: p.address("serving the admin dashboard"), logs: p.logs})
	}
	awaitAgreement(t, waitTimeout, admins...)
	var said strings.Builder
	for i, p := range nodes {
		p.want(value("up", "k"), reply{http.StatusOK, "good"})
		for _, key := range []string{"elsewhere", "nowhere", "relative", "loop", "broken", "cut"} {
			said.WriteString(p.ask(http.MethodGet, value("up", key), "").body)
			said.WriteString(tool(t, "get", "up", key, "--server", p.listen).err)
		}
		said.WriteString(p.ask(http.MethodGet, value("down", "k"), "").body)
		for _, page := range []string{
			"/", "/metrics", "/debug/ring", "/debug/stats", "/debug/cluster", "/debug/key?group=up&key=broken",
			"/debug/pprof/", "/debug/pprof/cmdline", "/debug/pprof/goroutine?debug=2", "/debug/pprof/heap?debug=1",
		} {
			r := admins[i].ask(http.MethodGet, page, "")
			if r.code != http.StatusOK {
				t.Errorf("%s: %d, want 200", page, r.code)
			}
			wantHidden(t, page, r.body)
		}
		for _, command := range [][]string{{"version"}, {"members"}, {"stats"}, {"top", "--count", "1"}} {
			r := tool(t, append(command, "--json", "--server", p.listen)...)
			wantHidden(t, command[0], r.out+r.err)
		}
	}
	if !strings.Contains(said.String(), "HTTP status 500") || !strings.Contains(said.String(), "redirect to another host") {
		t.Errorf("clients are not told why loads failed: %s", said.String())
	}
	wantHidden(t, "an error", said.String())
	config += "  wrong: {size: 1MiB, origin: 'http://user:hunter2@127.0.0.1/'}\n"
	if err := os.WriteFile(path, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	var logs strings.Builder
	for _, p := range nodes {
		p.reload("configuration reload failed; keeping the previous configuration")
		p.signal(syscall.SIGTERM)
		p.exitCode()
		logs.WriteString(p.wholeLog())
	}
	if !strings.Contains(logs.String(), "failed to load from the origin") {
		t.Errorf("failures are not logged:\n%s", logs.String())
	}
	wantHidden(t, "the log", logs.String())
}
