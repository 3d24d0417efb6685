package node_test

import (
	"errors"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// Without an origin, nobody else is asked after a peek. So peeks must go on, even after many in
// vain.
func TestWithoutAnOriginWhatAPreviousOwnerHoldsIsFound(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		keys := ownedBy(nodes[0], "scores", 40)
		for _, key := range keys {
			mustSet(t, groups[0], key, key)
		}
		seeRing(nodes[1], nodes[1])
		for _, key := range testKeys(200) {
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
