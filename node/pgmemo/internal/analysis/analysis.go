// Package analysis finds out which rows a query reads, or why its result could change unnoticed.
//
// The server parses the query as the body of a temporary function, which is rolled back. The tree
// of that function has all names resolved, and does not depend on the plan. It is no stable
// interface, so this package refuses nodes that it does not know, and [SelfTest] checks it.
//
// # Files
//
//	analysis.go  the steps of an analysis, and its result
//	session.go   what a query means on a connection
//	record.go    what polls must know of an analysis
//	catalog.go   what the catalog says of the objects in a tree; its query is catalog.sql
//	refusal.go   what is refused
//	effects.go   what a refused query or a write may change; see also tables.sql
//	scans.go     which rows of each table can affect the result
//	values.go    the values that a condition allows for a column
//	columns.go   which columns of each table can affect the result
//	joins.go     the values that come from the rows of another table
//	reads.go     the keys and the columns of each scan
//	lookups.go   the queries that find the values of joins
//	separable.go the arrays whose elements have independent results
//	list.go      the lists whose results can be cached by value
//	clock.go     the times that are only compared with columns
//	selftest.go  queries with known results
package analysis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/nodetree"
)

// Query is what a query reads, whatever its arguments are.
type Query struct {
	// ID is the same for queries that use the same objects. DDL on one invalidates the tag of that ID.
	ID string

	IsUTF8      bool     // both the server and the session are
	LowersASCII bool     // lower makes "i" of "I", and so on, unlike in a Turkish locale
	Params      []uint32 // their types
	Reads       []Read
	Lookups     []*Lookup // that the values of the Reads refer to

	// Separable has the numbers of the array parameters for which the result has a column with the
	// element that each row belongs to. If a Column has such an array as its values, only table rows
	// with one element in it can affect the result rows of that element.
	Separable []int

	List   *List // or nil
	Clocks []Clock

	// HasRowSecurity says that a table has row security, from which the query's roles are exempt.
	HasRowSecurity bool
}

// Kind is a set of types whose equal values have one text: see p2pcache.kind_of.
type Kind string

// The kinds.
const (
	Integer Kind = "integer"
	Text    Kind = "text"
	Citext  Kind = "citext"
	UUID    Kind = "uuid"
	Boolean Kind = "boolean"
	Enum    Kind = "enum"
	Date    Kind = "date"
	Bytes   Kind = "bytea"
)

// Value is a parameter, a literal, or a column of a Lookup.
type Value struct {
	Param   int  // from 1; 0 for the others
	IsArray bool // the parameter has many values
	Literal string
	IsLower bool // the query passes the parameter or the literal to lower

	Lookup *Lookup
	Output int // the index in its Outputs

	join *join // what the Lookup is made of
}

// statement is a query as the server has parsed it.
type statement struct {
	Query
	sql       string
	began     string // a pg_snapshot from before the parsing
	tree      *nodetree.Node
	treeBytes int
	settings  string // see Session
	role      uint32
	path      []string // the schemas in which a new object could hide one of the query's

	allowsServerTime bool // see Request
}

// Request is a query to analyze.
type Request struct {
	SQL      string
	Settings string // of the connection's Session
	IsTagged bool   // values with cluster tags will depend on it: see sql/tagged.sql
	GivesUp  bool   // if a table stays locked

	// AllowsServerTime says that the caller keeps a result only within the Boundaries of now().
	AllowsServerTime bool

	// BeforeRecord gets the query's ID. Any DDL that outdates the result invalidates the tag of
	// that ID after the last such call.
	BeforeRecord func(id string) error
}

// Analyze analyzes a query without running it, or returns a [*Refusal]. It has the server record
// the definitions of the objects that the query uses. So a poll notices any DDL after which the
// result no longer holds.
//
// The first analysis that uses an object takes two attempts: see p2pcache.record_analysis. While a
// migration keeps changing or locking the objects, Analyze tries again until ctx ends.
func Analyze(ctx context.Context, conn *pgx.Conn, r Request) (*Query, error) {
	const (
		quickAttempts = 3
		retryPause    = 20 * time.Millisecond
	)
	for attempt := 1; ; attempt++ {
		q, err := analyzeOnce(ctx, conn, r)
		waitsForLock := isLockTimeout(err) && (!r.GivesUp || attempt < quickAttempts)
		if !errors.Is(err, errUnsettled) && !waitsForLock {
			return q, err
		}
		if attempt < quickAttempts && !waitsForLock {
			continue
		}
		select {
		case <-time.After(retryPause):
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: %w", err, ctx.Err())
		}
	}
}

func analyzeOnce(ctx context.Context, conn *pgx.Conn, r Request) (*Query, error) {
	s, err := parse(ctx, conn, r.SQL)
	if err != nil {
		return nil, err
	}
	if s.settings != r.Settings {
		return nil, ErrSessionChanged
	}
	s.allowsServerTime = r.AllowsServerTime
	c, err := s.check(ctx, conn)
	if err != nil {
		return nil, err
	}
	q := s.describe(c)
	if err := r.BeforeRecord(q.ID); err != nil {
		return nil, err
	}
	if err := c.record(ctx, conn, s, shapeRows(q, r.IsTagged), q.ID); err != nil {
		return nil, err
	}
	return q, nil
}

