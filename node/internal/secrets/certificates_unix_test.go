//go:build unix

package secrets_test

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/internal/secrets"
)

func TestCertificatesAreReadWithASizeLimit(t *testing.T) {
	if _, err := (secrets.Files{CA: "/dev/zero"}).Config(); err == nil || !strings.Contains(err.Error(), "size limit") {
		t.Errorf("got %v", err)
	}
}

func TestCertificatesStayInUseIfAFileBecomesAPipe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		files := writeFiles(t, t.TempDir())
		certs, err := secrets.LoadCertificates(files, zerolog.New(&log))
		if err != nil {
			t.Fatal(err)
		}
		before := certs.Now()
		os.Remove(files.Key)
		if err := syscall.Mkfifo(files.Key, 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		began := time.Now()
		if certs.Now() != before || time.Since(began) > 0 || !strings.Contains(log.String(), "not a regular file") {
			t.Errorf("a connection has waited for %v, and the log says %s", time.Since(began), &log)
		}
		if err := certs.Reload(); err == nil || !strings.Contains(err.Error(), "not a regular file") {
			t.Errorf("Reload: %v", err)
		}
	})
}
