package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

// printFailedGets prints a row for each member on which Gets have failed, if there is one.
func (s *session) printFailedGets(doc *pages.Cluster, group string) error {
	var rows [][]string
	for _, m := range doc.Members {
		total, byCause := uint64(0), map[node.FailureCause]uint64{}
		for _, g := range cmp.Or(m.Stats, &pages.Stats{}).Groups {
			if group != "" && g.Name != group {
				continue
			}
			total += g.Failures()
			for cause, n := range g.FailedGets {
				byCause[cause] += n
			}
		}
		if total > 0 {
			rows = append(rows, []string{m.Name, number(float64(total)), describeCauses(byCause)})
		}
	}
	if len(rows) == 0 {
		return nil
	}
	fmt.Fprintln(s.cmd.OutOrStdout())
	return s.printTable("MEMBER\tFAILED-GETS\tCAUSES", rows)
}

// describeCauses lists the causes with their counts, the most frequent first.
func describeCauses(counts map[node.FailureCause]uint64) string {
	causes := slices.SortedFunc(maps.Keys(counts), func(a, b node.FailureCause) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(a, b))
	})
	texts := make([]string, len(causes))
	for i, cause := range causes {
		text := string(cause)
		if cause == node.FailureBehind {
			text = "change feed behind"
		}
		texts[i] = text + ": " + number(float64(counts[cause]))
	}
	return strings.Join(texts, "; ")
}
