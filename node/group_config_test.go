package node_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node"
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

func TestInvalidGroupConfigIsRejected(t *testing.T) {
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
		{"a value beyond", g.Set(ctx, "l", node.Value{Data: make([]byte, 9)}), false},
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
