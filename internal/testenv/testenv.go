// Package testenv fits tests to the tier, the machine and the build.
//
// The environment variable TEST_TIER selects a tier. By default, each test runs at a small size.
// "check" adds those that call [Check]. "long" also adds those that call [Long], and the large
// sizes of [Size], [First] and [Only].
//
// The package skips tests that need more than Go, if the machine lacks it. If the environment
// variable REQUIRE_TEST_TOOLS is set, such tests fail instead. .ci/run sets it, so that the full
// check never passes because a program was missing.
package testenv

import (
	"os"
	"os/exec"
	"runtime/debug"
	"testing"
)

const requireVar = "REQUIRE_TEST_TOOLS"

// Missing ends a test because the machine lacks something. The argument names it, and says how to
// get it.
func Missing(t testing.TB, what string) {
	t.Helper()
	if os.Getenv(requireVar) != "" {
		t.Fatalf("this test needs %s; it is not skipped, because %s is set", what, requireVar)
	}
	t.Skipf("this test needs %s", what)
}

// CollectLessOften has the garbage collector run less often, unless GOGC is set. Simulated clusters
// have a small heap and make much garbage, so this saves a fifth of their CPU time.
func CollectLessOften() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
}

// Program returns the path of a program. It calls Missing if the program is not in PATH.
func Program(t testing.TB, name, debianPackage string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		Missing(t, name+" (Debian's package "+debianPackage+")")
	}
	return path
}
