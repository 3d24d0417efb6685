package serve_test

import (
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/certstest"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/serve"
	"github.com/p2pcache/p2pcache/node"
)

const oneGroup = "groups: {a: 1MiB}\n"

func save(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// wantProblem requires a problem of a kind with text in its message, or none if text is empty.
func wantProblem(t *testing.T, all []node.Problem, kind node.ProblemKind, text string) {
	t.Helper()
	i := slices.IndexFunc(all, func(p node.Problem) bool { return p.Kind == kind })
	switch {
	case text == "" && i >= 0:
		t.Errorf("got %+v, want no problem %s", all[i], kind)
	case text == "":
	case i < 0 || !strings.Contains(all[i].Message, text) || all[i].Remedy == "":
		t.Errorf("got %+v, want a problem %s with %q and a remedy", all, kind, text)
	}
}

func TestAFailedReloadIsAProblemUntilOneSucceeds(t *testing.T) {
	dir := t.TempDir()
	path := save(t, filepath.Join(dir, "conf.yaml"), oneGroup)
	secret := save(t, filepath.Join(dir, "secret"), "a secret of the members")
	reload := serve.ReloadProblems(t, "--config", path)
	for text, want := range map[string]string{
		oneGroup + "colour: blue":                 "conf.yaml:2: colour: unknown setting",
		"groups: {b: 1MiB}":                       "every group would be removed",
		oneGroup + "secret-file: " + secret:       "failed to reload the cluster secret",
		oneGroup + "client-token-file: " + secret: "failed to reload the client tokens",
	} {
		save(t, path, text)
		wantProblem(t, reload(), node.ProblemReloadFailed, want)
		save(t, path, oneGroup)
		if problems := reload(); len(problems) > 0 {
			t.Errorf("after %q was reverted: %+v", text, problems)
		}
	}
}

func TestAReloadFailsIfANewCertificateHasExpired(t *testing.T) {
	authority := certstest.NewAuthority(t)
	for format, want := range map[string]string{
		oneGroup + "tls-cert: %s\ntls-key: %s":                                             "failed to reload the TLS certificates",
		oneGroup + "origin: {url: 'https://127.0.0.1:1/{key}', tls-cert: %s, tls-key: %s}": "the origin's previous TLS certificates",
	} {
		dir := t.TempDir()
		files := authority.Issue(t, dir, 1)
		path := save(t, filepath.Join(dir, "conf.yaml"), fmt.Sprintf(format, files.Cert, files.Key))
		reload := serve.ReloadProblems(t, "--config", path)
		authority.Issue(t, dir, 2, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) })
		wantProblem(t, reload(), node.ProblemReloadFailed, want)
		authority.Issue(t, dir, 3)
		wantProblem(t, reload(), node.ProblemReloadFailed, "")
	}
}

func TestTheProblemOfAReloadShowsNoSecret(t *testing.T) {
	t.Setenv("P2P_TEST_TOKEN", "hunter2-of-a-variable")
	dir := t.TempDir()
	good := oneGroup + "secret-file: " + save(t, filepath.Join(dir, "secret"), "hunter2-of-the-cluster") + "\n"
	path := save(t, filepath.Join(dir, "conf.yaml"), good)
	reload := serve.ReloadProblems(t, "--config", path)
	const origin = oneGroup + "origin: {url: 'https://127.0.0.1:1/{key}', "
	for _, text := range []string{
		oneGroup + "secret-file: hunter2/in+place=",
		oneGroup + "client-token-file: hunter2?in-place",
		good + "weight: hunter2-of-the-cluster",
		good + "weight: ${P2P_TEST_TOKEN}",
		good + "origin: redis://user:hunter2@127.0.0.1/",
		origin + "tls-cert: " + certstest.NewAuthority(t).Issue(t, dir, 1).Cert + ", tls-key: hunter2-in-place}",
		origin + "headers: {Authorization:Bearer hunter2}}",
		origin + "headers: {Authorization: *hunter2}}",
		origin + "password:hunter2}",
		"{password:hunter2}",
	} {
		save(t, path, text)
		problems := reload()
		wantProblem(t, problems, node.ProblemReloadFailed, "failed")
		if shown := fmt.Sprint(problems); strings.Contains(shown, "hunter2") {
			t.Errorf("%q is shown as %s", text, shown)
		}
	}
}

func TestPendingRestartIsAProblemUntilReverted(t *testing.T) {
	path := save(t, filepath.Join(t.TempDir(), "conf.yaml"), oneGroup)
	reload := serve.ReloadProblems(t, "--config", path)
	save(t, path, "groups: {a: '1MiB,replicas=2'}\nweight: 2")
	problems := reload()
	wantProblem(t, problems, "restart-required", "group a, weight")
	wantProblem(t, problems, node.ProblemReloadFailed, "")
	save(t, path, "invalid")
	wantProblem(t, reload(), "restart-required", "group a, weight")
	save(t, path, oneGroup)
	wantProblem(t, reload(), "restart-required", "")
}

func TestGroupsAboveTheMemoryLimitAreAProblem(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(256 << 20))
	path := save(t, filepath.Join(t.TempDir(), "conf.yaml"), "groups: {a: 300MiB}")
	reload := serve.ReloadProblems(t, "--config", path)
	wantProblem(t, reload(), "memory-overcommitted", "300 MiB")
	save(t, path, oneGroup)
	wantProblem(t, reload(), "memory-overcommitted", "")
}
