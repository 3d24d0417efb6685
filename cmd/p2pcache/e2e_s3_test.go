package main_test

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/s3test"
)

// serveS3 is like serve, for a node that has the credentials of s3test and a default endpoint.
func serveS3(t *testing.T, endpoint string, args ...string) *process {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(path, serveArgs(args)...)
	cmd.Env = append(os.Environ(), s3test.Env(endpoint)...)
	p, out := run(t, cmd)
	p.awaitReady(out)
	return p
}

func TestANodeServesABucket(t *testing.T) {
	t.Parallel()
	server := s3test.Start(t)
	for _, key := range []string{"old/files/a/b c", "new/k", "secret"} {
		server.Put(key, []byte(key), nil)
	}
	t.Run("named by a flag", func(t *testing.T) {
		p := serveS3(t, server.Endpoint, "--group", "files=1MiB", "--origin", "s3://"+s3test.Bucket+"/old/{group}")
		p.want(value("files", "a/b c"), reply{http.StatusOK, "old/files/a/b c"})
		p.want(value("files", "missing"), reply{http.StatusNotFound, "not found\n"})
		p.want(value("files", "../../secret"), reply{http.StatusNotFound, "not found\n"})
	})
	t.Run("named by a file that changes", func(t *testing.T) {
		text := func(bucket string) string {
			return fmt.Sprintf("groups: {files: {size: 1MiB, origin: {url: 's3://%s/new', endpoint: '%s', region: %s, path-style: true, not-found: [403, 404]}}}",
				bucket, server.Endpoint, s3test.Region)
		}
		path := file(t, "p2pcache.yaml", text("no-such-bucket"))
		p := serveS3(t, server.Endpoint+"/overridden", "--config", path)
		if got := p.ask(http.MethodGet, value("files", "other"), ""); got.code != http.StatusBadGateway {
			t.Errorf("a missing bucket gives %v, want 502", got)
		}
		p.awaitLogged("NoSuchBucket")
		if err := os.WriteFile(path, []byte(text(s3test.Bucket)), 0o600); err != nil {
			t.Fatal(err)
		}
		p.reload("origin of group files")
		p.want(value("files", "k"), reply{http.StatusOK, "new/k"})
		p.terminate()
		if logs := p.wholeLog(); strings.Contains(logs, s3test.AccessKey) || strings.Contains(logs, s3test.SecretKey) {
			t.Error("the log has credentials")
		}
	})
}

func TestConfigCheckReadsTheOptionsNotFoundAndSlashes(t *testing.T) {
	for options, want := range map[string]string{
		"not-found: 403, slashes: Keep": "",
		"not-found: [403, 404]":         "",
		"not-found: []":                 "must be a list of HTTP status codes, such as [403, 404]",
		"not-found: [gone]":             "must be a list of HTTP status codes, such as [403, 404]",
		"not-found: [404, 503]":         "got 503",
		"not-found: 429":                "got 429",
		"slashes: drop":                 `must be "keep" or "encode"`,
		"path-style: maybe":             "path-style",
		"region: eu-west-1":             "only for S3 origins",
	} {
		path := file(t, "p2pcache.yaml", "groups: {g: {size: 1MiB, origin: {url: 'http://127.0.0.1/{key}', "+options+"}}}")
		if r := p2p("", "config", "check", path); (r.code == 0) != (want == "") || !strings.Contains(r.err, want) {
			t.Errorf("%s: exit %d with %q, want %q", options, r.code, r.err, want)
		}
	}
}

func TestConfigCheckReadsTheOptionRedirectHosts(t *testing.T) {
	const web = "url: 'http://127.0.0.1/{key}', "
	for options, want := range map[string]string{
		web + "redirect-hosts: cdn.test":                                "",
		web + "redirect-hosts: ['*.cdn.test', 'http://127.0.0.1:9000']": "",
		web + "redirect-hosts: []":                                      "",
		web + "redirect-hosts: {cdn.test: true}":                        "must be a list of hosts, such as",
		web + "redirect-hosts: ['*']":                                   `invalid redirect-hosts entry "*"`,
		web + "redirect-hosts: [cdn.test/path]":                         `invalid redirect-hosts entry "cdn.test/path"`,
		web + "redirect-hosts: ['cdn.test:99999']":                      `invalid redirect-hosts entry "cdn.test:99999"`,
		"url: 'file:.', redirect-hosts: cdn.test":                       "only for HTTP origins",
	} {
		path := file(t, "p2pcache.yaml", "groups: {g: {size: 1MiB, origin: {"+options+"}}}")
		if r := p2p("", "config", "check", path); (r.code == 0) != (want == "") || !strings.Contains(r.err, want) {
			t.Errorf("%s: exit %d with %q, want %q", options, r.code, r.err, want)
		}
	}
}
