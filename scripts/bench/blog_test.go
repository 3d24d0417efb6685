package bench

import (
	"cmp"
	"context"
	"database/sql"
	"flag"
	"fmt"
	"maps"
	"net/rpc"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
	"github.com/p2pcache/p2pcache/scripts/bench/blog"
)

const (
	blogInstances = 3
	blogCallers   = blogInstances * blogConnections

	// blogTurn is the number of requests in a turn.
	blogTurn = 200

	// noCache is the blog whose reads all go to a database without triggers.
	noCache = "no-cache"
)

var (
	requestsFlag   = flag.Int("requests", 3000, "number of requests that each blog is measured for")
	pollFlag       = flag.Duration("poll", 0, "pgmemo.Config.Poll of the blog (default: polls on demand)")
	statementsFlag = flag.Bool("statements", false, "print the hits and misses of each query of the blog")
)

// blogWorkload is a way to query, a percentage of requests that write, and a number of instances.
type blogWorkload struct {
	style     blog.Style
	writes    int
	instances int
}

func (w blogWorkload) String() string {
	queries := string(w.style)
	if w.instances != blogInstances {
		queries += fmt.Sprintf("-%d-instances", w.instances)
	}
	return fmt.Sprintf("queries=%s/writes=%d%%", queries, w.writes)
}

// Writes read no lists, so the style does not matter if all requests write.
var blogWorkloads = []blogWorkload{
	{blog.Preload, 5, blogInstances},
	{blog.PerRow, 5, blogInstances},
	{blog.Preload, 30, blogInstances},
	{blog.Preload, 100, blogInstances},
	{blog.Preload, 5, 12},
}

// BenchmarkBlog serves the same requests of a blog with GORM through sqlcache, and without a cache.
func BenchmarkBlog(b *testing.B) { runBlogs(b, nil, blogWorkloads) }

// BenchmarkDelayedBlog is the first workload of BenchmarkBlog with a host for each instance and for
// PostgreSQL, and a delay between any two.
func BenchmarkDelayedBlog(b *testing.B) { runBlogs(b, delayedNetwork(b), blogWorkloads[:1]) }

func runBlogs(b *testing.B, hosts *network, workloads []blogWorkload) {
	requests := *requestsFlag
	if testing.Short() {
		requests = blogTurn
	}
	if requests < 1 {
		b.Fatalf("-requests must be positive, got %d", requests)
	}
	for _, w := range workloads {
		b.Run(w.String(), func(b *testing.B) {
			defer stopSystemsAfter(len(started))
			setup := BlogSetup{Style: w.style, Poll: *pollFlag}
			blogs := []*blogSystem{deployBlog(b, p2pcache, w.instances, hosts, setup), deployBlog(b, noCache, w.instances, hosts, setup)}
			traffic := newBlogTraffic(w.writes, blogs[0].ledger.values)

			warmUp := traffic.take(requests)
			if !testing.Short() {
				warmUp = append(publicPages(), warmUp...)
			}
			for _, s := range blogs {
				s.warmUp(warmUp)
			}
			endProfile := blogs[0].profile(b)
			compareBlogs(b, blogs, traffic.take(requests), 0)
			endProfile()
			if *rateFlag > 0 && w == blogWorkloads[0] {
				compareBlogs(b, blogs, traffic.take(requests), *rateFlag)
			}
			blogs[0].compareWithDatabase(traffic)
		})
	}
}

// compareBlogs serves some requests in turns: at a rate, or as fast as possible if that is 0.
func compareBlogs(b *testing.B, blogs []*blogSystem, requests []blog.Request, rate float64) {
	all := make([]*blogMeasurement, len(blogs))
	for i, s := range blogs {
		all[i] = s.measure()
	}
	for turn := range slices.Chunk(requests, blogTurn) {
		for _, m := range all {
			m.run(turn, rate)
		}
	}
	load := "full"
	if rate > 0 {
		load = fmt.Sprintf("%.0frps", rate)
	}
	for _, m := range all {
		reportAs(b, "load="+load+"/peer="+m.name, m.figures())
	}
}

// blogSystem is the instances of one system. It has a server of its own, so that all CPU time of
// that server counts.
type blogSystem struct {
	*deployment
	t      testing.TB
	server postgres
	ledger *blogLedger
}

