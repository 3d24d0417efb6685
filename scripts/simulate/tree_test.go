//go:build linux

package simulate_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// tree is a copy of the scripts in a temporary directory, with the fakes of testdata in its PATH.
type tree struct {
	t   *testing.T
	dir string
}

// newTree returns a tree whose Go has an unknown version and no sources.
func newTree(t *testing.T) tree {
	t.Helper()
	testenv.Program(t, "bash", "bash")
	tr := tree{t, t.TempDir()}
	if err := os.CopyFS(filepath.Join(tr.dir, "scripts/simulate"), os.DirFS(".")); err != nil {
		t.Fatal(err)
	}
	script, err := os.ReadFile("../simulate.sh")
	if err != nil {
		t.Fatal(err)
	}
	tr.write("scripts/simulate.sh", string(script))
	tr.write("node/node.go", "")
	tr.write("goroot/src/README", "")
	return tr
}

// newExactTree returns a tree whose Go the overlay fits.
func newExactTree(t *testing.T) tree {
	t.Helper()
	tr := newTree(t)
	tr.write("scripts/simulate/overlay.sh", "#!/bin/sh\n")
	return tr
}

func (tr tree) write(name, text string) {
	tr.t.Helper()
	path := filepath.Join(tr.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		tr.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o777); err != nil {
		tr.t.Fatal(err)
	}
}

// read returns the text of a file, or "" if it does not exist.
func (tr tree) read(name string) string {
	tr.t.Helper()
	text, err := os.ReadFile(filepath.Join(tr.dir, name))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		tr.t.Fatal(err)
	}
	return string(text)
}

// run runs a command line of the shell in the tree, and returns its output. It checks the exit
// code, and that the output contains each wanted text.
func (tr tree) run(line string, wantCode int, wantTexts ...string) string {
	tr.t.Helper()
	cmd := exec.Command("bash", "-c", line)
	cmd.Dir = tr.dir
	cmd.Env = []string{
		"PATH=" + filepath.Join(tr.dir, "scripts/simulate/testdata") + ":" + os.Getenv("PATH"),
		"TMPDIR=" + tr.dir,
		"FAKE_GOVERSION=go1.99.0",
		"FAKE_GOROOT=" + filepath.Join(tr.dir, "goroot"),
		"FAKE_GOMODCACHE=" + filepath.Join(tr.dir, "modules"),
	}
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != wantCode {
		tr.t.Fatalf("%s: %v, want exit code %d:\n%s", line, err, wantCode, out)
	}
	for _, want := range wantTexts {
		if !strings.Contains(string(out), want) {
			tr.t.Errorf("%s: the output lacks %q:\n%s", line, want, out)
		}
	}
	return string(out)
}
