//go:build unix

package sqlcache_test

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

// TestNodeStats runs each case on a database of its own.
func TestNodeStats(t *testing.T) {
	t.Parallel()
	newDSN := usersDatabases(t)
	for name, test := range map[string]func(*testing.T, string){
		"a query counts once, and has no hot key":     testCountsOnce,
		"each reason has a label and a text":          testReasons,
		"queries of the catalog cause no warning":     testWarnings,
		"totals outlast their statements":             testTotalsOutlast,
		"verified hits are counted by their results":  testVerifiedCounts,
		"the database has the reloads of its queries": testDatabaseStats,
		"a healthy start and Close log nothing":       testQuietLog,
	} {
		t.Run(name, func(t *testing.T) { test(t, newDSN(t)) })
	}
}

func (i *instance) reported() hook.SQLCacheStats { return hook.Of(i.node.Stats()).SQLCaches[0] }

func (i *instance) group() node.GroupStats {
	groups := i.node.Stats().Groups
	return groups[slices.IndexFunc(groups, func(g node.GroupStats) bool { return g.Name == "sql" })]
}

func (i *instance) problems(kind node.ProblemKind) []node.Problem {
	return slices.DeleteFunc(i.node.Stats().Problems, func(p node.Problem) bool { return p.Kind != kind })
}

func testDatabaseStats(t *testing.T, dsn string) {
	i := startInstances(t, 1, withPgx, dsn)[0]
	i.warm(t, nameOf, 1)
	must(i.ExecContext(t.Context(), "UPDATE users SET name = 'new'"))(t)
	wantName(t, i, 1, "new")
	want := []hook.DatabaseQueryStats{{SQL: nameOf, Runs: 2, Reloads: 1}}
	eventually(t, "the reload is listed", func() bool { return slices.Equal(hook.Of(i.node.Stats()).Databases[0].Queries, want) })
	check(t, i.cache.Close())
	if left := hook.Of(i.node.Stats()).Databases; len(left) > 0 {
		t.Errorf("a closed cache still reports %+v", left)
	}
}

// testQuietLog closes the cache while a poll invalidates many tags.
func testQuietLog(t *testing.T, dsn string) {
	var isRecording atomic.Bool
	var closingAt atomic.Pointer[time.Time]
	isOverdue := func() bool { // Close waits for an invalidation for only so long
		at := closingAt.Load()
		return at != nil && time.Since(*at) >= 3*time.Second
	}
	isOfCache := regexp.MustCompile("database|query|SQL|invalidation") // a busy machine delays gossip
	record := zerolog.HookFunc(func(_ *zerolog.Event, level zerolog.Level, message string) {
		if isRecording.Load() && !isOverdue() && level >= zerolog.InfoLevel && isOfCache.MatchString(message) {
			t.Errorf("%v: %s", level, message)
		}
	})
	nodes := nodetest.Start(t, 2, func(_ int, cfg *node.Config) { cfg.Logger = zerolog.New(io.Discard).Hook(record) })
	isRecording.Store(true)
	defer isRecording.Store(false)
	first, _ := startSpied(t, nodes[0], dsn, patient)
	second, _ := startSpied(t, nodes[1], dsn, patient)
	first.warm(t, nameOf, 1)
	execAt(t, dsn, "INSERT INTO p2pcache.tagged VALUES ('users'::regclass, 'current')") // as after a Load

	leader := first
	if nodes[0].Owners("pgmemo", "cursor", 1)[0].Name != nodes[0].Self().Name {
		leader = second
	}
	tags, _ := leader.node.Group(memo.TagsGroup)
	before := tags.Stats().Writes
	execAt(t, dsn, strings.Repeat("INSERT INTO users SELECT (SELECT max(id) FROM users) + i FROM generate_series(1, 300) i;", 4))
	leader.cache.Poll(t.Context()) // a Load would have resumed its follower
	eventually(t, "the invalidation begins", func() bool { return tags.Stats().Writes > before })
	closingAt.Store(new(time.Now()))
	check(t, leader.cache.Close())
	if got := tags.Stats().AbandonedRemovals; got > 0 && !isOverdue() {
		t.Errorf("Close has abandoned %d invalidations", got)
	}
}

