package pgmemo

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

// Stats says how one member follows the database. Each invalidation and each reset counts on the
// member whose poll has made it, so add the counts of all members.
type Stats struct {
	// Lag is the time since the start of the last poll with which this member has caught up. It
	// is an upper bound on the staleness of values, and reaches 2 s on a healthy member.
	Lag time.Duration

	Polls       uint64
	FailedPolls uint64
	LastError   string // of the last poll; empty if that has succeeded

	Invalidations uint64 // of tags

	// Resets counts the invalidations of all values, such as after DDL or a restart of the server.
	Resets      uint64
	LastReset   string // its reason
	LastResetAt time.Time
}

// Stats returns those of this member.
func (db *DB) Stats() Stats { return db.follower.readStats() }

// QueryInfo says what a query depends on.
type QueryInfo struct {
	SQL          string
	Dependencies []Dependency
	Refused      string // the reason for ErrUntracked, with the remedy; or empty

	// Runs counts how often loads on this member have run the query. In CoarseRuns of them, the
	// arguments made it depend on a whole table, such as an array of more than 1,000 values.
	Runs, CoarseRuns uint64
}

// Dependency is a use of a table in a query.
type Dependency struct {
	Table string

	// Columns are those whose values select the rows that the query depends on. If there are none,
	// each write of the table invalidates the query's values.
	Columns []string

	// Hint is a statement after which the query would depend on rows, and not on the whole table. It
	// is empty if it does already, or if watching a column would not help.
	Hint string
}

// Queries returns the queries that loads on this member have run, the most frequent one first. It
// remembers the last 4,096. A load runs on the owner of its key, so other members may have others.
func (db *DB) Queries() []QueryInfo {
	all := []QueryInfo{}
	for _, key := range db.analyses.known.Keys() {
		known, ok := db.analyses.known.Peek(key)
		if !ok || known.last.Load() == nil {
			continue
		}
		info := known.last.Load().info(key.sql)
		info.Runs, info.CoarseRuns = known.runs.Load(), known.coarseRuns.Load()
		all = append(all, info)
	}
	slices.SortFunc(all, func(a, b QueryInfo) int {
		return cmp.Or(cmp.Compare(b.Runs, a.Runs), strings.Compare(a.SQL, b.SQL))
	})
	return all
}

// Explain says what a query with numbered parameters would depend on, without running it. If a
// Load could not run it, it returns [ErrUntracked]. Use it to test a program's queries.
func (db *DB) Explain(ctx context.Context, sql string) (QueryInfo, error) {
	v, err := db.analyses.analyze(ctx, sql, nil)
	if err != nil {
		return QueryInfo{SQL: sql}, fmt.Errorf("pgmemo: %w", err)
	}
	if v.refusal != nil {
		err = fmt.Errorf("pgmemo: %w: %s", ErrUntracked, v.refusal.Reason)
	}
	return v.info(sql), err
}

func (k *knownQuery) count(isCoarse bool) {
	k.runs.Add(1)
	if isCoarse {
		k.coarseRuns.Add(1)
	}
}

func (v *verdict) info(sql string) QueryInfo {
	if v.refusal != nil {
		return QueryInfo{SQL: sql, Refused: v.refusal.Reason}
	}
	return QueryInfo{SQL: sql, Dependencies: dependenciesOf(v.query)}
}

func dependenciesOf(q *analysis.Query) (all []Dependency) {
	for _, read := range q.Reads {
		d := Dependency{Table: read.Table}
		if len(read.Keys) > 0 {
			for _, column := range read.Keys[0] {
				d.Columns = append(d.Columns, column.Name)
			}
		} else if read.Unwatched != "" {
			d.Hint = fmt.Sprintf("SELECT p2pcache.watch(%s, %s)", literal(read.Table), literal(read.Unwatched))
		}
		isSame := func(other Dependency) bool {
			return other.Table == d.Table && other.Hint == d.Hint && slices.Equal(other.Columns, d.Columns)
		}
		if !slices.ContainsFunc(all, isSame) {
			all = append(all, d)
		}
	}
	return all
}

// literal quotes a text for SQL, whatever standard_conforming_strings is.
func literal(text string) string {
	quoted := "'" + strings.NewReplacer(`'`, `''`, `\`, `\\`).Replace(text) + "'"
	if strings.Contains(text, `\`) {
		return "E" + quoted
	}
	return quoted
}
