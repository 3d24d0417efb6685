package main_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/p2pcache/p2pcache/internal/pages"
)

// words returns text with single spaces between its words.
func words(text string) string { return strings.Join(strings.Fields(text), " ") }

func TestGroupsThatDifferAreLoggedAndListed(t *testing.T) {
	t.Parallel()
	secret := file(t, "secret", "one secret of the cluster\n")
	start := func(name, group string, more ...string) *process {
		return serve(t, append(more, slowSuspicion, "--secret-file", secret, "--origin", "none", "--name", name, "--group", "same=1MiB", "--group", group)...)
	}
	a := start("a", "pages=8MiB,ttl=1h,replicas=2")
	b := start("b", "pages=4MiB,ttl=5s,replicas=2,max-value=1KiB", "--join", a.gossip)
	c := start("c", "page=8MiB", "--join", a.gossip)
	awaitAgreement(t, waitTimeout, a, b, c)
	eventually(t, waitTimeout, "all differences are logged", func() bool {
		return strings.Count(a.logs.soFar()+b.logs.soFar()+c.logs.soFar(), "groups differ") >= 5
	})
	const settingsOfB = "ttl=5s,max-value=1024"
	a.awaitLogged(settingsOfB)
	const table = `GROUP TTL REPLICAS MAX-VALUE HOLDS MEMBERS DIFFERS
		page none 1 64MiB values c -
		page - - - - a,b missing
		pages 1h0m0s 2 64MiB values a ttl,max-value
		pages 5s 2 1.0KiB values b ttl,max-value
		pages - - - - c missing
		same none 1 64MiB values all -`
	eventually(t, waitTimeout, "the table is complete", func() bool {
		r := tool(t, "groups", "--server", c.listen)
		if r.err == "" && words(r.out) != words(table) {
			t.Fatalf("got\n%s", r.out)
		}
		return r.err == ""
	})
	var doc pages.Groups
	r := tool(t, "groups", "--json", "--server", a.listen)
	if err := json.Unmarshal([]byte(r.out), &doc); err != nil || len(doc.Groups) != 3 || doc.Groups[0].Missing.Count != 2 {
		t.Errorf("got %s, %v", r.out, err)
	}
	eventually(t, waitTimeout, "each member has a version", func() bool {
		return strings.Count(tool(t, "members", "--json", "--server", a.listen).out, `"version":"`) == 3
	})
	a.terminate()
	if logs := a.wholeLog(); strings.Count(logs, settingsOfB) != 1 || strings.Contains(logs, "group=same") {
		t.Errorf("a has logged:\n%s", logs)
	}
}

func TestKeysListsEachKeyOfAllMembersOnce(t *testing.T) {
	t.Parallel()
	nodes := cluster(t, 3, "--origin", "none", "--group", "notes=8MiB,replicas=2")
	at := func(args ...string) result { return tool(t, append(args, "--server", nodes[0].listen)...) }
	var plain []string
	for i := range 40 {
		plain = append(plain, fmt.Sprintf("k%02d", i))
	}
	for i, key := range append(slices.Clone(plain), "odd\x1b\n\xff", "removed", "zero\x00") {
		if r := nodes[i%3].ask(http.MethodPut, value("notes", key), "v"); r.code/100 != 2 {
			t.Fatalf("put %q: %v", key, r)
		}
	}
	want(t, at("rm", "notes", "removed"), 0, "")
	want(t, at("put", "notes", "expired", "v", "--ttl", "1ms"), 0, "")
	if r := at("keys", "notes"); r.code != 0 || r.out != strings.Join(plain, "\n")+"\nodd\\x1b\\n\\xff\nzero\\x00\n" || !strings.Contains(r.err, "2 keys are escaped") {
		t.Errorf("got %+v", r)
	}
	want(t, at("keys", "notes", "--prefix", "k1"), 0, strings.Join(plain[10:20], "\n")+"\n")
	want(t, at("keys", "notes", "--prefix", "odd", "-0"), 0, "odd\x1b\n\xff\x00")
	want(t, at("keys", "notes", "--prefix", "odd", "--json"), 0, `{"group":"notes","key_base64":"b2RkGwr/"}`+"\n")
	wantError(t, at("keys", "notes", "--prefix", "zero", "-0"), 1, "skipped 1 key")
	wantError(t, at("keys", "nosuch"), 4, "nosuch")

	nodes[2].signal(syscall.SIGKILL)
	nodes[2].exitCode()
	if r := at("keys", "notes", "--prefix", "k"); r.code != 1 || !strings.Contains(r.err, "cannot list the keys of a member: node3") || !strings.HasPrefix(r.out, "k") {
		t.Errorf("without a member: %+v", r)
	}
}

