package node_test

import (
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestLeaveOfTheLastMemberFindsASeedThatHasJustRestarted(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		const seedAddr = "127.0.0.1:7946"
		start := func(gossip string) (*node.Node, *node.Group) {
			cfg := node.Config{Gossip: gossip}
			s.over(0, &cfg)
			n := standalone(t, cfg)
			g := nodetest.Group(t, []*node.Node{n}, "sessions", node.GroupConfig{Replicas: 2})[0]
			if err := n.Join(t.Context(), seedAddr); err != nil {
				t.Fatal(err)
			}
			return n, g
		}
		seed, _ := start(seedAddr)
		last, g := start("127.0.0.1:7947")
		nodetest.WaitAgreed(t, seed, last)
		keys := testKeys(20)
		for _, key := range keys {
			mustSet(t, g, key, key)
		}
		leaveNow(t, seed)
		time.Sleep(10 * time.Second)

		_, g = start(seedAddr)
		leaveNow(t, last)
		for _, key := range keys {
			mustGet(t, g, key, key)
		}
	})
}
