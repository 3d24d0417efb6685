//go:build unix

package differential_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
)

// The differential test compares what three members serve with what the database has. It also fails
// if a value is loaded again for no reason. A long run:
//
//	go test -v -run TestCachedResultsMatchTheDatabase . -comparisons=100000 -seed=2
//
// The seed decides the queries, the faults and the choices of each writer, but not their timing.
// "scripts/proof.sh postgresql" shows that the test finds a stale read.
var (
	seedFlag        = flag.Uint64("seed", 1, "the seed of the differential test")
	comparisonsFlag = flag.Int("comparisons", testenv.Size(300, 3_000), "how many Gets the differential test compares at least")
	bouncerFlag     = flag.Bool("bouncer", false, "connect the members of the differential test through PgBouncer")
)

func TestCachedResultsMatchTheDatabase(t *testing.T) {
	if testenv.Race {
		testenv.Long(t)
	}
	t.Parallel()
	d := startDifferential(t, pgmemo.Schema)
	defer func() { t.Log(d.summary()) }()
	for i := 0; i < minFaults || d.comparisons < *comparisonsFlag; i++ {
		d.isFirstCycle = i < len(faultCycle)
		d.runFault(faultAt(i))
		for _, finding := range d.findings {
			t.Error(finding)
		}
		if t.Failed() {
			return
		}
	}
	if d.cached < d.comparisons/10 || d.changed < d.comparisons/100 {
		t.Error("too few values were cached, or too few results have changed, to reveal stale reads")
	}
	if d.unchanged == 0 {
		t.Error("no value had to stay cached, so no needless load could be revealed")
	}
}

func TestABrokenFollowerFailsTheComparison(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for name, edit := range map[string]struct{ old, new string }{
		"it ignores open transactions": {"SELECT * FROM p2pcache.changes WHERE xid = ANY", "SELECT * FROM p2pcache.changes WHERE false AND xid = ANY"},
		"it drops row tags":            {"value = '*' OR strpos(value, '=') > 0", "value = '*'"},
	} {
		t.Run(name, func(t *testing.T) {
			if count := strings.Count(pgmemo.Schema, edit.old); count != 1 {
				t.Fatalf("the schema has %q %d times, want once", edit.old, count)
			}
			d := startDifferential(t, strings.Replace(pgmemo.Schema, edit.old, edit.new, 1))
			defer func() { t.Log(d.summary()) }()
			for d.stale == 0 {
				d.runRound(nil)
				if d.comparisons > 100_000 {
					t.Fatal("no read was stale")
				}
			}
		})
	}
}

// poolQueries is how many random queries are compared in a round. Each round replaces the oldest.
const poolQueries = 12

// differential is one run of the test.
type differential struct {
	t        *testing.T
	rand     *rand.Rand
	database database
	spare    *pgtest.Server // the standby before a switchover, and the old primary after it
	direct   *pgxpool.Pool  // to the primary, past the caches
	settings memberSettings
	members  []*memberProcess
	pool     []*pooledLookup // the oldest first
	reloads  reloadRule

	isFirstCycle bool // of faultCycle, which is all that a default run has

	writing sync.RWMutex // each burst shares it, so its holder may change the writers
	writers []*randomWriter

	findings []string
	differentialCounts
}

type differentialCounts struct {
	rounds, kills, crashes, switchovers int

	losses      int // of triggers
	alterations int // of the help desk
	definitions int // calls of changeDefinition
	migrations  int // that have committed while a first load was held
	races       int // commits that have passed a held reply
	comparisons int // of one Get on one member
	cached      int // comparisons of a value that was loaded before the round's Sync
	changed     int // comparisons whose right result differs from that of the last round
	unchanged   int // comparisons of a value that had to stay cached
	dying       int // comparisons after a kill, without waiting for the ring
	stale       int
	reloaded    int
	retries     atomic.Int64
}

// database is owned by the role app, which is no superuser.
type database struct {
	server *pgtest.Server
	name   string
}

func (d database) address(role string) string { return d.server.Address(pgtest.Port, role, d.name) }

type pooledLookup struct {
	Lookup
	firstRound int
	last       *Answer // of the database; nil before the first comparison
}

func startDifferential(t *testing.T, schema string) *differential {
	d := &differential{t: t, rand: seededRand(*seedFlag)}
	// Without statistics, the estimates are so high that JIT would compile the queries.
	server := pgtest.Start(t, "jit=off", "max_prepared_transactions=20")
	admin := database{server, "postgres"}.address("postgres")
	dbtest.Exec(t, admin, "CREATE ROLE app LOGIN")
	d.database = database{server, dbtest.NewDatabase(t, admin, schema, deskSchema()+deskRows()+randomSchema+watchRandomTables())}
	dbtest.Exec(t, d.database.address("postgres"), randomRows(d.rand))

	// The label keeps the members from joining another test that gets the port of a killed one.
	d.settings = memberSettings{Cluster: filepath.Base(server.Dir), Database: d.database.address("app")}
	if *bouncerFlag {
		d.settings.Database = server.Address(pgtest.BouncerPort, "app", d.database.name) + " default_query_exec_mode=exec"
	}
	for i := range 5 {
		d.writers = append(d.writers, newRandomWriter(fmt.Sprint("writer ", i), d.rand.Uint64()))
	}
	d.writers[0].isReplica = true
	d.writers[1].onlyMerges = true
	d.usePrimary(server)

	for range 3 {
		d.addMember()
	}
	d.findResets()
	d.findBatchReloads()
	for range poolQueries {
		d.pool = append(d.pool, d.newLookups()...)
	}
	return d
}

