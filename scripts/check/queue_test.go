//go:build unix

package check_test

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// outcome is what a script has printed, and its exit code.
type outcome struct {
	text string
	code int
}

// run runs a command in a directory, until the command and its children have closed their output.
func run(t *testing.T, dir string, command ...string) outcome {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "REPORT_EVERY=1", "GOWORK=", "FUZZTIME=", "TEST_TIER=")
	text, err := cmd.CombinedOutput()
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		t.Fatal(err)
	}
	return outcome{string(text), cmd.ProcessState.ExitCode()}
}

// want fails unless a script has ended with a code, and has printed some texts in their order.
func (o outcome) want(t *testing.T, code int, texts ...string) {
	t.Helper()
	if o.code != code {
		t.Errorf("the exit code is %d, want %d:\n%s", o.code, code, o.text)
	}
	rest := o.text
	for _, text := range texts {
		var found bool
		if _, rest, found = strings.Cut(rest, text); !found {
			t.Fatalf("the output lacks %q, or has it too early:\n%s", text, o.text)
		}
	}
}

func (o outcome) wantNot(t *testing.T, text string) {
	t.Helper()
	if strings.Contains(o.text, text) {
		t.Errorf("the output has %q:\n%s", text, o.text)
	}
}

// withQueue runs a script that has sourced queue.sh.
func withQueue(t *testing.T, script string) outcome {
	t.Helper()
	queue, err := os.ReadFile("queue.sh")
	if err != nil {
		t.Fatal(err)
	}
	bash := testenv.Program(t, "bash", "bash")
	return run(t, t.TempDir(), bash, "-c", "set -euo pipefail\n"+string(queue)+script)
}

func TestAScriptThatFailsLeavesNoChildOfAStepRunning(t *testing.T) {
	// The child inherits descriptor 3, so the script's output ends only when the child does.
	const prelude = `exec 3>&1; mkfifo begun; child() { bash -c 'echo >begun; exec sleep 60'; };`
	for name, script := range map[string]string{
		"another step fails": `step_a() { child; :; }; step_b() { read -r <begun; false; }`,
		"the step fails":     `step_a() { child & read -r <begun; false; }; step_b() { :; }`,
		"it is told to end":  `step_a() { child; :; }; step_b() { read -r <begun; kill $$; }`,
	} {
		t.Run(name, func(t *testing.T) {
			began := time.Now()
			if got := withQueue(t, prelude+script+"; run_queue 2 a b"); got.code == 0 {
				t.Errorf("the script has passed:\n%s", got.text)
			}
			if time.Since(began) >= time.Minute {
				t.Error("the child has run to its end")
			}
		})
	}
}

func TestAStepBeginsAsSoonAsAnyEarlierOneHasEnded(t *testing.T) {
	got := withQueue(t, `
		mkfifo third
		step_a() { read -r <third; echo first; }
		step_b() { sleep 2; touch second; }
		step_c() { [ -e second ]; echo >third; }
		run_queue 2 a b c`)
	got.want(t, 0, "still running", " b\n", "first\n")
}

func TestAStepEndsAtItsFirstCommandThatFails(t *testing.T) {
	got := withQueue(t, `
		step_a() { echo before; false; echo after; }
		step_b() { echo after; }
		run_queue 1 a b`)
	got.want(t, 1, "before\n", "FAILED: .ci/run a ")
	got.wantNot(t, "after")
}

func TestIdleWorkEndsWithCommandAndKeepsResult(t *testing.T) {
	// The work inherits descriptor 3, so the script's output ends only when the work does.
	const prelude = `exec 3>&1; mkfifo begun; await() { read -r <begun; return "$1"; };`
	for script, code := range map[string]int{
		`with_idle_work 'echo >begun; sleep 300; :' await 0; trap - EXIT`: 0,
		`with_idle_work 'echo >begun; sleep 300; :' await 3`:              3,
		`with_idle_work 'echo >begun; false' await 0`:                     0,
	} {
		began := time.Now()
		got := withQueue(t, prelude+script)
		got.want(t, code)
		got.wantNot(t, "Terminated")
		if time.Since(began) >= 5*time.Minute {
			t.Errorf("%s: the work has run to its end", script)
		}
	}
}
