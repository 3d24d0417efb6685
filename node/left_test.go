package node_test

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestANodeThatHasLeftKeepsNothing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		keys := append(ownedBy(nodes[0], "scores", 10), ownedBy(nodes[1], "scores", 10)...)
		for _, key := range keys {
			if err := groups[0].Set(t.Context(), key, node.Value{Data: []byte(key)}); err != nil {
				t.Fatal(err)
			}
		}
		nodes[1].Empty()
		for _, key := range keys[:10] {
			for range 50 { // often enough for copies to be kept
				mustGet(t, groups[1], key, key)
			}
		}
		if s := groups[1].Stats(); s.Owned.Entries+s.Hot.Entries > 0 {
			t.Errorf("it holds %d entries and %d copies", s.Owned.Entries, s.Hot.Entries)
		}
		drain(t, nodes[1])
		for _, key := range keys[10:] { // it takes none, and the next owner does
			if err := groups[0].Set(t.Context(), key, node.Value{Data: []byte("new")}); err != nil {
				t.Errorf("Set of a key of a node that has left: %v", err)
			}
			mustGet(t, groups[0], key, "new")
		}
	})
}

// drain takes a node off the ring, as Leave does first.
func drain(t *testing.T, n *node.Node) {
	t.Helper()
	if err := n.Cluster().Drain(t.Context()); err != nil {
		t.Fatal(err)
	}
	n.Peers().DrainSelf()
}

// A caller may go on until its node is closed. It must not take a key for absent meanwhile.
func TestAGetAtANodeThatLeavesFindsTheKeyOrFails(t *testing.T) {
	nodes := nodetest.Start(t, 3)
	groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
	keys := testKeys(20)
	for _, key := range keys {
		mustSet(t, groups[0], key, key)
	}
	var callers sync.WaitGroup
	for _, key := range keys {
		callers.Go(func() {
			for {
				v, err := groups[2].Get(t.Context(), key)
				if errors.Is(err, node.ErrClosed) {
					return
				}
				if err != nil || v.String() != key {
					t.Errorf("%s: got %q, %v", key, v, err)
					return
				}
			}
		})
	}
	if err := nodes[2].Leave(t.Context()); err != nil {
		t.Error(err)
	}
	callers.Wait()
}

func TestWhatIsSetAtANodeThatLeavesIsNotLost(t *testing.T) {
	for name, leave := range map[string]func(*node.Node){"as it hands over": func(n *node.Node) { n.Handoff().StopAccepting() }, "once it has": (*node.Node).Empty} {
		t.Run(name, func(t *testing.T) {
			nodes := nodetest.Start(t, 2)
			groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
			keys := ownedBy(nodes[0], "scores", 10)
			drain(t, nodes[0])
			leave(nodes[0])
			for i, key := range keys {
				mustSet(t, groups[i%2], key, "set") // here and from afar
			}
			for _, key := range keys {
				if _, has := groups[1].Held(key); !has {
					t.Errorf("%q is kept by the one that leaves alone", key)
				}
			}
		})
	}
}

func TestASetThatNobodyKeepsFailsAlikeEverywhere(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		n, v := s.start(1)[0], node.Value{Data: []byte("new")}
		n.Empty()
		g := nodetest.Group(t, []*node.Node{n}, "scores", node.GroupConfig{})[0]
		client := s.client(node.ClientConfig{Server: n.Self().HTTPAddr})
		for _, err := range []error{g.Set(t.Context(), "Tom", v), client.Set(t.Context(), "scores", "Tom", v)} {
			if missed := (*node.UnreachableError)(nil); !errors.As(err, &missed) {
				t.Errorf("got %v, want an UnreachableError", err)
			}
		}
	})
}

func TestASetUnderARingThatIsOutOfDateWaitsForItsOwner(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		key := ownedBy(nodes[2], "scores", 1)[0]
		seeRing(nodes[0], nodes[1])
		time.AfterFunc(time.Second, func() { seeAll(nodes[0]) })
		mustSet(t, groups[0], key, "set")
		if _, has := groups[2].Held(key); !has {
			t.Error("the owner does not have it")
		}
	})
}
