package origin_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/certstest"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/s3test"
)

func textOf(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func savePEM(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestTLSFilesLoadInCommonEncodings(t *testing.T) {
	ca := certstest.NewAuthority(t)
	s := startHTTPS(t, ca.Issue(t, t.TempDir(), 1), echoClient, requireCertificate)
	files := ca.Issue(t, t.TempDir(), 2)
	otherCA := textOf(t, certstest.NewAuthority(t).Issue(t, t.TempDir(), 3).CA)
	t.Chdir(t.TempDir())
	t.Setenv("P2P_TEST_DIR", ".")
	for name, save := range map[string]func(string) string{
		"plain":          func(text string) string { return text },
		"BOM and CRLF":   func(text string) string { return "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n") },
		"from a PKCS 12": func(text string) string { return "Bag Attributes\n    localKeyID: 01\n" + text },
	} {
		t.Run(name, func(t *testing.T) {
			savePEM(t, "ca.pem", save(otherCA)+save(textOf(t, files.CA)))
			savePEM(t, "both.pem", save(textOf(t, files.Key))+save(textOf(t, files.Cert)))
			wantData(t, configured(t, s.with(origin.TLS{CA: "ca.pem", Cert: "${P2P_TEST_DIR}/both.pem"})), "k", "sni= cert=2")
		})
	}
}

func TestInvalidTLSOptionsAreRejected(t *testing.T) {
	ca := certstest.NewAuthority(t)
	good := ca.Issue(t, t.TempDir(), 1)
	other := ca.Issue(t, t.TempDir(), 2)
	withKey := func(text string) origin.TLS {
		return origin.TLS{Cert: good.Cert, Key: savePEM(t, filepath.Join(t.TempDir(), "key"), text)}
	}
	key := textOf(t, good.Key)
	t.Setenv("P2P_TEST_EMPTY", "")
	t.Setenv("P2P_TEST_PEM", key)
	t.Setenv("P2P_TEST_BASE64", "hunter2")
	wantError := func(c origin.Config, want string) {
		t.Helper()
		_, err := origin.New(c, zerolog.Nop())
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want an error with %q", c.TLS, err, want)
		} else if strings.Contains(err.Error(), "hunter2") || strings.Contains(err.Error(), strings.Split(key, "\n")[1]) {
			t.Errorf("the error has the key: %v", err)
		}
	}
	for options, want := range map[origin.TLS]string{
		{CA: good.CA + ".missing"}:                   "tls-ca: open ",
		{CA: good.Key}:                               "has no certificate",
		{CA: "${P2P_TEST_EMPTY}"}:                    "tls-ca: must not be empty",
		{Key: good.Key}:                              "tls-key requires tls-cert",
		{Cert: good.Cert}:                            "has no private key; set tls-key",
		{Cert: good.Key, Key: good.Cert}:             "has no certificate",
		{Cert: good.Cert, Key: other.Key}:            "does not match",
		{Cert: good.Cert, Key: "${P2P_TEST_PEM}"}:    "not the file's content",
		{Cert: good.Cert, Key: "${P2P_TEST_BASE64}"}: "open ${P2P_TEST_BASE64}",
		{ServerName: "api.test:443"}:                 "without scheme, port or *",
		{ServerName: "*.api.test"}:                   "without scheme, port or *",

		withKey("\x30\x82\x01"): "not in PEM",
		withKey("-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n"):             "is encrypted",
		withKey("-----BEGIN EC PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nAAAA\n-----END EC PRIVATE KEY-----\n"): "is encrypted",
	} {
		wantError(origin.Config{Spec: "https://127.0.0.1/{key}", TLS: options}, want)
	}
	s3test.Setenv(t, "http://127.0.0.1:1")
	for _, spec := range []string{"http://127.0.0.1/{key}", "s3://bucket", "file:.", "none", "demo"} {
		wantError(origin.Config{Spec: spec, TLS: origin.TLS{ServerName: "api.test"}}, "only for HTTPS")
	}
}

func TestTLSFilesAreFollowedUnlessTheyAreInvalid(t *testing.T) {
	ca := certstest.NewAuthority(t)
	s := startHTTPS(t, ca.Issue(t, t.TempDir(), 1), echoClient, requireCertificate, withHTTP2)
	dir := t.TempDir()
	files := ca.Issue(t, dir, 2)
	certstest.Trust(t, files.CA, certstest.NewAuthority(t))
	var logged bytes.Buffer
	from, err := origin.New(s.with(optionsOf(files)), zerolog.New(&logged))
	if err != nil {
		t.Fatal(err)
	}
	load, err := from.Loader("g", limit)
	if err != nil {
		t.Fatal(err)
	}
	wantFailure(t, load, "k", "unknown authority")
	for _, step := range []struct {
		change       func()
		client, logs string
	}{
		{func() { certstest.Trust(t, files.CA, ca) }, "2", "reloaded the origin's TLS files"},
		{func() { ca.Issue(t, dir, 3) }, "3", "reloaded the origin's TLS files"},
		{func() { savePEM(t, files.Cert, textOf(t, ca.Issue(t, t.TempDir(), 4).Cert)) }, "3", "does not match"},
		{func() { os.Remove(files.Key) }, "3", "tls-key: open"},
		{func() { os.Mkdir(files.Key, 0o700) }, "3", "not a regular file"},
		{func() { os.Remove(files.Key); ca.Issue(t, dir, 5, notYetValid) }, "3", "not yet valid"},
		{func() { ca.Issue(t, dir, 6) }, "6", "reloaded the origin's TLS files"},
	} {
		logged.Reset()
		step.change()
		for range 2 {
			origin.AgeTLSFiles(from)
			wantData(t, load, "k", "sni= cert="+step.client)
		}
		if strings.Count(logged.String(), step.logs) != 1 {
			t.Errorf("want %q once in the log, got %s", step.logs, &logged)
		}
	}
}

func TestTLSFilesAreRenewedWithoutAFailedLoad(t *testing.T) {
	ca := certstest.NewAuthority(t)
	s := startHTTPS(t, ca.Issue(t, t.TempDir(), 1), echoClient, requireCertificate)
	dir := t.TempDir()
	from, load := originOf(t, s.with(optionsOf(ca.Issue(t, dir, 2))))
	var loads sync.WaitGroup
	for range 4 {
		loads.Go(func() {
			for range 20 {
				origin.AgeTLSFiles(from)
				if _, err := load(t.Context(), "k"); err != nil {
					t.Error(err)
				}
			}
		})
	}
	for serial := range int64(10) {
		ca.Issue(t, dir, 10+serial)
		from.TLSFiles().Reload()
	}
	loads.Wait()
	wantData(t, load, "k", "sni= cert=19")
}
