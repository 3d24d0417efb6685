//go:build !release

package bench

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"
)

// noCache is the help desk or the blog whose reads all go to a database without triggers.
const noCache = "no-cache"

var requestsFlag = flag.Int("requests", 3000, "number of requests that each help desk or blog is measured for")

// phase is the type Phase of pgmembers.
type phase struct {
	Requests int
	Rate     float64
	Bulk     bool
}

// queryCounts is the type Counts of pgmembers.
type queryCounts struct{ Gets, Hits, Reloads, Unchanged int }

// helpDeskPlan says how long a help desk runs.
type helpDeskPlan struct {
	primes           bool // reads the working set first
	warmUp, measured int  // requests
}

var shortHelpDesk = helpDeskPlan{warmUp: 50, measured: 200}

// BenchmarkHelpDesk serves the same requests of a multi-tenant help desk with each version of
// pgmemo, and without a cache. One system runs at a time, so all the server's CPU time is its own.
func BenchmarkHelpDesk(b *testing.B) {
	if *requestsFlag < 1 {
		b.Fatalf("-requests must be positive, got %d", *requestsFlag)
	}
	versions := pgmemoVersions(b)
	versions = append(versions, pgmemoVersion{noCache, versions[0].program})
	plan := helpDeskPlan{primes: true, warmUp: 400, measured: *requestsFlag}
	if testing.Short() {
		plan = shortHelpDesk
	}
	server := startPostgres(b, "")
	for _, v := range versions {
		costs, byQuery := plan.run(b, server, v)
		reportFor(b, v.name, costs)
		if v.name == noCache {
			continue
		}
		var all queryCounts
		for _, query := range slices.Sorted(maps.Keys(byQuery)) {
			reportAs(b, "query="+query+"/peer="+v.name, byQuery[query].figures())
			all.add(byQuery[query])
		}
		reportAs(b, "query=all/peer="+v.name, all.figures())
	}
}

// run returns the figures of the measured requests, and their counts by query. It fails the test if
// a cached value is stale in the end.
func (p helpDeskPlan) run(t testing.TB, server postgres, v pgmemoVersion) (map[string]float64, map[string]queryCounts) {
	server.createDatabase(t, v.database())
	must(t, server.execute(v.database(), fmt.Sprintf(`CREATE SCHEMA "%s"`, v.database())))
	others := len(started)
	defer func() {
		stopSystemsAfter(others)
		// Otherwise autovacuum would process the database during the next measurement.
		must(t, server.execute("public", fmt.Sprintf(`DROP DATABASE "%s" WITH (FORCE)`, v.database())))
	}()
	client, pid := v.start(t, server, 4)
	call := func(method string, args, reply any) {
		if err := client.Call("HelpDesk."+method, args, reply); err != nil {
			t.Fatalf("%s: %s: %v", v.name, method, err)
		}
	}
	call("Start", v.name != noCache, nil)
	if p.primes {
		call("Prime", struct{}{}, nil)
	}
	call("Run", phase{Requests: p.warmUp, Rate: *rateFlag}, nil)

	var byQuery map[string]queryCounts
	databaseBefore := server.cpuTime(t)
	appBefore := exactCPUTime(t, []int{pid})
	began := time.Now()
	call("Run", phase{Requests: p.measured, Rate: *rateFlag, Bulk: true}, &byQuery)
	requests := float64(p.measured)
	costs := map[string]float64{
		"ops/s":         requests / time.Since(began).Seconds(),
		"db-cpu-ns/op":  float64(server.cpuTime(t)-databaseBefore) / requests,
		"app-cpu-ns/op": float64(exactCPUTime(t, []int{pid})-appBefore) / requests,
	}
	call("Verify", struct{}{}, nil)
	return costs, byQuery
}

func (c *queryCounts) add(other queryCounts) {
	c.Gets += other.Gets
	c.Hits += other.Hits
	c.Reloads += other.Reloads
	c.Unchanged += other.Unchanged
}

func (c queryCounts) figures() map[string]float64 {
	figures := map[string]float64{
		"hits-%":  100 * float64(c.Hits) / float64(c.Gets),
		"reloads": float64(c.Reloads),
	}
	if c.Reloads > 0 {
		figures["unchanged-%"] = 100 * float64(c.Unchanged) / float64(c.Reloads)
	}
	return figures
}

func TestTheHelpDeskHasHitsAndNoStaleValues(t *testing.T) {
	_, byQuery := shortHelpDesk.run(t, startPostgres(t, ""), buildPgmembers(t))
	if len(byQuery) != 6 {
		t.Errorf("want the counts of 6 queries, got %+v", byQuery)
	}
	var all queryCounts
	for _, c := range byQuery {
		all.add(c)
	}
	if all.Hits == 0 || all.Reloads == 0 {
		t.Errorf("want both hits and reloads, got %+v", byQuery)
	}
}
