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
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/network"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/scenario"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/stranger"
)

const help = `Start a cluster of real processes under load, break it, and check what it promises. Without a name, all scenarios run,
which takes over twenty minutes. The same seed repeats the same faults. Exit code 1 means that a figure was beyond its
limit, 2 that the command line was invalid. On a busy machine, use --counts and --tries 3.

It needs Linux and Go, and always removes its processes and networks. To break the network, each node gets a network
namespace in which packets are dropped. This takes root or unprivileged user namespaces. As root on Debian,
scripts/chaos.sh installs iproute2 and nftables if they are missing. Packet loss, reordering and corruption on the data
path are covered only by scripts/simulate.sh.

Each line shows how the Gets from the fault on ended. The checked figures and their limits follow after the bar:

  - "Errors" are Gets that fail at a live node while the origin is up. Requests that a killed or stopped node was
    answering do not count. In starve, Gets of the group without an origin may fail until 5 s after the last stop. In
    overload, Gets may time out or be refused as overloaded.
  - "Wrong values" are older than a write that was confirmed before the Get began, or were replaced longer ago than
    their TTL.
  - "Loads" are counted by the origin, for each key, from the fault on.
  - "Lost values" are those of a group without an origin that no Get finds in the end.
  - "Last writes lost" are keys without an origin that were written during the fault, and in the end show neither their
    last confirmed write nor a later unconfirmed one.
  - "Hit ratio back" is the time after the last stop, or the purge, from which on 99 % of the Gets in each second need
    no load. "Later loads" count from 1 s after the last stop.
  - "Writes work again" is the time from kill -9 until every other node has confirmed a write of a key that the dead
    node owned.
  - "Keys without a valid order" have calls that are not linearizable, as Porcupine finds. With replicas, a Get that
    overlaps writes may return any value that the key had during them. A call without an answer, or with a server error,
    took effect once or never. The calls around the first three violations are printed. A check that takes over a minute
    fails.
  - "Sessions lost" in autoscale were missed by a Get, went back to an older value, or were replaced by an Add. If
    timers were late and a live node was taken for dead, they and the keys without a valid order count as the machine's
    fault: with one replica, that is like a crash.
  - "Agreed" is how long it took until all nodes reported the same members and the same ring.

scripts/chaos-proof.sh shows that the scenarios can fail: each patch in scripts/chaos/proofs switches off one mechanism,
and the scenario that guards it must then fail.

--binary FILE tests another program, if it takes the flags of p2pcache serve, prints ready on standard output when it
serves, and answers /_gocache/GROUP/KEY, /metrics and /debug/ring.

The comments in scripts/chaos/internal/scenario say how each scenario works.`

