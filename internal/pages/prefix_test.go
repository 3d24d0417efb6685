package pages_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/internal/pages/command"
	"github.com/p2pcache/p2pcache/node"
)

func TestPagesWorkUnderAPathPrefix(t *testing.T) {
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if _, err := n.NewGroup("notes", node.GroupConfig{}); err != nil {
		t.Fatal(err)
	}
	set(t, n, "notes", "a//b", 3)
	p := pages.New(pages.Config{Operator: true, CommandLine: []string{"p2pcache"}})
	command.Extend(p)
	p.Show(pages.Of(n), zerolog.Nop())
	defer p.Close()

	for _, stripped := range []string{"/admin/cache", "/admin/cache/"} {
		server := httptest.NewServer(http.StripPrefix(stripped, p.Operator()))
		defer server.Close()
		for path, want := range map[string]string{
			stripped:                                    "p2pcache member",
			"/admin/cache/":                             "p2pcache member",
			"/admin/cache/metrics":                      "p2pcache_members 1",
			"/admin/cache/debug/ring":                   `"self"`,
			"/admin/cache/_gocache/notes/a%2F%2Fb":      "\x00\x00\x00",
			"/admin/cache/debug/pprof":                  "goroutine", // these two are redirected
			"/admin/cache/debug//key?group=notes&key=a": `"owners"`,
		} {
			reply, err := server.Client().Get(server.URL + path)
			if err != nil {
				t.Fatal(err)
			}
			body, _ := io.ReadAll(reply.Body)
			reply.Body.Close()
			if reply.StatusCode != http.StatusOK || !strings.Contains(string(body), want) {
				t.Errorf("%s without %s: %s at %s, %.100q; want %q", path, stripped, reply.Status, reply.Request.URL.Path, body, want)
			}
		}
	}
}

func TestThePageHasOnlyRelativeURLs(t *testing.T) {
	absolute := regexp.MustCompile("(href=\"/|src=\"/|[\"'`]/(debug|_gocache|metrics))\\S*")
	if found := absolute.FindAllString(browse(t).Body.String(), -1); found != nil {
		t.Errorf("these URLs leave a path prefix: %q", found)
	}
}
