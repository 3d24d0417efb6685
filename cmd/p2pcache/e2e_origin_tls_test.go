package main_test

import (
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/certstest"
	"github.com/p2pcache/p2pcache/node"
)

// mutualTLSConfig returns a configuration whose groups of values and of objects share an origin.
func mutualTLSConfig(url string, f node.TLSFiles) string {
	return fmt.Sprintf(`origin: {url: '%s/{key}', tls-ca: %s, tls-cert: %s, tls-key: %s, tls-server-name: api.test}
groups: {values: 16MiB, files: {size: 16MiB, chunk: 1MiB}}`, url, f.CA, f.Cert, f.Key)
}

// The cached values survive the reload.
func TestHUPRenewsOriginClientCertificate(t *testing.T) {
	t.Parallel()
	authority := certstest.NewAuthority(t)
	from := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, r.TLS.PeerCertificates[0].SerialNumber.String())
	}))
	ofServer, err := authority.Issue(t, t.TempDir(), 1, func(c *x509.Certificate) { c.DNSNames = []string{"api.test"} }).Config()
	if err != nil {
		t.Fatal(err)
	}
	from.TLS = ofServer
	from.StartTLS()
	defer from.Close()

	dir := t.TempDir()
	path := file(t, "p2pcache.yaml", mutualTLSConfig(from.URL, authority.Issue(t, dir, 2)))
	p := serve(t, "--config", path)
	wantSerial := func(key, serial string) {
		t.Helper()
		p.want(value("values", key), reply{http.StatusOK, serial})
		p.want(value("files", key), reply{http.StatusOK, serial})
	}
	wantSerial("first", "2")
	p.reload("reloaded=[]")

	authority.Issue(t, dir, 3)
	p.reload("TLS files of the origin of group")
	wantSerial("renewed", "3")

	authority.Issue(t, dir, 4, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) })
	p.reload("cert.pem expired at")
	wantSerial("expired", "3")

	moved := authority.Issue(t, t.TempDir(), 5)
	p.reloadWith(path, mutualTLSConfig(from.URL, moved), "origin of group files")
	wantSerial("moved", "5")
	wantSerial("first", "2")
	if shown := tool(t, "config", "show", "--server", p.listen).out; !strings.Contains(shown, moved.Cert) {
		t.Errorf("config show lacks %s:\n%s", moved.Cert, shown)
	}
}

func TestConfigCheckReadsTheTLSOptionsOfAnOrigin(t *testing.T) {
	files := certstest.NewAuthority(t).Issue(t, t.TempDir(), 1)
	const secure = "url: 'https://127.0.0.1/{key}', "
	for options, want := range map[string]string{
		secure + "tls-cert: " + files.Cert + ", tls-key: " + files.Key: "",
		secure + "tls-ca: ''":                               "tls-ca: must not be empty",
		secure + "tls-ca: missing.pem":                      "tls-ca: open missing.pem",
		secure + "tls-key: '-----BEGIN hunter2'":            "not the file's content",
		"url: 'http://127.0.0.1/{key}', tls-server-name: a": "only for HTTPS",
	} {
		r := p2p("", "config", "check", file(t, "p2pcache.yaml", "groups: {g: {size: 1MiB, origin: {"+options+"}}}"))
		if (r.code == 0) != (want == "") || !strings.Contains(r.err, want) || strings.Contains(r.out+r.err, "hunter2") {
			t.Errorf("%s: exit %d, %s%s; want %q", options, r.code, r.out, r.err, want)
		}
	}
}

func TestExpiredOriginCertificateIsReportedNotFatal(t *testing.T) {
	t.Parallel()
	authority := certstest.NewAuthority(t)
	dir := t.TempDir()
	end := time.Now().Add(-time.Minute)
	setEnd := func(c *x509.Certificate) {
		c.NotBefore = end.Add(-100 * 24 * time.Hour)
		c.NotAfter = end
	}
	path := file(t, "p2pcache.yaml", mutualTLSConfig("https://127.0.0.1:1", authority.Issue(t, dir, 1, setEnd)))
	if r := tool(t, "config", "check", path); r.code != 2 || strings.Count(r.err, "origin.tls-cert: the certificate") != 1 {
		t.Errorf("config check: exit %d, %s; want 2, and the certificate named once", r.code, r.err)
	}
	p := serve(t, "--config", path)
	p.awaitLogged("cert.pem expired at")
	p.reload("cert.pem expired at")

	end = time.Now().Add(time.Hour)
	authority.Issue(t, dir, 2, setEnd)
	if r := tool(t, "config", "check", path); r.code != 0 || !strings.Contains(r.err, "cert.pem expires soon") {
		t.Errorf("config check: exit %d, %s; want 0 and a warning", r.code, r.err)
	}
	p.reload("cert.pem expires soon")
	metrics := p.ask(http.MethodGet, "/metrics", "").body
	for _, want := range []string{
		fmt.Sprintf(`p2pcache_certificate_expiry_timestamp_seconds{kind="origin-leaf"} %g`, float64(end.Unix())),
		`p2pcache_certificate_expiring{kind="origin-leaf"} 1`,
		`p2pcache_certificate_expiring{kind="origin-ca"} 0`,
	} {
		if !strings.Contains(metrics, want) {
			t.Errorf("the metrics lack %s", want)
		}
	}
}
