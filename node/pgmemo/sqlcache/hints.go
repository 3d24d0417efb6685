package sqlcache

import (
	"slices"
	"strings"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

const (
	// A hint to watch a column needs minReloads, and at least one for each hitsPerReload hits.
	minReloads    = 10
	hitsPerReload = 20
)

// watchHint returns what would make a query depend on rows instead of whole tables, or "".
func watchHint(q *analysis.Query) string {
	var watches []string
	for _, read := range q.Reads {
		if watch := read.Hint(); watch != "" && !slices.Contains(watches, watch) {
			watches = append(watches, watch)
		}
	}
	if watches == nil {
		return ""
	}
	return "a query filters by an unwatched column, so writes of other rows reload it; run " + strings.Join(watches, "; ")
}

// hint returns what to do about a statement with some counts, or "".
func (s *statement) hint(counts Statement) string {
	v := s.verdict.Load()
	if !v.isAccepted() || counts.Reloads < max(minReloads, counts.Hits/hitsPerReload) {
		return ""
	}
	return v.hint
}

// isNewHint remembers all hints. They name only tables and columns, so their number is bounded.
func (c *Cache) isNewHint(hint string) bool {
	_, isKnown := c.knownHints.LoadOrStore(hint, nil)
	return !isKnown
}
