package node_test

import (
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestANodeThatHasLeftKeepsNothing(t *testing.T) {
	nodes := nodetest.Start(t, 2)
	groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
	keys := append(ownedBy(nodes[0], "scores", 10), ownedBy(nodes[1], "scores", 10)...)
	for _, key := range keys {
		if err := groups[0].Set(t.Context(), key, node.Value{Data: []byte(key)}); err != nil {
			t.Fatal(err)
		}
	}
	nodes[1].Seal()
	for _, key := range keys[:10] {
		for range 50 { // often enough for copies to be kept
			if v, err := groups[1].Get(t.Context(), key); err != nil || v.String() != key {
				t.Fatalf("Get(%q) = %q, %v", key, v, err)
			}
		}
	}
	if s := groups[1].Stats(); s.Owned.Entries+s.Hot.Entries > 0 {
		t.Errorf("it holds %d entries and %d copies", s.Owned.Entries, s.Hot.Entries)
	}
	if err := nodes[1].Drain(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, key := range keys[10:] { // it takes none, and the next owner does
		if err := groups[0].Set(t.Context(), key, node.Value{Data: []byte("new")}); err != nil {
			t.Errorf("Set of a key of a node that has left: %v", err)
		}
		if v, err := groups[0].Get(t.Context(), key); err != nil || v.String() != "new" {
			t.Fatalf("Get(%q) = %q, %v", key, v, err)
		}
	}
}
