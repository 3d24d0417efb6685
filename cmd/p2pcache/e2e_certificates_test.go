package main_test

import (
	"crypto/tls"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/certfile/certtest"
	"github.com/p2pcache/p2pcache/node"
)

// datedFiles writes a certificate of ca to dir that is valid between two times, in hours from now.
func datedFiles(t *testing.T, dir string, ca *certtest.Cert, from, to time.Duration) node.TLSFiles {
	t.Helper()
	leaf := certtest.New(t, certtest.Spec{From: from * time.Hour, To: to * time.Hour, Issuer: ca})
	return node.TLSFiles{
		Cert: certtest.Write(t, filepath.Join(dir, "cert.pem"), leaf),
		Key:  leaf.WriteKey(t, filepath.Join(dir, "key.pem")),
		CA:   certtest.Write(t, filepath.Join(dir, "ca.pem"), ca),
	}
}

func datedCA(t *testing.T, to time.Duration) *certtest.Cert {
	return certtest.New(t, certtest.Spec{Name: "ca", From: -9000 * time.Hour, To: to * time.Hour, CA: true})
}

func TestConfigCheckNamesInvalidCertificates(t *testing.T) {
	ca, path := datedCA(t, 9000), file(t, "check.yaml", "groups: {notes: 1MiB}")
	for _, c := range []struct {
		files node.TLSFiles
		code  int
		text  string
	}{
		{datedFiles(t, t.TempDir(), ca, -16, 8), 0, ""},
		{datedFiles(t, t.TempDir(), ca, -8000, 8), 0, "cert.pem expires soon"},
		{datedFiles(t, t.TempDir(), ca, 1, 8), 0, "cert.pem is not yet valid"},
		{datedFiles(t, t.TempDir(), ca, -8, -1), 2, "cert.pem expired"},
		{datedFiles(t, t.TempDir(), datedCA(t, -1), -8, 8), 2, "--tls-ca: the CA certificate"},
	} {
		r := p2p("", append([]string{"config", "check", path}, tlsFlags(c.files)...)...)
		if r.code != c.code || !strings.Contains(r.err, c.text) || (c.text == "" && r.err != "") {
			t.Errorf("exit %d, %s; want %d and %q", r.code, r.err, c.code, c.text)
		}
	}
}

func TestAnExpiredCertificateIsNamedUntilItIsRenewed(t *testing.T) {
	t.Parallel()
	dir, ca := t.TempDir(), datedCA(t, 9000)
	flags := tlsFlags(datedFiles(t, dir, ca, -8, -1))
	p := serve(t, append(flags, "--admin", "127.0.0.1:0", "--memcached", "127.0.0.1:0")...)
	good := datedFiles(t, t.TempDir(), ca, -1, 8)
	wantFailure := func(flags []string, text string) {
		t.Helper()
		for _, command := range [][]string{{"get", "scores", "Tom"}, {"members"}} {
			r := p2p("", append(append(command, "--server", p.listen), flags...)...)
			if r.code != 1 || !strings.Contains(r.err, text) || strings.Contains(r.err, "gossip port") {
				t.Errorf("%s: exit %d, %s; want 1 and %q", command, r.code, r.err, text)
			}
		}
	}
	p.logs.await(t, "cert.pem expired")
	wantFailure(tlsFlags(good), "renew the server's certificate or its CA")
	wantFailure(nil, "requires TLS")

	datedFiles(t, dir, ca, -1, 8)
	p.reload(`reloaded=["certificate"]`)
	datedFiles(t, dir, ca, -8, -1)
	p.reload("keeping the previous certificates")
	want(t, p2p("", append([]string{"get", "scores", "Tom", "--server", p.listen}, tlsFlags(good)...)...), 0, "630")
	wantFailure(flags, "cert.pem expired")
	wantFailure([]string{"--tls-ca", good.CA}, "the member requires a client certificate")

	conn, err := tls.Dial("tcp", p.address("serving the memcached protocol"), &tls.Config{RootCAs: ca.Pool()})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	io.Copy(io.Discard, conn)
	p.logs.await(t, "protocol=memcached")
}
