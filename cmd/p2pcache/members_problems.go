package main

import (
	"fmt"
	"slices"

	"github.com/dustin/go-humanize/english"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

// printProblems prints each problem once, with the members that have it and the remedy. Like the
// lost members, it stands apart from the table, and is absent on a healthy cluster.
func (s *session) printProblems(doc pages.ClusterProblems) {
	if len(doc.Problems) == 0 {
		return
	}
	lines := []string{"", "PROBLEMS"}
	for _, p := range doc.Problems {
		severity := "warning"
		if p.Critical {
			severity = "critical"
		}
		lines = append(lines, fmt.Sprintf("%s on %s: %s", severity, firstOf(p.Members, ", "), p.Message))
		for _, other := range p.OtherMessages {
			lines = append(lines, fmt.Sprintf("  on %s: %s", other.Member, other.Text))
		}
		if p.Remedy != "" {
			lines = append(lines, "  remedy: "+p.Remedy)
		}
	}
	if doc.OmittedProblems > 0 {
		lines = append(lines, "and "+english.Plural(doc.OmittedProblems, "more problem", ""))
	}
	for _, line := range lines {
		fmt.Fprintln(s.cmd.OutOrStdout(), sanitize.Line(line))
	}
}

// unknownProblemsLines names the members whose problems are not listed. Otherwise they would seem
// healthy.
func unknownProblemsLines(doc pages.ClusterProblems) []string {
	if len(doc.ProblemsUnknown) == 0 {
		return nil
	}
	return []string{"Cannot list the problems of " + firstOf(doc.ProblemsUnknown, ", ") + ": no response."}
}

func hasProblem(doc pages.ClusterProblems, member string, kind node.ProblemKind) bool {
	return slices.ContainsFunc(doc.Problems, func(p pages.ClusterProblem) bool {
		return p.Kind == kind && slices.Contains(p.Members, member)
	})
}
