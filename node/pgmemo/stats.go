package pgmemo

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/ranking"
)

// Stats describes how one member follows the database. An invalidation or a reset is counted only
// on the member whose poll caused it, so sum the counters over all members.
type Stats struct {
	// Lag is the time since this member was last known to be fully up to date. It is an upper bound
	// on the staleness of values. On a healthy member it rises to about 3 s, or to 6 s if queries use
	// thousands of tables.
	Lag time.Duration

	Polls       uint64
	FailedPolls uint64
	LastError   string // error of the last poll; empty if it succeeded

	Invalidations uint64 // number of tags invalidated

	// Resets counts how often all values from the database were invalidated at once, for example
	// after a server restart.
	Resets      uint64
	LastReset   string // reason for the last reset
	LastResetAt time.Time

	// Uncached counts the queries of loads whose values could not be cached, because a watched table
	// had lost its triggers, because they ran on another server than the polls, or because the
	// member had no quorum. A batch counts once. The log and [DB.Queries] name the cause.
	Uncached uint64

	// Analyses counts how often a query was analyzed. A member analyzes each text once for each
	// role and search_path, and again after DDL or a reset. If the count keeps growing without
	// these, the texts probably contain values, which belong in parameters. With
	// pg_stat_statements.track = all, each analyzed text also adds an entry there.
	Analyses uint64

	// Lookups counts the additional queries that have found the keys of joined rows.
	Lookups uint64

	// Reloads and UnchangedReloads are the sums of those of all queries: see [QueryInfo].
	Reloads, UnchangedReloads uint64
}

// Stats returns the current statistics of this member.
func (db *DB) Stats() Stats {
	s := db.follower.readStats()
	s.Uncached = db.uncached.Load()
	s.Analyses = db.analyses.count.Load()
	s.Lookups = db.lookups.Load()
	s.Reloads, s.UnchangedReloads = db.reloads.total.all.Load(), db.reloads.total.unchanged.Load()
	return s
}

// QueryInfo describes what a query depends on.
type QueryInfo struct {
	SQL          string
	Dependencies []Dependency
	Refused      string // why the query fails with ErrUntracked, and how to fix it; or empty
	Uncached     string // why its results are not cached at present, and how to fix it; or empty

	// Runs counts the executions of the query by loaders on this member. CoarseRuns counts those
	// that depended on a whole table because of their arguments, such as an array of more than 1,000
	// values, or because they joined too many rows.
	Runs, CoarseRuns uint64

	// EachRuns counts the executions in which [Each] gave each value the rows of its own key.
	EachRuns uint64

	// Reloads counts the executions with the same arguments as an earlier one on this member, which
	// remembers about 100,000 of these. UnchangedReloads counts those that had the same result too.
	// Many of these mean that the query depends on more rows than it needs, that another query of its
	// loader does, or that its values expire or are evicted. A LoadMany counts only if it repeats
	// its batch.
	Reloads, UnchangedReloads uint64
}

// Dependency describes how a query depends on one table.
type Dependency struct {
	Table string

	// Columns are the watched columns that select the rows on which the query depends. If empty,
	// it depends on all rows.
	Columns []string

	// Joins are the columns, as in "orders.customer", whose values those of Columns must equal. A
	// load finds these values with an additional query for each table that leads to another. That
	// query has only the conditions of equality and IS NULL, and ignores LIMIT. If the role may not
	// read such a table, as behind a view, the join does not narrow the dependency.
	Joins []string

	// Uses are the columns that the query selects, filters, sorts or joins by. An update that changes
	// none of them invalidates nothing. All columns that a CTE selects count as used.
	Uses []string

	// Hint is a SQL statement that would narrow the dependency from the whole table to individual
	// rows. It is empty if the query already depends on rows, or if watching another column would
	// not help.
	Hint string
}

// Queries returns the queries that loaders have run on this member, most frequent first. It covers
// the 30,000 or so most recently used ones. Loaders run on the owner of each key, so other members
// may report other queries.
func (db *DB) Queries() []QueryInfo {
	all := []QueryInfo{}
	for _, known := range db.analyses.all() {
		v := known.last.Load()
		if v == nil {
			continue
		}
		info := v.info(known.key.sql)
		info.Runs, info.CoarseRuns = known.runs.Load(), known.coarseRuns.Load()
		info.EachRuns = known.eachRuns.Load()
		info.Reloads, info.UnchangedReloads = known.reloads.all.Load(), known.reloads.unchanged.Load()
		all = append(all, info)
	}
	slices.SortFunc(all, func(a, b QueryInfo) int {
		return cmp.Or(cmp.Compare(b.Runs, a.Runs), strings.Compare(a.SQL, b.SQL))
	})
	return all
}

