package bench

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

// listsInOne is how many of the shop's lists make a long list.
const listsInOne = 10

// BenchmarkMemoHit has one of three members get what it holds: keys of a plain group that it owns,
// and that others own, and the shop's rows and lists. All take turns.
func BenchmarkMemoHit(b *testing.B) {
	ctx, m := context.Background(), startHitMembers(b)
	owned, copied := m.fillGroup(b)
	hits := []struct {
		of   string
		keys int
		get  func(i int) error
		load *load
	}{
		{of: "owned", keys: len(owned), get: func(i int) error { _, err := m.group.Get(ctx, owned[i]); return err }},
		{of: "copy", keys: len(copied), get: func(i int) error { _, err := m.group.Get(ctx, copied[i]); return err }},
		{of: "row", keys: shopCategories * listLength, get: func(i int) error { _, err := m.shop.products.Get(ctx, i); return err }},
		{of: "list", keys: shopCategories, get: func(i int) error { _, err := m.shop.lists.Get(ctx, i); return err }},
		{of: "long-list", keys: shopCategories / listsInOne, get: func(i int) error { _, err := m.longLists.Get(ctx, i); return err }},
	}
	for i, h := range hits {
		for n := range 2 * h.keys {
			must(b, h.get(n%h.keys))
		}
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
	queries := m.queries.Load()
	for range turns() {
		for _, h := range hits {
			h.load.run()
		}
	}
	if missed := m.queries.Load() - queries; missed > 0 {
		b.Fatalf("the hits have made %d queries", missed)
	}
	for _, h := range hits {
		figures := map[string]float64{"ns/hit": float64(time.Second) / h.load.rate(), "owned-hits": hits[0].load.rate() / h.load.rate()}
		b.Run("of="+h.of, func(b *testing.B) { reportFor(b, p2pcache, figures) })
	}
}

// hitMember is a member in this process, with a plain group and the caches of a shop.
type hitMember struct {
	*nodeClient
	shop      *memoShop
	longLists *memo.Cache[int, []product]
	queries   *atomic.Uint64 // of all members
}

// startHitMembers starts a cluster, and returns one of its members.
func startHitMembers(b *testing.B) *hitMember {
	queries := new(atomic.Uint64)
	db, err := openDatabase(startPostgres(b, "").createShop(b, p2pcache, shopCategories), queries)
	must(b, err)
	b.Cleanup(db.pool.Close)
	var members []*hitMember
	var addresses []string
	for range shopReplicas {
		m := &hitMember{queries: queries}
		m.nodeClient, err = newNodeClient(Setup{IP: "127.0.0.1"})
		must(b, err)
		b.Cleanup(func() { m.node.Close() })
		m.shop, err = newMemoShop(m.node, db, p2pcache)
		must(b, err)
		m.longLists, err = memo.New(m.shop.tags, "long-lists", memo.Config[int, []product]{
			GroupConfig: node.GroupConfig{TTL: shopTTL}, Codec: messagePack[[]product](), Load: m.loadLongList,
		})
		must(b, err)
		members, addresses = append(members, m), append(addresses, m.node.Self().GossipAddr)
	}
	for _, m := range members {
		must(b, m.node.Join(b.Context(), addresses...))
	}
	for _, m := range members {
		must(b, (&App{client: m.nodeClient}).Join(addresses, nil))
	}
	return members[0]
}

func (m *hitMember) loadLongList(ctx context.Context, number int) (rows []product, _ error) {
	for i := range listsInOne {
		l, err := m.shop.lists.Get(ctx, number*listsInOne+i)
		if err != nil {
			return nil, err
		}
		rows = append(rows, l.Products...)
	}
	return rows, nil
}

// fillGroup sets keys of the plain group. It returns as many that the member owns, and that it does
// not own, as the shop has rows.
func (m *hitMember) fillGroup(b *testing.B) (owned, others []string) {
	const count = shopCategories * listLength
	for _, key := range keyNames(0, 2*shopReplicas*count) {
		keys := &others
		if m.node.Owners(remoteGroup, key, 1)[0].Name == m.node.Self().Name {
			keys = &owned
		}
		if len(*keys) < count {
			*keys = append(*keys, strings.Clone(key))
			must(b, m.set(b.Context(), key, make([]byte, valueLength), shopTTL))
		}
	}
	return owned, others
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
