package node_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// The hot set takes a quarter of the cluster's memory, and the scan three times that memory. A key
// of the scan that is read twice was used once since its load, which does not make it popular.
func TestGetsOfAScanLeaveTheHotSetOfAClusterAlone(t *testing.T) {
	testenv.Long(t)
	const members, valueBytes, valuesPerMember = 3, 16 << 10, 64
	for _, c := range []struct {
		name                     string
		readers, replicas, reads int
	}{
		{"read through all members", members, 1, 1},
		{"read through one member, which has copies", 1, 1, 1},
		{"the scan reads each key twice", members, 1, 2},
		{"with replicas", members, 2, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				o := &origin{answer: func(context.Context, string) (node.Value, error) {
					return node.Value{Data: make([]byte, valueBytes)}, nil
				}}
				cfg := node.GroupConfig{Load: o.load, MaxBytes: valuesPerMember * valueBytes, Replicas: c.replicas}
				groups := nodetest.Group(t, s.start(members), "scores", cfg)
				loadsFor := func(g *node.Group, prefix string, keys, reads int) int {
					before := o.calls.Load()
					for i := range keys * reads {
						if _, err := g.Get(t.Context(), fmt.Sprint(prefix, i/reads)); err != nil {
							t.Fatal(err)
						}
					}
					return int(o.calls.Load() - before)
				}
				room := members * valuesPerMember / c.replicas
				for round := range 4 {
					loadsFor(groups[round%c.readers], "hot", room/4, 1)
				}
				time.Sleep(3 * lease) // heartbeats report the hits of copies
				loadsFor(groups[0], "cold", 3*room, c.reads)
				// Another member asks, so that the first one's copies do not hide what owners have lost.
				if lost := loadsFor(groups[1], "hot", room/4, 1); lost > 0 {
					t.Errorf("a scan has evicted %d of %d hot keys", lost, room/4)
				}
			})
		})
	}
}
