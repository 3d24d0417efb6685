package node_test

import (
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// A write that the owner lacks has not been acknowledged, as when an earlier owner died during it.
func TestFetchAcceptsAReplyThatLacksAFailedWrite(t *testing.T) {
	nodes := nodetest.Start(t, 2)
	groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
	reader, owner := groups[0], groups[1]
	key := ownedBy(nodes[1], "scores", 1)[0]
	if err := owner.Set(t.Context(), key, node.Value{Data: []byte("v")}); err != nil {
		t.Fatal(err)
	}
	reader.InvalidateHere(key)

	if v, err := reader.Get(t.Context(), key); err != nil || v.String() != "v" {
		t.Errorf("Get = %q, %v", v, err)
	}
	if values, err := reader.GetMany(t.Context(), []string{key}); err != nil || values[key].String() != "v" {
		t.Errorf("GetMany = %q, %v", values, err)
	}
}
