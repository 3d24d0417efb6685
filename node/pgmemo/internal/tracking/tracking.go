// Package tracking defines the interface through which package sqlcache uses package pgmemo to
// track queries that run on the program's own connections.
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

// These errors mean that a connection is to the wrong database or server.
var (
	ErrOtherDatabase = errors.New("the connection uses a different database than the cache's DSN")
	ErrStandby       = errors.New("cannot use the cache on this connection: its PostgreSQL server is a standby, not the primary")
	ErrOtherServer   = errors.New("cannot use the cache on this connection: its PostgreSQL server is not the one that the cache polls for changes")
)

// ErrOtherSettings means that a connection may resolve names differently than the analysis did.
var ErrOtherSettings = errors.New("the connection's role, search_path or encoding differs from that of the cache's DSN")

// UntrackedError is a memo.ErrUntracked with its reason.
type UntrackedError struct{ Reason string }

func (e *UntrackedError) Error() string { return "cannot cache the query: " + e.Reason }

// Unwrap returns memo.ErrUntracked.
func (e *UntrackedError) Unwrap() error { return memo.ErrUntracked }

// ErrUnacknowledged means that a write timed out waiting for another instance. That instance sees
// the write within a lease anyway, so no retry is needed.
var ErrUnacknowledged = errors.New("another instance has not acknowledged the write in time")

// ErrCostly means that a query of the cache would cost the server far more than the program's own.
var ErrCostly = errors.New("the query that the cache would add is too costly")

// Statement is a text with its arguments.
type Statement struct {
	SQL  string
	Args []any
}

// Query is a query that the caller is about to run.
type Query struct {
	// Load receives the query's tags. If it is nil, the memo load in the context receives them.
	Load *local.Load

	Session  analysis.Session
	SQL      string
	Args     []any
	IsReload bool // the last result was invalidated; this is for the statistics
	IsPart   bool // part of a list query that the statistics have already counted

	// Analysis is the analysis that the caller relies on. If it is outdated, Track fails with
	// ErrNotAnalyzed. It is nil for a memo load.
	Analysis *analysis.Query

	// Times is nil, or has a value for each of Analysis.Clocks. A time without a zone is given in
	// UTC. A zero Time needs no window. Zone is the session's TimeZone setting.
	Times []time.Time
	Zone  string
}

// Tracked is the result of Track.
type Tracked struct {
	// Comment is an SQL comment that changes after DDL. A statement prepared earlier may still
	// refer to the old objects, so the caller must then have the query parsed again, for example by
	// appending Comment to its text.
	Comment string

	// The query's result is the same while each of Query.Times stays within its window. WindowsErr
	// is set if the windows could not be computed.
	Windows    []Window
	WindowsErr error
}

// Window is a range of times, in microseconds since 1970. It includes both ends.
type Window struct{ First, Last int64 }

// Contains reports whether other lies entirely within w.
func (w Window) Contains(other Window) bool { return w.First <= other.First && other.Last <= w.Last }

// Write is what a connection may have committed.
type Write struct {
	Session       analysis.Session
	Effect        analysis.Effect
	TaggedChanges uint64 // see local.Cache.TaggedChanges; from before the commit
}

// Holder is embedded in pgmemo.DB. It has no exported name, so it adds nothing to that API.
type Holder struct{ tracker Tracker }

func (h *Holder) holder() *Holder { return h }

// DB is a *pgmemo.DB.
type DB interface{ holder() *Holder }

// Attach sets what Of returns.
func Attach(db DB, t Tracker) { db.holder().tracker = t }

// Of returns the Tracker of a DB.
func Of(db DB) Tracker { return db.holder().tracker }

// Tracker makes values depend on queries that its caller runs. It is safe for concurrent use.
type Tracker interface {
	// Start starts this instance's polls, and adds it to the list of instances. It sets Database,
	// Leases, Send and MaxLag in cfg. Call it once, before the other methods. DB.Close stops the
	// instance. hasLoads is true if the program may cache memo values.
	Start(ctx context.Context, cfg local.Config, hasLoads bool) (*local.Cache, error)

	// Leases returns the list of the instances.
	Leases() *leases.List

	// SetResting stops or resumes the queries in the background, unless the memo values of other
	// members need them. While they are stopped, each call closes the connections that are not in
	// use. The other methods open new ones if they need any.
	SetResting(isResting bool)

	// Failures counts the polls and the renewals of the lease that have failed.
	Failures() uint64

	// CheckSession returns why the queries of a connection cannot be tracked, or nil.
	CheckSession(s analysis.Session) error

	// RenewSettings reads the settings of a new connection, and makes CheckSession expect them. If
	// they have changed, as by ALTER ROLE, it replaces the pool's connections.
	RenewSettings(ctx context.Context) error

	// Analyze returns a query's analysis for Track, and creates it unless a valid one is cached.
	// The parameter load is nil for a memo load; memo loads have separate analyses. If the query
	// cannot be cached, the error is an *analysis.Refusal.
	Analyze(ctx context.Context, load *local.Load, sql string) (*analysis.Query, error)

	// Analysis returns the query's cached analysis if it is valid and allows caching, or else nil.
	Analysis(ctx context.Context, load *local.Load, sql string) *analysis.Query

	// Track makes a load depend on what a query reads. The caller must run the query afterwards,
	// with a new snapshot, on a connection with a session that CheckSession accepts.
	Track(ctx context.Context, q Query) (Tracked, error)

	// RunIfCheap calls run, which sends the query added in place of the program's own, and has
	// the server plan it for its arguments. It returns an error only if it has not called run,
	// mostly ErrCostly.
	RunIfCheap(ctx context.Context, added, own Statement, run func()) error

	// Survey calls analysis.TakeSurvey.
	Survey(ctx context.Context, trustedNames []string) (analysis.Survey, error)

	// Confirm returns nil once no result or memo value that w has made stale can be served
	// anywhere. It checks for DDL only if w.Effect is analysis.Anything.
	Confirm(ctx context.Context, w Write) error
}
