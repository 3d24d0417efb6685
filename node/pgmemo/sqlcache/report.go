package sqlcache

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node"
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
		Statements: c.ranking.get(c),
	}
	for kind, label := range reasonLabels { // also those at zero, so that a rate begins there
		s.Uncached[label] = t.uncached[kind].Load()
	}
	to.SQLCaches = append(to.SQLCaches, s)
}

const (
	rankedStatements = 50
	maxShownBytes    = 2000 // of a text

	// rankingPause is how long a ranking is reused, as a multiple of the time that it took. To rank
	// endless distinct texts then takes 1 % of a core, however often the node's Stats are read.
	rankingPause = 100
)

// ranking has the most frequent statements. The zero value is ready to use.
type ranking struct {
	mu         sync.Mutex // guards following
	last       []node.SQLStatementStats
	validUntil time.Time
}

func (r *ranking) get(c *Cache) []node.SQLStatementStats {
	r.mu.Lock()
	defer r.mu.Unlock()
	if began := time.Now(); !began.Before(r.validUntil) {
		r.last = mostFrequent(c.Statements())
		r.validUntil = began.Add(rankingPause * time.Since(began))
	}
	return slices.Clone(r.last)
}

func mostFrequent(sorted []Statement) (first []node.SQLStatementStats) {
	for _, s := range sorted[:min(len(sorted), rankedStatements)] {
		first = append(first, node.SQLStatementStats{
			SQL: shortened(s.SQL), Reason: shortened(s.Reason),
			SQLCounts: node.SQLCounts{Hits: s.Hits, Misses: s.Misses, Passed: s.Passed, Saved: s.Saved},
		})
	}
	return first
}

// shortened leaves out the middle of a long text. The queries of an ORM often differ only at the
// end, after a long list of columns.
func shortened(text string) string {
	if len(text) <= maxShownBytes {
		return text
	}
	const half = maxShownBytes / 2
	return strings.ToValidUTF8(text[:half]+" … "+text[len(text)-half:], "")
}
