package bench

import (
	"fmt"
	"net"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

const (
	shopReplicas    = 3
	shortCategories = 8
)

var shopSystems = []string{p2pcache, memoByTags, goRedisCache, goRedisTinyLFU, "rueidis"}

// BenchmarkShop has three replicas serve pages that are made of lists of rows from PostgreSQL.
func BenchmarkShop(b *testing.B) { runShops(b, nil, shopSystems) }

// BenchmarkDelayedShop is BenchmarkShop with a host for each replica, each Redis server and
// PostgreSQL, and a delay between any two.
func BenchmarkDelayedShop(b *testing.B) {
	if *rttFlag == 0 {
		b.SkipNow()
	}
	hosts, err := newNetwork(b, *rttFlag)
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench: skipping the delay between hosts, which needs root and ip:", err)
		b.SkipNow()
	}
	runShops(b, hosts, shopSystems)
}

// site is where shops run.
type site struct {
	hosts *network // nil: loopback

	// The benchmark reaches PostgreSQL at its socket. The replicas may have to use its IP.
	socket, database postgres
}

func newSite(t testing.TB, hosts *network) site {
	s := site{hosts: hosts}
	if hosts == nil {
		s.socket = startPostgres(t, "")
		s.database = s.socket
		return s
	}
	hosts.onNewHost(t, func(ip string) { s.socket, s.database = startPostgres(t, ip), postgres(ip) })
	return s
}

func runShops(b *testing.B, hosts *network, systems []string) {
	site, categories := newSite(b, hosts), shopCategories
	defer stopSystems()
	if testing.Short() {
		categories = shortCategories
	}
	var all []*shop
	for _, name := range systems {
		if takesPart(name) {
			all = append(all, deployShop(b, name, site, categories))
		}
	}
	for _, updates := range countsOf(b, "writes", *writesFlag, 0) {
		if updates >= 100 {
			b.Fatalf("%d%% updates leave nothing to get", updates)
		}
		b.Run(fmt.Sprintf("updates=%d%%", updates), func(b *testing.B) { compareShops(b, all, updates) })
	}
}

// compareShops measures some shops in turns: as fast as they can, then at a rate.
func compareShops(b *testing.B, shops []*shop, updates int) {
	all := make([]*measurement, len(shops))
	before := make([]shopCounts, len(shops))
	for i, s := range shops {
		all[i] = s.prepare(b, updates)
		all[i].warmUp()
	}
	for i, s := range shops {
		before[i] = s.counts(b)
	}
	endProfile := all[0].profile()
	for range turns() {
		for _, m := range all {
			m.run()
		}
	}
	endProfile()
	figures := make([]map[string]float64, len(shops))
	for i, s := range shops {
		requests, after := float64(all[i].tally.Operations), s.counts(b)
		figures[i] = map[string]float64{
			"ops/s":             requests / all[i].took.Seconds(),
			"queries/1000":      1e3 * float64(after.reads-before[i].reads) / requests,
			"old-pages/million": 1e6 * float64(after.oldPages-before[i].oldPages) / requests,
		}
		if made := after.updates - before[i].updates; made > 0 && !usesRedis(s.name) {
			figures[i]["peer-requests/update"] = float64(after.peerRequests-before[i].peerRequests) / float64(made)
		}
	}
	measureLatencies(all, *rateFlag)
	for i, s := range shops {
		s.checkPromise(b)
		all[i].tally.addPercentiles(figures[i])
		reportFor(b, s.name, figures[i])
	}
}

// shop is the replicas of one system. It has its own tables, and its own Redis server.
type shop struct {
	*deployment
	categories int
	ledger     *ledger
}

// shopCounts says what has happened in a shop so far.
type shopCounts struct{ reads, oldPages, updates, peerRequests uint64 }

func (s *shop) counts(t testing.TB) shopCounts {
	c := shopCounts{reads: s.ledger.reads.Load(), oldPages: s.ledger.oldPages.Load(), updates: uint64(s.ledger.finished.Load())}
	for _, app := range s.apps {
		var sent uint64
		if err := app.Call("App.PeerRequests", struct{}{}, &sent); err != nil {
			t.Fatal(err)
		}
		c.peerRequests += sent
	}
	return c
}

