package node

import "time"

// DatabaseStats describes a database of package [github.com/p2pcache/p2pcache/node/pgmemo] on one
// node. Its counters start at zero when it is opened, and never decrease.
type DatabaseStats struct {
	// Name is unique on a node, and the same on all members. It contains no credentials.
	Name string

	// Lag is the age of the last moment up to which all commits are known to be invalidated. If it
	// exceeds MaxLag, Gets of values that depend on the database fail.
	Lag, MaxLag time.Duration

	// Resets counts how often this node has invalidated all values that depend on the database.
	Resets uint64

	// Queries are those that have run most often in loads on this node, in descending order of
	// Reloads. The list and its texts have a bounded length.
	Queries []DatabaseQueryStats
}

// DatabaseQueryStats describes the queries of one node that have the same text.
type DatabaseQueryStats struct {
	// SQL may contain literals, which may be personal data.
	SQL string

	// Runs counts its executions in loads. Reloads is how many of these were caused by an
	// invalidation.
	Runs, Reloads uint64
}
