//go:build unix

package sqlcache_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

const tokens = `CREATE TABLE tokens (name text PRIMARY KEY, user_id int REFERENCES users,
		expires timestamptz, wall timestamp, day date, minutes int DEFAULT 5);
	INSERT INTO tokens SELECT i, i % 2 + 1, at, at, at
	FROM generate_series(1, 6) i, LATERAL (SELECT timestamptz '2030-03-10 02:07Z' + i * interval '1 hour') t(at);
	INSERT INTO tokens VALUES ('null', 1), ('t', 3);
	CREATE VIEW valid AS SELECT name FROM tokens WHERE expires > now();
	CREATE FUNCTION in_tokyo() RETURNS int8 SET timezone = 'Asia/Tokyo' RETURN (SELECT count(*) FROM valid);
	SELECT p2pcache.watch_all()`

func TestComparisonsWithTheClock(t *testing.T) {
	runCases(t, map[string]func(*testing.T, string){
		"an argument hits between the nearest values":  testTimeArguments,
		"an argument without a type keeps its meaning": testUntypedTimes,
		"a token expires by the server's clock":        testExpiry,
		"current_date ends at the session's midnight":  testMidnight,
		"other uses of now() are not cached":           testOtherUsesOfNow,
	})
}

func verified(cfg *sqlcache.Config) { cfg.Verify = 1 }

// wantExact compares a query through the cache with the database, and reports whether it has hit.
func (i *instance) wantExact(t *testing.T, query string, args ...any) (hasHit bool) {
	t.Helper()
	before := totals(i).Hits
	got := describe(i.QueryContext(t.Context(), query, args...)) //nolint:rowserrcheck // describe does
	hasHit = totals(i).Hits > before
	want := describe(i.QueryContext(sqlcache.Bypass(t.Context()), query, args...)) //nolint:rowserrcheck // the same
	if sortedLines(got) != sortedLines(want) {
		t.Fatalf("%s with %v:\n got %s\nwant %s", query, args, got, want)
	}
	return hasHit
}

func sortedLines(text string) string { return strings.Join(slices.Sorted(strings.Lines(text)), "") }

// The times are around a change of New York's offset.
func testTimeArguments(t *testing.T, dsn string) {
	execAt(t, dsn, tokens)
	first := time.Date(2030, 3, 9, 21, 7, 0, 0, time.FixedZone("", -5*3600))
	for _, d := range drivers {
		i := startInstances(t, 1, d, dsn)[0].connect(t, d.connector(t, dsn+" timezone=America/New_York"))
		for condition, arg := range map[string]any{
			"user_id = $2 AND (expires IS NULL OR expires > $1)":                              1,
			"user_id IN (SELECT id FROM users WHERE id = $2) AND wall <= $1":                  2,
			"user_id = $2 AND wall < $1::timestamptz":                                         1,
			"user_id = $2 AND day <= $1":                                                      1,
			"expires >= $1::timestamptz - $2::interval":                                       "1 hour",
			"expires + interval '1 day' > $1::timestamptz + make_interval(days => $2)":        1,
			"user_id = $2 AND $1 BETWEEN expires AND expires + minutes * interval '1 minute'": 2,
		} {
			query := "SELECT name FROM tokens WHERE " + condition
			i.warm(t, query, first, arg)
			for _, hours := range []time.Duration{1, 4, 5, 6, 2} {
				at := first.Add(hours * time.Hour)
				for _, offset := range []time.Duration{-time.Second, -400, 0, 600, time.Microsecond, 6 * time.Minute, time.Minute} {
					i.wantExact(t, query, at.Add(offset), arg)
				}
				if !i.wantExact(t, query, at.Add(2*time.Minute), arg) {
					t.Fatalf("%s: %s has missed: %+v", d.name, query, i.cache.Statements())
				}
			}
		}
		check(t, i.cache.Close())
	}
}

