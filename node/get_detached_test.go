package node_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestGetAfterAWriteDoesNotWaitForTheLoadBeforeIt(t *testing.T) {
	type write = func(g *node.Group, ctx context.Context, key string) error
	remove := func(g *node.Group, ctx context.Context, key string) error { return g.Remove(ctx, key) }
	set := func(g *node.Group, ctx context.Context, key string) error {
		return g.Set(ctx, key, node.Value{Data: []byte(key)})
	}
	purge := func(g *node.Group, ctx context.Context, _ string) error { return g.Purge(ctx) }
	for name, writes := range map[string][]write{
		"remove": {remove}, "set": {set}, "prefix": {(*node.Group).RemovePrefix}, "purge": {purge}, "three loads hang": {remove, remove, remove},
	} {
		for _, many := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				simulate(t, func(t *testing.T, s simulation) {
					nodes, o := s.start(3), new(origin)
					o.answer = func(ctx context.Context, key string) (node.Value, error) {
						if int(o.calls.Load()) <= len(writes) {
							return node.Value{}, sleep(ctx, time.Hour)
						}
						return node.Value{Data: []byte(key)}, nil
					}
					groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load})
					key := ownedBy(nodes[0], "scores", 1)[0]
					for _, write := range writes {
						go groups[1].Get(t.Context(), key)
						time.Sleep(time.Second)
						if err := write(groups[2], t.Context(), key); err != nil {
							t.Fatal(err)
						}
					}
					began := time.Now()
					if many {
						wantMany(t, groups[1], []string{key})
					} else {
						mustGet(t, groups[1], key, key)
					}
					if took, loads := time.Since(began), int(o.calls.Load()); took > 10*time.Millisecond || loads > len(writes)+1 {
						t.Errorf("it took %v, and there were %d loads", took, loads)
					}
				})
			})
		}
	}
}

func TestGetOfAKeyThatIsRemovedAllTheTimeIsAnsweredByItsFirstLoad(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		o := &origin{answer: func(ctx context.Context, key string) (node.Value, error) {
			return node.Value{Data: []byte(key)}, sleep(ctx, time.Second)
		}}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load})
		key := ownedBy(nodes[0], "scores", 1)[0]
		endWarming()
		var answered atomic.Bool
		var remover sync.WaitGroup
		remover.Go(func() {
			for !answered.Load() && groups[0].Remove(t.Context(), key) == nil {
				time.Sleep(time.Millisecond)
			}
		})
		began := time.Now()
		wantGet(t, groups[1], key, key)
		if answered.Store(true); time.Since(began) > time.Second || o.calls.Load() > 6 {
			t.Errorf("it took %v and %d loads", time.Since(began), o.calls.Load())
		}
		remover.Wait()
	})
}
