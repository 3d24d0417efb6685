package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/bench"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
)

const benchHelp = `Measure the throughput and latency of Gets in a group. Concurrent callers request keys with a Zipf distribution, and latencies
are recorded in an HDR histogram.

All requests go to the member given by --server, or with --spread to all members round-robin. With --fill, every key is stored
first. Otherwise keys are loaded from the group's origin, and missing keys are counted as not found.

With --rate, requests are scheduled at fixed times and latency is measured from the scheduled time, so a stalled member shows up
in the results (no coordinated omission). Ctrl-C ends the run early and prints the results so far.`

// benchFlags are the flags of bench.
type benchFlags struct {
	cfg    bench.Config
	fill   bool
	spread bool
	plot   string
}

func newBenchCommand() *cobra.Command {
	f := benchFlags{cfg: bench.Config{
		Keys: bench.Keys{Prefix: "bench:", Count: 10_000, Zipf: 0.99}, Callers: 64, Duration: 10 * time.Second, ValueBytes: 100,
	}}
	cmd := newLongClientCommand("bench", "GROUP", "Measure a cluster's throughput and latency", f.run)
	cmd.Long = benchHelp
	cmd.Example = "  p2pcache bench scores --fill --duration 5s\n" +
		"  p2pcache bench pages --keys 1000000 --zipf 1.1 --callers 256 --spread --plot times.svg\n" +
		"  p2pcache bench pages --rate 20000 --json"
	flags := cmd.Flags()
	flags.Var(config.ParsedVar(&f.cfg.Keys.Count, "10000", "N", setting.ParseCount(bench.MaxKeys)), "keys", "number of distinct keys")
	flags.StringVar(&f.cfg.Keys.Prefix, "prefix", f.cfg.Keys.Prefix, "key prefix; each key is this `TEXT` followed by a number")
	flags.Var(config.ParsedVar(&f.cfg.Keys.Zipf, "0.99", "S", config.ParseNumber(10)), "zipf", "Zipf exponent of key popularity; 0: uniform")
	flags.Var(config.ParsedVar(&f.cfg.Callers, "64", "N", setting.ParseCount(1<<16)), "callers", "number of concurrent callers")
	flags.Var(config.ParsedVar(&f.cfg.Duration, "10s", "DURATION", setting.ParsePositiveDuration), "duration", "length of the run")
	flags.Var(config.ParsedVar(&f.cfg.Rate, "0", "N", config.ParseNumber(1e9)), "rate", "total requests per second; 0: unlimited")
	flags.Var(config.ParsedVar(&f.cfg.Writes, "0", "FRACTION", config.ParseNumber(1)), "writes", "fraction of requests that are writes, from 0 to 1")
	flags.Var(config.ParsedVar(&f.cfg.ValueBytes, "100B", "SIZE", config.ParseLength), "value-size", "size of the values written")
	config.AddSwitch(flags, &f.fill, "fill", "store every key before the run")
	config.AddSwitch(flags, &f.spread, "spread", "send requests to all members round-robin")
	flags.Var(config.ParsedVar(&f.plot, "", "FILE", parsePlot), "plot", "plot the latency distribution to this .svg file")
	return cmd
}

func parsePlot(path string) (string, error) { return path, bench.CheckPlot(path) }

func (f *benchFlags) run(ctx context.Context, s *session) error {
	if err := s.checkGroup(ctx); err != nil {
		return err
	}
	target, err := s.target(ctx, f.spread)
	if err != nil {
		return err
	}
	defer target.close()
	if f.fill {
		err := s.withProgress(int64(f.cfg.Keys.Count), "storing", func(done *atomic.Int64) error {
			return bench.Fill(ctx, f.cfg, target, done)
		})
		if errors.Is(err, context.Canceled) {
			return errors.New("bench: interrupted while storing the keys")
		}
		if err != nil {
			return fmt.Errorf("bench: failed to store the keys: %w", err)
		}
	}
	var result bench.Result
	err = s.withTimeProgress(f.cfg.Duration, func(done *atomic.Int64) error {
		result, err = bench.Run(ctx, f.cfg, target, done)
		return err
	})
	if err != nil {
		return fmt.Errorf("bench: %w", err)
	}
	return f.report(s, result)
}

func (f *benchFlags) report(s *session, result bench.Result) error {
	report := result.Report()
	if s.json {
		if err := s.printJSON(report); err != nil {
			return err
		}
	} else {
		report.Write(s.cmd.OutOrStdout())
	}
	if f.plot != "" {
		title := fmt.Sprintf("%s: %d callers, %.0f requests/s", s.args[0], f.cfg.Callers, report.PerSecond)
		if err := report.Plot(f.plot, title); err != nil {
			return fmt.Errorf("--plot %s: %w", f.plot, err)
		}
	}
	if result.Errors > 0 {
		return fmt.Errorf("bench: %d of %d requests failed; first error: %w", result.Errors, result.Requests, result.First)
	}
	return nil
}

// connection is a client of one member.
type connection struct {
	server string
	client *node.Client
}

// benchTarget sends requests to members in turn. Each request has the time limit of the command.
type benchTarget struct {
	group   string
	flags   clientFlags
	members []connection
	turn    atomic.Uint64
}

// target returns a target for the node of --server, or for all members.
func (s *session) target(ctx context.Context, spread bool) (*benchTarget, error) {
	t := &benchTarget{group: s.args[0], flags: s.clientFlags}
	if !spread {
		client, err := s.connect(s.server)
		t.members = append(t.members, connection{s.server, client})
		return t, err
	}
	limited, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	ring, err := s.ring(limited, nil)
	if err != nil {
		return nil, fmt.Errorf("bench: cannot list the members for --spread: %w", err)
	}
	for _, m := range ring.Members {
		server := s.scheme() + m.HTTPAddr
		client, err := s.connect(server)
		if err != nil {
			t.close()
			return nil, err
		}
		t.members = append(t.members, connection{server, client})
	}
	return t, nil
}

func (t *benchTarget) next() connection { return t.members[t.turn.Add(1)%uint64(len(t.members))] }

// Get implements bench.Target.
func (t *benchTarget) Get(ctx context.Context, key string) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, t.flags.timeout)
	defer cancel()
	member := t.next()
	v, err := member.client.Get(ctx, t.group, key)
	if errors.Is(err, node.ErrNotFound) {
		return 0, bench.ErrAbsent
	}
	return len(v.Data), t.explain(ctx, member, err)
}

// Put implements bench.Target.
func (t *benchTarget) Put(ctx context.Context, key string, value []byte) error {
	ctx, cancel := context.WithTimeout(ctx, t.flags.timeout)
	defer cancel()
	member := t.next()
	err := member.client.Set(ctx, t.group, key, node.Value{Data: value})
	return t.explain(ctx, member, err)
}

// explain names the member that has failed, which with --spread need not be that of --server.
func (t *benchTarget) explain(ctx context.Context, member connection, err error) error {
	if err == nil {
		return nil
	}
	flags := t.flags
	flags.server = member.server
	return flags.explain(ctx, err)
}

func (t *benchTarget) close() {
	for _, member := range t.members {
		member.client.Close()
	}
}
