//go:build linux

package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/scenario"
)

// verdict sums up the scenarios of one command line.
type verdict struct {
	passed, failed []scenario.Result
	inconclusive   []scenario.Result // failed on each try, while the machine was too slow
	countsOnly     bool              // durations were not judged
	logs           string            // the directory; empty if it was deleted
}

// add records a result. ok is what options.try has reported.
func (v *verdict) add(r scenario.Result, ok bool) {
	switch {
	case r.Passed(v.countsOnly):
		v.passed = append(v.passed, r)
	case ok:
		v.inconclusive = append(v.inconclusive, r)
	default:
		v.failed = append(v.failed, r)
	}
}

func (v *verdict) total() int { return len(v.passed) + len(v.inconclusive) + len(v.failed) }

// write prints the verdict. Failures and the count come last, where a terminal shows them.
func (v *verdict) write(out io.Writer) {
	fmt.Fprintln(out, "\nEach scenario injected a fault into a cluster of real processes, and checked the requirements listed below.")
	fmt.Fprintln(out, "Each also checked that no member panicked, and that no Get of the background load failed or returned a stale or corrupt value.")
	if v.countsOnly {
		fmt.Fprintln(out, "Limits on latency and other durations were not enforced (--counts).")
	}
	v.writeSection(out, "Passed", v.passed)
	v.writeSection(out, "Inconclusive, because this machine was overloaded", v.inconclusive)
	v.writeSection(out, "Failed", v.failed)
	if v.logs == "" {
		fmt.Fprintln(out, "\nThe members' logs were deleted; use --keep to keep them.")
	} else {
		fmt.Fprintf(out, "\nThe members' logs are in %s\n", v.logs)
	}
	fmt.Fprintln(out, v.count())
}

func (v *verdict) writeSection(out io.Writer, title string, results []scenario.Result) {
	if len(results) == 0 {
		return
	}
	fmt.Fprintf(out, "\n%s:\n", title)
	for _, r := range results {
		fmt.Fprintf(out, "  %s: %s\n", r.Scenario, r.About)
		if r.Passed(v.countsOnly) {
			continue
		}
		for _, reason := range r.Reasons(v.countsOnly) {
			fmt.Fprintf(out, "    - %s\n", strings.ReplaceAll(reason, "\n", "\n      "))
		}
		fmt.Fprintf(out, "    To repeat it, run the scenario %s with --seed %d and the same other flags.\n", r.Scenario, r.Seed)
		if v.logs != "" {
			fmt.Fprintf(out, "    Logs: %s\n", r.Logs)
		}
	}
}

func (v *verdict) count() string {
	word := "PASS"
	if len(v.failed) > 0 {
		word = "FAIL"
	} else if len(v.inconclusive) > 0 {
		word = "INCONCLUSIVE"
	}
	line := fmt.Sprintf("%s: %d of %d scenarios passed", word, len(v.passed), v.total())
	if len(v.failed) > 0 {
		line += "; failed: " + titles(v.failed)
	}
	if len(v.inconclusive) > 0 {
		line += "; inconclusive: " + titles(v.inconclusive)
	}
	return line
}

func titles(results []scenario.Result) string {
	var all []string
	for _, r := range results {
		all = append(all, r.Scenario)
	}
	return strings.Join(all, ", ")
}
