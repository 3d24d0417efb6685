//go:build unix

package check_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// clone has the real scripts, and a small workspace for them to test.
type clone struct {
	t   *testing.T
	dir string
}

// newClone returns a clone whose full check has only the steps tests and proofs.
func newClone(t *testing.T) clone {
	t.Helper()
	testenv.Program(t, "bash", "bash")
	testenv.Program(t, "git", "git")
	// Otherwise the scripts would install it.
	testenv.Program(t, "/usr/share/memcached/scripts/memcached-tool", "memcached")
	gotestsum, err := filepath.Abs("../../bin/tools/gotestsum")
	if _, missing := os.Stat(gotestsum); err != nil || missing != nil {
		testenv.Missing(t, "bin/tools/gotestsum, which scripts/test.sh installs")
	}

	c := clone{t, t.TempDir()}
	parts, _ := filepath.Glob("*.sh")
	for _, part := range parts {
		c.copy("scripts/check/" + part)
	}
	c.copy("scripts/test.sh")
	c.copy(".ci/run")
	c.copy("bin/tools/gotestsum")
	c.write("scripts/check/steps.txt", "tests scripts/test.sh\nproofs the patches\n")
	c.write("scripts/proofs/go.patch", "--- a/go.mod\n+++ b/go.mod\n@@ -2 +2 @@\n-go 1.26\n+go 1.27\n")
	c.write("go.work", "go 1.26\nuse .\n")
	c.write("go.mod", "module github.com/p2pcache/p2pcache\ngo 1.26\n")
	c.writeTests("lru", "", "TestSmall")
	return c
}

func (c clone) copy(name string) {
	c.t.Helper()
	content, err := os.ReadFile(filepath.Join("../..", name))
	if err != nil {
		c.t.Fatal(err)
	}
	c.write(name, string(content))
}

func (c clone) write(name, content string) {
	c.t.Helper()
	path := filepath.Join(c.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		c.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o700); err != nil {
		c.t.Fatal(err)
	}
}

// writeTests replaces the tests of a package with some that have the same body.
func (c clone) writeTests(pkg, body string, names ...string) {
	c.t.Helper()
	source := "package p\nimport (\"os\"; \"testing\"; \"time\")\nvar _, _ = os.Stat, time.Sleep\n"
	for _, name := range names {
		source += fmt.Sprintf("func %s(t *testing.T) { %s }\n", name, body)
	}
	c.write(pkg+"/p_test.go", source)
}

func (c clone) run(command ...string) outcome {
	c.t.Helper()
	return run(c.t, c.dir, append([]string{"bash"}, command...)...)
}

func TestDefaultCheckNamesStepsLeftToFullCheck(t *testing.T) {
	c := newClone(t)
	c.run("scripts/test.sh").want(t, 0, "lru", "DONE 1 tests", "proofs the patches\n")
	c.run(".ci/run").want(t, 0, "DONE 1 tests", "proofs", "\n1 passed, 0 failed\n")
	run(t, c.dir, "cat", "bin/check/passed.txt").want(t, 0, "tests github.com/p2pcache/p2pcache/lru TestSmall\n")
}

func TestOnlyTheLongCheckSelectsTheLongTier(t *testing.T) {
	c := newClone(t)
	c.write("scripts/test.sh", "#!/bin/sh\necho \"tier=$TEST_TIER.\"\n")
	c.write("scripts/check/lint.sh", "need_clients() { :; }\n")
	c.run(".ci/run", "long", "tests").want(t, 0, "tier=long.")
	run(t, c.dir, "env", "TEST_TIER=long", "bash", ".ci/run", "tests").want(t, 0, "tier=.")
}

func TestRaceStepSelectsConcurrentTests(t *testing.T) {
	c := newClone(t)
	c.write("node/p_test.go", `package p
import ("sync"; "testing")
func TestGoStatement(t *testing.T) {
	go func() {}()
}
func TestSequential(t *testing.T) {
	// go on
}
func helper() {
	go func() {}()
}
func TestWaitGroup(t *testing.T) { new(sync.WaitGroup).Go(helper) }
`)
	got := c.run("-c", "for part in install queue gotest; do source scripts/check/$part.sh; done; enter race; test_concurrent")
	got.want(t, 0, "node", "DONE 2 tests")
	got.wantNot(t, "lru")
}

