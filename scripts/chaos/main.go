//go:build linux

// Command chaos runs a cluster of real processes, breaks it, and checks what it promises.
// scripts/chaos.sh builds it and the node, and runs it.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/network"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/scenario"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/stranger"
)

const help = `Start a cluster of real processes under load, inject faults, and check the cluster's guarantees. Without a name, all
scenarios run, which takes over twenty minutes. The same seed repeats the same faults. The run ends with a verdict. Exit
code 1 means that a scenario failed, 2 that the command line was invalid. On a busy machine, use --counts and --tries 3.

It needs Linux and Go, and always removes its processes and networks. For network faults, each member gets a network
namespace in which packets are dropped. This takes root or unprivileged user namespaces. On Debian, scripts/chaos.sh
installs iproute2 and nftables if they are missing, as root or with sudo, and says so first. Packet loss, reordering
and corruption on the data path are covered only by scripts/simulate.sh.

Each scenario prints a line with "ok" or "FAIL", and statistics of the Gets since the fault. After the bar follow the
checks, each as its measured value and its limit:

  - "Errors" are Gets that fail on a running member while the origin is up. Requests that a killed or paused member was
    serving do not count. In starve, Gets of the group without an origin may fail until 5 s after the last pause. In
    overload, Gets may time out or be rejected as overloaded.
  - "Wrong values" are stale reads: older than a write that was acknowledged before the Get began, or replaced longer
    ago than their TTL. Corrupt values count too.
  - "Loads" are requests to the origin since the fault, counted for each key.
  - "Values lost" are those of a group without an origin that no Get finds at the end.
  - "Last writes lost" are keys without an origin that were written during the fault, and at the end have neither their
    last acknowledged write nor a later unacknowledged one.
  - "Hit ratio recovery" is the time from the last pause, or the purge, until the hit ratio stays at 99 % in each
    second. "Later loads" count from 1 s after the last pause.
  - "Key recovery" is the time from a kill -9, a pause or a partition until each member that is left has acknowledged a
    write of a key that the failed member owned, and has returned that value.
  - "Non-linearizable keys" are found by the checker Porcupine. With replicas, a Get that overlaps writes may return any
    value that the key had during them. A call without a response, or with a server error, is applied at most once. The
    calls around the first three violations are printed. A check that takes over a minute fails.
  - "Sessions lost" in autoscale were missed by a Get, went back to an older value, or were replaced by an Add. If
    timers were late and a running member was excluded, they and the non-linearizable keys are blamed on the
    machine: with one replica, that is like a crash.
  - "Ring convergence" is the time until all members had a lease, the same members and the same hash ring.

scripts/proof.sh shows that scenarios fail if the mechanism that they test is switched off.

--binary FILE tests another program, if it takes the flags of p2pcache serve, prints ready on standard output when it
serves, and answers /_gocache/GROUP/KEY, /metrics and /debug/ring.

The comments in scripts/chaos/internal/scenario say how each scenario works.`

const examples = `  scripts/chaos.sh --list
  scripts/chaos.sh kill9 rolling
  scripts/chaos.sh stop30 --seed 7 --keep`

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := newRootCommand().ExecuteContext(ctx)
	stop()
	if err != nil && !errors.Is(err, errFailed) {
		fmt.Fprintf(os.Stderr, "chaos: %v\n", err)
	}
	os.Exit(exitCode(err))
}

// errFailed means that a scenario has failed. The verdict has said so already.
var errFailed = errors.New("a scenario failed")

// usageError is an invalid command line.
type usageError struct{ error }

// exitCode returns 2 for an invalid command line and 1 for all other errors.
func exitCode(err error) int {
	if _, ok := errors.AsType[usageError](err); ok {
		return 2
	}
	if err != nil {
		return 1
	}
	return 0
}

// options are the flags of the command.
type options struct {
	scenario.Settings
	list   bool
	keep   bool
	json   bool
	counts bool
	tries  int
	proof  string // name of the figure that must be beyond its limit; if empty, none may be

	out io.Writer // for results
}

