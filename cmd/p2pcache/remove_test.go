package main_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestAListOfKeysIsRemoved(t *testing.T) {
	startNode(t)
	const list = "\ufeffa\r\n\r\n\"b\"\r\nabsent"
	for _, from := range []string{"-", file(t, "keys", list)} {
		for _, key := range []string{"a", `"b"`, "b"} {
			want(t, p2p("", "put", "notes", key, "v"), 0, "")
		}
		want(t, p2p(list, "rm", "notes", "--file", from, "--json"), 0, `{"group":"notes","removed":3}`+"\n")
		wantError(t, p2p("", "get", "notes", "a"), 4, "not found")
		wantError(t, p2p("", "get", "notes", "b"), 4, "not found")
		want(t, p2p("", "get", "notes", `"b"`), 0, "v")
	}
	want(t, p2p(p2p("", "keys", "notes").out, "rm", "notes", "--file", "-"), 0, "")
	wantError(t, p2p("", "get", "notes", `"b"`), 4, "not found")
	wantError(t, p2p("", "rm", "notes", "--file", file(t, "ids.csv", "Prices\n1,2\n")), 1, "rm notes: line 2: found several columns")
	want(t, p2p("", "rm", "notes", "--file", "-"), 0, "")
}

func TestRemoveReportsFailedKeyAndContinues(t *testing.T) {
	startNode(t)
	want(t, p2p("", "put", "notes", "last", "v"), 0, "")
	long := strings.Repeat("k", 4097)
	r := p2p(long+"\nlast\n", "rm", "notes", "--file", "-")
	wantError(t, r, 1, `p2pcache: rm notes "kkk`)
	wantError(t, r, 1, "p2pcache: rm notes: failed to invalidate 1 of 2 keys\n")
	wantError(t, p2p("", "get", "notes", "last"), 4, "not found")
	wantError(t, p2p("a\n", "rm", "notes", "--file", "-", "--server", freePorts(t, 1)[0]), 1, `rm notes "a": cannot connect`)
	wrongCalls{
		{"rm notes a --file -", "rm: only one of KEY, --file and --prefix can be used"},
		{"rm notes --prefix a --file -", "rm: only one of KEY, --file and --prefix can be used"},
		{"rm notes --prefix=", "rm: --prefix must not be empty"},
		{"rm --file -", "rm: expected GROUP, got 0 arguments"},
		{"rm notes --file /absent", "--file: open /absent"},
		{"rm notes --file /", "--file: / must be a file"},
	}.check(t)
}

func TestKeysAreRemovedByTheirPrefix(t *testing.T) {
	startNode(t)
	for _, key := range []string{"shoes/1", "shoes/2", "hats/1"} {
		want(t, p2p("", "put", "notes", key, "v"), 0, "")
	}
	want(t, p2p("", "rm", "notes", "--prefix", "shoes/"), 0, "")
	wantError(t, p2p("", "get", "notes", "shoes/2"), 4, "not found")
	want(t, p2p("", "get", "notes", "hats/1"), 0, "v")
}

func TestKeysAreRemovedAsTheyArrive(t *testing.T) {
	t.Parallel()
	p := serve(t, "--group", "notes=1MiB")
	rm := startTool(t, "rm", "notes", "--file", "-", "--server", p.listen)
	for range 2 {
		if r := p.ask(http.MethodPut, value("notes", "a"), "v"); r.code != http.StatusNoContent {
			t.Fatalf("put: %v", r)
		}
		rm.write("a\n")
		eventually(t, waitTimeout, "the key is removed", func() bool { return p.ask(http.MethodGet, value("notes", "a"), "").code == http.StatusNotFound })
	}
	rm.interrupt()
	if r := rm.result(); r.code != 1 || r.err != "p2pcache: rm notes: interrupted\n" {
		t.Errorf("exit %d, %q; want 1 and that it was interrupted", r.code, r.err)
	}
}

// serveWrites starts a member that has the notes a and b, and takes each write after a wait.
func serveWrites(t *testing.T, wait func(context.Context)) (addr string) {
	t.Helper()
	n := nodetest.Start(t, 1)
	notes := nodetest.Group(t, n, "notes", node.GroupConfig{})[0]
	for _, key := range []string{"a", "b"} {
		if err := notes.Set(t.Context(), key, node.Value{}); err != nil {
			t.Fatal(err)
		}
	}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			wait(r.Context())
		}
		n[0].Handler().ServeHTTP(struct{ http.ResponseWriter }{w}, r) // it cannot upgrade
	}))
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

// The member answers no request before a second one has arrived.
func TestKeysInArgumentsAreWrittenConcurrently(t *testing.T) {
	for _, args := range [][]string{{"rm", "notes", "a", "b"}, {"expire", "notes", "a", "b", "1m"}} {
		var arrived atomic.Int64
		both := make(chan struct{})
		server := serveWrites(t, func(ctx context.Context) {
			if arrived.Add(1) == 2 {
				close(both)
			}
			select {
			case <-both:
			case <-ctx.Done():
			}
		})
		want(t, p2p("", append(args, "--server", server, "--timeout", waitTimeout.String())...), 0, "")
	}
}

func TestRemoveStopsAtAMemberThatDoesNotRespond(t *testing.T) {
	var arrived atomic.Int64
	server := serveWrites(t, func(context.Context) {
		arrived.Add(1)
		<-t.Context().Done() // a reply at the deadline would count as a success
	})
	args := []string{"rm", "notes", "--server", server, "--timeout", "50ms", "--json"}
	r := p2p("", append(args, slices.Repeat([]string{"k"}, 2000)...)...)
	if r.code != 1 || !strings.Contains(r.err, "no response from") || !strings.Contains(r.err, "1872 keys were not tried") ||
		!strings.Contains(r.out, `"removed":0`) || arrived.Load() > 500 {
		t.Errorf("got %v after %d requests", r, arrived.Load())
	}
}