func testUntypedTimes(t *testing.T, dsn string) {
	execAt(t, dsn, tokens)
	i := startInstances(t, 1, withPgx, dsn+" default_query_exec_mode=simple_protocol timezone=Asia/Tokyo")[0]
	first := time.Date(2030, 3, 10, 0, 0, 0, 0, time.UTC)
	for query, argument := range map[string]func(time.Time) any{
		"SELECT name FROM tokens WHERE day <= $1 AND expires > $1": func(at time.Time) any { return at },
		"SELECT name FROM tokens WHERE expires > $1":               func(at time.Time) any { return pgtype.Timestamp{Time: at, Valid: true} },
	} {
		i.warm(t, query, argument(first))
		for hours := range time.Duration(20) {
			i.wantExact(t, query, argument(first.Add(hours*time.Hour)))
		}
	}
}

func testExpiry(t *testing.T, dsn string) {
	const count = "SELECT count(*) FROM valid WHERE name = $1"
	execAt(t, dsn, tokens+"; UPDATE tokens SET expires = now() + interval '1 hour'")
	all := []*instance{startInstances(t, 1, withPgx, dsn)[0], startInstances(t, 1, withPq, dsn, verified)[0]}
	for _, i := range all {
		i.warm(t, count, "t")
	}
	early := must(all[0].BeginTx(t.Context(), nil))(t)
	defer early.Rollback()
	end := time.Now().Add(700 * time.Millisecond).Truncate(time.Millisecond)
	execAt(t, dsn, fmt.Sprintf("UPDATE tokens SET expires = '%s'", end.Format(time.RFC3339Nano)))
	for _, i := range all {
		i.cache.Poll(t.Context())
	}
	for n := 0; time.Since(end) < 50*time.Millisecond; n++ {
		began := time.Now()
		isValid := ask(t.Context(), t, all[n%2], count, "t") == "1"
		if (isValid && began.After(end)) || (!isValid && time.Now().Before(end)) {
			t.Fatalf("%v after its end, the token is valid: %t", began.Sub(end), isValid)
		}
		time.Sleep(200 * time.Microsecond)
	}
	all[0].warm(t, count, "t")
	if old, present := ask(t.Context(), t, early, count, "t"), ask(t.Context(), t, all[0], count, "t"); old != "1" || present != "0" {
		t.Errorf("an earlier transaction finds %s tokens, and a new query %s", old, present)
	}
	if got := totals(all[1]); got.Verified == 0 || got.Wrong > 0 {
		t.Errorf("Verify has counted %+v", got)
	}
}

func testMidnight(t *testing.T, dsn string) {
	const count = "SELECT count(*) FROM tokens WHERE day = current_date"
	execAt(t, dsn, tokens)
	i := startInstances(t, 1, withPgx, dsn)[0]
	i.SetMaxOpenConns(1)
	i.warm(t, count)
	midnight := time.Now().UTC().Add(1200 * time.Millisecond).Truncate(time.Second)
	must(i.ExecContext(t.Context(), "UPDATE tokens SET day = $1 WHERE name = 't'", midnight))(t)
	must(i.ExecContext(t.Context(), fmt.Sprintf("SET TIME ZONE INTERVAL '-%s'", midnight.Format(time.TimeOnly))))(t)
	i.warm(t, count)
	time.Sleep(time.Until(midnight))
	i.wantExact(t, count)
}

func testOtherUsesOfNow(t *testing.T, dsn string) {
	execAt(t, dsn, tokens)
	i := startInstances(t, 1, withPgx, dsn)[0]
	for _, query := range []string{
		"SELECT expires - now() FROM tokens WHERE expires > now()",
		"SELECT in_tokyo() FROM valid",
		"SELECT max(expires) > now() FROM tokens",
		"SELECT name FROM tokens WHERE expires > date_trunc('minute', now())",
	} {
		eventually(t, query+" is refused", func() bool {
			describe(i.QueryContext(t.Context(), query)) //nolint:rowserrcheck // describe does
			return strings.Contains(reasonOf(i, query), "function now")
		})
	}
}
