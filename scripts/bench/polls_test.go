//go:build !release

package bench

import (
	"flag"
	"fmt"
	"net/rpc"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	tablesPerTenant = 10
	syncTimeout     = 10 * time.Second // for all calls of Sync in one cluster
)

var (
	tablesFlag = flag.String("tables", "500,5000", "numbers of tables that cached queries use, in ascending order")
	windowFlag = flag.Duration("window", 10*time.Second, "how long the polls are measured in each round")
	roundsFlag = flag.Int("rounds", 1, "rounds of the benchmarks that keep their set-up between rounds")
)

// BenchmarkPolls measures what the polls of idle members cost the database, and the latency of
// Sync. Only one cluster runs at a time, because one may take all cores.
func BenchmarkPolls(b *testing.B) {
	sizes := countsOf(b, "tables", *tablesFlag, tablesPerTenant)
	clusters := countsOf(b, "members", *membersFlag, 1)
	if testing.Short() {
		sizes = []int{2 * tablesPerTenant}
		clusters = []int{3, 4}
	}
	server := startPostgres(b, "")
	var databases []*tenantDatabase
	for _, v := range pgmemoVersions(b) {
		databases = append(databases, newTenantDatabase(b, server, v))
	}
	for _, tables := range sizes {
		var setUp errgroup.Group
		for _, db := range databases {
			setUp.Go(func() error { return db.grow(tables / tablesPerTenant) })
		}
		must(b, setUp.Wait())
		for _, db := range databases {
			db.benchmark(b, clusters)
		}
	}
}

// tenantDatabase has a schema for each tenant. All schemas have tables of the same names.
type tenantDatabase struct {
	server  postgres
	version pgmemoVersion
	queries []string // one for each tenant, which reads all its tables
}

func newTenantDatabase(t testing.TB, server postgres, v pgmemoVersion) *tenantDatabase {
	server.createDatabase(t, v.database())
	must(t, server.execute(v.database(), v.schema(t)))
	return &tenantDatabase{server: server, version: v}
}

// grow adds tenants up to a count, and watches their tables.
func (db *tenantDatabase) grow(count int) error {
	var transactions []string // one for all tenants would need too many locks
	for tenant := len(db.queries); tenant < count; tenant++ {
		statements := []string{fmt.Sprintf("CREATE SCHEMA tenant%d", tenant)}
		var reads []string
		for i := range tablesPerTenant {
			table := fmt.Sprintf("tenant%d.table%d", tenant, i)
			statements = append(statements,
				fmt.Sprintf("CREATE TABLE %s (id int PRIMARY KEY, amount int)", table),
				fmt.Sprintf("SELECT p2pcache.watch('%s')", table))
			reads = append(reads, fmt.Sprintf("(SELECT count(*) FROM %s WHERE id = 1)", table))
		}
		transactions = append(transactions, strings.Join(statements, ";"))
		db.queries = append(db.queries, "SELECT "+strings.Join(reads, " + "))
	}
	// Otherwise autovacuum would process the catalog during a measurement.
	transactions = append(transactions, "VACUUM ANALYZE")
	return db.server.execute(db.version.database(), transactions...)
}

// benchmark measures a cluster at each size. The queries are loaded at the first size, because
// loads fail once the polls have overloaded the database.
func (db *tenantDatabase) benchmark(b *testing.B, sizes []int) {
	c := db.startCluster(b, sizes[0])
	defer c.stop()
	tables := len(db.queries) * tablesPerTenant
	for _, members := range sizes {
		c.call("Grow", members, nil)
		name := fmt.Sprintf("tables=%d/members=%d/peer=%s", tables, members, db.version.name)
		for round := range *roundsFlag {
			reportAs(b, fmt.Sprintf("%s/round=%d", name, round+1), c.measurePolls(*windowFlag))
		}
		reportAs(b, name, c.measureSync())
	}
}

// tenantCluster is a process of the program pgmembers.
type tenantCluster struct {
	t      testing.TB
	db     *tenantDatabase
	client *rpc.Client
	others int // the number of processes that were started before it

	failedLoads int
	loaded      health // after the loads
}

// health is the type Health of pgmembers.
type health struct {
	Behind, Unsettled   int
	FailedPolls, Resets uint64
}

// startCluster returns a cluster that has loaded the queries of all tenants.
func (db *tenantDatabase) startCluster(t testing.TB, members int) *tenantCluster {
	c := &tenantCluster{t: t, db: db, others: len(started)}
	c.client, _ = db.version.start(t, db.server, 2)
	c.call("Grow", members, nil)
	c.call("Load", db.queries, &c.failedLoads)
	c.loaded = c.health()
	return c
}

// stop also ends the members' backends, which would finish their polls during the next measurement.
func (c *tenantCluster) stop() {
	stopSystemsAfter(c.others)
	const terminate = `SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
		WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()`
	must(c.t, c.db.server.execute(c.db.version.database(), terminate))
}

func (c *tenantCluster) call(method string, args, reply any) {
	c.t.Helper()
	if err := c.client.Call("Cluster."+method, args, reply); err != nil {
		c.t.Fatalf("%s: %s: %v", c.db.version.name, method, err)
	}
}

func (c *tenantCluster) health() (h health) {
	c.call("Health", struct{}{}, &h)
	return h
}

func (c *tenantCluster) measurePolls(window time.Duration) map[string]float64 {
	before := c.health()
	cpuBefore := c.db.server.cpuTime(c.t)
	began := time.Now()
	time.Sleep(window)
	cpu := c.db.server.cpuTime(c.t) - cpuBefore
	took := time.Since(began)
	after := c.health()
	return map[string]float64{
		"cpu-%":          100 * cpu.Seconds() / took.Seconds(),
		"failed-polls":   float64(after.FailedPolls - before.FailedPolls),
		"failed-loads":   float64(c.failedLoads),
		"members-behind": float64(after.Behind),
		"unsettled":      float64(after.Unsettled),
		"resets":         float64(after.Resets - c.loaded.Resets),
	}
}

// measureSync leaves out the latency if no call has returned in time.
func (c *tenantCluster) measureSync() map[string]float64 {
	var latencies []time.Duration
	c.call("Sync", syncTimeout, &latencies)
	figures := map[string]float64{"syncs": float64(len(latencies))}
	if len(latencies) > 0 {
		slices.Sort(latencies)
		figures["sync-ns"] = float64(latencies[len(latencies)/2])
	}
	return figures
}

func TestThePollsOfTenantsAreMeasured(t *testing.T) {
	server := startPostgres(t, "")
	db := newTenantDatabase(t, server, buildPgmembers(t))
	must(t, db.grow(2))
	c := db.startCluster(t, 2)
	defer c.stop()
	if c.failedLoads > 0 {
		t.Errorf("%d loads have failed", c.failedLoads)
	}

	before := server.cpuTime(t)
	if figures := c.measureSync(); figures["sync-ns"] == 0 {
		t.Errorf("no Sync has returned: %v", figures)
	}
	if after := server.cpuTime(t); after <= before {
		t.Errorf("the server's CPU time went from %v to %v during polls", before, after)
	}
}