// usePrimary leads the test's own connections and those of future members to a server.
func (d *differential) usePrimary(server *pgtest.Server) {
	d.database.server = server
	d.settings.Server = server.Dir
	d.direct = dbtest.OpenPool(d.t, d.database.address("app")+" default_query_exec_mode=describe_exec")
	if *bouncerFlag {
		server.StartBouncer(d.t, "app", "postgres")
	}
	for _, w := range d.writers {
		w.database = d.database
	}
}

// newLookups returns those of one new query.
func (d *differential) newLookups() []*pooledLookup {
	first := d.newSeeds("")
	second := querySeeds{Text: first.Text, Args: d.rand.Uint64()}
	return []*pooledLookup{
		{Lookup: Lookup{queryLookup, first}, firstRound: d.rounds},
		{Lookup: Lookup{pickFrom(d.rand, queryLookup, batchLookup), second}, firstRound: d.rounds},
		{Lookup: Lookup{pickFrom(d.rand, pageLookup, pageLookup, itemsLookup), first}, firstRound: d.rounds},
	}
}

func (d *differential) newSeeds(from string) querySeeds {
	return querySeeds{Text: d.rand.Uint64(), Args: d.rand.Uint64(), From: from}
}

// runFault runs the quiet rounds before a fault, and then the fault. It stops at a finding.
func (d *differential) runFault(fault scheduledFault) {
	for i := 0; i < fault.quietRounds && len(d.findings) == 0; i++ {
		d.runRound(nil)
	}
	if len(d.findings) == 0 {
		fault.run(d)
	}
}

// runRound writes, calls Sync, and compares the pool. fault may be nil.
func (d *differential) runRound(fault func(*differential)) {
	d.rounds++
	fresh := d.newLookups()
	d.pool = append(d.pool[len(fresh):], fresh...)

	// The readers outlast the writers, so that Gets after Sync meet loads from before it.
	reading, stopReading := context.WithCancel(d.t.Context())
	readers := d.startReaders(reading)
	defer readers.Wait()
	defer stopReading()
	d.writeDuring(fault)
	d.awaitAgreement()

	syncedAt := d.sync()
	stopReading()
	c := d.ask(d.pool, syncedAt)
	d.findStaleReads(c)
	readers.Wait()
	d.findReloads(c, fault != nil)
}

// sync calls Sync on any member, and returns when that began.
func (d *differential) sync() time.Time {
	began := time.Now()
	dbtest.Check(d.t, pickFrom(d.rand, d.members...).sync())
	return began
}

// startReaders fills the caches through each member until ctx ends.
func (d *differential) startReaders(ctx context.Context) *sync.WaitGroup {
	readers := new(sync.WaitGroup)
	for _, m := range d.members {
		r := seededRand(d.rand.Uint64())
		readers.Go(func() {
			for ctx.Err() == nil {
				d.read(m, pickFrom(r, d.pool...).Lookup)
				time.Sleep(time.Millisecond)
			}
		})
	}
	return readers
}

// read may get a stale value, and faults may fail it. But no fault is a reason to refuse a query,
// because all tables are meant to be watched.
func (d *differential) read(m *memberProcess, l Lookup) {
	if _, err := m.get(l); isRefusal(err) {
		d.t.Errorf("refused query: %s: %v", l, err)
	}
}

// isRefusal looks at the text of an error, because net/rpc keeps nothing else.
func isRefusal(err error) bool {
	return err != nil && strings.Contains(err.Error(), pgmemo.ErrUntracked.Error())
}

// writeDuring runs one burst of each writer, and more for as long as a fault takes.
func (d *differential) writeDuring(fault func(*differential)) {
	var writers sync.WaitGroup
	defer writers.Wait()
	var isInFault atomic.Bool
	defer isInFault.Store(false)
	isInFault.Store(fault != nil)
	for _, w := range d.writers {
		writers.Go(func() {
			for more := true; more; more = isInFault.Load() {
				d.burst(w)
			}
		})
	}
	if fault != nil {
		fault(d)
	}
}

func (d *differential) burst(w *randomWriter) {
	d.writing.RLock()
	defer d.writing.RUnlock()
	if err := w.burst(d.t.Context()); err != nil {
		d.t.Error(err)
	}
}

func (d *differential) awaitAgreement() {
	dbtest.Eventually(d.t, "the members agree on the ring", d.isAgreed)
}

func (d *differential) isAgreed() bool {
	all := d.statuses()
	return !slices.ContainsFunc(all, func(s MemberStatus) bool {
		return !s.IsSettled || s.Members != len(all) || s.RingHash != all[0].RingHash
	})
}

func (d *differential) statuses() (all []MemberStatus) {
	for _, m := range d.members {
		all = append(all, m.status(d.t))
	}
	return all
}

// retry outlasts what a fault leaves behind, such as dead connections in a pool.
func (d *differential) retry(try func() error) error {
	const maxLoggedRetries = 50
	for began := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		err := try()
		if err == nil || isRefusal(err) || time.Since(began) > dbtest.Patience {
			return err
		}
		if d.retries.Add(1) <= maxLoggedRetries {
			d.t.Logf("round %d retries after: %.200s", d.rounds, err)
		}
	}
}

func (d *differential) summary() string {
	return fmt.Sprintf("seed %d, %d rounds: %d comparisons, %d served without a load, %d of changed results, "+
		"%d that had to stay cached, %d while a member was dying; "+
		"%d kills, %d crashes, %d switchovers, %d migrations during analyses, %d writes during loads, %d errors retried; "+
		"%d stale reads, %d needless loads",
		*seedFlag, d.rounds, d.comparisons, d.cached, d.changed, d.unchanged, d.dying,
		d.kills, d.crashes, d.switchovers, d.migrations, d.races, d.retries.Load(), d.stale, d.reloaded)
}
