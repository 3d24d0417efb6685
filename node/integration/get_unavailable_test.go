package integration_test

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

var twoReplicas = node.GroupConfig{Replicas: 2, HotTTL: -1}

func wantUnknown(t *testing.T, what string, err error) {
	t.Helper()
	_, unreachable := errors.AsType[*node.UnreachableError](err)
	_, ofOrigin := errors.AsType[*node.OriginError](err)
	if !unreachable || ofOrigin || errors.Is(err, node.ErrNotFound) {
		t.Errorf("%s: %v, want an UnreachableError", what, err)
	}
}

// awaitValue waits until a key has the value "v". No Get may miss it meanwhile.
func awaitValue(t *testing.T, g *node.Group, key string) {
	t.Helper()
	waitFor(t, "the value is back", func() bool {
		v, err := g.Get(t.Context(), key)
		if err != nil {
			wantUnknown(t, "Get", err)
		}
		return v.String() == "v" || t.Failed()
	})
}

// The Get finds the owner's circuit breaker open, and its probe closes that while it asks the
// replica.
func TestGetAsksAnOwnerThatHasJustRecovered(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(3)
		g := nodetest.Group(t, nodes, "scores", twoReplicas)[1]
		keys := slices.DeleteFunc(ownedBy(nodes[2], "scores", 20), func(key string) bool {
			return nodes[1].Owners("scores", key, 2)[1] == nodes[1].Self()
		})
		stoppers[2].stop()
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		_, _ = g.Get(ctx, keys[0])
		stoppers[2].resume()
		time.Sleep(3 * time.Second)
		s.delayRequestsTo(nodes[0], 20*time.Millisecond)
		if _, err := g.Get(t.Context(), keys[1]); !errors.Is(err, node.ErrNotFound) {
			t.Errorf("Get: %v, want ErrNotFound", err)
		}
	})
}

// The breakers of the member that was cut off would wait for seconds before their next probes.
func TestGetsSucceedAsSoonAsAMemberIsBack(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all, keys := s.onHosts(3, twoReplicas), testKeys(30)
		s.isolateMachines(2)
		for range 20 {
			inParallel(keys, func(key string) { _, _ = all[2].g.Get(t.Context(), key) })
			time.Sleep(time.Second)
		}
		s.isolateMachines()
		nodetest.WaitAgreed(t, all[0].Node, all[1].Node, all[2].Node)
		inParallel(keys, func(key string) {
			if _, err := all[2].g.Get(t.Context(), key); !errors.Is(err, node.ErrNotFound) {
				t.Errorf("Get: %v, want ErrNotFound", err)
			}
		})
	})
}

func TestGetReportsNoFalseMissWhileMajorityStalls(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(3)
		groups := nodetest.Group(t, nodes, "scores", twoReplicas)
		keys := testKeys(50)
		mustSetAll(t, groups[0], keys, "v")
		stoppers[1].stop()
		stoppers[2].stop()
		inParallel(keys, func(key string) {
			if _, err := groups[0].Get(t.Context(), key); err != nil {
				wantUnknown(t, key, err)
			}
		})
		stoppers[1].resume()
		stoppers[2].resume()
		for _, key := range keys {
			awaitValue(t, groups[0], key)
		}
		mustMiss(t, groups[0], "never set")
	})
}

