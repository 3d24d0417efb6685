package node_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// changingRow is an origin whose keys have the value "old" until changed is set.
type changingRow struct {
	changed atomic.Bool
	value   node.Value
	err     error
}

func (r *changingRow) load(context.Context, string) (node.Value, error) {
	if r.changed.Load() {
		return r.value, r.err
	}
	return node.Value{Data: []byte("old")}, nil
}

func (r *changingRow) loadMany(ctx context.Context, keys []string) (map[string]node.Value, error) {
	v, err := r.load(ctx, "")
	found := make(map[string]node.Value)
	for _, key := range keys {
		if err == nil {
			found[key] = v
		}
	}
	return found, nil
}

// evict makes a member lose its entries of a group, without a write.
func evict(g *node.Group, keys []string) {
	for _, key := range keys {
		g.Evict(key)
	}
}

func wantNoneHeld(t *testing.T, groups []*node.Group, keys []string) {
	t.Helper()
	for i, g := range groups {
		for _, key := range keys {
			if held, ok := g.Held(key); ok && held.Bytes == len("old") {
				t.Errorf("member %d still has the old value of %q", i, key)
			}
		}
	}
}

func TestALoadThatLeavesNothingToKeepDropsTheOldValueEverywhere(t *testing.T) {
	for name, row := range testenv.Only(map[string]func() *changingRow{
		"absent":    func() *changingRow { return &changingRow{err: node.ErrNotFound} },
		"not kept":  func() *changingRow { return &changingRow{value: node.Value{Data: []byte("newer"), TTL: -1}} },
		"too large": func() *changingRow { return &changingRow{value: node.Value{Data: make([]byte, 2000)}} },
	}, "absent") {
		for _, how := range testenv.First(2, []string{"refresh", "evicted batch", "refresh batch", "evicted"}) {
			t.Run(name+", "+how, func(t *testing.T) {
				simulate(t, func(t *testing.T, s simulation) {
					nodes, r := s.start(4), row()
					cfg := node.GroupConfig{Load: r.load, Replicas: 3, TTL: time.Minute, StaleFor: time.Hour, MaxValueBytes: 1000}
					if strings.HasSuffix(how, "batch") {
						cfg.LoadMany = r.loadMany
					}
					groups := nodetest.Group(t, nodes, "scores", cfg)
					endWarming()
					keys := ownedBy(nodes[0], "scores", 5)
					for _, g := range groups {
						g.GetMany(t.Context(), keys)
					}
					synctest.Wait()
					if r.changed.Store(true); strings.HasPrefix(how, "evicted") {
						evict(groups[0], keys)
						groups[0].GetMany(t.Context(), keys)
					} else {
						time.Sleep(2 * time.Minute)
						groups[0].GetMany(t.Context(), keys)
						synctest.Wait()
					}
					wantNoneHeld(t, groups, keys)
				})
			})
		}
	}
}

func TestAReplicaDropsItsValueIfTheNextOneIsTooLargeForIt(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, r := s.start(2), &changingRow{value: node.Value{Data: make([]byte, 2000)}}
		cfg := node.GroupConfig{Load: r.load, Replicas: 2, TTL: time.Minute, StaleFor: time.Hour}
		groups := nodetest.Group(t, nodes[:1], "scores", cfg)
		cfg.MaxValueBytes = 1000
		groups = append(groups, nodetest.Group(t, nodes[1:], "scores", cfg)...)
		endWarming()
		keys := ownedBy(nodes[0], "scores", 1)
		mustGet(t, groups[0], keys[0], "old")
		time.Sleep(2 * time.Minute)
		r.changed.Store(true)
		mustGet(t, groups[0], keys[0], "old")
		synctest.Wait()
		wantNoneHeld(t, groups, keys)
	})
}

func TestKeysThatNeverExistedCostAStoppedReplicaNothing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(2)
		r := &changingRow{err: node.ErrNotFound}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: r.load, Replicas: 2, MaxBytes: 1 << 20})
		endWarming()
		keys := ownedBy(nodes[0], "scores", 3000)
		kept, deleted := keys[0], keys[1]
		groups[0].GetMany(t.Context(), keys[:2])
		synctest.Wait()
		evict(groups[0], []string{deleted})
		r.changed.Store(true)
		stoppers[1].stop()
		began := time.Now()
		for _, key := range keys[2:] {
			if _, err := groups[0].Get(t.Context(), key); !errors.Is(err, node.ErrNotFound) {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("the Gets took %v", took)
		}
		mustMiss(t, groups[0], deleted)
		stoppers[1].resume()
		time.Sleep(aWhile)
		wantNoneHeld(t, groups, []string{deleted})
		mustGet(t, groups[1], kept, "old")
	})
}