func testCountsOnce(t *testing.T, dsn string) {
	i := startInstances(t, 2, withPgx, dsn)[0]
	i.warm(t, nameOf, 1)
	for n := range 20 {
		ask(t.Context(), t, i, nameOf, n%5)
	}
	var gets, loads uint64
	for _, g := range i.node.Stats().Groups {
		if strings.HasPrefix(g.Name, "sql") {
			for _, n := range g.Gets {
				gets += n
			}
			loads += g.OriginLoads
		}
	}
	got, want := i.reported(), totals(i)
	if got.Group != "sql" || got.Hits != want.Hits || got.Misses != want.Misses || got.Passed != want.Passed || got.Saved <= 0 {
		t.Errorf("the node has %+v, and the statements %+v", got, want)
	}
	if gets != want.Hits+want.Misses+want.Passed || loads != want.Misses {
		t.Errorf("the groups have %d Gets and %d loads, and the statements %+v", gets, loads, want)
	}
	hot, _ := hook.Of(i.node).MostRequested(100)
	if slices.ContainsFunc(hot, func(k hook.KeyGets) bool { return strings.HasPrefix(k.Group, "sql") }) {
		t.Errorf("the hot keys are %v", hot)
	}
	check(t, i.cache.Close())
	if left := hook.Of(i.node.Stats()).SQLCaches; len(left) > 0 {
		t.Errorf("a closed cache still reports %+v", left)
	}
}

func testReasons(t *testing.T, dsn string) {
	i := startInstances(t, 1, withPgx, dsn, func(cfg *sqlcache.Config) { cfg.MaxResultBytes = 1000 })[0]
	tx := must(i.BeginTx(t.Context(), nil))(t)
	defer tx.Rollback()
	must(tx.ExecContext(t.Context(), "DELETE FROM users WHERE id = 9"))(t)
	for _, test := range []struct {
		label, text string
		on          querier
		sql         string
		args        []any
	}{
		{"not-analyzed", "has not determined which tables it reads", i, "SELECT id FROM users", nil},
		{"refused", "TABLESAMPLE returns random rows", i, "SELECT name FROM users TABLESAMPLE SYSTEM (50)", nil},
		{"refused", "pass its value as an argument", i, "SELECT current_date FROM users", nil},
		{"refused", "the query locks rows", i, nameOf + " FOR SHARE", []any{1}},
		{"too-large", "larger than MaxResultBytes", i, "SELECT repeat(name, 1000) FROM users", nil},
		{"argument", "may depend on the current time", i, "SELECT $1::date FROM users", []any{"today"}},
		{"transaction", "is not READ COMMITTED", tx, nameOf, []any{1}},
	} {
		before := i.reported().Uncached[test.label]
		eventually(t, test.sql+" has its reason", func() bool {
			if test.label != "not-analyzed" || i.reported().Passed == 0 { // a second use would analyze it
				ask(t.Context(), t, test.on, test.sql, test.args...)
			}
			return slices.ContainsFunc(i.reported().Statements, func(s hook.SQLStatementStats) bool {
				return s.SQL == test.sql && strings.HasSuffix(s.Reason, test.text)
			})
		})
		if got := i.reported().Uncached; got[test.label] == before {
			t.Errorf("%s is not counted as %q: %v", test.sql, test.label, got)
		}
	}
	ask(sqlcache.Bypass(t.Context()), t, i, nameOf, 1)
	if got := i.reported().Uncached; got["bypass"] != 1 || got[""] != 0 || len(got) != 12 {
		t.Errorf("got %v, want 12 labels, and one bypass", got)
	}
}

