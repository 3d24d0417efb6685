package hook

import "time"

// AddSQLCache adds a cache to a *node.Stats, in a function of node.AddStats.
func AddSQLCache(to Owner[Stats], cache SQLCacheStats) {
	s := Edit(to)
	s.SQLCaches = append(s.SQLCaches, cache)
}

// AddDatabase adds a database to a *node.Stats, in a function of node.AddStats.
func AddDatabase(to Owner[Stats], database DatabaseStats) {
	s := Edit(to)
	s.Databases = append(s.Databases, database)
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

// DatabaseStats describes a database of package [github.com/p2pcache/p2pcache/node/pgmemo] on one
// node.
type DatabaseStats struct {
	// Name is that of the database, followed by a slash and pgmemo's Config.Name if that is set. It
	// is unique on a node, the same on all members, and contains no credentials.
	Name string

	// Lag is the age of the last moment up to which this node knows all commits to be invalidated.
	// A few seconds are normal. It keeps growing while polls fail or hang. Once it has reached
	// MaxLag, Gets of values that depend on the database fail.
	Lag, MaxLag time.Duration

	// Resets counts how often this node has invalidated all values that depend on the database,
	// since it was opened. The first member of a cluster does that once when it starts.
	Resets uint64

	// Queries are those that have been reloaded most often on this node, in descending order of
	// Reloads and then of Runs. The list and its texts have a bounded length. It may be a few
	// seconds old.
	Queries []DatabaseQueryStats
}

// DatabaseQueryStats describes the queries of one node that have the same text. Its counts restart
// at zero if the node evicts the query's analysis, of which it keeps about 30,000.
type DatabaseQueryStats struct {
	// SQL may contain literals, which may be personal data. A long text lacks its middle.
	SQL string

	// Runs counts its executions in loads. Reloads is how many of these have repeated an earlier
	// one with the same arguments, usually after an invalidation.
	Runs, Reloads uint64
}
