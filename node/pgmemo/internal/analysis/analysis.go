// Package analysis finds out which rows a query reads, or why its result could change unnoticed.
//
// The server parses the query as the body of a temporary function, which is rolled back. The tree
// of that function has all names resolved, and does not depend on the plan. It is no stable
// interface, so this package refuses nodes that it does not know, and [SelfTest] checks it.
//
// # Files
//
//	analysis.go  the steps of an analysis, and its result
//	catalog.go   what the catalog says of the objects in a tree
//	refusal.go   what is refused
//	scans.go     which rows of each table can affect the result
//	values.go    the values that a condition allows for a column
//	selftest.go  queries with known results
package analysis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/nodetree"
)

// SessionSQL selects a text that differs between sessions in which a query may mean something else.
const SessionSQL = `SELECT pg_catalog.concat('role ', current_user,
 ', search_path ', pg_catalog.current_setting('search_path'),
 ', database ', pg_catalog.current_database(),
 ', encoding ', pg_catalog.pg_client_encoding(),
 CASE WHEN pg_catalog.pg_is_in_recovery() THEN ', on a standby' END)`

// unprepared works through PgBouncer in transaction mode, whatever the mode of the pool is.
const unprepared = pgx.QueryExecModeExec

// Query is what a query reads, whatever its arguments are.
type Query struct {
	Session  string // see SessionSQL
	Database string
	IsUTF8   bool     // both the server and the session are
	Params   []uint32 // their types
	Reads    []Read
}

// Read is one use of a table in a query.
type Read struct {
	Table string // as in SQL
	Root  uint32 // the OID of the table, or of the root of its partition tree

	// Keys are watched columns or composite keys, the one with the fewest rows first. Only rows in
	// which each column of a key has one of its values can affect the result. Without keys, any can.
	Keys [][]Column

	// Unwatched is the best column that would give a key if it were watched, or empty.
	Unwatched string
}

// Column is a column with the values that a query allows for it.
type Column struct {
	Name   string
	Kind   Kind
	Values []Value
}

// Kind is a set of types whose equal values have one text: see p2pcache.watchable_columns.
type Kind string

// The kinds.
const (
	Integer Kind = "integer"
	Text    Kind = "text"
	UUID    Kind = "uuid"
)

// Value is a parameter or a literal.
type Value struct {
	Param   int  // from 1; 0 for a literal
	IsArray bool // the parameter has many values
	Literal string
}

// statement is a query as the server has parsed it.
type statement struct {
	Query
	sql  string
	tree *nodetree.Node
	role uint32
	path []string // the schemas in which a new object could hide one of the query's
}

// Analyze analyzes a query without running it, or returns a [*Refusal]. It has the server record
// the definitions of the objects that the query uses. So a poll notices any DDL after which the
// result no longer holds.
func Analyze(ctx context.Context, conn *pgx.Conn, sql string) (*Query, error) {
	const maxTries = 5
	for range maxTries {
		s, err := parse(ctx, conn, sql)
		if err != nil {
			return nil, err
		}
		c, err := s.check(ctx, conn)
		if errors.Is(err, errDropped) {
			continue
		}
		if err != nil {
			return nil, err
		}
		// DDL between the parsing and the recording of a definition would go unnoticed. So an
		// analysis counts only if it has no definition left to record.
		isNew, err := c.register(ctx, conn, s)
		if err != nil {
			return nil, err
		}
		if !isNew {
			return s.describe(c), nil
		}
	}
	return nil, errors.New("the definitions of the query's objects keep changing")
}

