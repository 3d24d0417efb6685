package sqlcache

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/ranking"
)

// totals count the queries of all statements, also of those that were evicted.
type totals struct {
	hits, misses, passed atomic.Uint64
	saved                atomic.Int64 // a time.Duration
	uncached             [numReasonKinds]atomic.Uint64
	equal, races, wrong  atomic.Uint64
}

func (t *totals) countMiss(unkept reason) {
	t.misses.Add(1)
	if unkept.text != "" {
		t.uncached[unkept.kind].Add(1)
	}
}

func (t *totals) countPass(why reason) {
	t.passed.Add(1)
	t.uncached[why.kind].Add(1)
}

func (t *totals) countVerified(isEqual, isWrong bool) {
	switch {
	case isEqual:
		t.equal.Add(1)
	case isWrong:
		t.wrong.Add(1)
	default:
		t.races.Add(1)
	}
}

// addStats is the function for [node.AddStats].
func (c *Cache) addStats(to *node.Stats) {
	t, writes := &c.statements.totals, c.Stats()
	s := node.SQLCacheStats{
		Group: groupName(c.cfg),
		SQLCounts: node.SQLCounts{
			Hits: t.hits.Load(), Misses: t.misses.Load(), Passed: t.passed.Load(), Saved: time.Duration(t.saved.Load()),
		},
		Uncached:     make(map[string]uint64, numReasonKinds),
		EqualResults: t.equal.Load(), Races: t.races.Load(), WrongResults: t.wrong.Load(),
		UnconfirmedWrites: writes.UnconfirmedWrites, IsBypassing: writes.IsBypassing,
		Statements: c.mostFrequent.Get(c.rankStatements), Hints: c.hints.Get(c.rankHints),
	}
	for kind, label := range reasonLabels { // also those at zero, so that a rate begins there
		s.Uncached[label] = t.uncached[kind].Load()
	}
	c.group.addStats(to, s.SQLCounts)
	to.SQLCaches = append(to.SQLCaches, s)
	to.Problems = append(to.Problems, c.problems(writes.IsBypassing)...)
}

func (c *Cache) rankStatements() (first []node.SQLStatementStats) {
	sorted := c.Statements()
	for _, s := range sorted[:min(len(sorted), ranking.MaxLength)] {
		if s.Hits+s.Misses+s.Passed == 0 { // it stands for a table
			break
		}
		first = append(first, node.SQLStatementStats{
			SQL: ranking.ExcerptOf(s.SQL).String(), Reason: ranking.ExcerptOf(s.Reason).String(),
			SQLCounts: node.SQLCounts{Hits: s.Hits, Misses: s.Misses, Passed: s.Passed, Saved: s.Saved},
		})
	}
	return first
}

func (c *Cache) rankHints() (first []string) {
	for _, s := range c.Statements() {
		if s.Hint != "" && len(first) < ranking.MaxLength && !slices.Contains(first, s.Hint) {
			first = append(first, s.Hint)
		}
	}
	return first
}
