//go:build linux

package simulate_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

func TestTheOverlayFitsTheToolchainOfGoMod(t *testing.T) {
	out, err := exec.Command("go", "env", "GOVERSION", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}
	version, goroot, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	mod, err := os.ReadFile("../../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(mod), "\ntoolchain "+version+"\n") {
		t.Skipf("%s is not the toolchain of go.mod", version)
	}
	newTree(t).run("FAKE_GOROOT='"+goroot+"' scripts/simulate/build.sh . binary | grep -x exact", 0)
}

func TestMissingOverlaySkipsOnlyReplayCheck(t *testing.T) {
	otherSources := func(t *testing.T) tree {
		tr := newTree(t)
		tr.write("goroot/src/runtime/select.go", "package runtime\n")
		return tr
	}
	for name, test := range map[string]struct {
		newTree                func(*testing.T) tree
		env, reason, toolchain string
	}{
		"a file is missing":            {newTree, "", "runtime/select.go is missing", "local"},
		"an edit matches nothing":      {otherSources, "", "no line of runtime/select.go matches", "local"},
		"the runtime does not compile": {newExactTree, "FAIL=run", "go run: undefined: x", "local"},
		"Go is a downloaded toolchain": {newExactTree, "FAKE_GOMODCACHE=$PWD", "downloaded toolchain", "local"},
		"the installed Go is too old":  {newExactTree, "FAIL=list", "older than go.mod", "auto"},
	} {
		t.Run(name, func(t *testing.T) {
			tr := test.newTree(t)
			tr.run(test.env+" TRACE=varies scripts/simulate.sh --replay 1 --times 2", 0,
				"replay is inexact", test.reason, "2 histories")
			build := tr.read("builds")
			if strings.Contains(build, "replay") || !strings.Contains(build, "GOTOOLCHAIN="+test.toolchain) {
				t.Errorf("built with %q, want the toolchain %q and no tag replay", build, test.toolchain)
			}
			tr.run(test.env+" scripts/simulate.sh --check-replay", 0, "the replay check is skipped")
		})
	}
}

func TestReplayCheckFailsIfOverlayBreaksOnKnownGo(t *testing.T) {
	tr := newTree(t)
	tr.run("FAKE_GOVERSION=go1.26.8 scripts/simulate.sh --check-replay", 1, "it is broken")
	tr.run("FAKE_GOVERSION=go1.26.8 scripts/simulate.sh --histories 1", 0, "replay is inexact")
}

func TestCompileErrorIsNotBlamedOnOverlay(t *testing.T) {
	// The second error is in a file that is compiled only with the overlay.
	for _, fail := range []string{"test", "overlay"} {
		out := newExactTree(t).run("FAIL="+fail+" scripts/simulate.sh --check-replay", 1, "undefined: x")
		if strings.Contains(out, "inexact") {
			t.Errorf("FAIL=%s: the output blames the overlay:\n%s", fail, out)
		}
	}
	newTree(t).run("FAIL=test scripts/simulate.sh --check-replay", 1, "undefined: x")
}
