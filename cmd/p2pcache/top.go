package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/figure"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/summary"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/terminal"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/top"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
)

const topHelp = `Show a live view of the cluster, refreshed every --interval: members, throughput, hit ratio, latency and memory use.
FAILED/S counts failed Gets, which are never hits. ERRORS/S counts failed loads from the origin.

Press q to quit, p to pause, and g to switch to the next group. If standard input or output is not a terminal, top prints one line
per interval instead. With --json, it prints one JSON object per interval.`

// topFlags are the flags of top.
type topFlags struct {
	interval time.Duration
	count    int // number of intervals; 0 means until interrupted
	group    string
}

func newTopCommand() *cobra.Command {
	f := topFlags{interval: time.Second}
	cmd := newLongClientCommand("top", "", "Show live cluster statistics", f.run)
	cmd.SuggestFor = []string{"monitor"}
	cmd.Long = topHelp
	cmd.Example = "  p2pcache top\n  p2pcache top --group pages --interval 5s\n  p2pcache top --count 1 --json"
	flags := cmd.Flags()
	flags.Var(config.ParsedVar(&f.interval, "1s", "DURATION", setting.ParsePositiveDuration), "interval", "refresh interval")
	flags.Var(config.ParsedVar(&f.count, "", "N", setting.ParseCount(1<<30)), "count", "exit after this many intervals (default: run until interrupted)")
	config.AddText(flags, &f.group, "group", "show only this `GROUP` (default: the sum of all groups)")
	return cmd
}

func (f *topFlags) run(ctx context.Context, s *session) error {
	look := func(ctx context.Context) (*pages.Cluster, error) {
		ctx, cancel := context.WithTimeout(ctx, s.timeout)
		defer cancel()
		return s.cluster(ctx)
	}
	first, err := look(ctx)
	if err == nil {
		err = checkGroup(first, f.group)
	}
	if err != nil {
		return fmt.Errorf("top: %w", err)
	}
	out := s.cmd.OutOrStdout()
	if s.json || !terminal.IsTerminal(out) || !terminal.IsTerminal(s.cmd.InOrStdin()) {
		return f.printLines(ctx, s, first, look)
	}
	model := top.New(top.Config{Look: look, Interval: f.interval, Group: f.group, Looks: f.count}, first)
	program := tea.NewProgram(model, tea.WithOutput(out), tea.WithoutSignalHandler())
	defer context.AfterFunc(ctx, program.Quit)()
	_, err = program.Run()
	return err
}

// checkGroup returns an error if no member has the group.
func checkGroup(doc *pages.Cluster, group string) error {
	if group == "" {
		return nil
	}
	for _, m := range doc.Members {
		if m.Stats != nil && slices.ContainsFunc(m.Stats.Groups, func(g pages.GroupStats) bool { return g.Name == group }) {
			return nil
		}
	}
	return fmt.Errorf("%w %q", node.ErrUnknownGroup, group)
}

const topLine = "%-8s %7s %7s %6s %7s %6s %6s %7s %8s %8s\n" // 79 columns

// printLines prints one line for each interval.
func (f *topFlags) printLines(ctx context.Context, s *session, before *pages.Cluster, look func(context.Context) (*pages.Cluster, error)) error {
	out := s.cmd.OutOrStdout()
	if !s.json {
		fmt.Fprintf(out, topLine, "TIME", "MEMBERS", "GETS/S", "HITS", "LOADS/S", "P50", "P99", "HELD", "ERRORS/S", "FAILED/S")
	}
	tick := time.NewTicker(f.interval)
	defer tick.Stop()
	for shown := 0; f.count == 0 || shown < f.count; {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		now, err := look(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("top: %w", err)
		}
		// A node caches its answer for a moment, so this may be the previous one.
		if now.UnixMilli == before.UnixMilli {
			continue
		}
		shown++
		members, all := summary.Of(now, before, f.group)
		if before = now; s.json {
			if err := s.printJSON(rates{time.UnixMilli(now.UnixMilli).UTC(), members, all, now.Lost}); err != nil {
				return err
			}
			continue
		}
		fmt.Fprintf(out, topLine, time.UnixMilli(now.UnixMilli).Format(time.TimeOnly), humanize.Comma(int64(len(members))),
			number(all.Gets), figure.Percent(all.HitRatio), number(all.Loads), figure.Time(all.P50), figure.Time(all.P99), sizeOf(uint64(all.Bytes)),
			number(all.Errors), number(all.FailedGets))
	}
	return nil
}

// rates is the JSON output of top for one interval.
type rates struct {
	Time    time.Time      `json:"time"`
	Members []summary.Line `json:"members"`
	All     summary.Line   `json:"all"`

	Lost []pages.LostMember `json:"lost,omitempty"`
}
