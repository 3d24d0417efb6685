package testenv

import (
	"crypto/fips140"
	"os"
	"os/exec"
	"testing"
)

// FIPSOnly runs the body of a top-level test with GODEBUG=fips140=only. That needs a new process,
// because the setting is read only once.
func FIPSOnly(t *testing.T, body func()) {
	t.Helper()
	if fips140.Enforced() {
		body()
		return
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), self, "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), "GODEBUG=fips140=only")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
