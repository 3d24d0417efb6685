//go:build unix

package background_test

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

func TestAScriptThatFailsLeavesNoChildOfAStepRunning(t *testing.T) {
	bash := testenv.Program(t, "bash", "bash")
	steps, err := os.ReadFile("steps.sh")
	if err != nil {
		t.Fatal(err)
	}
	// The child inherits descriptor 3, so the script's output ends only when the child does.
	const prelude = `set -euo pipefail; exec 3>&1; mkfifo begun; child() { bash -c 'echo >begun; exec sleep 60'; };`
	for name, script := range map[string]string{
		"another step fails": `step() { child; :; }; begin step; read -r <begun; false`,
		"the step fails":     `step() { child & read -r <begun; false; }; begin step; finish step`,
		"it is told to end":  `step() { child; :; }; begin step; read -r <begun; kill $$; wait`,
	} {
		t.Run(name, func(t *testing.T) {
			var out strings.Builder
			cmd := exec.Command(bash, "-c", string(steps)+prelude+script)
			cmd.Dir, cmd.Stdout, cmd.Stderr = t.TempDir(), &out, &out
			began := time.Now()
			if _, failed := errors.AsType[*exec.ExitError](cmd.Run()); !failed || out.Len() > 0 {
				t.Errorf("the script has failed: %v, with the output %q; want a failure without output", failed, &out)
			}
			if time.Since(began) >= time.Minute {
				t.Error("the child has run to its end")
			}
		})
	}
}