func deployBlog(t testing.TB, name string, instances int, hosts *network, setup BlogSetup) *blogSystem {
	at := newSite(t, hosts)
	s := &blogSystem{deployment: &deployment{name: name}, t: t, server: at.socket}
	s.createTables()
	s.ledger = newBlogLedger(readBlogFacts(t, s.server.address("public")))

	addresses := make([]string, instances)
	for i := range instances {
		hosts.onNewHost(t, func(ip string) {
			c, err := startSelf(blogProgram, "")
			must(t, err)
			s.apps = append(s.apps, rpc.NewClient(c))
			s.appPIDs = append(s.appPIDs, c.pid)
			if s.isCached() {
				must(t, s.apps[i].Call("App.Open", Setup{Client: p2pcache, IP: ip}, &addresses[i]))
			}
		})
	}
	if s.isCached() {
		s.each(t, func(_ int, app *rpc.Client) error { return app.Call("App.Join", addresses, nil) })
	}
	setup.Database = at.database.address("public")
	setup.IsCached = s.isCached()
	s.each(t, func(_ int, app *rpc.Client) error { return app.Call("BlogInstance.Open", setup, nil) })
	return s
}

func (s *blogSystem) isCached() bool { return s.name != noCache }

func (s *blogSystem) createTables() {
	pool, err := sql.Open("pgx", s.server.address("public"))
	must(s.t, err)
	defer pool.Close()
	app, err := blog.New(pool, blog.Preload)
	must(s.t, err)
	must(s.t, app.Migrate())
	must(s.t, s.server.execute("public", blogRows))
	if s.isCached() {
		must(s.t, s.server.execute("public", pgmemo.Schema, "SELECT p2pcache.watch_all()"))
	}
	// Otherwise autovacuum would process the tables during a measurement.
	must(s.t, s.server.execute("public", "VACUUM ANALYZE"))
}

// serve sends each request to the next instance, with at most blogCallers at a time. It fails the
// test on a stale read.
func (s *blogSystem) serve(requests []blog.Request, rate float64) (tally Tally) {
	var mu sync.Mutex // guards tally
	var callers errgroup.Group
	callers.SetLimit(blogCallers)
	began := time.Now()
	for i, r := range requests {
		if rate > 0 {
			time.Sleep(time.Until(began.Add(time.Duration(float64(i) / rate * float64(time.Second)))))
		}
		callers.Go(func() error {
			took, err := s.serveOne(s.apps[i%len(s.apps)], r)
			mu.Lock()
			defer mu.Unlock()
			tally.Operations++
			if r.Action.Writes() {
				tally.UpdateLatencies = append(tally.UpdateLatencies, took)
			} else {
				tally.Latencies = append(tally.Latencies, took)
			}
			return err
		})
	}
	must(s.t, callers.Wait())
	return tally
}

func (s *blogSystem) serveOne(instance *rpc.Client, r blog.Request) (took time.Duration, err error) {
	end := s.ledger.begin(r)
	began := time.Now()
	var response blog.Response
	err = instance.Call("BlogInstance.Serve", r, &response)
	took = time.Since(began)
	if err == nil {
		err = end(response)
	}
	if err != nil {
		return 0, fmt.Errorf("%s: %+v: %w", s.name, r, err)
	}
	return took, nil
}

// warmUp serves some requests. Without a cache, a few turns suffice to prepare the statements, but
// all writes must run.
func (s *blogSystem) warmUp(requests []blog.Request) {
	if !s.isCached() {
		first := max(0, len(requests)-3*blogTurn)
		isRead := func(r blog.Request) bool { return !r.Action.Writes() }
		requests = append(slices.DeleteFunc(slices.Clone(requests[:first]), isRead), requests[first:]...)
	}
	s.serve(requests, 0)
}

// compareWithDatabase checks whole responses, of which the ledger knows only some numbers.
func (s *blogSystem) compareWithDatabase(traffic *blogTraffic) {
	for i := range blogTurn {
		must(s.t, s.apps[i%len(s.apps)].Call("BlogInstance.Compare", traffic.read(), nil))
	}
}

// statements sums those of all instances, by text.
func (s *blogSystem) statements() map[string]sqlcache.Statement {
	sums := make(map[string]sqlcache.Statement)
	for _, app := range s.apps {
		var all []sqlcache.Statement
		must(s.t, app.Call("BlogInstance.Statements", struct{}{}, &all))
		for _, statement := range all {
			sum := sums[statement.SQL]
			sum.Hits += statement.Hits
			sum.Misses += statement.Misses
			sum.Passed += statement.Passed
			sum.Reason = cmp.Or(statement.Reason, sum.Reason)
			sums[statement.SQL] = sum
		}
	}
	return sums
}

