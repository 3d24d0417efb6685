package node_test

import (
	"errors"
	"flag"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestTheOwnerOfAHotKeyServesLittleOfIt(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(5)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load, HotTTL: time.Minute})
		key := ownedBy(nodes[0], "scores", 1)[0]
		get := func(times int) {
			var all sync.WaitGroup
			for _, g := range groups {
				all.Go(func() {
					for range times {
						wantGet(t, g, key, key)
					}
				})
			}
			all.Wait()
		}
		get(200) // then the key is hot
		served := groups[0].Stats().Served
		const times = 2000
		get(times)
		own := groups[0].Stats().Served - served + times
		t.Logf("the owner answered %d of %d Gets on 5 nodes", own, 5*times)
		if own > 5*times*30/100 {
			t.Errorf("the owner answered %d of %d Gets", own, 5*times)
		}
	})
}

func TestGetManyKeepsCopiesOfTheHotKeysAlone(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2, broadcasting)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load, HotTTL: time.Minute})
		const rounds, cold, hot = 20, 70, 3
		keys := ownedBy(nodes[1], "scores", rounds*cold+hot)
		for _, key := range keys {
			mustGet(t, groups[1], key, key)
		}
		for some := range slices.Chunk(keys[hot:], cold) {
			if found, err := groups[0].GetMany(t.Context(), slices.Concat(some, keys[:hot])); err != nil || len(found) != cold+hot {
				t.Fatalf("found %d keys, %v", len(found), err)
			}
		}
		asker, owner := groups[0].Stats(), groups[1].Stats()
		if asker.Hot.Entries != hot || asker.Gets[node.SourceHot] == 0 {
			t.Errorf("%d copies with %d hits, want %d copies", asker.Hot.Entries, asker.Gets[node.SourceHot], hot)
		}
		if fetched := asker.Gets[node.SourcePeer]; owner.Served != fetched {
			t.Errorf("%d keys were served, but %d fetched", owner.Served, fetched)
		}
	})
}

var scanned = flag.Int("scan", 20_000, "how many keys TestAScanLeavesFewCopiesInAFullCache reads")

func TestAScanLeavesFewCopiesInAFullCache(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		const maxBytes = 256 << 10
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load, MaxBytes: maxBytes})
		for some := range slices.Chunk(testKeys(*scanned), 500) {
			if found, err := groups[0].GetMany(t.Context(), some); err != nil || len(found) != len(some) {
				t.Fatalf("found %d of %d: %v", len(found), len(some), err)
			}
		}
		if held := groups[0].Stats(); held.Hot.Bytes > maxBytes/64 || held.Owned.Bytes < maxBytes/2 {
			t.Errorf("a scan of %d keys left copies of %d bytes, and own keys of %d", *scanned, held.Hot.Bytes, held.Owned.Bytes)
		}
	})
}

func TestAMissingKeyIsLoadedOnceForAllNodes(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(5)
		o := &origin{answer: nothing}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, NegativeTTL: time.Hour})
		var all sync.WaitGroup
		for _, g := range groups {
			all.Go(func() {
				for range 200 {
					if _, err := g.Get(t.Context(), "Nobody"); !errors.Is(err, node.ErrNotFound) {
						t.Errorf("got %v, want ErrNotFound", err)
					}
				}
			})
		}
		all.Wait()
		if n := o.calls.Load(); n != 1 {
			t.Errorf("%d loads of a missing key", n)
		}
	})
}
