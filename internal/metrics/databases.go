package metrics

import "github.com/p2pcache/p2pcache/node"

var (
	databaseLag = desc("p2pcache_database_lag_seconds",
		"Age of the last moment up to which this member knows all commits of the database to be invalidated.", "database")
	databaseMaxLag = desc("p2pcache_database_max_lag_seconds",
		"Lag above which Gets of values that depend on the database fail.", "database")
	databaseResetsTotal = desc("p2pcache_database_resets_total",
		"Times this member invalidated all values that depend on the database.", "database")
)

// databases reports no reloads. The texts of queries may be personal data, and a sum over them
// would decrease whenever one drops off the list. memoMissesTotal counts reloads for each cache.
func (m *reporter) databases(all []node.DatabaseStats) {
	for _, d := range all {
		m.gauge(databaseLag, d.Lag.Seconds(), d.Name)
	}
	for _, d := range all {
		m.gauge(databaseMaxLag, d.MaxLag.Seconds(), d.Name)
	}
	for _, d := range all {
		m.counter(databaseResetsTotal, d.Resets, d.Name)
	}
}
