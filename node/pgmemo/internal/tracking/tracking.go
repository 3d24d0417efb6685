// Package tracking is what package pgmemo offers to package sqlcache, whose queries run on the
// connections of the program.
package tracking

import (
	"context"
	"errors"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

var (
	// ErrNotAnalyzed means that a query has no analysis, or that DDL has outdated it.
	ErrNotAnalyzed = errors.New("it is not analyzed yet")

	// ErrOtherServer means that a write was made on a server that is not polled.
	ErrOtherServer = errors.New("the write was made on a server that is not polled")
)

// Tracker makes values depend on queries that its caller runs. It is safe for concurrent use.
type Tracker interface {
	// CheckSession returns why the queries of a connection cannot be tracked, or nil.
	CheckSession(s analysis.Session) error

	// Analyze analyzes a query for Track, unless it has a valid analysis. The Load of ctx then
	// depends on that analysis. If the query cannot be cached, the error is an *analysis.Refusal.
	Analyze(ctx context.Context, sql string) error

	// Track makes the Load of ctx depend on what a query reads. The caller must run the query
	// afterwards, with a new snapshot, on a connection with a session that CheckSession accepts.
	Track(ctx context.Context, s analysis.Session, sql string, args []any) error

	// Confirm returns nil once no member serves a value that lacks an earlier commit of a
	// connection. It compares the catalog only if effect says that this may have changed.
	Confirm(ctx context.Context, s analysis.Session, effect analysis.Effect) error
}
