package pages_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

func TestSQLStatementsAggregateAllMembers(t *testing.T) {
	nodes, shows := cluster(t, pages.Config{})
	for i, reason := range []string{"a rare reason", "the common reason", ""} {
		statements := []hook.SQLStatementStats{
			{SQL: "SELECT 'common'", SQLCounts: hook.SQLCounts{Hits: 40, Passed: uint64(i), Saved: time.Second}, Reason: reason},
		}
		for n := range 30 { // on each member, these are more frequent
			statements = append(statements, hook.SQLStatementStats{SQL: fmt.Sprint("SELECT ", i, n), SQLCounts: hook.SQLCounts{Misses: 50}})
		}
		node.AddStats(nodes[i], func(s *node.Stats) {
			hook.AddSQLCache(s, hook.SQLCacheStats{Group: "sql", IsBypassing: true, Statements: statements})
		})
	}
	var doc pages.SQL
	patiently(t, "all members answer", func() bool {
		doc = pages.SQL{}
		read(t, shows[0], pages.SQLPath, &doc)
		return doc.Silent == nil
	})
	want := pages.SQLStatement{
		Group: "sql", SQL: "SELECT 'common'", SQLCounts: pages.SQLCounts{Hits: 120, Passed: 3, SavedSeconds: 3}, Reason: "the common reason",
	}
	if len(doc.Statements) != 20 || doc.Statements[0] != want {
		t.Errorf("got %+v, want 20 statements, and first %+v", doc.Statements, want)
	}
	for path, total := range map[string]string{pages.StatsPath: `"bypassing":true`, "/metrics": `p2pcache_sql_bypassing{group="sql"} 1`} {
		if body := ask(shows[0], http.MethodGet, path).Body.String(); strings.Contains(body, "SELECT") || !strings.Contains(body, total) {
			t.Errorf("%s must have %s, and no SQL:\n%s", path, total, body)
		}
	}
}

func TestReloadedQueriesAggregateAllMembers(t *testing.T) {
	nodes, shows := cluster(t, pages.Config{})
	for i, n := range nodes {
		queries := []hook.DatabaseQueryStats{{SQL: "SELECT 'common'", Runs: 50, Reloads: 40}}
		for j := range 5 { // on each member, these reload more
			queries = append(queries, hook.DatabaseQueryStats{SQL: fmt.Sprint("SELECT ", i, j), Runs: 500, Reloads: 60})
		}
		node.AddStats(n, func(s *node.Stats) {
			hook.AddDatabase(s, hook.DatabaseStats{Name: "shop", Lag: time.Second, MaxLag: time.Minute, Resets: 2, Queries: queries})
		})
	}
	var doc pages.SQL
	patiently(t, "all members answer", func() bool {
		doc = pages.SQL{}
		read(t, shows[0], pages.SQLPath, &doc)
		return doc.Silent == nil
	})
	want := pages.DatabaseQuery{Database: "shop", SQL: "SELECT 'common'", Runs: 150, Reloads: 120}
	if len(doc.Queries) != 10 || doc.Queries[0] != want {
		t.Errorf("got %+v, want 10 queries, and first %+v", doc.Queries, want)
	}
	var stats pages.Stats
	read(t, shows[0], pages.StatsPath, &stats)
	if !slices.Equal(stats.Databases, []pages.Database{{Name: "shop", LagSeconds: 1, MaxLagSeconds: 60, Resets: 2}}) {
		t.Errorf("got %+v", stats.Databases)
	}
	if strings.Contains(ours(t, shows[0]), "SELECT") {
		t.Error("the metrics, which are public, have SQL")
	}
}