// withoutPostgres makes the clone need a package that is missing, for a user who is not root. Only
// a fake apt-get can run. sudo is a script with the given body. It returns the setting of PATH.
func (c clone) withoutPostgres(sudo string) string {
	c.t.Helper()
	script := run(c.t, c.dir, "sed", "s|/usr/lib/postgresql/|"+c.dir+"/missing/|", "scripts/check/install.sh")
	c.write("scripts/check/install.sh", script.text)
	c.write("fake/id", "#!/bin/sh\necho 1000\n")
	c.write("fake/sudo", "#!/bin/sh\n"+sudo+"\n")
	c.write("fake/flock", "#!/bin/sh\nshift; exec \"$@\"\n")
	c.write("fake/apt-get", "#!/bin/sh\necho \"$BY $*\" >>apt.log\n")
	return "PATH=" + filepath.Join(c.dir, "fake") + ":" + os.Getenv("PATH")
}

func TestTheTestCommandInstallsWithSudo(t *testing.T) {
	c := newClone(t)
	path := c.withoutPostgres(`[ "$1" = -n ] && shift; BY=sudo exec "$@"`)
	c.writeTests("lru", `if os.Getenv("REQUIRE_TEST_TOOLS") == "" { t.Error("tests may be skipped") }`, "TestSmall")
	run(t, c.dir, "env", path, "REQUIRE_TEST_TOOLS=", "bash", "scripts/test.sh").want(t, 0, "installing postgresql", "DONE 1 tests")
	run(t, c.dir, "grep", "^sudo .* install .* postgresql", "apt.log").want(t, 0)
}

// The test command lists what it skips.
func TestMissingSudoSkipsToolsAndFailsFullCheck(t *testing.T) {
	c := newClone(t)
	path := c.withoutPostgres("exit 1")
	c.copy("internal/testenv/testenv.go")
	c.write("lru/needs_test.go", `package p
		import ("testing"; "github.com/p2pcache/p2pcache/internal/testenv")
		func TestOne(t *testing.T) { testenv.Program(t, "no-tool", "tools") }
		func TestTwo(t *testing.T) { testenv.Program(t, "no-tool", "tools") }`)
	run(t, c.dir, "env", path, "REQUIRE_TEST_TOOLS=", "bash", "scripts/test.sh").want(t, 0,
		"2 in lru: no-tool (Debian's package tools)\n", "sudo apt-get install ", "postgresql tools\n")

	full := run(t, c.dir, "env", path, "bash", ".ci/run")
	full.want(t, 1, "cannot install postgresql")
	full.wantNot(t, "DONE")
}

func TestAFailingTestFailsBothCommands(t *testing.T) {
	c := newClone(t)
	c.writeTests("lru", `t.Error("on purpose")`, "TestSmall")
	c.run("scripts/test.sh").want(t, 1, "TestSmall", "on purpose")
	c.run(".ci/run").want(t, 1, "TestSmall", "on purpose")
}

func TestBrokenPatchFailsStepAndFullCheck(t *testing.T) {
	c := newClone(t)
	c.write("scripts/proofs/a.patch", "--- a/go.mod\n+++ b/go.mod\n@@ -2 +2 @@\n-go 1.0\n+go 1.27\n")
	c.run(".ci/run", "proofs").want(t, 1, "a.patch does not apply")
	c.run(".ci/run").want(t, 1, "a.patch does not apply", "FAILED: .ci/run proofs")
}

// The slow package is the first one, whose result "go test" would print first.
func TestResultsStreamWithProgress(t *testing.T) {
	c := newClone(t)
	c.writeTests("lru", `os.WriteFile("../done", nil, 0o600)`, "TestSmall")
	c.writeTests("memo", `
		for _, err := os.Stat("../done"); err != nil; _, err = os.Stat("../done") {
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(6 * time.Second)`, "TestSlow")
	c.run("scripts/test.sh").want(t, 0, "PASS  lru", "still testing memo\n", "PASS  memo")
}

func TestAnUnknownStepIsRefusedBeforeAnyStepRuns(t *testing.T) {
	got := newClone(t).run(".ci/run", "tests", "huge")
	got.want(t, 2, "there is no step 'huge'")
	got.wantNot(t, "DONE")
}

func TestTheFullCheckHasEveryStepThatCanBeNamed(t *testing.T) {
	defined := run(t, "../..", "sh", "-c", `sed -n 's/^step_\([a-z]*\)().*/\1/p' .ci/run | sort`)
	listed := run(t, ".", "sh", "-c", `cut -d ' ' -f 1 steps.txt | sort`)
	if defined.text != listed.text || listed.text == "" {
		t.Errorf(".ci/run defines\n%s\nand steps.txt lists\n%s", defined.text, listed.text)
	}
}
