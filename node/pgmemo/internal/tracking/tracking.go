// Package tracking is what package pgmemo offers to package sqlcache, whose queries run on the
// connections of the program.
package tracking

import (
	"context"
	"errors"

	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

// ErrNotAnalyzed means that a query has no analysis, or that DDL has outdated it.
var ErrNotAnalyzed = errors.New("cannot cache the SQL query yet: the cache has not determined which tables it reads")

// These errors say where a connection leads.
var (
	ErrOtherDatabase = errors.New("the connection uses a different database than the cache's DSN")
	ErrStandby       = errors.New("cannot use the cache on this connection: its PostgreSQL server is a standby, not the primary")
	ErrOtherServer   = errors.New("cannot use the cache on this connection: its PostgreSQL server is not the one that the cache polls for changes")
)

// ErrOtherSettings means that names in a query may not mean the same as in its analysis.
var ErrOtherSettings = errors.New("the connection's role, search_path or encoding differs from that of the cache's DSN")

// UntrackedError is a memo.ErrUntracked with its reason.
type UntrackedError struct{ Reason string }

func (e *UntrackedError) Error() string { return "cannot cache the query: " + e.Reason }

// Unwrap returns memo.ErrUntracked.
func (e *UntrackedError) Unwrap() error { return memo.ErrUntracked }

// Tracker makes values depend on queries that its caller runs. It is safe for concurrent use.
type Tracker interface {
	// CheckSession returns why the queries of a connection cannot be tracked, or nil.
	CheckSession(s analysis.Session) error

	// RenewSettings makes CheckSession expect the settings that a new connection gets. If these have
	// changed, as by ALTER ROLE, it replaces the connections of the pool.
	RenewSettings(ctx context.Context) error

	// Analyze analyzes a query for Track, unless it has a valid analysis. The Load of ctx then
	// depends on that analysis. If the query cannot be cached, the error is an *analysis.Refusal.
	Analyze(ctx context.Context, sql string) error

	// Track makes the Load of ctx depend on what a query reads. The caller must run the query
	// afterwards, with a new snapshot, on a connection with a session that CheckSession accepts.
	//
	// A statement that was prepared before some DDL may still mean the former objects. So the caller
	// must have the query parsed again whenever the comment is a new one. It may append that to it.
	//
	// isReload is for the statistics. It says that the last result was invalidated.
	Track(ctx context.Context, s analysis.Session, sql string, args []any, isReload bool) (comment string, _ error)

	// HasIndirectCalls calls analysis.HasIndirectCalls.
	HasIndirectCalls(ctx context.Context) (bool, error)

	// Confirm returns nil once no member serves a value that lacks an earlier commit of a
	// connection to the primary. It compares the catalog only if effect is analysis.Anything.
	Confirm(ctx context.Context, s analysis.Session, effect analysis.Effect) error
}
