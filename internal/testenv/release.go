package testenv

import (
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// Release is the number of a release in scripts/released.sh. The first one is 1.
type Release int

// String returns a name such as "release 1".
func (r Release) String() string { return "release " + strconv.Itoa(int(r)) }

// Releases returns the releases from the given one on that a test of mixed clusters runs with: that
// one and the newest, and in the long tier all. In the default tier, it skips the test.
func Releases(t testing.TB, oldest Release) []Release {
	t.Helper()
	Check(t)
	newest := Release(len(strings.Fields(released(t, "--commits"))))
	var chosen []Release
	for r := oldest; r <= newest; r++ {
		if r == oldest || r == newest || IsLong() {
			chosen = append(chosen, r)
		}
	}
	return chosen
}

// Source unpacks the release, and returns its directory.
func (r Release) Source(t testing.TB) string {
	t.Helper()
	return filepath.Join(root(t), released(t, "--source", strconv.Itoa(int(r))))
}

// Binary builds the release's command, and returns its path.
func (r Release) Binary(t testing.TB) string {
	t.Helper()
	return filepath.Join(root(t), released(t, strconv.Itoa(int(r))), "p2pcache")
}

// root returns the top directory of the clone. It calls Missing if that lacks the releases.
func root(t testing.TB) string {
	t.Helper()
	git := Program(t, "git", "git")
	out, err := exec.Command(git, "rev-parse", "--is-shallow-repository", "--show-toplevel").Output()
	dir, isComplete := strings.CutPrefix(string(out), "false\n")
	if err != nil || !isComplete {
		Missing(t, "a clone with the whole history (git fetch --unshallow)")
	}
	return strings.TrimSpace(dir)
}

// released runs scripts/released.sh, and returns its output.
func released(t testing.TB, args ...string) string {
	t.Helper()
	Program(t, "bash", "bash")
	Program(t, "tar", "tar")
	cmd := exec.CommandContext(t.Context(), filepath.Join(root(t), "scripts/released.sh"), args...)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v", cmd, err)
	}
	return strings.TrimSpace(string(out))
}
