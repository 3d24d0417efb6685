//go:build linux

package simulate_test

import (
	"slices"
	"strings"
	"testing"
)

// wantRan checks which histories have run in a tree, in any order.
func (tr tree) wantRan(want ...string) {
	tr.t.Helper()
	got := strings.Fields(tr.read("ran"))
	slices.Sort(got)
	if !slices.Equal(got, want) {
		tr.t.Errorf("ran %q, want %q", got, want)
	}
}

func TestTheReplayCheckRunsThreeSeedsTwice(t *testing.T) {
	tr := newExactTree(t)
	tr.run("scripts/simulate.sh --check-replay --seed 1", 0, "replay is exact")
	tr.wantRan("1", "1", "2", "2", "3", "3")
}

func TestReplayCheckRequiresMatchingHashes(t *testing.T) {
	for trace, want := range map[string]string{
		"varies":   "the trace hashes differ",
		"missing":  "no trace hash",
		"empty":    "no trace hash",
		"constant": "the same trace hash",
	} {
		newExactTree(t).run("TRACE="+trace+" scripts/simulate.sh --check-replay", 1, want)
	}
}

func TestAFindingReplaysWithTheSameHashInAnyEnvironment(t *testing.T) {
	tr := newExactTree(t)
	const env = "FINDING=2 GOGC=400 GOMEMLIMIT=1GiB GOMAXPROCS=4 GODEBUG=gctrace=1"
	out := tr.run(env+" scripts/simulate.sh --seed 1 --histories 3", 1, "3 histories", "1 findings")
	hash, command := finding(t, out)
	tr.run("FINDING=2 "+command, 1, "seed 2: trace hash "+hash+" in 1 run\n")
}

// finding returns the trace hash and the replay command of the first finding in an output.
func finding(t *testing.T, out string) (hash, command string) {
	t.Helper()
	_, rest, found := strings.Cut(out, ", trace hash ")
	if !found {
		t.Fatalf("no finding in:\n%s", out)
	}
	line, _, _ := strings.Cut(rest, "\n")
	hash, command, _ = strings.Cut(line, ": ")
	return hash, command
}

func TestExcusesAreSummedOverTheHistoriesThatCountThem(t *testing.T) {
	tr := newExactTree(t)
	tr.run("scripts/simulate.sh --seed 1 --histories 3", 0,
		"a stale value would have been excused at 25.0 % of 400 Gets",
		"a lost value would have been excused at 12.5 % of 200 Gets",
		"a second load would have been excused at 75.0 % of 80 Gets",
		"3 histories, 1.5 simulated hours, 0 findings")
	if out := tr.run("scripts/simulate.sh --replay 3", 0); strings.Contains(out, "excused") {
		t.Errorf("shares without a count:\n%s", out)
	}
}

func TestGracefulHistoriesHaveTheirOwnSharesAndReplays(t *testing.T) {
	tr := newExactTree(t)
	out := tr.run("FINDING=5 scripts/simulate.sh --graceful --seed 4 --histories 2", 1,
		"with only graceful changes, a lost value would have been excused at 0.0 % of 16 Gets",
		"with only graceful changes, a second load would have been excused at 10.0 % of 20 Gets")
	hash, command := finding(t, out)
	tr.run("FINDING=5 "+command, 1, "graceful 5: trace hash "+hash)
}

func TestTheEnumerationRunsEachCaseAndKeepsItsFindings(t *testing.T) {
	tr := newExactTree(t)
	out := tr.run("FINDING='2:cut>heal' scripts/simulate.sh --enumerate", 1, "a stale read")
	tr.wantRan("2:cut>heal", "2:join", "3:crash", "3:leave", "3:pause")
	if kept := tr.read("bin/simulate/2:cut>heal.txt"); !strings.Contains(kept, "a stale read") {
		t.Errorf("kept %q, want the finding", kept)
	}
	hash, command := finding(t, out)
	tr.run("FINDING='2:cut>heal' "+command, 1, "case 2:cut>heal: trace hash "+hash)
}

func TestEveryChoosesAFixedPartOfTheCases(t *testing.T) {
	tr := newExactTree(t)
	tr.run("scripts/simulate.sh --enumerate --every 2", 0, "3 of 5 cases")
	tr.wantRan("2:join", "3:crash", "3:leave")
}

func TestFailFastEndsASearchAtTheFirstFinding(t *testing.T) {
	// timeout ends the search with 124 unless the finding stops it.
	newExactTree(t).run("FINDING=2 timeout 120 scripts/simulate.sh --seed 1 --for 1h --fail-fast", 1,
		"1 findings", "the first finding came after")
}

func TestARunThatBreaksOffFails(t *testing.T) {
	tr := newExactTree(t)
	tr.write("scripts/simulate/history.sh", "#!/bin/sh\nkill -KILL $$\n")
	tr.run("scripts/simulate.sh --histories 3", 1, "the run broke off")
}

func TestAnInvalidCommandLineIsRefused(t *testing.T) {
	tr := newExactTree(t)
	for flags, want := range map[string]string{
		"--fast":                     "unknown flag",
		"--case":                     "want the name of a case",
		"--case ../x":                "want the name of a case",
		"--case nonsense":            "no such step",
		"--enumerate --every 0":      "want a number from 1 on",
		"--every 2":                  "needs --enumerate",
		"--times 2":                  "needs --replay",
		"--replay 1 --enumerate":     "--replay cannot be combined with --enumerate",
		"--enumerate --histories 2":  "--histories cannot be combined with --enumerate",
		"--graceful --memo":          "cannot be combined",
		"--check-replay --times 1":   "at least 2",
		"--check-replay --fail-fast": "cannot be combined",
	} {
		tr.run("scripts/simulate.sh "+flags, 2, want)
	}
}

func TestAHistoryThatExceedsItsMemoryIsAFinding(t *testing.T) {
	tr := newExactTree(t)
	tr.write("greedy", "#!/bin/bash\necho \"limit $(ulimit -d)\"\necho 'fatal error: runtime: out of memory'\nexit 2\n")
	tr.run("scripts/simulate/history.sh ./greedy . seed 1", 1, "needs more than 6 GiB of memory")
	if kept := tr.read("1.txt"); !strings.Contains(kept, "limit 6291456") {
		t.Errorf("the history has no limit of 6 GiB:\n%s", kept)
	}
}
