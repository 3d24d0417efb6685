package integration_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// tree makes a group on each node in which the Loader of a key gets its parent first. The key 0 has
// none. Each value is its key.
func tree(t *testing.T, nodes []*node.Node, kind string) (groups []*node.Group) {
	for i, n := range nodes {
		loadMany := func(ctx context.Context, keys []string) (map[string]node.Value, error) {
			values, parents := make(map[string]node.Value), []string{}
			for _, key := range keys {
				if id, _ := strconv.Atoi(key); id > 0 {
					parents = append(parents, strconv.Itoa((id-1)/3))
				}
				values[key] = node.Value{Data: []byte(key)}
			}
			time.Sleep(time.Millisecond)
			if kind == "LoadMany with GetMany" {
				return values, second(groups[i].GetMany(ctx, parents))
			}
			for _, parent := range parents {
				if _, err := groups[i].Get(ctx, parent); err != nil {
					return nil, err
				}
			}
			return values, nil
		}
		cfg := node.GroupConfig{MaxLoads: 16, LoadMany: loadMany}
		if kind == "Load" {
			cfg = node.GroupConfig{MaxLoads: 16, Load: func(ctx context.Context, key string) (node.Value, error) {
				values, err := loadMany(ctx, []string{key})
				return values[key], err
			}}
		}
		groups = append(groups, nodetest.Group(t, []*node.Node{n}, "scores", cfg)...)
	}
	return groups
}

func TestGetManyOfKeysWhoseLoadersGetEachOther(t *testing.T) {
	testenv.Long(t)
	var keys []string
	for i := range 120 {
		keys = append(keys, strconv.Itoa(119-i))
	}
	for _, kind := range []string{"Load", "LoadMany", "LoadMany with GetMany"} {
		for _, size := range []int{1, 3} {
			t.Run(fmt.Sprint(kind, " on ", size), func(t *testing.T) {
				simulate(t, func(t *testing.T, s simulation) {
					groups := tree(t, s.start(size), kind)
					time.Sleep(time.Minute)
					var all sync.WaitGroup
					began := time.Now()
					for _, g := range groups {
						all.Go(func() { wantMany(t, g, keys) })
						all.Go(func() { wantGet(t, g, "4", "4") })
					}
					if all.Wait(); time.Since(began) > time.Second {
						t.Errorf("it took %v", time.Since(began))
					}
				})
			})
		}
	}
}

func TestAKeyDoesNotWaitForTheOthersOfItsBatch(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		keys := ownedBy(nodes[1], "scores", 3)
		o := &origin{answer: func(ctx context.Context, key string) (node.Value, error) {
			if key == keys[0] {
				time.Sleep(5 * time.Second)
			}
			return node.Value{Data: []byte(key)}, nil
		}}
		g := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load})[0]
		time.Sleep(time.Minute)
		var all sync.WaitGroup
		all.Go(func() { wantMany(t, g, keys) })
		settle()
		began := time.Now()
		wantGet(t, g, keys[1], keys[1])
		if wantMany(t, g, keys[2:]); time.Since(began) > 100*time.Millisecond {
			t.Errorf("it took %v", time.Since(began))
		}
		if all.Wait(); o.calls.Load() != 3 {
			t.Errorf("%d loads of 3 keys", o.calls.Load())
		}
	})
}

// cycle makes a group on each node in which the Loaders of two keys get each other's.
func cycle(t *testing.T, nodes []*node.Node, a, b string) (groups []*node.Group) {
	for i, n := range nodes {
		groups = append(groups, nodetest.Group(t, []*node.Node{n}, "scores", node.GroupConfig{
			LoadMany: func(ctx context.Context, keys []string) (map[string]node.Value, error) {
				return nil, second(groups[i].Get(ctx, map[string]string{a: b, b: a}[keys[0]]))
			},
		})...)
	}
	return groups
}

func TestACycleOnOneMemberFailsAtOnceAndNamesItsKeys(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		keys := ownedBy(nodes[1], "scores", 2)
		for _, g := range cycle(t, nodes, keys[0], keys[1]) {
			began := time.Now()
			for _, err := range []error{second(g.Get(t.Context(), keys[0])), second(g.GetMany(t.Context(), keys))} {
				_, path, _ := strings.Cut(fmt.Sprint(err), node.ErrCycle.Error())
				if !errors.Is(err, node.ErrCycle) || !strings.Contains(path, keys[0]) || !strings.Contains(path, keys[1]) {
					t.Error(err)
				}
			}
			if time.Since(began) > time.Second {
				t.Errorf("it took %v", time.Since(began))
			}
		}
	})
}

