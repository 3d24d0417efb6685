package origin_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

func TestKeptQueryMergesWithTemplateQuery(t *testing.T) {
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = w.Write([]byte(r.RequestURI)) }))
	defer echo.Close()
	for template, keys := range map[string]map[string]string{
		"/{key}":  {"a": "/a", "a?v=%34&w=/?": "/a?v=%34&w=/?", "a?b c#ë\n\xff": "/a?b%20c%23%C3%AB%0A%FF"},
		"/{key}?": {"a?v": "/a?v"},
		"/get?file_name={key}&t=1": {
			"a?v=4": "/get?file_name=a&t=1&v=4", "a?t=2": "", "a?v;%54": "", "a?file.name[]=b": "", "..?v": "",
		},
	} {
		g := objectsOf(t, origin.Config{Spec: echo.URL + template, Query: origin.KeepQuery})
		for url, want := range keys {
			path, query, _ := strings.Cut(url, "?")
			key := objects.JoinQuery(path, query)
			if want == "" {
				g.wantError(node.ErrNotFound, key)
			} else {
				g.want(key, want)
			}
		}
	}
	objectsOf(t, origin.Config{Spec: echo.URL + "/{key}", Query: origin.KeepQuery}).want("a?v", "/a%3Fv")
}
