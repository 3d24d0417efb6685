package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestEachGetIsLookedAtWhileThereAreFew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, err := node.New(node.Config{})
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		g := nodetest.Group(t, []*node.Node{n}, "scores", node.GroupConfig{Load: echo().load})[0]
		for range 200_000 { // no time passes meanwhile
			mustGet(t, g, "frequent", "frequent")
		}
		time.Sleep(30 * time.Second)
		for range 37 {
			mustGet(t, g, "rare", "rare")
		}
		timed := g.Stats().GetSeconds[node.SourceLocal].Count
		if timed < 190_000 || timed > 210_000 {
			t.Errorf("%d of 200,000 hits were timed, or stood for", timed)
		}
		top, _ := n.MostRequested(10)
		if len(top) != 2 || top[0].Gets < 190_000 || top[0].Gets > 210_000 || top[1] != (node.KeyGets{Group: "scores", Key: "rare", Gets: 37}) {
			t.Errorf("%+v; want about 200,000 Gets of frequent, and 37 of rare", top)
		}
	})
}
