package node

import "time"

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
