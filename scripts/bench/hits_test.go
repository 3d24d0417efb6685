package bench

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/memo"
)

const (
	// hitKeys is the number of keys of each case. With more keys, a case would miss the processor's
	// caches more often than the others.
	hitKeys = shopCategories

	listsInOne = 10 // how many of the shop's lists make a long list
)

// hitCase is one kind of hit in one system.
type hitCase struct {
	of, system string
	get        func(key int) error
}

// BenchmarkMemoHit has one of three members get what it holds: keys of a plain group that it owns,
// and that others own, and the shop's rows and lists, both local and shared. All take turns.
func BenchmarkMemoHit(b *testing.B) {
	queries := new(atomic.Uint64)
	db, err := openDatabase(startPostgres(b, "").createShop(b, p2pcache, shopCategories), queries)
	must(b, err)
	b.Cleanup(db.pool.Close)
	local := startHitMembers(b, db, p2pcache)
	shared := startHitMembers(b, db, memoShared)
	cases := slices.Concat(local.groupHits(b), local.memoHits(), shared.memoHits())

	loads := make([]*load, len(cases))
	for i, c := range cases {
		loads[i] = c.prepare(b)
	}
	before := queries.Load()
	for range turns() {
		for _, l := range loads {
			l.run()
		}
	}
	if missed := queries.Load() - before; missed > 0 {
		b.Fatalf("the hits have made %d queries", missed)
	}
	for i, c := range cases {
		reportAs(b, "of="+c.of+"/peer="+c.system, map[string]float64{
			"ns/hit":     float64(time.Second) / loads[i].rate(),
			"owned-hits": loads[0].rate() / loads[i].rate(),
		})
	}
}

// prepare gets all keys, and returns a caller that has warmed up.
func (c hitCase) prepare(b *testing.B) *load {
	for n := range 2 * hitKeys {
		must(b, c.get(n%hitKeys))
	}
	g := newGenerator(Traffic{Keys: hitKeys, Alpha: 1})
	sequence := make([]int, drawn)
	for n := range sequence {
		sequence[n] = g.draw()
	}
	l := newLoad(b, 1, func(int) func() error {
		at := &cursor{}
		return func() error { return c.get(sequence[at.next()&(drawn-1)]) }
	})
	l.warmUp()
	return l
}

// hitMember is a member in this process, with a plain group and the caches of a shop.
type hitMember struct {
	*nodeClient
	shop      *memoShop
	longLists *memo.Cache[int, []product]
}

// startHitMembers starts a cluster, and returns one of its members.
func startHitMembers(b *testing.B, db database, system string) *hitMember {
	var members []*hitMember
	var addresses []string
	for range shopReplicas {
		c, err := newNodeClient(Setup{IP: "127.0.0.1"})
		must(b, err)
		b.Cleanup(func() { c.node.Close() })
		m := &hitMember{nodeClient: c}
		m.shop, err = newMemoShop(m.node, db, system)
		must(b, err)
		longLists := partConfig[[]product](system)
		longLists.Load = m.loadLongList
		m.longLists, err = memo.New(m.shop.tags, "long-lists", longLists)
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

func (m *hitMember) groupHits(b *testing.B) []hitCase {
	ctx := context.Background()
	from := func(keys []string) func(int) error {
		return func(i int) error {
			_, err := getWithoutCopy(ctx, m.group, keys[i])
			return err
		}
	}
	owned, others := m.fillGroup(b)
	return []hitCase{{"owned", p2pcache, from(owned)}, {"copy", p2pcache, from(others)}}
}

func (m *hitMember) memoHits() []hitCase {
	return []hitCase{
		{"row", m.shop.system, getter(m.shop.products)},
		{"list", m.shop.system, getter(m.shop.lists)},
		{"long-list", m.shop.system, getter(m.longLists)},
	}
}

func getter[V any](c *memo.Cache[int, V]) func(key int) error {
	ctx := context.Background()
	return func(key int) error {
		_, err := c.Get(ctx, key)
		return err
	}
}

// loadLongList returns lists that overlap, so that there are as many as short ones.
func (m *hitMember) loadLongList(ctx context.Context, number int) (rows []product, _ error) {
	for i := range listsInOne {
		l, err := m.shop.lists.Get(ctx, (number+i)%shopCategories)
		if err != nil {
			return nil, err
		}
		rows = append(rows, l.Products...)
	}
	return rows, nil
}

// fillGroup sets keys of the plain group. It returns hitKeys that the member owns, and as many
// that it does not own.
func (m *hitMember) fillGroup(b *testing.B) (owned, others []string) {
	for _, key := range keyNames(0, 4*shopReplicas*hitKeys) {
		keys := &others
		if m.node.Owners(remoteGroup, key, 1)[0].Name == m.node.Self().Name {
			keys = &owned
		}
		if len(*keys) < hitKeys {
			*keys = append(*keys, strings.Clone(key))
			must(b, m.set(b.Context(), key, make([]byte, valueLength), shopTTL))
		}
	}
	return owned, others
}
