package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

const restoreAdvice = `  If a member or its snapshot will not come back, run
  "p2pcache members forget --restore NAME". Stale values may then reappear.`

// printSnapshots prints a line for each state that snapshots are in, with the reasons below it.
func (s *session) printSnapshots(all []pages.Snapshots) {
	out := s.cmd.OutOrStdout()
	if len(all) > 0 {
		fmt.Fprintln(out)
	}
	for _, sum := range all {
		fmt.Fprintln(out, sanitize.Line(describeSnapshots(sum)))
		for _, reason := range sum.Reasons.First {
			fmt.Fprintln(out, " ", sanitize.Line(reason))
		}
		if more := sum.Reasons.Count - len(sum.Reasons.First); more > 0 {
			fmt.Fprintf(out, "  and %d more; use --json to list all\n", more)
		}
		if sum.WaitingFor.Count > 0 {
			fmt.Fprintln(out, restoreAdvice)
		}
	}
}

func describeSnapshots(s pages.Snapshots) string {
	which := fmt.Sprintf("Snapshots of %s on %s", listed(s.Groups), listed(s.Members))
	ago := time.Duration(s.AgeSeconds) * time.Second
	progress := fmt.Sprintf("%s of %s entries", humanize.Comma(s.Restored), humanize.Comma(s.Entries))
	switch {
	case s.State == node.SnapshotRestoring:
		return fmt.Sprintf("%s are being restored: %s.", which, progress)
	case s.State == node.SnapshotRestored:
		return fmt.Sprintf("%s were restored %v ago: %s.", which, ago, progress)
	case s.State == node.SnapshotDropped:
		return fmt.Sprintf("%s were dropped %v ago.", which, ago)
	case s.WaitingFor.Count > 0:
		return fmt.Sprintf("%s are waiting for %s.", which, listed(s.WaitingFor))
	}
	return which + " are waiting to be restored."
}

// listed returns "a and b", or "a, b and 7 more".
func listed(s pages.Sample) string {
	if more := s.Count - len(s.First); more > 0 {
		return fmt.Sprintf("%s and %s more", strings.Join(s.First, ", "), humanize.Comma(int64(more)))
	}
	return english.WordSeries(s.First, "and")
}
