package objects_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/objects"
)

func wantStatus(t *testing.T, n *node.Node, method, url string, status int, text string) {
	t.Helper()
	if got := ask(t, n, method, url); got.StatusCode != status || !strings.Contains(string(got.body), text) {
		t.Errorf("%s %s: status %d with %q, want %d with %q", method, url, got.StatusCode, got.body, status, text)
	}
}

func TestAQueryIsRefusedIgnoredOrKept(t *testing.T) {
	var b bucket
	n := nodetest.Start(t, 1)[0]
	g := groupOn(t, b.config(), n)[0]
	b.put("a", "1", []byte("path"))
	b.put("a?v=%34", "1", []byte("mark"))
	b.put(objects.JoinQuery("a", "v=%34"), "1", []byte("query"))
	wantStatus(t, n, http.MethodGet, "a?v=%34", http.StatusBadRequest, `option "query"`)
	for q, want := range map[objects.Query]string{objects.IgnoreQuery: "path", objects.KeepQuery: "query"} {
		if err := g.SetQuery(q); err != nil {
			t.Fatal(err)
		}
		wantStatus(t, n, http.MethodGet, "a?v=%34", http.StatusOK, want)
		wantStatus(t, n, http.MethodHead, "a?v=%34", http.StatusOK, "")
		wantStatus(t, n, http.MethodGet, "a?", http.StatusOK, "path")
		wantStatus(t, n, http.MethodGet, "a%3Fv=%2534", http.StatusOK, "mark")
		wantStatus(t, n, http.MethodDelete, "?prefix=a", http.StatusBadRequest, "")
	}
	cfg := b.config()
	cfg.Query = objects.KeepQuery + 1
	if _, err := objects.NewGroup(n, "other", cfg); err == nil || g.SetQuery(cfg.Query) == nil {
		t.Error("an unknown Query was accepted")
	}
}

func TestADeleteRemovesOneQueryOrAllOfAPath(t *testing.T) {
	var b bucket
	n, cfg := nodetest.Start(t, 1)[0], b.config()
	cfg.Query = objects.KeepQuery
	groupOn(t, cfg, n)
	for _, step := range []struct{ version, removed, x, y string }{
		{"1", "a", "1", "1"},
		{"2", "a?x", "2", "1"},
		{"3", "a", "3", "3"},
	} {
		b.put(objects.JoinQuery("a", "x"), step.version, []byte(step.version))
		b.put(objects.JoinQuery("a", "y"), step.version, []byte(step.version))
		wantStatus(t, n, http.MethodDelete, step.removed, http.StatusNoContent, "")
		wantStatus(t, n, http.MethodGet, "a?x", http.StatusOK, step.x)
		wantStatus(t, n, http.MethodGet, "a?y", http.StatusOK, step.y)
	}
}

func TestAMemberLoadsNoQueryThatItDoesNotKeep(t *testing.T) {
	var b bucket
	key := objects.JoinQuery("a", "v")
	b.put(key, "1", []byte("query"))
	if _, err := alone(t, b.config()).Open(t.Context(), key); err == nil || !strings.Contains(err.Error(), `option "query"`) {
		t.Errorf("error %v, want one that names the option", err)
	}
}

func TestAGroupWithoutObjectsRefusesAQuery(t *testing.T) {
	n := nodetest.Start(t, 1)[0]
	wantStatus(t, n, http.MethodGet, "a?v", http.StatusBadRequest, "%3F")
	if _, err := n.NewGroup("files", node.GroupConfig{}); err != nil {
		t.Fatal(err)
	}
	for _, method := range []string{http.MethodGet, http.MethodPut, http.MethodDelete} {
		wantStatus(t, n, method, "a?v", http.StatusBadRequest, "%3F")
	}
}

func TestTheKeyOfAQueryStaysTheSame(t *testing.T) {
	if got, want := objects.JoinQuery("a?", "v=4"), "a?\x00,query?v=4"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func FuzzSplitQueryLosesNothing(f *testing.F) {
	for _, key := range []string{"a", "a?b", "a\x00,query?", "a\x00,query?v\x00,query?w"} {
		f.Add(key)
	}
	f.Fuzz(func(t *testing.T, key string) {
		if got := objects.JoinQuery(objects.SplitQuery(key)); got != key {
			t.Errorf("got %q, want %q", got, key)
		}
	})
}
