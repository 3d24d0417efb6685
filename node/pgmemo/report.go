package pgmemo

import (
	"cmp"
	"slices"
	"strings"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/ranking"
)

// report is the state of a DB's part of node.Stats. DB has it by pointer to stay comparable.
type report struct {
	mostReloaded ranking.List[node.DatabaseQueryStats]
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
	to.Databases = append(to.Databases, node.DatabaseStats{
		Name: name, Lag: s.Lag, MaxLag: f.cfg.MaxLag, Resets: s.Resets,
		Queries: db.report.mostReloaded.Get(db.analyses.mostReloaded),
	})
	if problem, ok := f.lagProblem(name, s, remedy); ok {
		to.Problems = append(to.Problems, problem)
	}
	to.Problems = append(to.Problems, f.poller.triggers.problems(name)...)
}

// mostReloaded ranks the queries that have run. It sums the counts of all tenants.
func (a *analyses) mostReloaded() []node.DatabaseQueryStats {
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

	var first []node.DatabaseQueryStats
	for _, s := range sums[:min(len(sums), ranking.MaxLength)] {
		first = append(first, node.DatabaseQueryStats{SQL: s.text.String(), Runs: s.runs, Reloads: s.reloads})
	}
	return first
}
