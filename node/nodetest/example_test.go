package nodetest_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// This test checks that a cluster of three members loads a key only once.
func Example() {
	var t *testing.T // the parameter of your test function

	var loads atomic.Int64
	nodes := nodetest.Start(t, 3)
	groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{
		Load: func(context.Context, string) (node.Value, error) {
			loads.Add(1)
			return node.Value{Data: []byte("630")}, nil
		},
	})
	for _, g := range groups {
		if v, err := g.Get(t.Context(), "Tom"); err != nil || string(v.Data) != "630" {
			t.Errorf("got %q, %v, want 630", v.Data, err)
		}
	}
	if got := loads.Load(); got != 1 {
		t.Errorf("got %d loads, want 1", got)
	}
}
