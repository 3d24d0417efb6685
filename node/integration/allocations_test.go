package integration_test

import (
	"context"
	"errors"
	"runtime/metrics"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestAHitAllocatesNothing(t *testing.T) {
	g := single(t, node.GroupConfig{})
	mustSet(t, g, "Tom", "630")
	ctx := t.Context()
	n := testing.AllocsPerRun(1000, func() {
		if s, err := g.GetString(ctx, "Tom"); s != "630" {
			t.Fatalf("got %q, %v", s, err)
		}
	})
	if n != 0 {
		t.Errorf("GetString makes %v allocations", n)
	}
	if n := testing.AllocsPerRun(1000, func() { mustGet(t, g, "Tom", "630") }); n > 1 {
		t.Errorf("Get makes %v allocations, want only that of the copy", n)
	}
}

func TestGetManyCopiesSmallValuesTogether(t *testing.T) {
	testenv.SkipUnderRace(t, "it counts allocations")
	g := single(t, node.GroupConfig{Load: echo().load})
	ctx, keys := t.Context(), testKeys(100)
	if n := testing.AllocsPerRun(100, func() { _, _ = g.GetMany(ctx, keys) }); n > 10 {
		t.Errorf("%v allocations for %d keys", n, len(keys))
	}
}

// costOfMisses returns the allocations and the new goroutines of all members for each key that the
// function get loads. It passes them in batches, and all belong to the last member.
func costOfMisses(t *testing.T, members, batch int, cfg node.GroupConfig, get func(*node.Group, []string) error) (allocs, goroutines float64) {
	t.Helper()
	testenv.SkipUnderRace(t, "it counts allocations")
	const count = 5000
	nodes := nodetest.Start(t, members)
	g := nodetest.Group(t, nodes, "scores", cfg)[0]
	keys := ownedBy(nodes[members-1], "scores", count+batch) // AllocsPerRun makes one more call
	created := []metrics.Sample{{Name: "/sched/goroutines-created:goroutines"}}
	metrics.Read(created)
	before := created[0].Value.Uint64()
	allocs = testing.AllocsPerRun(count/batch, func() {
		if err := get(g, keys[:batch]); err != nil {
			t.Fatal(err)
		}
		keys = keys[batch:]
	})
	metrics.Read(created)
	return allocs / float64(batch), float64(created[0].Value.Uint64()-before) / count
}

func loadNothing(context.Context, string) (node.Value, error) { return node.Value{}, nil }

func TestAColdGetCostsLittle(t *testing.T) {
	for members, most := range map[int]float64{1: 10, 2: 32} {
		allocs, goroutines := costOfMisses(t, members, 1, node.GroupConfig{Load: loadNothing}, func(g *node.Group, keys []string) error {
			_, err := g.GetString(t.Context(), keys[0])
			return err
		})
		if allocs > most || goroutines > 0.5 {
			t.Errorf("%d members: %v allocations and %v goroutines", members, allocs, goroutines)
		}
	}
}

func TestAColdGetManyStartsNoGoroutineForEachKey(t *testing.T) {
	loadMany := func(_ context.Context, keys []string) (map[string]node.Value, error) {
		values := make(map[string]node.Value, len(keys))
		for _, key := range keys {
			values[key] = node.Value{}
		}
		return values, nil
	}
	for members := 1; members <= 2; members++ {
		for mostAllocs, cfg := range map[float64]node.GroupConfig{5: {LoadMany: loadMany}, 14: {Load: loadNothing}} {
			allocs, goroutines := costOfMisses(t, members, 500, cfg, func(g *node.Group, keys []string) error {
				_, err := g.GetMany(t.Context(), keys)
				return err
			})
			if allocs > mostAllocs || goroutines > 0.5 {
				t.Errorf("%d members, LoadMany %v: %v allocations and %v goroutines for each key", members, cfg.LoadMany != nil, allocs, goroutines)
			}
		}
	}
}

func TestGetManyStartsNoLoadInAGroupWithoutAnOrigin(t *testing.T) {
	allocs, _ := costOfMisses(t, 2, 500, node.GroupConfig{}, func(g *node.Group, keys []string) error {
		found, err := g.GetMany(t.Context(), keys)
		if len(found) > 0 {
			t.Errorf("found %d keys in an empty group", len(found))
		}
		return err
	})
	if allocs > 4 {
		t.Errorf("%v allocations for each missing key", allocs)
	}
}

// A Get from a peer allocates the value, and nothing else on either node.
func TestAGetFromAPeerAllocatesLittle(t *testing.T) {
	nodes := nodetest.Start(t, 2)
	o := echo()
	groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1, Load: o.load})
	key := ownedBy(nodes[1], "scores", 1)[0]
	get := func() {
		if _, err := groups[0].GetString(context.Background(), key); err != nil {
			t.Fatal(err)
		}
	}
	// The count includes gossip, and what the nodes do just after their start. So the least counts.
	var counts []float64
	for range 10 {
		n := testing.AllocsPerRun(1000, get)
		if n <= 2 { // two, if a pool has been emptied
			return
		}
		counts = append(counts, n)
	}
	t.Errorf("%v allocations", counts)
}

func TestWriteOrGetOfAPeersKeyAllocatesLittleOnBothNodes(t *testing.T) {
	testenv.SkipUnderRace(t, "it counts allocations")
	nodes := nodetest.Start(t, 2)
	g := nodetest.Group(t, nodes, "scores", node.GroupConfig{MaxBytes: 1 << 20, HotTTL: -1})[0] // without copies
	ctx, keys, value := context.Background(), ownedBy(nodes[1], "scores", 2), make([]byte, 100)
	var last node.Item
	for _, test := range []struct {
		name string
		most float64
		call func() error
	}{
		{"Set", 2, func() error { return g.Set(ctx, keys[0], node.Value{Data: value}) }},
		{"Put", 2, func() (err error) {
			last, err = g.Update(ctx, keys[0], node.Update{Op: node.Put, Data: value})
			return err
		}},
		{"Put with a cas number", 3, func() (err error) {
			last, err = g.Update(ctx, keys[0], node.Update{Op: node.Put, Data: value, CAS: last.CAS})
			return err
		}},
		{"GetString", 1, func() error {
			_, err := g.GetString(ctx, keys[0])
			return err
		}},
		{"Remove", 3, func() error { return g.Remove(ctx, keys[1]) }},
		{"Get of a missing key", 2, func() error {
			if _, err := g.Get(ctx, keys[1]); !errors.Is(err, node.ErrNotFound) {
				return errors.Join(errors.New("the key is not missing"), err)
			}
			return nil
		}},
	} {
		// The count includes gossip, and what the nodes do just after their start. So the least
		// counts.
		least := 1000.0
		for try := 0; try < 20 && least > test.most; try++ {
			least = min(least, testing.AllocsPerRun(1000, func() {
				if err := test.call(); err != nil {
					t.Fatal(err)
				}
			}))
		}
		if least > test.most {
			t.Errorf("%s: %v allocations, want at most %v", test.name, least, test.most)
		}
	}
}
