package nodeadmin_test

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodeadmin"
)

// TestMain fails if a goroutine is left. Those of gossip get time to end: see Node.Close.
func TestMain(m *testing.M) {
	code, end := m.Run(), time.Now().Add(8*node.GossipLAN().ProbeInterval)
	leaks := goleak.Find()
	for leaks != nil && time.Now().Before(end) {
		leaks = goleak.Find()
	}
	if leaks != nil {
		log.Fatal(leaks)
	}
	os.Exit(code)
}

func Example() {
	n, err := node.New(node.Config{})
	if err != nil {
		panic(err)
	}
	defer n.Close()

	mux := http.NewServeMux()
	mux.HandleFunc("GET /shop", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "open") })
	mux.Handle("/", nodeadmin.Handler(n))
	server := httptest.NewServer(mux) // in a program: http.ListenAndServe(addr, mux)
	defer server.Close()

	for _, path := range []string{"/shop", "/readyz"} {
		reply, err := http.Get(server.URL + path)
		if err != nil {
			panic(err)
		}
		text, _ := io.ReadAll(reply.Body)
		reply.Body.Close()
		fmt.Println(strings.TrimSpace(string(text)))
	}
	http.DefaultClient.CloseIdleConnections()
	// Output:
	// open
	// ready
}

// start starts a node that the test closes.
func start(t *testing.T, cfg node.Config) *node.Node {
	t.Helper()
	n, err := node.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	return n
}

// ask returns the status and the text of a page. The request comes from another machine, unless
// edit changes that.
func ask(h http.Handler, path string, edit ...func(*http.Request)) (int, string) {
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, path, nil)
	for _, f := range edit {
		f(r)
	}
	h.ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

func fromHere(r *http.Request) { r.RemoteAddr = "127.0.0.1:1" }

func signed(t *testing.T, secret string) func(*http.Request) {
	t.Helper()
	keys, err := access.NewKeys([]byte(secret))
	if err != nil {
		t.Fatal(err)
	}
	return keys.Sign
}

func TestAllPagesAreServed(t *testing.T) {
	h := nodeadmin.Handler(start(t, node.Config{Name: "shop1"}))
	for path, want := range map[string]string{
		"/": "p2pcache member shop1", "/healthz": "ok", "/readyz": "ready", "/metrics": "p2pcache_members 1", "/debug/ring": `"self":"shop1"`,
		"/debug/stats": `"name":"shop1"`, "/debug/cluster": `"self":"shop1"`,
	} {
		if code, text := ask(h, path, fromHere); code != http.StatusOK || !strings.Contains(text, want) {
			t.Errorf("%s: %d %.200s, want %s", path, code, text, want)
		}
	}
	if code, _ := ask(h, "/debug/pprof/"); code != http.StatusNotFound {
		t.Errorf("profiles: %d, want that the program decides on them", code)
	}
}

