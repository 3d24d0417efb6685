package sqlcache

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

const (
	// A hint to watch a column needs minReloads, and at least one for each hitsPerReload hits.
	minReloads    = 10
	hitsPerReload = 20

	// A hint to unwatch a table needs minWrites. Older writes and hits count half after each
	// maxWrites.
	minWrites = 100
	maxWrites = 10_000

	// triggerTime is about what the triggers add to a write of one row.
	triggerTime = 100 * time.Microsecond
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

func (c *Cache) logHint(hint string) {
	if hint != "" && c.isNewHint(hint) {
		c.log.Warn().Str("hint", hint).Msg("the SQL cache could save the database more work")
	}
}

// table compares what the writes of a watched table cost this instance with what its hits save. It
// is safe for concurrent use.
type table struct {
	writes      atomic.Int64
	lost, saved atomic.Int64 // each a time.Duration

	// warnedAt is one more than the local.Cache.Definitions at the last call of noteReads for it.
	warnedAt atomic.Uint64
}

// tableOf takes a name without a schema.
func (c *Cache) tableOf(name string) *table {
	found, ok := c.tables.Load(name)
	if !ok {
		found, _ = c.tables.LoadOrStore(strings.Clone(name), new(table))
	}
	return found.(*table)
}

// countWrites divides the wait of a commit among the watched tables that it has written.
func (c *Cache) countWrites(names []string, waited time.Duration) {
	for _, name := range names {
		t := c.tableOf(name)
		t.lost.Add(int64(triggerTime + min(waited, maxOverhead)/time.Duration(len(names))))
		writes := t.writes.Add(1)
		if writes%maxWrites == 0 {
			t.lost.Add(-t.lost.Load() / 2)
			t.saved.Add(-t.saved.Load() / 2)
		}
		if writes%minWrites == 0 {
			c.logHint(c.unwatchHint(name))
		}
	}
}

func (c *Cache) unwatchHint(name string) string {
	t, watched := c.tableOf(name), c.surveyor.last.Load().Tables[name].Watched
	if watched == "" || t.writes.Load() < minWrites || t.lost.Load() <= t.saved.Load() {
		return ""
	}
	return fmt.Sprintf("the writes of table %s have cost this instance more time than its hits have saved; "+
		"if that lasts, and holds for the other instances too, run SELECT p2pcache.unwatch(%s)", watched, analysis.Literal(watched))
}

// costlyTables returns a Statement for each table that has a hint.
func (c *Cache) costlyTables() (all []Statement) {
	for name := range c.tables.Range {
		if hint := c.unwatchHint(name.(string)); hint != "" {
			all = append(all, Statement{SQL: fmt.Sprintf("-- writes of %q", name), Hint: hint})
		}
	}
	return all
}
