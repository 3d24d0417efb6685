package integration_test

import (
	"context"
	"math"
	"net/http"
	"net/http/httptest"
	"reflect"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestMembersMeetUnderTheirBasePath(t *testing.T) {
	const path = "/cache/v1/"
	var nodes []*node.Node
	for range 2 {
		mux := http.NewServeMux() // which knows no other path
		server := httptest.NewServer(mux)
		defer server.Close()
		n, err := node.New(node.Config{Advertise: server.Listener.Addr().String(), Gossip: "127.0.0.1:0", BasePath: path})
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		mux.Handle(path, n.Handler())
		nodes = append(nodes, n)
	}
	mustJoin(t, nodes[1], nodes[0].Self().GossipAddr)
	nodetest.WaitAgreed(t, nodes...)
	reachEachOther(t, nodes)
	c, err := node.NewClient(node.ClientConfig{Server: nodes[0].Self().HTTPAddr, BasePath: path})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if v, err := c.Get(t.Context(), "scores", "Tom"); err != nil || string(v.Data) != "Tom" {
		t.Errorf("a client got %q, %v", v.Data, err)
	}
}

const longest = time.Duration(math.MaxInt64)

// The fields are found by reflection, so that a new duration is tested too.
func TestMaxDurationWorksInEverySetting(t *testing.T) {
	for _, field := range reflect.VisibleFields(reflect.TypeFor[node.GroupConfig]()) {
		if field.Type != reflect.TypeFor[time.Duration]() || field.Name == "OriginLag" { // that has a limit
			continue
		}
		t.Run(field.Name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				o := echo()
				cfg := node.GroupConfig{Load: o.load, TTL: time.Hour}
				reflect.ValueOf(&cfg).Elem().FieldByIndex(field.Index).SetInt(int64(longest))
				useEveryCall(t.Context(), t, o, nodetest.Group(t, s.start(3), "scores", cfg), 0)
			})
		})
	}
}

func TestMaxDurationWorksInCalls(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3, func(_ int, cfg *node.Config) { cfg.DrainTimeout = longest })
		o := &origin{answer: func(ctx context.Context, key string) (node.Value, error) {
			node.SetStale(ctx, node.Stale{WhileRefreshed: longest, IfError: longest})
			return node.Value{Data: []byte(key), TTL: longest}, nil
		}}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load})
		ctx, cancel := context.WithTimeout(t.Context(), longest)
		defer cancel()
		useEveryCall(ctx, t, o, groups[:2], longest)
		before := held(groups)
		if err := nodes[2].Leave(ctx); err != nil || held(groups[:2]) != before {
			t.Errorf("%d of %d entries are left after a member has left: %v", held(groups[:2]), before, err)
		}
	})
}

// useEveryCall checks that each key is loaded once, and that writes with a TTL are found.
func useEveryCall(ctx context.Context, t *testing.T, o *origin, groups []*node.Group, ttl time.Duration) {
	t.Helper()
	keys := testKeys(30)
	for _, g := range groups {
		if _, err := g.GetMany(ctx, keys[:10]); err != nil {
			t.Fatal(err)
		}
		for _, key := range keys {
			if v, err := g.Get(ctx, key); err != nil || v.TTL < time.Minute {
				t.Fatalf("Get(%q) has a TTL of %v: %v", key, v.TTL, err)
			}
		}
	}
	for _, key := range keys {
		if err := groups[0].Set(ctx, key, node.Value{Data: []byte("set"), TTL: ttl}); err != nil {
			t.Fatal(err)
		}
		if _, err := groups[0].Update(ctx, key, node.Update{Op: node.Touch, TTL: ttl}); err != nil {
			t.Fatal(err)
		}
		mustGet(t, groups[1], key, "set")
	}
	if loads := int(o.calls.Load()); loads != len(keys) {
		t.Errorf("%d loads of %d keys", loads, len(keys))
	}
}
