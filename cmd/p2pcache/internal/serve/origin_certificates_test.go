package serve

import (
	"bytes"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/certstest"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/node"
)

func TestOriginCertificatesAreWatchedWithoutLoads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		authority := certstest.NewAuthority(t)
		dir := t.TempDir()
		files := authority.Issue(t, dir, 1) // for 100 hours
		from, err := origin.New(origin.Config{Spec: "https://127.0.0.1:1/{key}", TLS: origin.TLS{Cert: files.Cert, Key: files.Key}}, zerolog.Nop())
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(94 * time.Hour)
		var logged bytes.Buffer
		group := config.PlannedGroup{OriginTLS: from.TLSFiles()}
		watched := watchOriginCertificates([]config.PlannedGroup{group, group, {}}, zerolog.New(&logged))
		time.Sleep(7*time.Hour + 30*time.Minute)
		synctest.Wait()
		authority.Issue(t, dir, 2)
		time.Sleep(2 * time.Hour)
		watched.close()
		if text := logged.String(); strings.Count(text, "expires soon") != 1 || strings.Count(text, "expired at") != 2 {
			t.Errorf("want one warning, and an error each hour until the renewal; got %s", text)
		}
	})
}

func TestUnusableOriginTLSFilesAreAProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		authority := certstest.NewAuthority(t)
		dir := t.TempDir()
		files := authority.Issue(t, dir, 1)
		from, err := origin.New(origin.Config{Spec: "https://127.0.0.1:1/{key}", TLS: origin.TLS{Cert: files.Cert, Key: files.Key}}, zerolog.Nop())
		if err != nil {
			t.Fatal(err)
		}
		watched := watchOriginCertificates([]config.PlannedGroup{{OriginTLS: from.TLSFiles()}}, zerolog.Nop())
		defer watched.close()
		problemsAfterCheck := func() []node.Problem {
			time.Sleep(certificateCheckInterval + time.Second)
			var stats node.Stats
			watched.addTo(&stats)
			return stats.Problems
		}

		if err := os.WriteFile(files.Key, []byte("half a k"), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := problemsAfterCheck(); len(got) != 1 || !strings.Contains(got[0].Message, files.Key) {
			t.Errorf("with a damaged key: got %+v", got)
		}
		authority.Issue(t, dir, 2)
		if got := problemsAfterCheck(); len(got) > 0 {
			t.Errorf("after the repair: got %+v", got)
		}
	})
}
