package sqlcache

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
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
	s := hook.SQLCacheStats{
		Group: groupName(c.cfg),
		SQLCounts: hook.SQLCounts{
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
	hook.AddSQLCache(to, s)
	to.Problems = append(to.Problems, c.problems(writes.IsBypassing)...)
}

func (c *Cache) rankStatements() (first []hook.SQLStatementStats) {
	sorted := c.Statements()
	for _, s := range sorted[:min(len(sorted), ranking.MaxLength)] {
		if s.Hits+s.Misses+s.Passed == 0 { // its first query is still running
			break
		}
		first = append(first, hook.SQLStatementStats{
			SQL: ranking.ExcerptOf(s.SQL).String(), Reason: ranking.ExcerptOf(s.Reason).String(),
			SQLCounts: hook.SQLCounts{Hits: s.Hits, Misses: s.Misses, Passed: s.Passed, Saved: s.Saved},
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

// A [Cache] adds these kinds of problems to [node.Stats], besides those of its database. Their
// subject is the cache's group.
const (
	// ProblemBypassed is a warning for as long as [Stats.IsBypassing] is true, and while the
	// database or its schema p2pcache is gone or unusable.
	ProblemBypassed node.ProblemKind = "sql-cache-bypassed"

	// ProblemUnreachable is a warning while this instance and another one on the same database
	// cannot exchange messages. The one that is not reached polls the database for each hit.
	// That includes instances that have not joined one cluster, or are more than 200 ms apart. It
	// is reported after 2 s, or after 13 s if the instances are idle.
	ProblemUnreachable node.ProblemKind = "sql-instance-unreachable"

	// ProblemWrongResult is critical. It lasts for an hour after [Config.Verify] has found a wrong
	// result.
	ProblemWrongResult node.ProblemKind = "sql-wrong-result"
)

// wrongResultLasts is long enough for an alert to reach somebody. The instance stops caching the
// query, so it would not find the same fault again.
const wrongResultLasts = time.Hour

// problems leaves the queries to the log, because their literals may be personal data.
func (c *Cache) problems(isBypassing bool) (all []node.Problem) {
	group := groupName(c.cfg)
	if p := c.period.Load(); p != nil && p.ctx.Err() != nil {
		all = append(all, node.Problem{
			Kind: ProblemBypassed, Subject: group,
			Message: fmt.Sprintf("SQL cache %q is bypassed because the database or its schema p2pcache is gone or unusable", group),
			Remedy:  "see the log for the cause; if the schema is gone, run pgmemo.Schema and watch the tables again; caching resumes automatically",
		})
	} else if isBypassing {
		all = append(all, node.Problem{
			Kind: ProblemBypassed, Subject: group,
			Message: fmt.Sprintf("SQL cache %q is bypassed because the invalidation of a write is unconfirmed; "+
				"all queries go to the database, and other members may serve stale results", group),
			Remedy: "check that PostgreSQL and all members are responding; caching resumes automatically",
		})
	}
	if message := describeTrouble(c.leases.Trouble()); message != "" {
		all = append(all, node.Problem{
			Kind: ProblemUnreachable, Subject: group, Message: fmt.Sprintf("SQL cache %q %s", group, message),
			Remedy: c.leases.Remedy(),
		})
	}
	if at := c.wrongResultAt.Load(); at != nil && time.Since(*at) < wrongResultLasts {
		all = append(all, node.Problem{
			Kind: ProblemWrongResult, Subject: group, Critical: true,
			Message: fmt.Sprintf("SQL cache %q failed verification %v ago: a query's cached result differed from the database; "+
				"this member no longer caches that query, but other members may", group, time.Since(*at).Round(time.Second)),
			Remedy: "find the query in this member's log, run it with sqlcache.Bypass, and report a bug",
		})
	}
	return all
}

func describeTrouble(t leases.Trouble) string {
	var parts []string
	if len(t.Objectors) > 0 {
		parts = append(parts, fmt.Sprintf("polls the database for each hit, because the members %q cannot reach it", t.Objectors))
	}
	if len(t.Unreachable) > 0 {
		parts = append(parts, fmt.Sprintf("has withdrawn the leases of the members %q, whose hits now need a poll each: %v", t.Unreachable, t.Cause))
	}
	return strings.Join(parts, ", and ")
}
