//go:build linux

package main_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	main "github.com/p2pcache/p2pcache/scripts/chaos"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/scenario"
)

func wantParts(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is not in:\n%s", part, text)
		}
	}
}

func TestTheVerdictCountsScenariosAndExplainsFailures(t *testing.T) {
	good := scenario.Result{Scenario: "join", About: "a member joins", Checks: []scenario.Check{{Name: "p99", Got: 1, Unit: "s"}}}
	stale := scenario.Result{Scenario: "kill9", Logs: "/logs/kill9", Checks: []scenario.Check{{Name: "wrong values", Got: 3}}}
	slow := scenario.Result{Scenario: "stop3", Late: time.Second, Checks: []scenario.Check{{Name: "errors", Got: 1}}}
	wantParts(t, main.Verdict("", good), "join: a member joins", "not enforced", "use --keep", "PASS: 1 of 1 scenarios passed\n")
	wantParts(t, main.Verdict("", good, slow), "timers fired up to 1s late", "INCONCLUSIVE: 1 of 2 scenarios passed; inconclusive: stop3\n")
	wantParts(t, main.Verdict("/logs", good, stale, slow),
		"Gets returned stale or corrupt data (wrong values: measured 3, but the limit is 0)", "Logs: /logs/kill9",
		"FAIL: 1 of 3 scenarios passed; failed: kill9; inconclusive: stop3\n")
}

func TestARunEndsWithTheVerdict(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	broken := filepath.Join(dir, "broken")
	if err := os.WriteFile(broken, []byte("#!/bin/sh\necho cannot start >&2\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	if code := main.RunScenario(t.Context(), &out, "herd", broken); code != 1 {
		t.Errorf("exit code %d, want 1", code)
	}
	wantParts(t, out.String(), "the scenario could not be completed", "logs are in "+dir, "FAIL: 0 of 1 scenarios passed; failed: herd\n")
}
