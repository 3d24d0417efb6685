package node_test

import (
	"context"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestFetchKeepsLoadAfterBecomingOwner(t *testing.T) {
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

func TestAFetchGivesUpOnAnOwnerThatHasMissedAWrite(t *testing.T) {
	nodes := nodetest.Start(t, 2)
	load := func(context.Context, string) (node.Value, error) { return node.Value{}, nil }
	groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: load})
	reader, owner := groups[0], groups[1]
	key := ownedBy(nodes[1], "scores", 1)[0]
	if err := owner.Set(t.Context(), key, node.Value{Data: []byte("old")}); err != nil {
		t.Fatal(err)
	}
	reader.InvalidateHereLongAgo(key)

	if v, err := reader.Get(t.Context(), key); err != nil || v.String() == "old" {
		t.Errorf("Get = %q, %v", v, err)
	}
	if served := owner.Stats().Served; served > 2 {
		t.Errorf("the owner was asked %d times, want at most 2", served)
	}
}
