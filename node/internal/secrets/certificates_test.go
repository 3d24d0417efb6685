package secrets_test

import (
	"crypto/ed25519"
	cryptorand "crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/text/encoding/unicode"

	"github.com/p2pcache/p2pcache/node/internal/secrets"
)

// writeFiles writes a certificate that is its own authority, and returns the names of its files.
func writeFiles(t *testing.T, dir string) secrets.Files {
	t.Helper()
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{IsCA: true, BasicConstraintsValid: true, NotAfter: time.Now().Add(time.Hour)}
	cert, err := x509.CreateCertificate(cryptorand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	key, _ := x509.MarshalPKCS8PrivateKey(private)
	files := secrets.Files{Cert: filepath.Join(dir, "cert"), Key: filepath.Join(dir, "key"), CA: filepath.Join(dir, "ca")}
	for path, block := range map[string]*pem.Block{
		files.Cert: {Type: "CERTIFICATE", Bytes: cert}, files.CA: {Type: "CERTIFICATE", Bytes: cert}, files.Key: {Type: "PRIVATE KEY", Bytes: key},
	} {
		if err := os.WriteFile(path, pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return files
}

// rewrite changes the content of a file.
func rewrite(t *testing.T, path string, by func(string) string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, []byte(by(string(text))), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestCertificatesLoadInCommonEncodings(t *testing.T) {
	for name, save := range map[string]func(string) string{
		"lines of Windows": func(s string) string { return strings.ReplaceAll(s, "\n", "\r\n") },
		"a mark":           func(s string) string { return mark + s },
		"a mark, twice":    func(s string) string { return mark + s + mark + s },
		"UTF-16LE":         func(s string) string { return in16(unicode.LittleEndian, mark+s) },
		"UTF-16BE":         func(s string) string { return in16(unicode.BigEndian, mark+s) },
	} {
		files := writeFiles(t, t.TempDir())
		for _, path := range []string{files.Cert, files.Key, files.CA} {
			rewrite(t, path, save)
		}
		config, err := files.Config()
		if err != nil || !config.RootCAs.Equal(config.ClientCAs) || len(config.Certificates) != 1 {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestEachAuthorityOfAFileCounts(t *testing.T) {
	files, other := writeFiles(t, t.TempDir()), writeFiles(t, t.TempDir())
	of := func(f secrets.Files) *tls.Config {
		t.Helper()
		config, err := f.Config()
		if err != nil {
			t.Fatal(err)
		}
		return config
	}
	one := of(files)
	added, err := os.ReadFile(other.CA)
	if err != nil {
		t.Fatal(err)
	}
	rewrite(t, files.CA, func(s string) string { return s + mark + string(added) })
	want := of(files).RootCAs
	if want.Equal(one.RootCAs) || want.Equal(of(other).RootCAs) {
		t.Error("the authority behind a byte order mark is missing")
	}
}

func TestAFileThatIsNotPEMIsNamedWithTheCause(t *testing.T) {
	for content, want := range map[string]string{
		"":               "is not in PEM format: no -----BEGIN line",
		"0\x82\x01\x00a": "is not in PEM format: file contains NUL bytes", // DER
	} {
		for i := range 3 {
			files := writeFiles(t, t.TempDir())
			path := []string{files.Cert, files.Key, files.CA}[i]
			rewrite(t, path, func(string) string { return content })
			if _, err := files.Config(); err == nil || !strings.Contains(err.Error(), path+" "+want) {
				t.Errorf("%q: error %v, want %s %s", content, err, path, want)
			}
		}
	}
}

func TestChangedFilesAreReadAgainUnlessTheyAreInvalid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		files := writeFiles(t, dir)
		certs, err := secrets.LoadCertificates(files, zerolog.Nop())
		if err != nil {
			t.Fatal(err)
		}
		first := certs.Now()
		rewrite(t, files.Key, func(string) string { return "being written" })
		if time.Sleep(time.Second); certs.Reload() == nil || certs.Now() != first {
			t.Error("an invalid key is no error, or has replaced the valid one")
		}
		rewrite(t, writeFiles(t, dir).CA, func(s string) string { return s + "\n" }) // its size tells the change
		if time.Sleep(time.Second); certs.Now().RootCAs.Equal(first.RootCAs) {
			t.Error("the new files are not in use")
		}
	})
}

const mark = "\ufeff" // a byte order mark

func in16(order unicode.Endianness, text string) string {
	encoded, _ := unicode.UTF16(order, unicode.IgnoreBOM).NewEncoder().String(text)
	return encoded
}
