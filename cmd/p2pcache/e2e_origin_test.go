package main_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestOversizedValueIsReportedByEveryMember(t *testing.T) {
	t.Parallel()
	from := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, strings.Repeat("x", 2<<10))
	}))
	defer from.Close()
	nodes := cluster(t, 2, "--group", "pages=1MiB,max-value=1KiB", "--origin", from.URL+"/{key}")
	for _, p := range nodes {
		p.want(value("pages", "k"), reply{http.StatusBadGateway, "the origin's value is too large: it exceeds the group's max-value\n"})
	}
}

func TestCrossHostRedirectNeedsAllowlist(t *testing.T) {
	t.Parallel()
	cdn := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "content") }))
	defer cdn.Close()
	from := httptest.NewServer(http.RedirectHandler(cdn.URL, http.StatusFound))
	defer from.Close()
	const text = "groups: {files: {size: 16MiB, chunk: 1MiB, origin: {url: '%s/{key}', redirect-hosts: '%s'}}}"
	path := file(t, "p2pcache.yaml", fmt.Sprintf(text, from.URL, "cdn.test"))
	p := serve(t, "--config", path)
	p.want(value("files", "k"), reply{http.StatusBadGateway, "the origin failed\n"})
	p.awaitLogged("to redirect-hosts")
	p.reloadWith(path, fmt.Sprintf(text, from.URL, cdn.URL), "origin of group files")
	p.want(value("files", "k"), reply{http.StatusOK, "content"})
}