func TestANodeThatIsClosedIsNotReady(t *testing.T) {
	n := start(t, node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0"})
	h := nodeadmin.Handler(n)
	if code, _ := ask(h, "/readyz"); code != http.StatusOK {
		t.Errorf("%d before it leaves, want 200", code)
	}
	if err := n.Leave(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, h := range []http.Handler{h, nodeadmin.Handler(n)} {
		if code, text := ask(h, "/readyz"); code != http.StatusServiceUnavailable || text != "closed\n" {
			t.Errorf("%d %q after it has left, want 503 closed", code, text)
		}
	}
}

func TestANodeThatHasNotJoinedFailsOnlyTheStrictProbe(t *testing.T) {
	n := start(t, node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0"})
	h := nodeadmin.Handler(n)
	check := func(path, want string) {
		t.Helper()
		if code, text := ask(h, path); fmt.Sprint(code, " ", text) != want {
			t.Errorf("%s: got %d %q, want %q", path, code, text, want)
		}
	}
	check("/readyz?strict", "200 ready\n")
	n.Join(t.Context(), "127.0.0.1:port")
	check("/readyz?strict", "503 not-joined\n")
	check("/readyz", "200 ready\n")
}

func TestTheKeysFollowTheNodesSecrets(t *testing.T) {
	n := start(t, node.Config{Secret: []byte("old")})
	h := nodeadmin.Handler(n)
	check := func(want map[string]int) {
		t.Helper()
		for secret, code := range want {
			if got, text := ask(h, "/debug/ring", signed(t, secret)); got != code {
				t.Errorf("signed with %s: %d %s, want %d", secret, got, text, code)
			}
		}
	}
	check(map[string]int{"old": 200, "new": 401})
	if err := n.SetSecrets([]byte("new")); err != nil {
		t.Fatal(err)
	}
	check(map[string]int{"old": 401, "new": 200})
	if code, _ := ask(h, "/debug/ring"); code != http.StatusUnauthorized {
		t.Errorf("unsigned from another machine: %d, want 401", code)
	}
	if code, _ := ask(h, "/debug/ring", fromHere); code != http.StatusOK {
		t.Errorf("unsigned from this machine: %d, want 200", code)
	}
}

func TestTheImportRegistersNothingOnTheDefaultMux(t *testing.T) {
	for _, path := range []string{"/", "/debug/vars", "/debug/pprof/", "/debug/pprof/cmdline"} {
		if code, _ := ask(http.DefaultServeMux, path); code != http.StatusNotFound {
			t.Errorf("%s: got %d", path, code)
		}
	}
}

func TestWithoutCredentialsOtherMachinesGetOnlyProbesAndMetrics(t *testing.T) {
	asMember := func(r *http.Request) { r.Header.Set("Gocache-Hop", "1") }
	throughProxy := func(r *http.Request) { fromHere(r); r.Header.Set("X-Forwarded-For", "192.0.2.1") }
	for _, insecure := range []bool{false, true} {
		n := start(t, node.Config{Insecure: insecure})
		admin := nodeadmin.Handler(n)
		for _, path := range []string{"/healthz", "/readyz?strict", "/metrics"} {
			if code, text := ask(admin, path); code != http.StatusOK {
				t.Errorf("%s: %d %s", path, code, text)
			}
		}
		for _, h := range []http.Handler{admin, n.Handler()} {
			for _, path := range []string{"/debug/hot", "/debug/stats", "/debug/keys", "/debug/keys/own", "/_gocache/g/k"} {
				for _, edit := range [][]func(*http.Request){nil, {asMember}, {throughProxy}} {
					code, text := ask(h, path, edit...)
					if refused := code == http.StatusUnauthorized && strings.Contains(text, "Insecure"); refused == insecure {
						t.Errorf("%s, Insecure %v: %d %.200s", path, insecure, code, text)
					}
				}
				if code, text := ask(h, path, fromHere); code == http.StatusUnauthorized {
					t.Errorf("%s from this machine: %s", path, text)
				}
			}
		}
	}
}

func TestWithATokenLocalProgramsNeedItForThePages(t *testing.T) {
	h := nodeadmin.Handler(start(t, node.Config{ClientToken: "t0ken"}))
	if code, _ := ask(h, "/debug/ring", fromHere); code != http.StatusUnauthorized {
		t.Errorf("without the token: %d, want 401", code)
	}
	token := func(r *http.Request) { r.Header.Set("Authorization", "Bearer t0ken") }
	if code, text := ask(h, "/debug/ring", fromHere, token); code != http.StatusOK {
		t.Errorf("with the token: %d %s, want 200", code, text)
	}
}

func TestNodeAddressServesMemberRequests(t *testing.T) {
	own := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "own") })
	for _, c := range []struct {
		fallback            http.Handler
		before, stats, page string
	}{
		{nil, "404 page not found\n", `{"name":`, "404 page not found\n"},
		{own, "own", "own", "own"},
	} {
		n := start(t, node.Config{Fallback: c.fallback})
		_, before := ask(n.Handler(), "/debug/stats")
		nodeadmin.Handler(n)
		_, stats := ask(n.Handler(), "/debug/stats", fromHere)
		_, page := ask(n.Handler(), "/metrics")
		if before != c.before || !strings.HasPrefix(stats, c.stats) || page != c.page {
			t.Errorf("%q, then %.20q and %q; want %+v", before, stats, page, c)
		}
	}
}
