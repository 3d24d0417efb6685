package memo_test

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

func TestSmallValuesThatAreReadOnceDoNotStayDecoded(t *testing.T) {
	const cold = 5000
	var decodes int
	codec := node.JSON[int]()
	unmarshal := codec.Unmarshal
	codec.Unmarshal = func(data []byte) (int, error) {
		decodes++
		return unmarshal(data)
	}
	rows := must(memo.New(alone(t), "rows", memo.Config[int, int]{
		Codec: codec, Load: func(_ context.Context, id int) (int, error) { return id, nil },
	}))(t)
	for _, id := range append([]int{0}, sequence(0, cold)...) {
		must(rows.Get(t.Context(), id))(t)
	}
	for id, want := range map[int]int{0: 0, 1: 1, cold - 2: 0} { // read twice, long ago, and just now
		decodes = 0
		must(rows.Get(t.Context(), id))(t)
		must(rows.Get(t.Context(), id))(t)
		if decodes != want {
			t.Errorf("row %d was decoded %d more times, want %d", id, decodes, want)
		}
	}
}

func TestExpiredValuesLeaveTheHeapWithinAMinute(t *testing.T) {
	type result struct{ Text [64]byte }
	for name, isLocal := range map[string]bool{"shared": false, "Local": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := must(node.New(node.Config{}))(t) // package nodetest would keep the values
				defer n.Close()
				const lasting = 0
				var loads atomic.Int64
				load := func(ctx context.Context, id int) (*result, error) {
					loads.Add(1)
					memo.SetTTL(ctx, time.Duration(id)*time.Second)
					return &result{Text: [64]byte{byte(id)}}, nil
				}
				tags := must(memo.NewTags(n, defaults))(t)
				results := must(memo.New(tags, "results", memo.Config[int, *result]{Local: isLocal, Load: load}))(t)
				var values []weak.Pointer[result]
				for id := range 20 {
					values = append(values, weak.Make(must(results.Get(t.Context(), id))(t)))
				}
				time.Sleep(time.Minute)
				runtime.GC()
				for id, value := range values {
					if isKept := value.Value() != nil; isKept != (id == lasting) {
						t.Errorf("value %d is in the heap: %v", id, isKept)
					}
				}
				must(results.GetMany(t.Context(), []int{lasting, 1}))(t)
				group, _ := n.Group("results")
				if misses := group.Stats().Misses; loads.Load() != 21 || misses[node.MissExpiry] != 1 {
					t.Errorf("%d loads and the misses %v, want one more load, after an expiry", loads.Load(), misses)
				}
			})
		})
	}
}
