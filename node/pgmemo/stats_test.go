//go:build unix

package pgmemo_test

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

// namedQueries are cached queries whose reloads a test counts.
type namedQueries struct {
	cluster *cluster
	byName  map[string]namedQuery
}

type namedQuery struct {
	*cached
	direct func() (string, error)
}

func newNamedQueries(c *cluster) namedQueries {
	return namedQueries{cluster: c, byName: make(map[string]namedQuery)}
}

func (qs namedQueries) add(t *testing.T, name, sql string, args ...any) {
	t.Helper()
	direct := func() (string, error) { return format(qs.cluster.members[0].pool.Query(within(t), sql, args...)) }
	q := namedQuery{cached: qs.cluster.query(sql, args...), direct: direct}
	q.is(t, must(direct())(t))
	qs.byName[name] = q
}

// reloads checks that all values match the database after a write, and which of them were loaded.
func (qs namedQueries) reloads(t *testing.T, write, want string) {
	t.Helper()
	qs.cluster.change(t, write)
	var loaded []string
	for name, q := range qs.byName {
		before := q.loads.Load()
		got := must(qs.cluster.members[0].cache.Get(within(t), q.number))(t)
		if direct := must(q.direct())(t); got != direct {
			t.Errorf("after %s: %s is %.200q, want %.200q", write, name, got, direct)
		}
		if q.loads.Load() != before {
			loaded = append(loaded, name)
		}
	}
	slices.Sort(loaded)
	if got := strings.Join(loaded, " "); got != want {
		t.Errorf("after %s: loaded %q, want %q", write, got, want)
	}
}

func TestQueriesCountReloadsWithAnUnchangedResult(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, helpDesk), 1, syncOnly)
	const sql = "SELECT max(name) FROM users WHERE team >= $1"
	byRow := c.function(func(ctx context.Context, m *member) (name string, err error) {
		team := 1
		err = m.db.QueryRow(ctx, sql, &team).Scan(&name)
		return name, err
	})
	byRows := c.query(sql, 2)
	for _, step := range []struct{ write, want string }{
		{"SELECT", "3"},
		{"UPDATE users SET name = '0' WHERE id = 1", "3"},
		{"UPDATE users SET name = '0' WHERE id = 2", "3"},
		{"UPDATE users SET name = '4' WHERE id = 3", "4"},
	} {
		c.change(t, step.write)
		byRow.is(t, step.want)
		byRows.is(t, step.want)
	}
	db := c.members[0].db
	if info, s := db.Queries()[0], db.Stats(); info.Reloads != 6 || info.UnchangedReloads != 4 || s.UnchangedReloads != 4 {
		t.Errorf("got %+v and %+v, want 4 of 6 reloads unchanged", info, s)
	}

	// These run more often, or are too many to list, but are never reloaded.
	for id := range 9 {
		c.query("SELECT count(*) FROM users WHERE id = $1", -id-1).is(t, "0")
	}
	for id := range 50 {
		c.query(fmt.Sprint("SELECT ", id)).is(t, fmt.Sprint(id))
	}
	var got []hook.DatabaseQueryStats
	eventually(t, "the queries are ranked", func() bool {
		got = hook.Of(c.members[0].node.Stats()).Databases[0].Queries
		return len(got) == 50
	})
	if got[0] != (hook.DatabaseQueryStats{SQL: sql, Runs: 8, Reloads: 6}) || got[1].Runs != 9 {
		t.Errorf("the first queries are %+v", got[:2])
	}
}

// sampleCorpus has one query of each kind.
const sampleCorpus = "testdata/corpus"

var corpusFlag = flag.String("corpus", sampleCorpus, "a directory with APP/schema.sql and APP/queries/*.sql, for TestCorpus")

// TestCorpus prints how the read queries of some applications would be tracked, if all their
// tables were watched and the hints were followed. It also prints the reason for each refusal.
func TestCorpus(t *testing.T) {
	t.Parallel()
	server, total := startServer(t), shares{}
	for _, schema := range must(filepath.Glob(filepath.Join(*corpusFlag, "*", "schema.sql")))(t) {
		d := newDatabase(t, server, "SELECT")
		d.execAs(t, "postgres", string(must(os.ReadFile(schema))(t)))
		d.execAs(t, "postgres", `SELECT p2pcache.watch(oid) FROM pg_class
			WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p') AND p2pcache.why_unwatchable(oid) IS NULL`)
		db, own := startCluster(t, d, 1, syncOnly).members[0].db, shares{}
		for _, file := range must(filepath.Glob(filepath.Join(filepath.Dir(schema), "queries", "*.sql")))(t) {
			info := explainWithHints(t, d, db, string(must(os.ReadFile(file))(t)))
			if info.Refused != "" {
				t.Logf("%s: %s", filepath.Base(file), info.Refused)
			}
			own.add(info)
			total.add(info)
		}
		t.Logf("%s: %+v", filepath.Base(filepath.Dir(schema)), own)
	}
	t.Logf("together: %+v", total)
	if total.Queries == 0 {
		t.Error("the corpus has no queries")
	}
	if want := (shares{Queries: 4, Rows: 1, Both: 1, Tables: 1, Refused: 1}); *corpusFlag == sampleCorpus && total != want {
		t.Errorf("want %+v", want)
	}
}

func explainWithHints(t *testing.T, d database, db *pgmemo.DB, sql string) pgmemo.QueryInfo {
	for {
		info, err := db.Explain(within(t), sql)
		if err != nil && info.Refused == "" {
			t.Fatalf("%s: %v", sql, err)
		}
		i := slices.IndexFunc(info.Dependencies, func(d pgmemo.Dependency) bool { return d.Hint != "" })
		if i < 0 {
			return info
		}
		d.execAs(t, "postgres", info.Dependencies[i].Hint)
	}
}

// shares counts queries by whether they depend on rows, on whole tables, or on both.
type shares struct{ Queries, Rows, Both, Tables, Refused int }

func (s *shares) add(info pgmemo.QueryInfo) {
	isWhole := func(d pgmemo.Dependency) bool { return len(d.Columns) == 0 }
	isByRows := func(d pgmemo.Dependency) bool { return !isWhole(d) }
	s.Queries++
	switch {
	case info.Refused != "":
		s.Refused++
	case !slices.ContainsFunc(info.Dependencies, isWhole):
		s.Rows++
	case slices.ContainsFunc(info.Dependencies, isByRows):
		s.Both++
	default:
		s.Tables++
	}
}
