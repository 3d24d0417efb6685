// Package tracking is what package pgmemo offers to package sqlcache, whose queries run on the
// connections of the program.
package tracking

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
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

// ErrUnacknowledged means that a write has stopped waiting for some instance. That one sees it
// within a lease, and nothing else is left to do.
var ErrUnacknowledged = errors.New("another instance has not acknowledged the write in time")

// Query is a query that the caller is about to run.
type Query struct {
	// Load gets the query's tags. If it is nil, the Load of package memo in the context does.
	Load *local.Load

	Session  analysis.Session
	SQL      string
	Args     []any
	IsReload bool // the last result was invalidated; this is for the statistics
	IsPart   bool // of a query that was tracked already, and so is in the statistics

	// Analysis is the one on which the caller relies. If it is no longer the valid one, Track fails
	// with ErrNotAnalyzed. It is nil for a Load of package memo.
	Analysis *analysis.Query

	// Times is nil, or has a value for each of the analysis's Clocks. One without a zone is in UTC.
	// The zero Time needs no window. Zone is the session's TimeZone.
	Times []time.Time
	Zone  string
}

// Tracked is the result of Track.
type Tracked struct {
	// A statement that was prepared before some DDL may still mean the former objects. So the
	// caller must have the query parsed again whenever the Comment is a new one. It may append that
	// to it.
	Comment string

	// The result is the same while each of the Times is within its window. WindowsErr says why
	// these are unknown.
	Windows    []Window
	WindowsErr error
}

// Window is a range of times, in microseconds since 1970. It includes both ends.
type Window struct{ First, Last int64 }

// Contains reports whether w has all times of another window.
func (w Window) Contains(other Window) bool { return w.First <= other.First && other.Last <= w.Last }

// Write is what a connection may have committed.
type Write struct {
	Session       analysis.Session
	Effect        analysis.Effect
	TaggedChanges uint64 // see local.Cache.TaggedChanges; from before the commit
}

// Tracker makes values depend on queries that its caller runs. It is safe for concurrent use.
type Tracker interface {
	// Start starts the polls for the results of this instance, and enlists it. It fills in the
	// database and the network of cfg. Call it once, before the other methods. DB.Close ends it.
	// hasLoads says that the program may have values of package memo.
	Start(ctx context.Context, cfg local.Config, hasLoads bool) (*local.Cache, error)

	// Leases returns the list of the instances.
	Leases() *leases.List

	// CheckSession returns why the queries of a connection cannot be tracked, or nil.
	CheckSession(s analysis.Session) error

	// RenewSettings makes CheckSession expect the settings that a new connection gets. If these have
	// changed, as by ALTER ROLE, it replaces the connections of the pool.
	RenewSettings(ctx context.Context) error

	// Analyze analyzes a query for Track, unless it has a valid analysis. load is as in Query, and
	// the two kinds of loads have separate analyses. If the query cannot be cached, the error is an
	// *analysis.Refusal.
	Analyze(ctx context.Context, load *local.Load, sql string) (*analysis.Query, error)

	// Analysis returns what Analyze would return at once, or nil.
	Analysis(ctx context.Context, load *local.Load, sql string) *analysis.Query

	// Track makes a load depend on what a query reads. The caller must run the query afterwards,
	// with a new snapshot, on a connection with a session that CheckSession accepts.
	Track(ctx context.Context, q Query) (Tracked, error)

	// Survey calls analysis.TakeSurvey.
	Survey(ctx context.Context) (analysis.Survey, error)

	// Confirm returns nil once no instance serves a result, and no member a value, that lacks a
	// write. It compares the catalog only if the effect is analysis.Anything.
	Confirm(ctx context.Context, w Write) error
}