func deployShop(t testing.TB, name string, at site, categories int) *shop {
	s := &shop{deployment: &deployment{name: name}, categories: categories}
	at.socket.createShop(t, name, categories)
	setup := ShopSetup{System: name, Database: at.database.address(name), Ledger: filepath.Join(t.TempDir(), "ledger")}
	var err error
	if s.ledger, err = mapLedger(setup.Ledger); err != nil {
		t.Fatal(err)
	}
	if usesRedis(name) {
		at.hosts.onNewHost(t, func(ip string) { setup.Redis = startRedisAt(t, ip) })
	}
	addresses := make([]string, shopReplicas)
	for i := range shopReplicas {
		at.hosts.onNewHost(t, func(ip string) {
			c, err := startSelf(appProgram, "")
			if err != nil {
				t.Fatal(err)
			}
			s.apps, setup.IP = append(s.apps, rpc.NewClient(c)), ip
			if err := s.apps[i].Call("App.OpenShop", setup, &addresses[i]); err != nil {
				t.Fatal(err)
			}
		})
	}
	s.each(t, func(_ int, app *rpc.Client) error { return app.Call("App.Join", addresses, nil) })
	if usesPgmemo(name) {
		s.each(t, func(_ int, app *rpc.Client) error { return app.Call("App.Follow", struct{}{}, nil) })
	}
	return s
}

// startRedisAt returns the address of a server that may not listen yet.
func startRedisAt(t testing.TB, ip string) string {
	port := unusedPort(t)
	if err := start(exec.Command("redis-server", append(redisArgs(ip, port), "--protected-mode", "no")...)); err != nil {
		t.Fatal(err)
	}
	return net.JoinHostPort(ip, port)
}

// prepare sets the percentage of updates, and has each replica get all pages.
func (s *shop) prepare(t testing.TB, updates int) *measurement {
	traffic := Traffic{Get: 100 - updates, Set: updates, Keys: s.categories, Alpha: 1}
	s.each(t, func(_ int, app *rpc.Client) error { return app.Call("App.Use", traffic, nil) })
	s.getPages(t)
	return &measurement{deployment: s.deployment, b: t}
}

func (s *shop) getPages(t testing.TB) {
	s.each(t, func(_ int, app *rpc.Client) error { return app.Call("App.GetPages", struct{}{}, nil) })
}

// checkPromise fails if a shop that calls Remove or Sync has ever served an old page. The others
// promise nothing.
func (s *shop) checkPromise(t testing.TB) {
	promises := usesMemo(s.name) || s.name == pgmemoSyncing
	if old := s.ledger.oldPages.Load(); promises && old > 0 {
		t.Fatalf("%s has served %d old pages", s.name, old)
	}
}

func TestTheShopCountsOldPagesOfOtherReplicas(t *testing.T) {
	testenv.Program(t, "redis-server", "redis-server")
	site := newSite(t, nil)
	for _, name := range append([]string{pgmemoSyncing}, shopSystems...) {
		t.Run(name, func(t *testing.T) {
			defer stopSystemsAfter(len(started))
			s := deployShop(t, name, site, shortCategories)
			m := s.prepare(t, 10)
			for _, u := range []Update{{Product: 0}, {Product: 1, Moves: true, To: 2}} {
				if err := s.apps[0].Call("App.Update", u, nil); err != nil {
					t.Fatal(err)
				}
			}
			s.getPages(t)
			var want uint64
			if name == goRedisTinyLFU { // the other replicas keep the pages of three categories
				want = 3 * (shopReplicas - 1)
			}
			// The invalidations of rueidis may still be on their way.
			if old := s.ledger.oldPages.Load(); old != want && name != "rueidis" {
				t.Errorf("%d old pages, want %d", old, want)
			}
			m.turn(0)
			s.checkPromise(t)
		})
	}
}
