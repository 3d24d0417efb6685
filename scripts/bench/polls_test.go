package bench

import (
	"flag"
	"fmt"
	"maps"
	"net/rpc"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

const (
	tablesPerTenant = 10
	syncTimeout     = 10 * time.Second // for all calls of Sync in one cluster
)

var (
	tablesFlag = flag.String("tables", "10,5000", "numbers of tables that cached queries use, in ascending order")
	windowFlag = flag.Duration("window", 5*time.Second, "how long the polls are measured")
)

// BenchmarkPolls measures what the polls of idle members cost the database, and the latency of
// Sync. Only one cluster runs at a time, because one may take all cores.
func BenchmarkPolls(b *testing.B) {
	if *binFlag == "" {
		b.Skip("-bin is not given")
	}
	sizes := countsOf(b, "tables", *tablesFlag, tablesPerTenant)
	clusters := countsOf(b, "members", *membersFlag, 1)
	if testing.Short() {
		sizes = []int{2 * tablesPerTenant}
		clusters = []int{3, 4}
	}
	db := newTenantDatabase(b, filepath.Join(*binFlag, "pgmembers"))
	for _, tables := range sizes {
		must(b, db.grow(tables/tablesPerTenant))
		db.benchmark(b, clusters)
	}
}

// tenantDatabase has a schema for each tenant. All schemas have tables of the same names.
type tenantDatabase struct {
	server  postgres
	program string   // pgmembers
	queries []string // one for each tenant, which reads all its tables
}

func newTenantDatabase(t testing.TB, program string) *tenantDatabase {
	server := startPostgres(t, "")
	server.createDatabase(t, pgmemoPolling)
	must(t, server.execute(pgmemoPolling, pgmemo.Schema))
	return &tenantDatabase{server: server, program: program}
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
	return db.server.execute(pgmemoPolling, transactions...)
}

// benchmark measures a cluster at each size. The queries are loaded at the first size, because
// loads fail once the polls have overloaded the database.
func (db *tenantDatabase) benchmark(b *testing.B, sizes []int) {
	c := db.startCluster(b, sizes[0])
	defer c.stop()
	tables := len(db.queries) * tablesPerTenant
	for _, members := range sizes {
		c.call("Grow", members, nil)
		figures := c.measurePolls(*windowFlag)
		maps.Copy(figures, c.measureSync())
		reportAs(b, fmt.Sprintf("tables=%d/members=%d/peer=%s", tables, members, p2pcache), figures)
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
	cmd := exec.Command(db.program, db.server.address(pgmemoPolling)+" pool_max_conns=2")
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, start(cmd))
	c.client = rpc.NewClient(child{Reader: out, WriteCloser: in})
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
	must(c.t, c.db.server.execute(pgmemoPolling, terminate))
}

func (c *tenantCluster) call(method string, args, reply any) {
	c.t.Helper()
	if err := c.client.Call("Cluster."+method, args, reply); err != nil {
		c.t.Fatalf("%s: %v", method, err)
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
	testenv.Long(t)
	program := filepath.Join(t.TempDir(), "pgmembers")
	if out, err := exec.Command("go", "build", "-o", program, "./pgmembers").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	db := newTenantDatabase(t, program)
	must(t, db.grow(2))
	c := db.startCluster(t, 2)
	defer c.stop()
	if c.failedLoads > 0 {
		t.Errorf("%d loads have failed", c.failedLoads)
	}

	before := db.server.cpuTime(t)
	if figures := c.measureSync(); figures["sync-ns"] == 0 {
		t.Errorf("no Sync has returned: %v", figures)
	}
	if after := db.server.cpuTime(t); after <= before {
		t.Errorf("the server's CPU time went from %v to %v during polls", before, after)
	}
}
