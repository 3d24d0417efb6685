package metrics

import (
	"maps"
	"slices"

	"github.com/p2pcache/p2pcache/internal/hook"
)

var (
	sqlQueriesTotal = desc("p2pcache_sql_queries_total",
		"Queries through sqlcache, by result: hit, miss, or passed (to the database, without an attempt to cache).",
		"group", "result")
	sqlUncachedTotal = desc("p2pcache_sql_uncached_total",
		"Queries through sqlcache whose results were not cached, by reason.", "group", "reason")
	sqlSavedSecondsTotal = desc("p2pcache_sql_saved_seconds_total",
		"Estimated time for which the hits of sqlcache would have waited for the database.", "group")
	sqlVerifiedTotal = desc("p2pcache_sql_verified_total",
		"Hits of sqlcache that were compared with the database, by result: equal, race (with a write) or wrong.",
		"group", "result")
	sqlUnconfirmedWritesTotal = desc("p2pcache_sql_unconfirmed_writes_total",
		"Writes through sqlcache that returned before their invalidation was confirmed.", "group")
	sqlBypassing = desc("p2pcache_sql_bypassing",
		"1 if this member sends all queries to the database, because one of its writes is not confirmed.", "group")
)

// sqlCaches reports no statements. Their number has no bound, and their texts may be personal data.
func (m *reporter) sqlCaches(all []hook.SQLCacheStats) {
	for _, c := range all {
		m.counter(sqlQueriesTotal, c.Hits, c.Group, "hit")
		m.counter(sqlQueriesTotal, c.Misses, c.Group, "miss")
		m.counter(sqlQueriesTotal, c.Passed, c.Group, "passed")
	}
	for _, c := range all {
		for _, reason := range slices.Sorted(maps.Keys(c.Uncached)) {
			m.counter(sqlUncachedTotal, c.Uncached[reason], c.Group, reason)
		}
	}
	for _, c := range all {
		m.floatCounter(sqlSavedSecondsTotal, c.Saved.Seconds(), c.Group)
	}
	for _, c := range all {
		m.counter(sqlVerifiedTotal, c.EqualResults, c.Group, "equal")
		m.counter(sqlVerifiedTotal, c.Races, c.Group, "race")
		m.counter(sqlVerifiedTotal, c.WrongResults, c.Group, "wrong")
	}
	for _, c := range all {
		m.counter(sqlUnconfirmedWritesTotal, c.UnconfirmedWrites, c.Group)
	}
	for _, c := range all {
		m.flag(sqlBypassing, c.IsBypassing, c.Group)
	}
}