// Explain reports what a query would depend on, without running it. The query must use numbered
// parameters ($1, $2, …). If a loader would not be allowed to run it, the error wraps
// [ErrUntracked]. Use Explain in tests to check your program's queries.
func (db *DB) Explain(ctx context.Context, sql string) (QueryInfo, error) {
	conn, err := db.pool.Acquire(ctx)
	if err != nil {
		return QueryInfo{SQL: sql}, fmt.Errorf("pgmemo: %w", err)
	}
	defer conn.Release()
	session, err := db.askSession(ctx, conn.Conn())
	if err != nil {
		return QueryInfo{SQL: sql}, err
	}
	request := analysis.Request{SQL: sql, Settings: session.Settings, BeforeRecord: func(string) error { return nil }}
	v, err := newVerdict(ctx, conn.Conn(), request)
	if err != nil {
		return QueryInfo{SQL: sql}, fmt.Errorf("pgmemo: %w", err)
	}
	if v.refusal != nil {
		err = explainAnalysis(v.refusal)
	}
	return v.info(sql), err
}

func (k *knownQuery) count(b *binding) {
	k.runs.Add(1)
	if b.isCoarse {
		k.coarseRuns.Add(1)
	}
	if b.tags.byKey != nil {
		k.eachRuns.Add(1)
	}
}

func (v *verdict) info(sql string) QueryInfo {
	if v.refusal != nil {
		return QueryInfo{SQL: sql, Refused: v.refusal.Reason}
	}
	return QueryInfo{SQL: sql, Dependencies: dependenciesOf(v.query), Uncached: whyUncached(v.query)}
}

// whyUncached returns why a write of one of a query's tables could be missed, or "".
func whyUncached(q *analysis.Query) string {
	for _, read := range q.Reads {
		if read.Untracked != "" {
			return read.Untracked
		}
	}
	return ""
}

func dependenciesOf(q *analysis.Query) (all []Dependency) {
	for _, read := range q.Reads {
		d := Dependency{Table: read.Table, Uses: slices.Clone(read.Uses), Hint: read.Hint()}
		if len(read.Keys) > 0 {
			for _, column := range read.Keys[0].Columns {
				d.Columns = append(d.Columns, column.Name)
				d.Joins = appendJoins(d.Joins, column)
			}
		}
		if !slices.ContainsFunc(all, func(other Dependency) bool { return reflect.DeepEqual(other, d) }) {
			all = append(all, d)
		}
	}
	return all
}

func appendJoins(joins []string, column analysis.Column) []string {
	for _, v := range column.Values {
		if v.Lookup != nil {
			joins = append(joins, v.Lookup.Source.Table+"."+v.Lookup.Outputs[v.Output].Name)
		}
	}
	return joins
}

// report is the state of a DB's part of node.Stats. DB has it by pointer to stay comparable.
type report struct {
	mostReloaded ranking.List[hook.DatabaseQueryStats]
	remove       func()
}

// addStats is the function for [node.AddStats]. It reads only memory, so it also answers while a
// poll hangs.
func (db *DB) addStats(to *node.Stats) {
	f := db.follower
	name := db.database
	if f.cfg.Name != "" {
		name += "/" + f.cfg.Name
	}
	s, remedy := f.readStatsAndRemedy()
	hook.AddDatabase(to, hook.DatabaseStats{
		Name: name, Lag: s.Lag, MaxLag: f.cfg.MaxLag, Resets: s.Resets,
		Queries: db.report.mostReloaded.Get(db.analyses.mostReloaded),
	})
	if problem, ok := f.lagProblem(name, s, remedy); ok {
		to.Problems = append(to.Problems, problem)
	}
	to.Problems = append(to.Problems, f.poller.triggers.problems(name)...)
}

// mostReloaded ranks the queries that have run. It sums the counts of all tenants.
func (a *analyses) mostReloaded() []hook.DatabaseQueryStats {
	type sum struct {
		text          ranking.Excerpt
		sql           string // one of the queries with that text
		runs, reloads uint64
	}
	var sums []sum
	indexes := make(map[ranking.Excerpt]int)
	for _, known := range a.all() {
		reloads := known.reloads.all.Load() // before runs, which it must not exceed
		runs := known.runs.Load()
		if runs == 0 {
			continue
		}
		text := ranking.ExcerptOf(known.key.sql)
		i, ok := indexes[text]
		if !ok {
			i = len(sums)
			indexes[text] = i
			sums = append(sums, sum{text: text, sql: known.key.sql})
		}
		sums[i].runs += runs
		sums[i].reloads += reloads
	}
	slices.SortFunc(sums, func(a, b sum) int {
		if byCounts := cmp.Or(cmp.Compare(b.reloads, a.reloads), cmp.Compare(b.runs, a.runs)); byCounts != 0 {
			return byCounts
		}
		return strings.Compare(a.sql, b.sql)
	})

	var first []hook.DatabaseQueryStats
	for _, s := range sums[:min(len(sums), ranking.MaxLength)] {
		first = append(first, hook.DatabaseQueryStats{SQL: s.text.String(), Runs: s.runs, Reloads: s.reloads})
	}
	return first
}