func TestKeysListsObjectsAndNotTheirParts(t *testing.T) {
	t.Parallel()
	path := file(t, "large", strings.Repeat("x", 3<<20))
	p := serve(t, "--origin", "file:"+strings.TrimSuffix(path, "large"), "--group", "site=32MiB,chunk=1MiB,negative-ttl=1h")
	p.expect(http.StatusNotFound, value("site", "missing"))
	if r := p.ask(http.MethodGet, value("site", "large"), ""); len(r.body) != 3<<20 {
		t.Fatalf("got %d with %d bytes", r.code, len(r.body))
	}
	want(t, tool(t, "keys", "site", "--server", p.listen), 0, "large\n")
}

func TestForgetIsClusterWideAndNeedsOperator(t *testing.T) {
	t.Parallel()
	secret, token := file(t, "secret", "one secret of the cluster\n"), file(t, "token", "t0ken\n")
	nodes := cluster(t, 3, "--gossip-profile=lan", "--secret-file", secret, "--client-token-file", token, "--require-auth")
	at := func(i int, args ...string) result { return tool(t, append(args, "--server", nodes[i].listen)...) }
	lists := func(i int) bool { return strings.Contains(at(i, "members", "--secret-file", secret).out, "LOST") }
	nodes[2].signal(syscall.SIGKILL)
	eventually(t, waitTimeout, "node3 is lost", func() bool { return lists(0) && lists(1) })

	wantError(t, at(0, "members", "forget", "node3", "--token-file", token), 1, "for operators")
	wantError(t, at(0, "keys", "scores", "--token-file", token), 1, "for operators")
	wantError(t, at(0, "members", "forget", "node2", "--secret-file", secret), 1, "no member lists")
	if !lists(0) || !lists(1) {
		t.Error("a refused call has made a member forget")
	}
	want(t, at(0, "keys", "scores", "--secret-file", secret), 0, "")
	want(t, at(0, "members", "forget", "node3", "--secret-file", secret, "--json"), 0, `{"name":"node3","by":2}`+"\n")
	if lists(0) || lists(1) {
		t.Error("a member still lists node3")
	}
}

func TestTokensAndWebPagesLackOperatorRights(t *testing.T) {
	t.Parallel()
	token := []string{"--client-token-file", file(t, "token", "t0ken\n")}
	secret := []string{"--secret-file", file(t, "secret", "one secret of the cluster\n")}
	for _, args := range [][]string{token, secret, append(token, secret...)} {
		local := http.StatusOK
		if args[0] == token[0] {
			local = http.StatusUnauthorized
		}
		p := serve(t, append(args, "--admin", "127.0.0.1:0")...)
		for _, addr := range []string{p.listen, p.address("serving the admin dashboard")} {
			for _, request := range []string{"POST /debug/forget", "POST /debug/forget/own", "GET /debug/keys", "GET /debug/keys/own"} {
				method, path, _ := strings.Cut(request, " ")
				for _, c := range []struct {
					status int
					header http.Header
				}{
					{local, http.Header{}},
					{local, http.Header{"Authorization": {"Bearer t0ken"}}},
					{http.StatusUnauthorized, http.Header{"Authorization": {"Bearer t0ken"}, "X-Forwarded-For": {"192.0.2.1"}}},
					{http.StatusUnauthorized, http.Header{"Gocache-Hop": {"1"}, "X-Forwarded-For": {"192.0.2.1"}}},
					{http.StatusForbidden, http.Header{"Origin": {"https://example.com"}}},
				} {
					req, _ := http.NewRequest(method, "http://"+addr+path, nil)
					req.Header = c.header
					got, err := httpClient.Do(req)
					if err != nil {
						t.Fatal(err)
					}
					if got.Body.Close(); got.StatusCode != c.status {
						t.Errorf("%q, %s with %v: got %d, want %d", args, request, c.header, got.StatusCode, c.status)
					}
				}
			}
		}
		p.expect(http.StatusMethodNotAllowed, "/debug/forget?name=a") // a link or an image
	}
}