func newRootCommand() *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use: "chaos [scenario...]", Args: cobra.ArbitraryArgs, Short: "Inject faults into a cluster and check its guarantees", Long: help, Example: examples,
		SilenceErrors: true, SilenceUsage: true,
		RunE: func(cmd *cobra.Command, names []string) error {
			if o.list {
				return list(cmd.OutOrStdout())
			}
			o.out, o.Out = cmd.OutOrStdout(), cmd.ErrOrStderr()
			chosen, err := scenario.Find(names...)
			if err := errors.Join(err, o.Validate()); err != nil {
				return usageError{err}
			}
			network.Isolate()
			return o.run(cmd.Context(), chosen)
		},
	}
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return usageError{err} })
	flags := cmd.Flags()
	flags.BoolVar(&o.list, "list", false, "list the scenarios and their requirements")
	flags.StringVar(&o.Binary, "binary", "bin/p2pcache", "`FILE` of the p2pcache binary, or of another program with the same flags")
	flags.BoolVar(&o.ReadOnly, "read-only", false, "that program takes no writes, so no scenario waits until they work again")
	flags.IntVar(&o.Nodes, "nodes", 0, "number of members (default: the scenario's own)")
	flags.DurationVar(&o.Duration, "duration", 0, "how long the load runs after the fault (default: the scenario's own)")
	flags.DurationVar(&o.Steady, "steady", 0, "how long the load runs before the fault (default: the scenario's own)")
	flags.Uint64Var(&o.Seed, "seed", 1, "seed of the faults and of the load")
	flags.IntVar(&o.Rounds, "rounds", 0, "how often a scenario repeats its fault (default: the scenario's own)")
	flags.IntVar(&o.Keys, "keys", 10000, "number of keys whose loads are counted")
	flags.IntVar(&o.Rate, "rate", 500, "Gets per second")
	flags.IntVar(&o.MaxLoads, "max-loads", 0, "max-loads of each member in the scenario overload (default: the scenario's own)")
	flags.BoolVar(&o.keep, "keep", false, "keep the members' logs even if all scenarios pass")
	flags.BoolVar(&o.json, "json", false, "print a JSON object for each scenario instead of a line")
	flags.StringVar(&o.proof, "must-fall-short", "", "succeed only if a check whose name begins with `PREFIX` fails")
	flags.BoolVar(&o.counts, "counts", false, "ignore durations, because the machine is busy with other things")
	flags.IntVar(&o.tries, "tries", 1, "how often a scenario is tried if it fails while the machine is too slow; with --counts, the last try may then fail, except for wrong replies and panics")
	cmd.AddCommand(newTrafficCommand())
	return cmd
}

// newTrafficCommand returns the command that the scenario "memory" runs as a separate process.
func newTrafficCommand() *cobra.Command {
	return &cobra.Command{
		Use: "traffic TARGET", Short: "Send unwanted traffic to a member on loopback until SIGTERM", Args: cobra.ExactArgs(1), Hidden: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			var to stranger.Target
			if err := errors.Join(json.Unmarshal([]byte(args[0]), &to), to.Validate()); err != nil {
				return usageError{err}
			}
			stranger.SendAll(cmd.Context(), to, func() { fmt.Fprintln(cmd.OutOrStdout(), "ready") })
			return nil
		},
	}
}

func list(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, s := range scenario.All() {
		fmt.Fprintf(w, "%s\t%s\n", s.Name, s.About)
	}
	return w.Flush()
}

// run runs scenarios one after another, and prints their results.
func (o *options) run(ctx context.Context, chosen []scenario.Scenario) (err error) {
	if o.Logs, err = os.MkdirTemp("", "p2pcache-chaos-"); err != nil {
		return err
	}
	v := verdict{countsOnly: o.counts, logs: o.Logs}
	proven := false
	for i, s := range chosen {
		fmt.Fprintf(o.Out, "[%d/%d] %s: %s\n", i+1, len(chosen), s.Name, s.About)
		result, ok := o.try(ctx, s)
		if ctx.Err() != nil {
			return errors.Join(context.Cause(ctx), os.RemoveAll(o.Logs))
		}
		v.add(result, ok)
		proven = proven || result.Exceeds(o.proof)
		if err := o.print(result); err != nil {
			return err
		}
	}
	if o.proof != "" {
		return o.concludeProof(proven)
	}
	return o.conclude(v)
}

// conclude prints the verdict, and deletes the logs if nobody needs them.
func (o *options) conclude(v verdict) (err error) {
	if len(v.failed) > 0 {
		err = errFailed
	} else if !o.keep {
		v.logs = ""
		err = os.RemoveAll(o.Logs)
	}
	if o.json { // standard output has only JSON
		v.write(o.Out)
	} else {
		v.write(o.out)
	}
	return err
}

// concludeProof is conclude for --must-fall-short, for which a failed check is a success.
func (o *options) concludeProof(proven bool) error {
	if proven && !o.keep {
		return os.RemoveAll(o.Logs)
	}
	fmt.Fprintf(o.Out, "the members' logs are in %s\n", o.Logs)
	if !proven {
		return fmt.Errorf("--must-fall-short: expected the check %q to fail, but it did not", o.proof)
	}
	return nil
}

// try runs a scenario, and again if it fails because the machine is too slow. It reports whether
// the scenario has passed, or cannot be judged on this machine.
func (o *options) try(ctx context.Context, s scenario.Scenario) (result scenario.Result, ok bool) {
	settings := o.Settings
	for i := 1; ; i++ {
		result = scenario.Execute(ctx, s, settings)
		if result.Passed(o.counts) || ctx.Err() != nil || !result.Starved() {
			return result, result.Passed(o.counts)
		}
		fmt.Fprintf(o.Out, "%s failed on try %d of %d, while the machine was overloaded: timers fired up to %s late\n", s.Name, i, o.tries, scenario.Brief(result.Late))
		if i >= o.tries {
			return result, o.counts && o.tries > 1
		}
		settings.Logs = filepath.Join(o.Logs, fmt.Sprint("try", i+1))
	}
}

func (o *options) print(result scenario.Result) error {
	if o.json {
		return json.NewEncoder(o.out).Encode(result)
	}
	_, err := fmt.Fprintln(o.out, result.Line(o.counts))
	return err
}
