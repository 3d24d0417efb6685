package pages

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"github.com/p2pcache/p2pcache/internal/hook"
)

const (
	// SQLPath is the path of the page with an SQL as JSON.
	SQLPath = "/debug/sql"

	// ownSQLPath is the path of the page with the SQL of a single member. Its texts are not in
	// its Stats, which the dashboard reads every second.
	ownSQLPath = "/debug/sql/own"

	// sqlStatements is how many statements of the cluster are shown. Each member reports more.
	sqlStatements = 20
)

// SQL is the JSON document with the most frequent statements of all members' SQL caches. A
// statement lacks the queries of the members on which it is rare.
type SQL struct {
	Statements []SQLStatement `json:"statements"` // the most frequent first

	// Hints are those of hook.SQLCacheStats.
	Hints []string `json:"hints,omitempty"`

	// Queries are those that the databases of package pgmemo have run, the most reloaded first.
	Queries []DatabaseQuery `json:"queries,omitempty"`

	// Silent lists the members that did not answer.
	Silent []string `json:"silent,omitempty"`
}

// SQLStatement has the fields of hook.SQLStatementStats, and the group of its cache.
type SQLStatement struct {
	Group string `json:"group"`
	SQL   string `json:"sql"`
	SQLCounts
	Reason string `json:"reason,omitempty"`
}

// SQLCounts has the fields of hook.SQLCounts.
type SQLCounts struct {
	Hits         uint64  `json:"hits"`
	Misses       uint64  `json:"misses"`
	Passed       uint64  `json:"passed"`
	SavedSeconds float64 `json:"saved_seconds"`
}

func sqlCounts(c hook.SQLCounts) SQLCounts {
	return SQLCounts{Hits: c.Hits, Misses: c.Misses, Passed: c.Passed, SavedSeconds: c.Saved.Seconds()}
}

func (c SQLCounts) queries() uint64 { return c.Hits + c.Misses + c.Passed }

func (c SQLCounts) plus(other SQLCounts) SQLCounts {
	return SQLCounts{c.Hits + other.Hits, c.Misses + other.Misses, c.Passed + other.Passed, c.SavedSeconds + other.SavedSeconds}
}

// SQLCache has the fields of hook.SQLCacheStats, without the statements.
type SQLCache struct {
	Group string `json:"group"`
	SQLCounts
	Uncached          map[string]uint64 `json:"uncached,omitempty"`
	EqualResults      uint64            `json:"equal_results"`
	Races             uint64            `json:"races"`
	WrongResults      uint64            `json:"wrong_results"`
	UnconfirmedWrites uint64            `json:"unconfirmed_writes"`
	IsBypassing       bool              `json:"bypassing,omitempty"`
}

func sqlCaches(all []hook.SQLCacheStats) (caches []SQLCache) {
	for _, c := range all {
		caches = append(caches, SQLCache{
			Group: c.Group, SQLCounts: sqlCounts(c.SQLCounts), Uncached: c.Uncached,
			EqualResults: c.EqualResults, Races: c.Races, WrongResults: c.WrongResults,
			UnconfirmedWrites: c.UnconfirmedWrites, IsBypassing: c.IsBypassing,
		})
	}
	return caches
}

func (s *shownNode) ownSQL() SQL {
	stats := s.node.Stats()
	doc := SQL{Statements: []SQLStatement{}, Queries: databaseQueries(hook.Of(stats).Databases)}
	for _, c := range hook.Of(stats).SQLCaches {
		doc.Hints = append(doc.Hints, c.Hints...)
		for _, one := range c.Statements {
			doc.Statements = append(doc.Statements, SQLStatement{Group: c.Group, SQL: one.SQL, SQLCounts: sqlCounts(one.SQLCounts), Reason: one.Reason})
		}
	}
	return doc
}

// serveSQL adds up the statements and queries of all members.
func (c *cluster) serveSQL(w http.ResponseWriter, r *http.Request) {
	docs, silent := gather(r.Context(), c, ownSQLPath, nil, c.shown.ownSQL)
	doc := SQL{Silent: silent}
	for _, own := range docs {
		doc.Statements = append(doc.Statements, own.Statements...)
		doc.Queries = append(doc.Queries, own.Queries...)
		doc.Hints = append(doc.Hints, own.Hints...)
	}
	slices.Sort(doc.Hints)
	doc.Hints = slices.Compact(doc.Hints)
	doc.Statements, doc.Queries = mergeStatements(doc.Statements), mergeQueries(doc.Queries)
	writeJSON(w, doc)
}

// mergeStatements returns the most frequent statements. If members give different reasons, that of
// the one that has passed most queries counts. It sorts all.
func mergeStatements(all []SQLStatement) []SQLStatement {
	slices.SortStableFunc(all, func(a, b SQLStatement) int { return cmp.Compare(b.Passed, a.Passed) })
	merged, indices := []SQLStatement{}, map[[2]string]int{}
	for _, s := range all {
		id := [2]string{s.Group, s.SQL}
		if i, isKnown := indices[id]; isKnown {
			merged[i].SQLCounts = merged[i].plus(s.SQLCounts)
			merged[i].Reason = cmp.Or(merged[i].Reason, s.Reason)
			continue
		}
		indices[id] = len(merged)
		merged = append(merged, s)
	}
	slices.SortFunc(merged, func(a, b SQLStatement) int {
		return cmp.Or(cmp.Compare(b.queries(), a.queries()), strings.Compare(a.Group, b.Group), strings.Compare(a.SQL, b.SQL))
	})
	return merged[:min(len(merged), sqlStatements)]
}
