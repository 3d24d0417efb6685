package pages

import (
	"cmp"
	"slices"
	"strings"

	"github.com/p2pcache/p2pcache/internal/hook"
)

// reloadedQueries is how many queries of the cluster are shown. Each member reports more.
const reloadedQueries = 10

// Database has the fields of hook.DatabaseStats, without the queries.
type Database struct {
	Name          string  `json:"name"`
	LagSeconds    float64 `json:"lag_seconds"`
	MaxLagSeconds float64 `json:"max_lag_seconds"`
	Resets        uint64  `json:"resets"`
}

// DatabaseQuery has the fields of hook.DatabaseQueryStats, and the name of its database.
type DatabaseQuery struct {
	Database string `json:"database"`
	SQL      string `json:"sql"`
	Runs     uint64 `json:"runs"`
	Reloads  uint64 `json:"reloads"`
}

func databases(stats []hook.DatabaseStats) (all []Database) {
	for _, d := range stats {
		all = append(all, Database{Name: d.Name, LagSeconds: Seconds(d.Lag), MaxLagSeconds: Seconds(d.MaxLag), Resets: d.Resets})
	}
	return all
}

func databaseQueries(stats []hook.DatabaseStats) (all []DatabaseQuery) {
	for _, d := range stats {
		for _, q := range d.Queries {
			all = append(all, DatabaseQuery{Database: d.Name, SQL: q.SQL, Runs: q.Runs, Reloads: q.Reloads})
		}
	}
	return all
}

// mergeQueries returns the queries that reload most on all members together.
func mergeQueries(all []DatabaseQuery) (merged []DatabaseQuery) {
	indices := map[[2]string]int{}
	for _, q := range all {
		id := [2]string{q.Database, q.SQL}
		if i, isKnown := indices[id]; isKnown {
			merged[i].Runs += q.Runs
			merged[i].Reloads += q.Reloads
			continue
		}
		indices[id] = len(merged)
		merged = append(merged, q)
	}
	slices.SortFunc(merged, func(a, b DatabaseQuery) int {
		return cmp.Or(cmp.Compare(b.Reloads, a.Reloads), cmp.Compare(b.Runs, a.Runs),
			strings.Compare(a.Database, b.Database), strings.Compare(a.SQL, b.SQL))
	})
	return merged[:min(len(merged), reloadedQueries)]
}