// This holds for each kind of Get.
func TestGetFailsWhileAllHoldersAreUnresponsive(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.stoppablePeers(3)
		groups := nodetest.Group(t, nodes, "scores", twoReplicas)
		key := ownedInOrder([]*node.Node{nodes[1], nodes[2], nodes[0]}, "scores")
		mustSet(t, groups[0], key, "v")
		stoppers[1].stop()
		stoppers[2].stop()

		ctx, g := t.Context(), groups[0]
		_, err := g.Get(ctx, key)
		wantUnknown(t, "Get", err)
		wantUnknown(t, "GetMany", second(g.GetMany(ctx, []string{key})))
		wantUnknown(t, "GetItem", second(g.GetItem(ctx, key)))
		wantUnknown(t, "Typed.Get", second(node.NewTyped(g, node.JSON[int]()).Get(ctx, key)))

		client := s.client(node.ClientConfig{Server: nodes[0].Self().HTTPAddr})
		wantUnknown(t, "Client.Get", second(client.Get(ctx, "scores", key)))
		wantUnknown(t, "Client.GetItem", second(client.GetItem(ctx, "scores", key)))
		wantUnknown(t, "Client.GetMany", second(client.GetMany(ctx, "scores", []string{key})))

		web := http.Client{Transport: &http.Transport{DialContext: s.dial, DisableKeepAlives: true}}
		request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+nodes[0].Self().HTTPAddr+"/_gocache/scores/"+key, nil)
		resp, err := web.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("HTTP: %s, want 503", resp.Status)
		}

		stats := g.Stats()
		if got := stats.FailedGets[node.FailureUnavailable]; got != stats.UnavailableGets {
			t.Errorf("%d of %d unavailable Gets are counted as failed", got, stats.UnavailableGets)
		}
		if misses := stats.PeerLoads + stats.Gets[node.SourceOrigin]; stats.UnavailableGets != 8 || misses != 0 {
			t.Errorf("%d unavailable Gets and %d misses are counted, want 8 and 0", stats.UnavailableGets, misses)
		}
	})
}

func TestGetMissesOnceTheCrashedHoldersHaveLeftTheRing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		f := newFleet(s, 3, 0, map[string]node.GroupConfig{"scores": twoReplicas})
		f.awaitComplete()
		pods := f.pods()
		key := ownedInOrder([]*node.Node{pods[1].Node, pods[2].Node, pods[0].Node}, "scores")
		g := pods[0].group("scores")
		mustSet(t, g, key, "v")
		f.crash(pods[1], pods[2])
		waitFor(t, "they have left the ring", func() bool { return len(pods[0].Owners("scores", key, 3)) == 1 })
		mustMiss(t, g, key)
	})
}

func TestGetMissesIfOneHolderAnswersOrNoReplicas(t *testing.T) {
	for stalled := range 3 {
		simulate(t, func(t *testing.T, s simulation) {
			nodes, stoppers := s.startStoppable(3)
			groups := nodetest.Group(t, nodes, "scores", twoReplicas)
			plain := nodetest.Group(t, nodes, "plain", node.GroupConfig{})
			mustSet(t, groups[0], "Tom", "v")
			waitFor(t, "all have their entries", func() bool {
				return !slices.ContainsFunc(nodes, func(n *node.Node) bool { return n.Stats().Incomplete != "" })
			})
			stoppers[stalled].stop()
			asker := (stalled + 1) % 3
			inParallel(testKeys(20), func(key string) {
				for _, g := range []*node.Group{groups[asker], plain[asker]} {
					if _, err := g.Get(t.Context(), key); !errors.Is(err, node.ErrNotFound) {
						t.Errorf("member %d stalls: Get(%s %s): %v, want a miss", stalled, g.Name(), key, err)
					}
				}
			})
		})
	}
}

// The former holder is unresponsive, and not yet excluded.
func TestGetAndUpdateFailOnJoinerWithoutHolders(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(3)
		cfg := twoReplicas
		cfg.LoadTimeout = 500 * time.Millisecond
		g, keys := withoutHandoff(t, nodes, cfg)
		stoppers[1].stop()
		wantUnknown(t, "Get", second(g.Get(t.Context(), keys[0])))
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		if _, err := g.Update(ctx, keys[0], node.Update{Op: node.Add}); err == nil {
			t.Error("a key that exists was added")
		}
		stoppers[1].resume()
		time.Sleep(time.Second)
		mustEcho(t, g, keys)
	})
}

func TestGetFailsWhileKeyIsInPendingSnapshot(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all := s.machines(2, twoReplicas)
		m := all[0]
		m.fill([]string{"kept", "deleted"})
		stopApart(all...)
		m.start(nil)
		wantUnknown(t, "Get", second(m.g.Get(t.Context(), "kept")))
		wantUnknown(t, "Delete", second(m.g.Update(t.Context(), "deleted", node.Update{Op: node.Delete})))
		mustMiss(t, m.g, "deleted")
		time.Sleep(time.Minute) // the other member may never return
		mustMiss(t, m.g, "kept")
	})
}
