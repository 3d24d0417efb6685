//go:build unix

package sqlcache_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lib/pq"

	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

const likes = `CREATE TABLE likes (user_id int, post int, name text, ref uuid, PRIMARY KEY (user_id, post));
	INSERT INTO likes SELECT u, p, 'n' || p, lpad(p::text, 32, 'a')::uuid
	FROM generate_series(3, 1, -1) u, generate_series(CASE u WHEN 3 THEN 300 ELSE 5 END, 0, -1) p;
	SELECT p2pcache.watch('likes', 'name'), p2pcache.watch('likes', 'ref')`

func TestLists(t *testing.T) {
	runCases(t, map[string]func(*testing.T, string){
		"order, duplicates and comments are not in the key": testKeys,
		"an integer with a String method is a number":       testEnums,
		"a new list of known values hits":                   testSplit,
		"a list is filtered from the rows of another key":   testWiden,
		"rows that depend on each other are not split":      testUnsplit,
	})
}

func (i *instance) wantHit(t *testing.T, want bool, query string, args ...any) {
	t.Helper()
	if got := i.wantExact(t, query, args...); got != want {
		t.Errorf("%s with %v has hit: %t, want %t", query, args, got, want)
	}
}

func testKeys(t *testing.T, dsn string) {
	const count = "SELECT count(*) FROM users WHERE id IN "
	i := startInstances(t, 1, withPq, dsn)[0]
	i.warm(t, count+"($1, $2)", 1, 2)
	i.warm(t, count+"(1, 2)")
	i.wantHit(t, true, count+"($1, $2, $3)", 2, 1, 2)
	i.wantHit(t, true, "-- first\n"+count+"(2, 1); /* trace */")
	i.wantHit(t, false, "/*+ SeqScan(users) */"+count+"(2, 1)")
	i.wantHit(t, false, count+"(2, 1) /* endless")
}

// offByOne has a text that is another valid integer.
type offByOne int

func (n offByOne) String() string { return fmt.Sprint(int(n) + 1) }

func testEnums(t *testing.T, dsn string) {
	i := startInstances(t, 1, withPgx, dsn)[0]
	for condition, arg := range map[string]any{"= $1": offByOne(1), "IN ($1)": offByOne(1), "= ANY ($1)": []offByOne{1}} {
		query := "SELECT id, name FROM users WHERE id " + condition
		i.warm(t, query, arg)
		must(i.ExecContext(t.Context(), "UPDATE users SET name = random() WHERE id = 2"))(t)
		i.wantHit(t, true, query, arg)
	}
	const byName = "SELECT id FROM users WHERE name = $1"
	i.warm(t, byName, "")
	for range 2 {
		i.wantHit(t, false, byName, offByOne(1))
	}
}

func testSplit(t *testing.T, dsn string) {
	execAt(t, dsn, likes)
	for _, d := range drivers {
		i := startInstances(t, 1, d, dsn, verified)[0]
		for column, prefix := range map[string]string{"post": "", "name": "n", "ref": "AAAAAAAA-aaaa-aaaa-aaaa-aaaaaaaaaaa"} {
			query := "SELECT * FROM likes WHERE " + column + " IN ($1, $2, $3)"
			i.warm(t, query, prefix+"1", prefix+"2", prefix+"3")
			i.wantHit(t, false, query, prefix+"4", prefix+"2", nil)
			must(i.ExecContext(t.Context(), "UPDATE likes SET user_id = -user_id WHERE post = 3"))(t)
			i.wantHit(t, true, query, prefix+"4", prefix+"1", prefix+"4")
			i.wantHit(t, false, query, prefix+"3", prefix+"1", nil)
		}

		const byArray = "SELECT post, user_id FROM likes WHERE post = ANY ($1) AND user_id + 0 > 1"
		i.warm(t, byArray, pq.Array([]int64{5, 999}))
		for range 2 { // a miss and a hit
			got := describe(i.QueryContext(t.Context(), byArray, pq.Array([]int64{5, 4}))) //nolint:rowserrcheck // describe does
			if rows := regexp.MustCompile(`\d, \d`).FindAllString(got, -1); strings.Join(rows, ";") != "4, 3;4, 2;5, 3;5, 2" {
				t.Errorf("got the order %q", rows)
			}
		}
		if got := totals(i); got.Verified != got.Hits || got.Wrong+got.Races > 0 {
			t.Errorf("Verify has counted %+v", got)
		}
		check(t, i.cache.Close())
	}
}

func testWiden(t *testing.T, dsn string) {
	const liked = "SELECT post FROM likes WHERE post IN ($2, $3) AND user_id = $1"
	execAt(t, dsn, likes)
	i := startInstances(t, 1, withPq, dsn)[0]
	next := 1000
	eventually(t, "a list of new values hits", func() bool {
		next++
		return i.wantExact(t, liked, 1, next, next)
	})
	i.wantHit(t, true, liked, 1, 2, 5)
	i.wantHit(t, false, liked, 1, 2, int64(1)<<40) // it fails
	must(i.ExecContext(t.Context(), "DELETE FROM likes WHERE user_id = 1 AND post = 4"))(t)
	i.wantHit(t, false, liked, 1, 3, 4)

	i.wantHit(t, false, liked, 3, 0, 300) // this user has too many rows
	i.wantHit(t, true, liked, 3, 300, 300)

	const dividing = "SELECT post, 10 / post FROM likes WHERE user_id = $1 AND post IN ($2, $3)"
	i.warm(t, dividing, 1, 1, 2)
	for post := range 50 {
		i.wantHit(t, false, dividing, 1, 1, 3+post)
	}
}

func testUnsplit(t *testing.T, dsn string) {
	const from = " FROM likes WHERE post IN ($1, $2) "
	execAt(t, dsn, likes)
	i := startInstances(t, 1, withPgx, dsn)[0]
	for _, query := range []string{
		"SELECT post" + from + "LIMIT 2",
		"SELECT post" + from + "ORDER BY user_id",
		"SELECT post" + from + "OR user_id = 1",
		"SELECT DISTINCT post" + from,
		"SELECT post, count(*)" + from + "GROUP BY post",
		"SELECT post, count(*) OVER ()" + from,
	} {
		i.warm(t, query, 1, 2)
		i.warm(t, query, 3, 4)
		i.wantHit(t, false, query, 1, 4)
	}
}

func TestUnprofitableLayoutIsSuspendedForMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		paying, losing := sqlcache.BudgetAfter(5000, 5000), sqlcache.BudgetAfter(5000, 0)
		before := losing()
		if !paying() || before {
			t.Errorf("with hits it is allowed: %t, and without: %t", paying(), before)
		}
		time.Sleep(time.Minute)
		if !losing() {
			t.Error("it is still suspended")
		}
	})
}
