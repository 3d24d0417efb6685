package node_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestAHintReachesTheLoaderButNotItsGets(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		inner := nodetest.Group(t, nodes, "inner", node.GroupConfig{Load: func(ctx context.Context, _ string) (node.Value, error) {
			return node.Value{Data: fmt.Append(nil, node.Hint(ctx)), TTL: -1}, nil
		}})[0]
		outer := nodetest.Group(t, nodes, "outer", node.GroupConfig{Load: func(ctx context.Context, _ string) (node.Value, error) {
			text := fmt.Append(nil, node.Hint(ctx))
			for _, n := range nodes {
				for _, ctx := range []context.Context{ctx, node.WithHint(ctx, 2)} {
					v, err := inner.Get(ctx, ownedBy(n, "inner", 1)[0])
					if err != nil {
						return v, err
					}
					text = append(text, v.Data...)
				}
			}
			return node.Value{Data: text}, nil
		}})[0]
		for _, n := range nodes {
			keys := ownedBy(n, "outer", 2)
			if v, err := outer.Get(node.WithHint(t.Context(), 7), keys[0]); string(v.Data) != "70202" {
				t.Errorf("the loaders got the hints %q, and the Get %v; want 70202", v.Data, err)
			}
			mustGet(t, outer, keys[1], "00202")
		}
	})
}