func testWarnings(t *testing.T, dsn string) {
	var warnings atomic.Int32
	var isFlushed atomic.Bool
	count := zerolog.HookFunc(func(_ *zerolog.Event, level zerolog.Level, message string) {
		if level == zerolog.WarnLevel && strings.HasPrefix(message, "cannot cache a query") {
			warnings.Add(1)
		}
		if message == "the last line" {
			isFlushed.Store(true)
		}
	})
	n := nodetest.Start(t, 1, func(_ int, cfg *node.Config) { cfg.Logger = zerolog.New(io.Discard).Hook(count) })[0]
	i, _ := startSpied(t, n, dsn, patient)
	for _, query := range []string{"SELECT count(*) FROM pg_indexes", "SELECT current_database()", "SELECT now() FROM users"} {
		before := i.reported().Uncached["refused"]
		eventually(t, query+" is refused", func() bool {
			ask(t.Context(), t, i, query)
			return i.reported().Uncached["refused"] > before
		})
	}
	log := n.Logger()
	log.Warn().Msg("the last line")
	eventually(t, "the node has written its log", isFlushed.Load)
	if got := warnings.Load(); got != 1 {
		t.Errorf("got %d warnings, want one for the table users", got)
	}
}

func testTotalsOutlast(t *testing.T, dsn string) {
	const texts = 300 // they do not all fit
	i := startInstances(t, 1, withPq, dsn)[0]
	i.warm(t, nameOf, 1)
	before, padding := i.reported(), strings.Repeat(" ", 60<<10)
	for n := range texts {
		ask(t.Context(), t, i, fmt.Sprintf("SELECT %s name AS n%d FROM users", padding, n))
	}
	if got := i.reported(); totals(i).Hits != 0 || got.Hits != before.Hits || got.Passed != before.Passed+texts {
		t.Errorf("got %+v after %+v, and %+v for the statements", got.SQLCounts, before.SQLCounts, totals(i))
	}
	// The node's check for problems may have cached a ranking from before the eviction.
	isEvicted := func(s hook.SQLStatementStats) bool { return s.Hits > 0 }
	eventually(t, "the statements are ranked", func() bool {
		ranked := i.reported().Statements
		return len(ranked) == 50 && !slices.ContainsFunc(ranked, isEvicted)
	})
	for _, s := range i.reported().Statements {
		if len(s.SQL) > 2100 || !strings.HasSuffix(s.SQL, "FROM users") {
			t.Fatalf("a statement has %d bytes: %q", len(s.SQL), s.SQL)
		}
	}
}

func testVerifiedCounts(t *testing.T, dsn string) {
	i := startInstances(t, 1, withPgx, dsn, func(cfg *sqlcache.Config) { cfg.Verify = 1 })[0]
	i.causeRace(t, dsn)
	i.warm(t, nameOf, 1)
	if got := i.problems(sqlcache.ProblemWrongResult); len(got) > 0 {
		t.Errorf("a race has caused the problems %+v", got)
	}
	execAt(t, dsn, hiddenWrite)
	wantName(t, i, 1, "hidden")
	wantName(t, i, 1, "hidden")
	got := i.reported()
	if got.EqualResults != got.Hits-2 || got.Races != 1 || got.WrongResults != 1 || got.Uncached["wrong-result"] != 1 {
		t.Errorf("got %+v", got)
	}
	if got.Saved != 0 {
		t.Errorf("hits that have run their query have saved %v", got.Saved)
	}
	if got := i.problems(sqlcache.ProblemWrongResult); len(got) != 1 || !got[0].Critical {
		t.Errorf("got the problems %+v", got)
	}
	i.cache.AgeWrongResult(time.Hour)
	if got := i.problems(sqlcache.ProblemWrongResult); len(got) > 0 {
		t.Errorf("after an hour, got the problems %+v", got)
	}
}
