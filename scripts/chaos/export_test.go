//go:build linux

package main

import (
	"context"
	"io"
	"strings"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/scenario"
)

// Run executes a command line and returns its exit code.
func Run(out io.Writer, args ...string) int {
	cmd := newRootCommand()
	cmd.SetArgs(args)
	cmd.SetOut(out)
	cmd.SetErr(out)
	return exitCode(cmd.Execute())
}

// RunScenario runs one scenario without a network namespace, and returns the exit code.
func RunScenario(ctx context.Context, out io.Writer, name, binary string) int {
	o := options{Settings: scenario.Settings{Binary: binary, Keys: 1, Rate: 1, Out: io.Discard}, out: out}
	chosen, err := scenario.Find(name)
	if err == nil {
		err = o.run(ctx, chosen)
	}
	return exitCode(err)
}

// Verdict returns the verdict on results, as with --counts and --tries.
func Verdict(logs string, results ...scenario.Result) string {
	v := verdict{countsOnly: true, logs: logs}
	for _, r := range results {
		v.add(r, r.Passed(true) || r.Starved())
	}
	var out strings.Builder
	v.write(&out)
	return out.String()
}
