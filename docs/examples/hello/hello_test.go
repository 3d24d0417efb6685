package main

import (
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestEachNodeAnswers(t *testing.T) {
	members := nodetest.Start(t, 3)
	for _, squares := range nodetest.Group(t, members, "squares", node.GroupConfig{Load: square}) {
		if v, err := squares.Get(t.Context(), "12"); err != nil || string(v.Data) != "144" {
			t.Errorf("%s, %v", v.Data, err)
		}
	}
}
