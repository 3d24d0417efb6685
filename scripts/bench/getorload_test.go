//go:build !nogetorload

// bench.sh sets that tag for a baseline whose library lacks GetOrLoad.

package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidisaside"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

const getOrLoad = "p2pcache-getorload"

func init() {
	otherShops[getOrLoad] = openGetOrLoadShop
	otherShops[rueidisAside] = openAsideShop
}

// BenchmarkGetOrLoad has three replicas get rows, with a function in each call.
func BenchmarkGetOrLoad(b *testing.B) {
	at := newSite(b, nil)
	defer stopSystems()
	categories := shopCategories
	if testing.Short() {
		categories = shortCategories
	}
	all := []*shop{deployBuild(b, p2pcache, getOrLoad, os.Args[0], at, categories)}
	if takesPart(rueidisAside) {
		all = append(all, deployShop(b, rueidisAside, at, categories))
	}
	for _, updates := range updateShares(b) {
		name := fmt.Sprintf("reads=%v/updates=%d%%", rowLayer, updates)
		b.Run(name, func(b *testing.B) { compareShops(b, all, rowLayer, updates) })
	}
	name := fmt.Sprintf("reads=%v/updates=0%%", coldLayer) // last, because it evicts the rows
	b.Run(name, func(b *testing.B) { compareShops(b, all, coldLayer, 0) })
}

// BenchmarkGetOrLoadHit compares a hit of GetOrLoad with one of Get, in the same cache.
func BenchmarkGetOrLoadHit(b *testing.B) {
	db, err := openDatabase(startPostgres(b, "").createShop(b, p2pcache, shopCategories), new(atomic.Uint64))
	must(b, err)
	b.Cleanup(db.pool.Close)
	rows := startHitMembers(b, db, memoShared).shop.products
	s := &getOrLoadShop{rowsOnly{db}, rows}
	get := hitCase{get: getter(rows)}.prepare(b)
	getOrLoad := hitCase{get: func(id int) error {
		_, err := s.row(context.Background(), id)
		return err
	}}.prepare(b)
	for range turns() {
		get.run()
		getOrLoad.run()
	}
	reportFor(b, p2pcache, map[string]float64{"ns/hit": float64(time.Second) / getOrLoad.rate()})
	reportFor(b, "get", map[string]float64{"ns/hit": float64(time.Second) / get.rate()})
}

// rowsOnly is the part of a shop that caches nothing but rows.
type rowsOnly struct{ db database }

func (rowsOnly) page(context.Context, int) (page, error) { return "", errors.ErrUnsupported }
func (rowsOnly) list(context.Context, int) (list, error) { return list{}, errors.ErrUnsupported }

// load makes up a row with a negative id, so that a cold miss costs only the cache's work.
func (s rowsOnly) load(ctx context.Context, id int) (product, error) {
	if id < 0 {
		return product{ID: id, Cents: 999, Name: "0123456789abcdef0123456789abcdef"}, nil
	}
	found, err := s.db.products(ctx, []int{id})
	return found[id], err
}

type getOrLoadShop struct {
	rowsOnly
	rows *memo.Cache[int, product]
}

func openGetOrLoadShop(a *App, s ShopSetup, db database, address *string) (shopCache, error) {
	if err := a.Open(Setup{Client: p2pcache, Name: s.Name, IP: s.IP}, address); err != nil {
		return nil, err
	}
	tags, err := memo.NewTags(a.client.(*nodeClient).node, node.GroupConfig{Replicas: 2})
	if err != nil {
		return nil, err
	}
	rows, err := memo.New(tags, "products", sharedConfig[product]())
	return &getOrLoadShop{rowsOnly{db}, rows}, err
}

func (s *getOrLoadShop) row(ctx context.Context, id int) (product, error) {
	return s.rows.GetOrLoad(ctx, id, func(ctx context.Context) (product, error) { return s.load(ctx, id) })
}

func (s *getOrLoadShop) remove(ctx context.Context, c change) error {
	return s.rows.Remove(ctx, c.product)
}

type asideShop struct {
	rowsOnly
	rows rueidisaside.TypedCacheAsideClient[product]
}

func openAsideShop(_ *App, s ShopSetup, db database, _ *string) (shopCache, error) {
	client, err := rueidisaside.NewClient(rueidisaside.ClientOption{ClientOption: rueidis.ClientOption{InitAddress: []string{s.Redis}}})
	encode := func(p *product) (string, error) {
		data, err := msgpack.Marshal(p)
		return rueidis.BinaryString(data), err
	}
	decode := func(text string) (p *product, err error) {
		err = msgpack.Unmarshal([]byte(text), &p)
		return p, err
	}
	return &asideShop{rowsOnly{db}, rueidisaside.NewTypedCacheAsideClient(client, encode, decode)}, err
}

func (s *asideShop) row(ctx context.Context, id int) (product, error) {
	p, err := s.rows.Get(ctx, shopTTL, productKey(id), func(ctx context.Context, _ string) (*product, error) {
		p, err := s.load(ctx, id)
		return &p, err
	})
	if err != nil {
		return product{}, err
	}
	return *p, nil
}

func (s *asideShop) remove(ctx context.Context, c change) error {
	return s.rows.Del(ctx, productKey(c.product))
}

func TestShopsWithFunctionsLoadEachRowOnce(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "redis-server", "redis-server")
	at := newSite(t, nil)
	for _, name := range []string{getOrLoad, rueidisAside} {
		t.Run(name, func(t *testing.T) {
			defer stopSystemsAfter(len(started))
			s := deployShop(t, name, at, shortCategories)
			s.prepare(t, rowLayer, 0)
			if got, want := s.counts(t).reads, uint64(shortCategories*listLength); got != want {
				t.Errorf("%d queries for %d rows", got, want)
			}
		})
	}
}
