package node_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestCheckGroupRefusesWhatNewGroupRefuses(t *testing.T) {
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	for name, cfg := range map[string]node.GroupConfig{
		"": {}, "good": {}, strings.Repeat("x", 256): {}, "small": {MaxBytes: 2047}, "least": {MaxBytes: 2048}, "copies": {Replicas: 17},
	} {
		checked := node.CheckGroup(name, cfg)
		if _, made := n.NewGroup(name, cfg); (checked == nil) != (made == nil) || made != nil && checked.Error() != made.Error() {
			t.Errorf("%.10q: CheckGroup: %v; NewGroup: %v", name, checked, made)
		}
	}
}

func TestGroupConfigThatCannotWorkIsRefused(t *testing.T) {
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	for name, cfg := range map[string]node.GroupConfig{
		"MaxBytes": {MaxBytes: -1}, "TTL": {TTL: -1}, "Jitter": {Jitter: -1}, "NegativeTTL": {NegativeTTL: -1}, "StaleFor": {StaleFor: -1},
		"Replicas": {Replicas: 17}, "LoadTimeout": {LoadTimeout: -1}, "MaxLoads": {MaxLoads: -1}, "MaxKeyBytes": {MaxKeyBytes: -1},
		"MaxValueBytes": {MaxValueBytes: -1},
	} {
		if _, err := n.NewGroup("scores", cfg); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("a bad %s: %v", name, err)
		}
	}
	for _, name := range []string{"", "\xff", strings.Repeat("g", 256)} {
		if _, err := n.NewGroup(name, node.GroupConfig{}); err == nil {
			t.Errorf("a group named %q was accepted", name)
		}
	}
	if _, err := n.NewGroup("scores", node.GroupConfig{}); err != nil {
		t.Error(err)
	}
	if _, err := n.NewGroup("scores", node.GroupConfig{}); err == nil {
		t.Error("a second group of one name was accepted")
	}
	if g, ok := n.Group("scores"); !ok || g.Name() != "scores" {
		t.Error("the group is not found by its name")
	}
	if g, ok := n.Group("other"); ok || g != nil {
		t.Error("a group was found that was never made")
	}
}

func TestLimitsOfKeysAndValues(t *testing.T) {
	g := single(t, node.GroupConfig{MaxKeyBytes: 4, MaxValueBytes: 8, Load: func(_ context.Context, key string) (node.Value, error) {
		n, err := strconv.Atoi(key)
		return node.Value{Data: make([]byte, n)}, err
	}})
	ctx := t.Context()
	for _, test := range []struct {
		what string
		err  error
		ok   bool
	}{
		{"a key at the limit", g.Set(ctx, "abcd", node.Value{}), true},
		{"a key beyond", g.Set(ctx, "abcde", node.Value{}), false},
		{"removing a key beyond", g.Remove(ctx, "abcde"), false},
		{"a value at the limit", g.Set(ctx, "k", node.Value{Data: make([]byte, 8)}), true},
		{"a value beyond", g.Set(ctx, "k", node.Value{Data: make([]byte, 9)}), false},
		{"loading a value at the limit", second(g.Get(ctx, "8")), true},
		{"loading a value beyond", second(g.Get(ctx, "9")), false},
	} {
		if ok := test.err == nil; ok != test.ok || !ok && !errors.Is(test.err, node.ErrTooLarge) {
			t.Errorf("%s: %v", test.what, test.err)
		}
	}
	if s := g.Stats(); s.Owned.Entries != 3 {
		t.Errorf("%d entries are held, want the 3 that fit", s.Owned.Entries)
	}
}

func TestOpaqueKeysAppearInNoStatisticsErrorsOrLogs(t *testing.T) {
	const token = "s3cr3t-t0ken"
	for _, isOpaque := range []bool{true, false} {
		simulate(t, func(t *testing.T, s simulation) {
			var logged logBuffer
			nodes := s.start(2, func(_ int, cfg *node.Config) { cfg.Logger = zerolog.New(&logged) })
			var groups []*node.Group
			load := func(ctx context.Context, key string) (node.Value, error) {
				switch kind, id, _ := strings.Cut(key, "|"); kind {
				case "panic":
					panic(key)
				case "cycle":
					return groups[0].Get(ctx, key)
				default:
					return node.Value{}, fmt.Errorf("session %q: %w", id, io.EOF)
				}
			}
			groups = nodetest.Group(t, nodes, "sessions", node.GroupConfig{OpaqueKeys: isOpaque, Load: load, MaxValueBytes: 10})
			g, ctx := groups[0], t.Context()
			mustSet(t, g, token, "x")
			for range 5000 {
				mustGet(t, g, token, "x")
			}
			hot, _ := nodes[0].MostRequested(10)
			shown := []any{hot, append(nodes[0].Largest(10), nodes[1].Largest(10)...)}
			codec := node.Codec[string]{Marshal: func(v string) ([]byte, error) { return nil, errors.New(v) }}
			shown = append(shown, node.Typed[string]{Group: g, Codec: codec}.Set(ctx, token, token, 0))
			for _, kind := range append([]string{"cycle", "panic"}, testKeys(10)...) {
				shown = append(shown, second(g.GetMany(ctx, []string{kind + "|" + token})))
			}
			if err := second(g.Get(ctx, "other|"+token)); !errors.Is(err, io.EOF) {
				t.Errorf("got %v, want the loader's error", err)
			}
			g.Set(ctx, token, node.Value{Data: make([]byte, 11)})
			g.RemovePrefix(ctx, token)
			synctest.Wait()
			for _, text := range append(shown, append(nodes[0].Stats().Problems, nodes[1].Stats().Problems...), &logged) {
				if strings.Contains(fmt.Sprint(text), token) == isOpaque {
					t.Errorf("with OpaqueKeys %t: %v", isOpaque, text)
				}
			}
		})
	}
}
