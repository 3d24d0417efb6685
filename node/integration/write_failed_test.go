package integration_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/memohook"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/transport"
)

const maxTestValue = 16

var longValue = make([]byte, 4<<10)

// storing returns each way to store data through a group.
func storing(data []byte) map[string]func(context.Context, *node.Group, string) error {
	update := func(op node.UpdateOp) func(context.Context, *node.Group, string) error {
		return func(ctx context.Context, g *node.Group, key string) error {
			return second(g.Update(ctx, key, node.Update{Op: op, Data: data}))
		}
	}
	return map[string]func(context.Context, *node.Group, string) error{
		"Set": func(ctx context.Context, g *node.Group, key string) error {
			return g.Set(ctx, key, node.Value{Data: data})
		},
		"Put": update(node.Put), "Add": update(node.Add), "Replace": update(node.Replace), "Append": update(node.Append),
		"UpdateMany": func(ctx context.Context, g *node.Group, key string) error {
			all := []node.KeyUpdate{{Key: key, Update: node.Update{Op: node.Put, Data: data}}}
			g.UpdateMany(ctx, all)
			return all[0].Err
		},
	}
}

// failingWrites returns writes that fail, of a key that another member owns.
func failingWrites(ctx context.Context, g *node.Group) map[string]func(key string) error {
	writes := map[string]func(string) error{
		"negative TTL": func(key string) error { return g.Set(ctx, key, node.Value{TTL: -1}) },
		"encoding":     func(key string) error { return node.NewTyped(g, node.JSON[func()]()).Set(ctx, key, nil, 0) },
		"too large at the owner": func(key string) error {
			return second(g.Update(ctx, key, node.Update{Op: node.Append, Data: make([]byte, maxTestValue)}))
		},
	}
	for name, write := range storing(longValue) {
		writes[name+" too large"] = func(key string) error { return write(ctx, g, key) }
	}
	for name, write := range storing(nil) {
		writes[name+" cancelled"] = func(key string) error { return write(endedContext(), g, key) }
	}
	return writes
}

// wantFailuresToOutdate checks that each write fails, and invalidates only a key with an origin.
func wantFailuresToOutdate(t *testing.T, nodes []*node.Node, writesTo func(*node.Group) map[string]func(string) error) {
	t.Helper()
	var db rows
	loaded := nodetest.Group(t, nodes, "loaded", node.GroupConfig{Load: db.load, MaxValueBytes: maxTestValue})
	kept := nodetest.Group(t, nodes, "kept", node.GroupConfig{MaxValueBytes: maxTestValue})
	db.change()
	for want, groups := range map[string][]*node.Group{"new": loaded, "old": kept} {
		keys := ownedBy(nodes[1], groups[0].Name(), 2)
		mustSetAll(t, groups[0], keys[1:], "bystander")
		for name, write := range writesTo(groups[0]) {
			mustSetAll(t, groups[0], keys[:1], "old")
			if write(keys[0]) == nil {
				t.Errorf("%s has succeeded", name)
			}
			pauseFor(time.Second)
			if v, err := groups[1].Get(t.Context(), keys[0]); v.String() != want {
				t.Errorf("%s in %s: got %q, %v, want %q", name, groups[0].Name(), v, err, want)
			}
		}
		mustGet(t, groups[0], keys[1], "bystander")
	}
}

func TestFailedWriteInvalidatesKeyWithOrigin(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		wantFailuresToOutdate(t, s.start(2), func(g *node.Group) map[string]func(string) error { return failingWrites(t.Context(), g) })
	})
}

func TestUnmetPreconditionInvalidatesNothing(t *testing.T) {
	nodes := nodetest.Start(t, 1)
	g := nodetest.Group(t, nodes, "rows", node.GroupConfig{Load: new(rows).load})[0]
	mustSetAll(t, g, []string{"k"}, "set")
	for want, u := range map[error]node.Update{
		node.ErrExists: {Op: node.Add}, node.ErrConflict: {Op: node.Put, CAS: 1}, node.ErrNotNumber: {Op: node.Increment},
	} {
		if _, err := g.Update(t.Context(), "k", u); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
		mustGet(t, g, "k", "set")
	}
}

func TestDeleteOfMissingKeyFailsIfReplicaMissesIt(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		g := nodetest.Group(t, nodes, "sessions", node.GroupConfig{Replicas: 2})[0]
		key := ownedBy(nodes[0], "sessions", 1)[0]
		pauseFor(time.Minute) // the owner asks nobody else for a missing key
		s.delayRequestsTo(nodes[1], time.Hour)
		_, err := g.Update(cancelledAfter(100*time.Millisecond), key, node.Update{Op: node.Delete})
		if _, ok := errors.AsType[*node.UnreachableError](err); !ok {
			t.Errorf("got %v, want an UnreachableError", err)
		}
	})
}

