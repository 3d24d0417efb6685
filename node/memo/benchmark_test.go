package memo_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// A member that is alone has a lease without an end, so its hits read only the monotonic clock.
func BenchmarkHit(b *testing.B) {
	for _, members := range []int{1, 3} {
		b.Run(fmt.Sprint(members, " members"), func(b *testing.B) {
			const keys = 64
			var rows *memo.Cache[int, int]
			for _, n := range nodetest.Start(b, members) {
				tags := must(memo.NewTags(n, node.GroupConfig{}))(b)
				rows = must(memo.New(tags, "rows", memo.Config[int, int]{
					Load: func(_ context.Context, id int) (int, error) { return id, nil },
				}))(b)
			}
			ctx := b.Context()
			for id := range 100 * keys {
				must(rows.Get(ctx, id%keys))(b)
			}
			for id := 0; b.Loop(); id++ {
				if _, err := rows.Get(ctx, id%keys); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
