package node_test

import (
	"context"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestAWriteOfAPeersKeyAllocatesLittleOnBothNodes(t *testing.T) {
	nodes := nodetest.Start(t, 2)
	g := nodetest.Group(t, nodes, "scores", node.GroupConfig{MaxBytes: 1 << 20})[0]
	ctx, key, value := context.Background(), ownedBy(nodes[1], "scores", 1)[0], make([]byte, 100)
	for name, write := range map[string]func() error{
		"Set": func() error { return g.Set(ctx, key, node.Value{Data: value}) },
		"Put": func() error { _, err := g.Update(ctx, key, node.Update{Op: node.Put, Data: value}); return err },
	} {
		// The count includes gossip, and what the nodes do just after their start. So the least
		// counts.
		least := 1000.0
		for try := 0; try < 20 && least > 6; try++ {
			least = min(least, testing.AllocsPerRun(1000, func() {
				if err := write(); err != nil {
					t.Fatal(err)
				}
			}))
		}
		if least > 6 {
			t.Errorf("%s: %v allocations", name, least)
		}
	}
}
