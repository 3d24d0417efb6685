package bench

import (
	"context"
	"fmt"
	"net/rpc"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
)

const (
	shopReplicas    = 3
	shortCategories = 8
)

var shopSystems = []string{p2pcache, goRedisCache, goRedisTinyLFU, "rueidis"}

// BenchmarkShop has three replicas serve pages that are made of lists of rows from PostgreSQL.
func BenchmarkShop(b *testing.B) {
	server, categories := startPostgres(b), shopCategories
	defer stopSystems()
	if testing.Short() {
		categories = shortCategories
	}
	var all []*shop
	for _, name := range shopSystems {
		if takesPart(name) {
			all = append(all, deployShop(b, name, server, categories))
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
	reads, old := make([]uint64, len(shops)), make([]uint64, len(shops))
	for i, s := range shops {
		all[i] = s.prepare(b, updates)
		all[i].warmUp()
		reads[i], old[i] = s.ledger.reads.Load(), s.ledger.oldPages.Load()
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
		requests := float64(all[i].tally.Operations)
		figures[i] = map[string]float64{
			"ops/s":             requests / all[i].took.Seconds(),
			"queries/1000":      1e3 * float64(s.ledger.reads.Load()-reads[i]) / requests,
			"old-pages/million": 1e6 * float64(s.ledger.oldPages.Load()-old[i]) / requests,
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

func deployShop(t testing.TB, name string, server postgres, categories int) *shop {
	s := &shop{deployment: &deployment{name: name}, categories: categories}
	setup := ShopSetup{System: name, Database: server.createShop(t, name, categories), Ledger: filepath.Join(t.TempDir(), "ledger")}
	var err error
	if s.ledger, err = mapLedger(setup.Ledger); err == nil && name != p2pcache {
		setup.Redis, _, err = startRedisServer()
	}
	if err != nil {
		t.Fatal(err)
	}
	for range shopReplicas {
		c, err := startSelf(appProgram, "")
		if err != nil {
			t.Fatal(err)
		}
		s.apps = append(s.apps, rpc.NewClient(c))
	}
	addresses := make([]string, shopReplicas)
	s.each(t, func(i int, app *rpc.Client) error { return app.Call("App.OpenShop", setup, &addresses[i]) })
	s.each(t, func(_ int, app *rpc.Client) error { return app.Call("App.Join", addresses, nil) })
	return s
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

// checkPromise fails if p2pcache has ever served an old page. The others promise nothing.
func (s *shop) checkPromise(t testing.TB) {
	if old := s.ledger.oldPages.Load(); s.name == p2pcache && old > 0 {
		t.Fatalf("%s has served %d old pages", s.name, old)
	}
}

func TestTheShopCountsOldPagesOfOtherReplicas(t *testing.T) {
	testenv.Program(t, "redis-server", "redis-server")
	server := startPostgres(t)
	for _, name := range shopSystems {
		t.Run(name, func(t *testing.T) {
			defer stopSystemsAfter(len(started))
			s := deployShop(t, name, server, shortCategories)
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

// BenchmarkMemoHit gets the shop's rows and lists from a node that holds them all, in turns with
// hits of a plain group.
func BenchmarkMemoHit(b *testing.B) {
	ctx, keys := context.Background(), keyNames(0, shopCategories*listLength)
	s, group := holdShop(b, len(keys))
	hits := []struct {
		of   string
		keys int
		get  func(i int) error
		load *load
	}{
		{of: "group", keys: len(keys), get: func(i int) error { _, err := group.Get(ctx, keys[i]); return err }},
		{of: "row", keys: len(keys), get: func(i int) error { _, err := s.products.Get(ctx, i); return err }},
		{of: "list", keys: shopCategories, get: func(i int) error { _, err := s.lists.Get(ctx, i); return err }},
	}
	for i, h := range hits {
		g, sequence := newGenerator(Traffic{Keys: h.keys, Alpha: 1}), make([]int, drawn)
		for n := range sequence {
			sequence[n] = g.draw()
		}
		hits[i].load = newLoad(b, 1, func(int) func() error {
			at := &cursor{}
			return func() error { return h.get(sequence[at.next()&(drawn-1)]) }
		})
		hits[i].load.warmUp()
	}
	for range turns() {
		for _, h := range hits {
			h.load.run()
		}
	}
	for _, h := range hits {
		figures := map[string]float64{"ns/hit": float64(time.Second) / h.load.rate(), "group-hits": hits[0].load.rate() / h.load.rate()}
		b.Run("of="+h.of, func(b *testing.B) { reportFor(b, p2pcache, figures) })
	}
}

// holdShop returns the caches of a node that has all lists, and a group of it that has some keys.
func holdShop(b *testing.B, keys int) (*memoShop, *node.Group) {
	must := func(err error) {
		if b.Helper(); err != nil {
			b.Fatal(err)
		}
	}
	db, err := openDatabase(startPostgres(b).createShop(b, p2pcache, shopCategories), new(atomic.Uint64))
	must(err)
	defer db.pool.Close() // so that a miss fails the benchmark
	c, err := newNodeClient(Setup{IP: "127.0.0.1"})
	must(err)
	b.Cleanup(func() { c.node.Close() })
	s, err := newMemoShop(c.node, db)
	must(err)
	for category := range shopCategories {
		_, err := s.lists.Get(b.Context(), category)
		must(err)
	}
	for _, key := range keyNames(0, keys) {
		must(c.set(b.Context(), key, make([]byte, valueLength), shopTTL))
	}
	return s, c.group
}
