package node_test

import (
	"context"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestAMemberKeepsWhatItLoadsIfItBecameTheOwnerDuringTheFetch(t *testing.T) {
	nodes := nodetest.Start(t, 2)
	load := func(context.Context, string) (node.Value, error) { return node.Value{}, nil }
	g := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: load})[0]
	key := ownedBy(nodes[1], "scores", 1)[0]
	atFetch := g.View()
	if !g.KeepsBriefly(atFetch, key) {
		t.Error("a member keeps a key whose owner does not answer")
	}
	if err := nodes[1].Leave(t.Context()); err != nil {
		t.Fatal(err)
	}
	nodetest.WaitAgreed(t, nodes[0])
	if g.KeepsBriefly(atFetch, key) {
		t.Error("the new owner would load the key again")
	}
}