func TestLoaderCannotStoreValues(t *testing.T) {
	nodes := nodetest.Start(t, 1)
	var contexts []context.Context
	load := func(ctx context.Context, _ string) (node.Value, error) {
		contexts = append(contexts, ctx)
		return node.Value{Data: []byte("loaded")}, nil
	}
	loadMany := func(ctx context.Context, _ []string) (map[string]node.Value, error) {
		return nil, second(load(ctx, ""))
	}
	memoLoad := func(ctx context.Context, key string) (int, error) { return 0, second(load(ctx, key)) }
	own := nodetest.Group(t, nodes, "own", node.GroupConfig{Load: load, LoadMany: loadMany})[0]
	plain := nodetest.Group(t, nodes, "plain", node.GroupConfig{})[0]
	mustGet(t, own, "k", "loaded")
	mustSetAll(t, plain, []string{"k"}, "loaded")
	tags, err := memo.NewTags(nodes[0], node.GroupConfig{})
	if err != nil {
		t.Fatal(err)
	}
	shared, errShared := memo.New(tags, "shared", memo.Config[string, int]{Load: memoLoad})
	aside, errAside := memohook.NewAside(tags, memohook.AsideConfig{Name: "aside", Timeout: time.Minute})
	if err := errors.Join(errShared, errAside, second(own.GetMany(t.Context(), []string{"a", "b"}))); err != nil {
		t.Fatal(err)
	}
	_, errAside = aside.Load(t.Context(), "k", func(ctx context.Context) (string, error) { return "", second(load(ctx, "")) })
	if err := errors.Join(errAside, second(shared.Get(t.Context(), "k"))); err != nil {
		t.Fatal(err)
	}
	for i, ctx := range contexts {
		ctx = context.WithoutCancel(ctx) // the load has returned
		for name, write := range storing([]byte("stale")) {
			for _, g := range []*node.Group{own, plain} {
				if err := write(ctx, g, "k"); err == nil || !strings.Contains(err.Error(), "loader's context") {
					t.Errorf("%s in %s with context %d: got %v", name, g.Name(), i, err)
				}
				mustGet(t, g, "k", "loaded")
			}
		}
		if _, err := plain.Update(ctx, "calls", node.Update{Op: node.Increment, Create: true}); err != nil {
			t.Errorf("a counter without an origin: %v", err)
		}
	}
	if len(contexts) != 4 {
		t.Errorf("%d loads, want 4", len(contexts))
	}
}

func TestFailedWriteOfClientInvalidatesKeyWithOrigin(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, ctx := s.start(2), t.Context()
		addr := nodes[0].Self().HTTPAddr
		c := s.client(node.ClientConfig{Server: addr})
		plain := transport.NewClient(transport.ClientConfig{Addr: addr, Dial: s.dial, Plain: true})
		defer plain.Close()
		wantFailuresToOutdate(t, nodes, func(g *node.Group) map[string]func(string) error {
			name := g.Name()
			return map[string]func(string) error{
				"cancelled":    func(key string) error { return c.Set(endedContext(), name, key, node.Value{}) },
				"too large":    func(key string) error { return c.Set(ctx, name, key, node.Value{Data: longValue}) },
				"negative TTL": func(key string) error { return c.Set(ctx, name, key, node.Value{TTL: -1}) },
				"Update": func(key string) error {
					return second(c.Update(ctx, name, key, node.Update{Op: node.Put, Data: longValue}))
				},
				"PUT": func(key string) error {
					resp, _ := plain.Do(ctx, transport.Request{Op: transport.Set, Group: name, Key: key, Value: longValue})
					if resp.Code != transport.TooLarge {
						return nil
					}
					return node.ErrTooLarge
				},
			}
		})
	})
}

func TestEmptyPrefixIsRefused(t *testing.T) {
	nodes := nodetest.Start(t, 1)
	g := nodetest.Group(t, nodes, "sessions", node.GroupConfig{})[0]
	c := newClient(t, node.ClientConfig{Server: nodes[0].Self().HTTPAddr})
	mustSetAll(t, g, []string{"k"}, "v")
	for _, err := range []error{g.RemovePrefix(t.Context(), ""), c.RemovePrefix(t.Context(), "sessions", "")} {
		if err == nil || !strings.Contains(err.Error(), "Purge") {
			t.Errorf("got %v, want an error that names Purge", err)
		}
	}
	mustGet(t, g, "k", "v")
}