// parse has the server parse a query. It commits nothing.
func parse(ctx context.Context, conn *pgx.Conn, sql string) (*statement, error) {
	tx, err := conn.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted, AccessMode: pgx.ReadWrite})
	if err != nil {
		return nil, err
	}
	defer func() { _ = tx.Rollback(ctx) }() // if it fails, pgx closes the connection

	// This also proves that the text is one statement, which cannot end the function's body.
	described, err := conn.PgConn().Prepare(ctx, "", sql, nil)
	if err != nil {
		return nil, err
	}
	s := &statement{Query: Query{Params: described.ParamOIDs}, sql: sql}
	var types string
	err = tx.QueryRow(ctx, `SELECT (`+SessionSQL+`), current_database(),
		getdatabaseencoding() = 'UTF8' AND pg_client_encoding() = 'UTF8',
		(SELECT oid FROM pg_roles WHERE rolname = current_user),
		(current_schemas(false) || current_user || '{pg_catalog}'::name[])::text[] || ARRAY(
			SELECT btrim(unnest(string_to_array(current_setting('search_path'), ',')), ' "')),
		array_to_string($1::oid[]::regtype[], ', ')`,
		unprepared, append([]uint32{}, s.Params...),
	).Scan(&s.Session, &s.Database, &s.IsUTF8, &s.role, &s.path, &types)
	if err != nil {
		return nil, err
	}

	name := fmt.Sprintf("p2pcache_%x", rand.Uint64())
	create := fmt.Sprintf("CREATE FUNCTION pg_temp.%s(%s) RETURNS void BEGIN ATOMIC %s\n; END", name, types, sql)
	if _, err := conn.PgConn().ExecParams(ctx, create, nil, nil, nil, nil).Close(); err != nil {
		return nil, explainCreateError(err)
	}
	var tree string
	const body = "SELECT prosqlbody::text FROM pg_proc WHERE proname = $1 AND pronamespace = pg_my_temp_schema()"
	if err := tx.QueryRow(ctx, body, unprepared, name).Scan(&tree); err != nil {
		return nil, err
	}
	s.tree, err = nodetree.Parse(tree)
	return s, err
}

// explainCreateError returns why a valid statement cannot be the body of a function.
func explainCreateError(err error) error {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case !ok:
		return err
	case pgErr.Code == "42501": // insufficient_privilege
		return fmt.Errorf("the analysis needs the privilege TEMPORARY on the database, and USAGE on the language sql: %w", err)
	case pgErr.Code == "54023": // too_many_arguments
		return &Refusal{Reason: "the query has more than 100 parameters: pass an array, as in id = ANY($1)"}
	case pgErr.Code[:2] == "0A", pgErr.Code[:2] == "42": // feature_not_supported, syntax errors
		return &Refusal{Reason: fmt.Sprintf("the statement is no plain query (%s): run it outside of a Load", pgErr.Message)}
	}
	return err
}

// check returns the catalog of a statement, unless that is refused.
func (s *statement) check(ctx context.Context, conn *pgx.Conn) (*catalog, error) {
	c, err := readCatalog(ctx, conn, s.tree)
	if err != nil {
		return nil, err
	}
	if reason := cmp.Or(c.refuseCode(s), c.refuseTables()); reason != "" {
		return nil, &Refusal{Reason: reason, statement: s}
	}
	return c, nil
}

func (s *statement) describe(c *catalog) *Query {
	q := s.Query
	for _, scan := range findScans(c, s.tree) {
		q.Reads = append(q.Reads, c.relations[scan.relation].read(scan.allowed))
	}
	return &q
}

// read returns the keys that some facts give.
func (r *relation) read(allowed map[int][]Value) Read {
	var candidates []candidate
	for _, number := range slices.Sorted(maps.Keys(allowed)) {
		if c, isWatchable := r.Columns[number]; isWatchable {
			candidates = append(candidates, candidate{c, allowed[number]})
		}
	}
	slices.SortStableFunc(candidates, func(a, b candidate) int { return slices.Compare(b.selectivity(), a.selectivity()) })

	read := Read{Table: r.Name, Root: r.Root}
	watched := make(map[string]Column)
	var single [][]Column
	for _, c := range candidates {
		if !slices.Contains(r.Spec.Columns, c.Name) {
			read.Unwatched = cmp.Or(read.Unwatched, c.Name)
			continue
		}
		watched[c.Name] = Column{Name: c.Name, Kind: c.Kind, Values: c.values}
		single = append(single, []Column{watched[c.Name]})
	}
	for _, names := range r.Spec.Keys {
		var key []Column
		for _, name := range names {
			if c, ok := watched[name]; ok {
				key = append(key, c)
			}
		}
		if len(key) == len(names) {
			read.Keys = append(read.Keys, key)
		}
	}
	read.Keys = append(read.Keys, single...)
	return read
}

// candidate is a column that could be in a key of a Read.
type candidate struct {
	column
	values []Value
}

// selectivity returns the criteria by which one candidate is better than another, in their order.
func (c candidate) selectivity() []float64 {
	var unique, byParam float64
	if c.IsUnique {
		unique = 1
	}
	if slices.ContainsFunc(c.values, func(v Value) bool { return v.Param > 0 }) {
		byParam = 1 // a literal is mostly a status or the like
	}
	return []float64{unique, byParam, c.Distinct}
}
