package node_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// Without an origin, nobody else is asked after a peek. So peeks must go on, even after many in
// vain.
func TestWithoutAnOriginWhatAPreviousOwnerHoldsIsFound(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(5)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		keys := ownedBy(nodes[0], "scores", 200)
		for _, key := range keys {
			mustSet(t, groups[0], key, key)
		}
		// The previous owner becomes the last holder, so that only the previous ring leads to it.
		previous := nodes[0].Self().Name
		seeHeavy(nodes[1], nodes[1:]...)
		isElsewhere := func(key string) bool {
			owners := nodes[1].Owners("scores", key, len(nodes))
			return owners[0].Name != nodes[1].Self().Name || owners[len(nodes)-1].Name != previous
		}
		if keys = slices.DeleteFunc(keys, isElsewhere); len(keys) == 0 {
			t.Fatal("no key has moved: the test shows nothing")
		}
		for _, key := range slices.DeleteFunc(testKeys(1000), isElsewhere) {
			if _, err := groups[1].Get(t.Context(), key); !errors.Is(err, node.ErrNotFound) {
				t.Fatalf("got %v for a key that nobody has, want ErrNotFound", err)
			}
		}
		for _, key := range keys {
			mustGet(t, groups[1], key, key)
		}
	})
}

// A member needs minutes to hand over gigabytes.
func TestPreviousOwnersAreAskedAsLongAsTheyMayHandOver(t *testing.T) {
	for size, asked := range map[int64]bool{64 << 20: false, 4 << 30: true} {
		simulate(t, func(t *testing.T, s simulation) {
			nodes := s.start(2)
			o := echo()
			groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, MaxBytes: size})
			key := ownedBy(nodes[0], "scores", 1)[0]
			mustGet(t, groups[0], key, key)
			seeRing(nodes[1], nodes[1])
			pauseFor(2 * time.Minute)
			mustGet(t, groups[1], key, key)
			if n := o.calls.Load(); (n == 1) != asked {
				t.Errorf("%d loads with groups of %d bytes", n, size)
			}
		})
	}
}