// cacheBackends returns the processes of the server that serve the cache's own connections.
func (s *blogSystem) cacheBackends() (polling, others []int) {
	const query = `SELECT array_agg(pid) FILTER (WHERE polls), array_agg(pid) FILTER (WHERE NOT polls)
		FROM pg_stat_activity, LATERAL (SELECT query ~ '(news|rows)_after|maintain') kind(polls)
		WHERE application_name = $1`
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, s.server.address("public"))
	must(s.t, err)
	defer conn.Close(ctx)
	must(s.t, conn.QueryRow(ctx, query, cacheApplication).Scan(&polling, &others))
	return polling, others
}

// blogMeasurement sums the turns of a system.
type blogMeasurement struct {
	*blogSystem
	before           map[string]sqlcache.Statement
	polling, lookups []int // see cacheBackends

	tally                                     Tally
	took                                      time.Duration
	appCPU, databaseCPU, pollsCPU, lookupsCPU time.Duration
}

func (s *blogSystem) measure() *blogMeasurement {
	m := &blogMeasurement{blogSystem: s}
	if s.isCached() {
		m.before = s.statements()
		m.polling, m.lookups = s.cacheBackends()
	}
	return m
}

func (m *blogMeasurement) run(requests []blog.Request, rate float64) {
	databaseBefore := m.server.cpuTime(m.t)
	appBefore := exactCPUTime(m.t, m.appPIDs)
	sincePolls := startCPUClocks(m.polling)
	sinceLookups := startCPUClocks(m.lookups)
	began := time.Now()
	m.tally.add(m.serve(requests, rate))
	m.took += time.Since(began)
	m.pollsCPU += sincePolls()
	m.lookupsCPU += sinceLookups()
	m.appCPU += exactCPUTime(m.t, m.appPIDs) - appBefore
	m.databaseCPU += m.server.cpuTime(m.t) - databaseBefore
}

// startCPUClocks returns a function that tells the CPU time of some processes since the call. It
// leaves out those that have ended.
func startCPUClocks(pids []int) (since func() time.Duration) {
	before := make(map[int]time.Duration)
	for _, pid := range pids {
		if cpu, err := cpuClock(pid); err == nil {
			before[pid] = cpu
		}
	}
	return func() (sum time.Duration) {
		for pid, earlier := range before {
			if cpu, err := cpuClock(pid); err == nil {
				sum += cpu - earlier
			}
		}
		return sum
	}
}

func (m *blogMeasurement) figures() map[string]float64 {
	requests := float64(m.tally.Operations)
	figures := map[string]float64{
		"ops/s":         requests / m.took.Seconds(),
		"db-cpu-ns/op":  float64(m.databaseCPU) / requests,
		"app-cpu-ns/op": float64(m.appCPU) / requests,
	}
	addLatencies(figures, "read", m.tally.Latencies)
	addLatencies(figures, "write", m.tally.UpdateLatencies)
	if m.isCached() {
		hits, selects := m.countSelects()
		figures["served-%"] = 100 * float64(hits) / float64(selects)
		figures["selects/op"] = float64(selects) / requests
		figures["polls-cpu-ns/op"] = float64(m.pollsCPU) / requests
		figures["lookups-cpu-ns/op"] = float64(m.lookupsCPU) / requests
	}
	return figures
}

func (m *blogMeasurement) countSelects() (hits, selects uint64) {
	now := m.statements()
	for _, text := range slices.Sorted(maps.Keys(now)) {
		s := now[text]
		s.Hits -= m.before[text].Hits
		s.Misses -= m.before[text].Misses
		s.Passed -= m.before[text].Passed
		hits += s.Hits
		selects += s.Hits + s.Misses + s.Passed
		if *statementsFlag {
			fmt.Fprintf(os.Stderr, "%6d hits %6d misses %6d passed  %s  %s\n", s.Hits, s.Misses, s.Passed, text, s.Reason)
		}
	}
	return hits, selects
}

func TestTheBlogHasHitsAndNoStaleReads(t *testing.T) {
	defer stopSystemsAfter(len(started))
	s := deployBlog(t, p2pcache, blogInstances, nil, BlogSetup{Style: blog.Preload, Timeouts: startTimeout})
	traffic := newBlogTraffic(30, s.ledger.values)
	m := s.measure()
	m.run(traffic.take(blogTurn), 0)
	if figures := m.figures(); figures["served-%"] == 0 || figures["db-cpu-ns/op"] == 0 {
		t.Errorf("want hits and CPU time, got %v", figures)
	}
	if s.ledger.checks == 0 {
		t.Error("no read was checked after a write")
	}
}