const examples = `  scripts/chaos.sh --list
  scripts/chaos.sh kill9 rolling
  scripts/chaos.sh stop30 --seed 7 --keep
  scripts/chaos.sh order lock --binary bin/released/COMMIT/p2pcache    after scripts/released.sh --all`

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := newRootCommand().ExecuteContext(ctx)
	stop()
	if err != nil {
		fmt.Fprintf(os.Stderr, "chaos: %v\n", err)
	}
	os.Exit(exitCode(err))
}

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
		Use: "chaos [scenario...]", Args: cobra.ArbitraryArgs, Short: "Break a cluster and check what it promises", Long: help, Example: examples,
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
			releases, err := o.findReleases(cmd.Context(), chosen)
			if err != nil {
				return err
			}
			network.Isolate()
			return o.run(cmd.Context(), scenario.ForReleases(chosen, releases))
		},
	}
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return usageError{err} })
	flags := cmd.Flags()
	flags.BoolVar(&o.list, "list", false, "list the scenarios and what each must reach")
	flags.StringVar(&o.Binary, "binary", "bin/p2pcache", "`FILE` of the node, or of another program with the same flags")
	flags.BoolVar(&o.ReadOnly, "read-only", false, "that program takes no writes, so kill9 does not wait until they work again")
	flags.IntVar(&o.Nodes, "nodes", 0, "number of nodes (default: the scenario's own)")
	flags.DurationVar(&o.Duration, "duration", 0, "how long the load runs after the fault (default: the scenario's own)")
	flags.DurationVar(&o.Steady, "steady", 0, "how long the load runs before the fault (default: the scenario's own)")
	flags.Uint64Var(&o.Seed, "seed", 1, "seed of the faults and of the load")
	flags.IntVar(&o.Rounds, "rounds", 0, "how often a scenario repeats its fault (default: the scenario's own)")
	flags.IntVar(&o.Keys, "keys", 10000, "number of keys whose loads are counted")
	flags.IntVar(&o.Rate, "rate", 500, "Gets a second")
	flags.IntVar(&o.MaxLoads, "max-loads", 0, "max-loads of each node in the scenario overload (default: the scenario's own)")
	flags.BoolVar(&o.keep, "keep", false, "keep the nodes' logs even if all figures are within their limits")
	flags.BoolVar(&o.json, "json", false, "print a JSON object for each scenario instead of a line")
	flags.StringVar(&o.proof, "must-fall-short", "", "succeed only if the `FIGURE` whose name begins so is beyond its limit")
	flags.BoolVar(&o.counts, "counts", false, "ignore durations, because the machine is busy with other things")
	flags.IntVar(&o.tries, "tries", 1, "how often a scenario is tried if it fails while the machine is too slow; with --counts, the last try may then fail, except for wrong replies and panics")
	cmd.AddCommand(newTrafficCommand())
	return cmd
}

// newTrafficCommand returns the command that the scenario "memory" runs as a separate process.
func newTrafficCommand() *cobra.Command {
	return &cobra.Command{
		Use: "traffic TARGET", Short: "Send unwanted traffic to a node on loopback until SIGTERM", Args: cobra.ExactArgs(1), Hidden: true,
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

// findReleases builds the nodes of all releases, if a scenario needs them. That may take a
// download, which is impossible in a network namespace.
func (o *options) findReleases(ctx context.Context, chosen []scenario.Scenario) (releases []scenario.Release, err error) {
	if !slices.ContainsFunc(chosen, func(s scenario.Scenario) bool { return s.Released }) {
		return nil, nil
	}
	cmd := exec.CommandContext(ctx, "scripts/released.sh", "--all")
	cmd.Stderr = o.Out
	dirs, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("the releases: %w", err)
	}
	for dir := range strings.FieldsSeq(string(dirs)) {
		releases = append(releases, scenario.Release{Commit: filepath.Base(dir), Binary: filepath.Join(dir, "p2pcache")})
	}
	return releases, nil
}

// run runs scenarios one after another, and prints their results.
func (o *options) run(ctx context.Context, chosen []scenario.Scenario) (err error) {
	if o.Logs, err = os.MkdirTemp("", "p2pcache-chaos-"); err != nil {
		return err
	}
	passed, proven := true, false
	for _, s := range chosen {
		fmt.Fprintf(o.Out, "%s: %s\n", s.Name, s.About)
		result, ok := o.try(ctx, s)
		if ctx.Err() != nil {
			return errors.Join(context.Cause(ctx), os.RemoveAll(o.Logs))
		}
		passed, proven = passed && ok, proven || result.Exceeds(o.proof)
		if err := o.print(result); err != nil {
			return err
		}
	}
	failure := errors.New("not every figure is within its limit")
	if o.proof != "" {
		passed, failure = proven, fmt.Errorf("%q is not beyond its limit", o.proof)
	}
	if passed && !o.keep {
		return os.RemoveAll(o.Logs)
	}
	fmt.Fprintf(o.Out, "the nodes' logs are in %s\n", o.Logs)
	if passed {
		return nil
	}
	return failure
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
		fmt.Fprintf(o.Out, "%s has failed %d of %d tries, but timers were up to %s late\n", s.Name, i, o.tries, scenario.Brief(result.Late))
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