func TestACycleThroughTwoGroupsIsFound(t *testing.T) {
	n := nodetest.Start(t, 1)
	var users, teams *node.Group
	users = nodetest.Group(t, n, "users", node.GroupConfig{Load: func(ctx context.Context, _ string) (node.Value, error) { return teams.Get(ctx, "red") }})[0]
	teams = nodetest.Group(t, n, "teams", node.GroupConfig{Load: func(ctx context.Context, _ string) (node.Value, error) { return users.Get(ctx, "Tom") }})[0]
	_, err := users.Get(t.Context(), "Tom")
	// Either Loader may close the cycle, so the message may begin with either key.
	for _, want := range []string{`teams "red" needs users "Tom"`, `users "Tom" needs teams "red"`} {
		if !errors.Is(err, node.ErrCycle) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

func TestCrossMemberCycleTimeoutMentionsCycle(t *testing.T) {
	testenv.Long(t)
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		a, b := ownedBy(nodes[0], "scores", 1)[0], ownedBy(nodes[1], "scores", 1)[0]
		for i, g := range cycle(t, nodes, a, b) {
			time.Sleep(time.Minute)
			if _, err := g.Get(t.Context(), a); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "cycle") {
				t.Errorf("node %d: %v", i, err)
			}
		}
	})
}

// The Loader of each key gets both keys, so each nested GetMany finds one of them without a flight.
func TestACycleThroughGetManyIsFoundAfterFewLoads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g *node.Group
		var calls atomic.Int64
		other := map[string]string{"a": "b", "b": "a"}
		g = single(t, node.GroupConfig{LoadMany: func(ctx context.Context, keys []string) (map[string]node.Value, error) {
			if calls.Add(1) > 100 {
				return nil, errors.New("too many calls")
			}
			return nil, second(g.GetMany(ctx, []string{other[keys[0]], keys[0]}))
		}})
		if _, err := g.Get(t.Context(), "a"); !errors.Is(err, node.ErrCycle) || calls.Load() != 2 {
			t.Errorf("%d calls of LoadMany, want 2: %.200v", calls.Load(), err)
		}
	})
}

func TestCycleHintSurvivesLoaderError(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		keys := []string{ownedBy(nodes[0], "scores", 1)[0], ownedBy(nodes[1], "scores", 1)[0]}
		groups := make([]*node.Group, 2)
		for i := range nodes {
			groups[i] = nodetest.Group(t, nodes[i:i+1], "scores", node.GroupConfig{Load: func(ctx context.Context, _ string) (node.Value, error) {
				groups[i].Get(ctx, keys[1-i])
				return node.Value{}, errors.New("no parent")
			}})[0]
		}
		time.Sleep(time.Minute)
		if _, err := groups[0].Get(t.Context(), keys[0]); !strings.Contains(fmt.Sprint(err), "cycle") {
			t.Error(err)
		}
	})
}

// LoadMany goes on after an error. So its second GetMany finds neither key in a flight.
func TestACycleWithinABatchBeginsNoFurtherBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g *node.Group
		var batches atomic.Int64
		both := []string{"a", "b"}
		g = single(t, node.GroupConfig{LoadMany: func(ctx context.Context, keys []string) (map[string]node.Value, error) {
			if len(keys) > 1 && batches.Add(1) > 3 {
				return nil, errors.New("too many batches")
			}
			failed := node.KeyErrors{}
			for _, key := range keys {
				_, failed[key] = g.GetMany(ctx, both)
			}
			return nil, failed
		}})
		if _, err := g.GetMany(t.Context(), both); !errors.Is(err, node.ErrCycle) || batches.Load() != 1 {
			t.Errorf("%d batches, want 1: %.200v", batches.Load(), err)
		}
	})
}

// No member knows the length of the values yet, so each request is expected to need much memory.
func TestNestedGetsDoNotWaitForTheMemoryOfTheirCallers(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		groups := make([]*node.Group, 3)
		for i, n := range s.start(3) {
			load := func(ctx context.Context, key string) (node.Value, error) {
				if time.Sleep(5 * time.Millisecond); strings.Count(key, "/") < 6 {
					return groups[i].Get(ctx, key+"/")
				}
				return node.Value{Data: []byte("root")}, nil
			}
			groups[i] = newGroup(t, n, "scores", node.GroupConfig{LoadTimeout: time.Second, Load: load})
		}
		time.Sleep(time.Minute)
		var all sync.WaitGroup
		for i, key := range testKeys(100) {
			all.Go(func() { wantGet(t, groups[i%3], key, "root") })
		}
		all.Wait()
	})
}
