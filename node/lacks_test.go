package node_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/transport"
)

func wantLacks(t *testing.T, g *node.Group, keys, want []string) {
	t.Helper()
	if got := g.Lacks(t.Context(), keys); !slices.Equal(got, want) {
		t.Errorf("it lacks %q, want %q", got, want)
	}
}

func TestLacksAsksEachOwnerOnceAndLoadsNothing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, _ := s.fixedPeers(3)
		o, keys := echo(), testKeys(512)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1, TTL: time.Minute, StaleIfError: time.Hour})
		wantMany(t, groups[1], keys[:200])
		before, served := requests(groups[0]), groups[1].Stats().Served
		wantLacks(t, groups[0], keys, keys[200:])
		if n := requests(groups[0]) - before; n != 2 || o.calls.Load() != 200 || groups[1].Stats().Served != served {
			t.Errorf("%d requests, %d loads, %d served", n, o.calls.Load()-200, groups[1].Stats().Served-served)
		}
		wantLacks(t, groups[0], nil, nil)
		pauseFor(time.Minute) // from now on, the values only stand in
		wantLacks(t, groups[0], keys, keys)
	})
}

func TestLacksReportsTheKeysOfAStoppedOwnerAfterASecond(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, owner := s.fixedPeers(3)
		g := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load, HotTTL: -1})[0]
		keys := append(ownedBy(nodes[2], "scores", 3), ownedBy(nodes[1], "scores", 3)...)
		wantMany(t, g, keys)
		owner.stop()
		began := time.Now()
		if wantLacks(t, g, keys, keys[:3]); time.Since(began) > time.Second {
			t.Errorf("it took %v", time.Since(began))
		}
	})
}

// holdsOneKey is a member of an earlier release, which knows no request for which keys it holds.
type holdsOneKey struct{ key *string }

func (holdsOneKey) MaxValueBytes(string) (int, bool) { return node.DefaultMaxValueBytes, true }

func (h holdsOneKey) Serve(_ context.Context, r transport.Request) transport.Response {
	switch {
	case r.Version > 0:
		return transport.Response{Code: transport.BadRequest}
	case r.Key == *h.key && r.CachedOnly && r.Part != nil:
		return transport.Response{Value: make([]byte, transport.MinCutValue)}
	}
	return transport.Response{Code: transport.NotCached}
}

func TestLacksAsksAnOwnerOfAnEarlierReleaseForEmptyParts(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, _ := s.fixedPeers(1)
		old, l := holdsOneKey{new(string)}, s.listen()
		server := transport.NewServer(transport.ServerConfig{Handler: old})
		defer server.Close()
		if err := nodes[0].SetPeers("http://"+nodes[0].Self().HTTPAddr, "http://"+l.Addr().String()); err != nil {
			t.Fatal(err)
		}
		g := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load})[0]
		keys := slices.DeleteFunc(testKeys(50), func(key string) bool { return nodes[0].Owners("scores", key, 1)[0].Name == nodes[0].Self().Name })
		*old.key = keys[0]
		server.Start(l)
		wantLacks(t, g, keys, keys[1:])
	})
}
