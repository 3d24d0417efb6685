package node_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestAKeyThatMovesHasNoStrayAndNoOldCopy(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, keys := s.start(3), testKeys(300)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		for _, key := range keys {
			mustSet(t, groups[0], key, "old")
			mustGet(t, groups[1], key, "old")
		}
		joiner := s.node("fourth")
		groups = append(groups, nodetest.Group(t, []*node.Node{joiner}, "scores", node.GroupConfig{})...)
		join(t, joiner, nodes[0])
		for _, key := range keys {
			mustSet(t, groups[3], key, "new")
			for _, g := range groups {
				mustGet(t, g, key, "new")
			}
		}
		time.Sleep(3 * time.Second)
		if n := held(groups); n != len(keys) {
			t.Errorf("%d entries of %d keys", n, len(keys))
		}
		before := requests(groups[3])
		if mustSet(t, groups[3], ownedBy(joiner, "scores", 1)[0], "v"); requests(groups[3]) != before {
			t.Errorf("the joiner still tells %d members of a write", requests(groups[3])-before)
		}
	})
}

// The entries stay at their old owner. The removals must reach them there: the new owner takes its
// memory of them along when it dies.
func TestAStrayGetsTheWritesOfItsKey(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes[:1], "scores", node.GroupConfig{})
		keys := ownedBy(nodes[1], "scores", 20)
		for _, key := range keys {
			mustSet(t, groups[0], key, "v")
		}
		nodes[0].Handoff().Stop()
		late := nodetest.Group(t, nodes[1:], "scores", node.GroupConfig{})[0]
		if err := late.Remove(t.Context(), keys[1:]...); err != nil {
			t.Fatal(err)
		}
		nodes[1].Close()
		nodetest.WaitAgreed(t, nodes[0])
		mustGet(t, groups[0], keys[0], "v")
		for _, key := range keys[1:] {
			mustMiss(t, groups[0], key)
		}
	})
}

func TestWhatIsLoadedInPlaceOfAnOwnerThatLivesOnExpires(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(2)
		var state atomic.Value
		state.Store("old")
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: func(context.Context, string) (node.Value, error) {
			return node.Value{Data: []byte(state.Load().(string))}, nil
		}})
		key := ownedBy(nodes[0], "scores", 1)[0]
		synctest.Wait()
		seeAll(nodes[1]) // its view stays, whatever its checks find
		stoppers[0].stop()
		mustGet(t, groups[1], key, "old")
		state.Store("new")
		if err := groups[0].Remove(t.Context(), key); err != nil {
			t.Fatal(err)
		}
		mustGet(t, groups[1], key, "old") // it cannot reach the owner
		time.Sleep(node.DefaultHotTTL + time.Second)
		mustGet(t, groups[1], key, "new")
	})
}