const environmentSQL = `SELECT ` + settingsSQL + `, pg_current_snapshot()::text, pg_my_temp_schema() <> 0,
 getdatabaseencoding() = 'UTF8' AND pg_client_encoding() = 'UTF8',
 lower('ABCDEFGHIJKLMNOPQRSTUVWXYZ') = 'abcdefghijklmnopqrstuvwxyz',
 (SELECT oid FROM pg_roles WHERE rolname = current_user),
 (current_schemas(false) || current_user || '{pg_catalog}'::name[])::text[] || ARRAY(
   SELECT btrim(unnest(string_to_array(current_setting('search_path'), ',')), ' "'))`

const parseSQL = `SELECT CASE WHEN ` + settingsSQL + ` = $3 THEN p2pcache.parse_query(
 $1, array_to_string($2::oid[]::regtype[], ', '), current_setting('search_path')) END`

// parse has the server parse a query. It commits nothing.
func parse(ctx context.Context, conn *pgx.Conn, sql string) (*statement, error) {
	s := &statement{sql: sql}
	var hasTempSchema bool
	err := conn.QueryRow(ctx, environmentSQL, unprepared).Scan(&s.settings, &s.began, &hasTempSchema, &s.IsUTF8, &s.LowersASCII, &s.role, &s.path)
	if err != nil {
		return nil, err
	}

	// If the rollback below removed the temporary schema, the session would discard all its plans.
	if !hasTempSchema {
		if _, err := transact(ctx, conn, commit, "SELECT p2pcache.temp_schema()"); err != nil {
			return nil, explainCreateError(err)
		}
	}

	// This also proves that the text is one statement, which cannot end the function's body.
	s.Params, err = describeParams(ctx, conn, sql)
	if err != nil {
		return nil, err
	}

	tree, err := transact(ctx, conn, rollback, parseSQL, sql, s.Params, s.settings)
	if err != nil {
		return nil, explainCreateError(err)
	}
	if tree == nil {
		return nil, ErrSessionChanged
	}
	s.treeBytes = len(tree)
	s.tree, err = nodetree.Parse(string(tree))
	return s, err
}

// undefinedCodes say that a table, a column, a function or a type does not exist.
var undefinedCodes = []string{"42P01", "42703", "42883", "42704"}

// explainCreateError returns why a valid statement cannot be the body of a function.
func explainCreateError(err error) error {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case !ok:
		return err
	case slices.Contains(undefinedCodes, pgErr.Code): // DDL has intervened, and a refusal would outlast it
		return err
	case pgErr.Code == "42501": // insufficient_privilege
		return fmt.Errorf("cannot analyze queries: %w; grant the role TEMPORARY on the database, and USAGE on schema p2pcache and language sql", err)
	case pgErr.Code == "54023": // too_many_arguments
		return &Refusal{Reason: "the query has more than 100 parameters; pass an array, as in id = ANY($1)", Effect: Writes}
	case pgErr.Code[:2] == "0A", pgErr.Code[:2] == "42": // feature_not_supported, syntax errors
		return &Refusal{Reason: fmt.Sprintf("the statement is not a plain SELECT (%s); run it outside the Load function", pgErr.Message), Effect: Anything}
	}
	return err
}

// check returns the catalog of a statement, unless that is refused.
func (s *statement) check(ctx context.Context, conn *pgx.Conn) (*catalog, error) {
	c, err := readCatalog(ctx, conn, s.tree)
	if err != nil {
		return nil, err
	}
	reason := cmp.Or(c.refuseCode(s), c.refuseTables())
	if reason == "" {
		reason, err = c.refuseRowSecurity(ctx, conn, s)
		if err != nil {
			return nil, err
		}
	}
	if reason != "" {
		readsUserTable := slices.ContainsFunc(slices.Collect(maps.Keys(c.relations)), IsUserDefined)
		return nil, &Refusal{Reason: reason, Effect: c.effect(), ReadsNoUserTable: !readsUserTable, statement: s}
	}
	return c, nil
}

func (s *statement) describe(c *catalog) *Query {
	q := s.Query
	q.ID = c.objects(s).id()
	q.HasRowSecurity = len(c.guarded()) > 0
	scans := findScans(c, s.tree)
	q.Separable = findSeparable(c, s.tree, scans)
	for _, scan := range scans {
		q.Reads = append(q.Reads, c.read(scan))
	}

	ls := lookups{catalog: c, byJoin: make(map[*join]*Lookup)}
	reads := slices.Clone(q.Reads)
	for i, read := range reads {
		switch {
		case len(read.Keys) == 0 || !read.Keys[0].IsJoined():
		case canPay(read, reads):
			ls.resolve(&q.Reads[i].Keys[0])
		default:
			q.Reads[i].Keys = read.Keys[1:]
		}
	}
	for _, l := range ls.all {
		l.SQL = l.sql()
	}
	q.Lookups = ls.all
	q.Clocks = c.findClocks(s.tree, scans, q.Reads)
	q.List = findList(c, s.tree, &q, scans)
	return &q
}
