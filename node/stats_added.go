package node

import (
	"slices"
	"sync"
	"time"
)

// AddStats lets a package that builds on a node contribute to [Node.Stats], and so to the metrics
// and the admin dashboard. Until remove is called, each snapshot is passed to add, which appends to
// the fields that are meant for it, such as [Stats.Problems] and [Stats.SQLCaches]. A certificate
// that it appends to [Stats.Certificates] is listed as a problem once it is expiring.
//
// add must be quick and safe for concurrent use, and must not call Node.Stats. A call may still be
// running when remove returns. remove is idempotent.
func AddStats(n *Node, add func(*Stats)) (remove func()) {
	sources := &n.statsSources
	sources.mu.Lock()
	defer sources.mu.Unlock()
	sources.all = append(sources.all, &add)
	return func() {
		sources.mu.Lock()
		defer sources.mu.Unlock()
		sources.all = slices.DeleteFunc(sources.all, func(other *func(*Stats)) bool { return other == &add })
	}
}

// statsSources has the functions of AddStats, in the order of its calls.
type statsSources struct {
	mu  sync.Mutex // guards all
	all []*func(*Stats)
}

func (sources *statsSources) addTo(s *Stats) {
	sources.mu.Lock()
	all := slices.Clone(sources.all)
	sources.mu.Unlock()
	for _, add := range all {
		(*add)(s)
	}
}

// SQLCacheStats describes a cache of package
// [github.com/p2pcache/p2pcache/node/pgmemo/sqlcache] on one node. Its counters start at zero when
// the cache is created, and never decrease.
type SQLCacheStats struct {
	// Group is the name of the group that holds its results. It is unique on a node.
	Group string

	SQLCounts

	// Uncached counts the Passed queries, and the Misses whose results were not cached, by reason.
	// The reasons are a small, fixed set of words, such as "transaction" or "too-large".
	Uncached map[string]uint64

	// These count the hits that were compared with the database. Races have differed because of a
	// concurrent write, and WrongResults without one.
	EqualResults, Races, WrongResults uint64

	// UnconfirmedWrites counts the writes that have returned before their invalidation. IsBypassing
	// is true while one of them is still not confirmed. All queries then go to the database.
	UnconfirmedWrites uint64
	IsBypassing       bool

	// Statements are the most frequent ones, in descending order. The list and its texts have a
	// bounded length. It may be slightly older than the counters.
	Statements []SQLStatementStats

	// Hints say what would make the cache save more, each with the SQL to run. They are
	// human-readable text that may change between releases.
	Hints []string
}

// SQLCounts says how some queries were answered.
type SQLCounts struct {
	Hits   uint64 // from the cache
	Misses uint64 // by the database, in order to cache the result
	Passed uint64 // by the database, without an attempt to cache the result

	// Saved estimates the time for which the hits would have waited for the database.
	Saved time.Duration
}

// SQLStatementStats describes the queries of one node that have the same text.
type SQLStatementStats struct {
	// SQL has parameters in place of most literals. The others may be personal data.
	SQL string

	SQLCounts

	// Reason says why the latest of these queries was not cached, or is empty. It is human-readable
	// text that may change between releases.
	Reason string
}
