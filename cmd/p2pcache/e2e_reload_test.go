package main_test

import (
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/certstest"
)

// reloadWith replaces the content of a file, and reloads.
func (p *process) reloadWith(path, text, logged string) {
	p.t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		p.t.Fatal(err)
	}
	p.reload(logged)
}

func TestHUPRefusesToRemoveEveryGroup(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		group string
		flags []string
	}{
		{"kept", nil},
		{"kept", []string{"--origin", "demo"}},   // brings the group scores if there is no other
		{"scores", []string{"--origin", "demo"}}, // which has only the name of this one
	} {
		good := "groups: {" + test.group + ": {size: 1MiB, origin: none}}\n"
		path := file(t, "conf.yaml", good)
		p := serve(t, append(test.flags, "--config", path)...)
		p.ask(http.MethodPut, value(test.group, "k"), "v")
		for _, text := range []string{
			"", " \n\n", "# groups follow\n", "\ufeff", "\xff\xfe", "---\n", "{}", "groups:\n", "groups: {}\n", "group: []\n",
			"log-level: debug\n", "origin: demo\n", "groups: {other: 1MiB}\n",
		} {
			p.reloadWith(path, text, "configuration reload failed")
		}
		p.awaitLogged("every group would be removed")
		p.reloadWith(path, good, "reloaded=[]")
		p.want(value(test.group, "k"), reply{http.StatusOK, "v"})
	}
}

func TestHUPAcceptsNoGroupsIfNoneIsLost(t *testing.T) {
	t.Parallel()
	for _, flags := range [][]string{nil, {"--origin", "demo"}, {"--group", "a=1MiB"}} {
		path := file(t, "conf.yaml", "")
		p := serve(t, append(flags, "--config", path)...)
		p.reloadWith(path, "log-level: debug\n", `reloaded=["log-level"]`)
	}
	path := file(t, "conf.yaml", "")
	serve(t, "--config", path).reloadWith(path, "groups: {a: 1MiB}\n", "added group a")
}

func TestHUPRefusesEmptySecretsAndCertificates(t *testing.T) {
	t.Parallel()
	files := certstest.NewAuthority(t).Issue(t, t.TempDir(), 1)
	secret, token := file(t, "secret", longSecret), file(t, "token", longSecret)
	p := serve(t, "--secret-file", secret, "--client-token-file", token, "--tls-cert", files.Cert, "--tls-key", files.Key, "--tls-ca", files.CA)
	for _, path := range []string{secret, token, files.Cert, files.Key, files.CA} {
		good, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, text := range []string{"", " \n", "\ufeff"} {
			p.reloadWith(path, text, "configuration reload failed")
		}
		p.reloadWith(path, string(good), "needs_restart=[] reloaded=[]")
	}
}

// The signals go on from before the settings are read until the process has ended.
func TestHUPEndsNoNodeAtAnyMoment(t *testing.T) {
	t.Parallel()
	path, dir := filepath.Join(t.TempDir(), "conf.yaml"), t.TempDir()
	command, err := binary()
	if err = errors.Join(err, syscall.Mkfifo(path, 0o600)); err != nil {
		t.Fatal(err)
	}
	args := serveArgs([]string{"--group", "a=1MiB", "--snapshot-dir", dir, "--log-level", "error"})
	p, out := run(t, exec.Command(command, append([]string{"--config", path}, args...)...))
	pipe, err := os.OpenFile(path, os.O_WRONLY, 0) // waits until the process opens it too
	if err = errors.Join(err, os.Rename(file(t, "later.yaml", ""), path)); err != nil {
		t.Fatal(err)
	}
	go func() { // ends with the process
		for p.cmd.Process.Signal(syscall.SIGHUP) == nil {
			runtime.Gosched()
		}
	}()
	pipe.Close()
	p.awaitReady(out)
	p.ask(http.MethodPut, value("a", "k"), "v")
	p.terminate()
}

func TestHUPEndsOtherCommands(t *testing.T) {
	if ignoresHangup {
		t.Skip("the tests run under nohup")
	}
	t.Parallel()
	path := filepath.Join(t.TempDir(), "conf.yaml")
	command, err := binary()
	if err = errors.Join(err, syscall.Mkfifo(path, 0o600)); err != nil {
		t.Fatal(err)
	}
	p, _ := run(t, exec.Command(command, "config", "check", path))
	pipe, err := os.OpenFile(path, os.O_WRONLY, 0) // waits until the process opens it too
	if err != nil {
		t.Fatal(err)
	}
	defer pipe.Close()
	p.signal(syscall.SIGHUP)
	if code := p.exitCode(); code != -1 {
		t.Errorf("exit code %d, want an end by the signal", code)
	}
}
