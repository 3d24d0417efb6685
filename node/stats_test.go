package node_test

import (
	"slices"
	"testing"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
)

func TestStatsIncludeAddedSourceUntilRemoved(t *testing.T) {
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	add := func(group string) (remove func()) {
		return node.AddStats(n, func(s *node.Stats) { hook.AddSQLCache(s, hook.SQLCacheStats{Group: group}) })
	}
	want := func(groups ...string) {
		t.Helper()
		var got []string
		for _, c := range hook.Of(n.Stats()).SQLCaches {
			got = append(got, c.Group)
		}
		if !slices.Equal(got, groups) {
			t.Errorf("got %q, want %q", got, groups)
		}
	}
	removeFirst := add("first")
	add("second")
	want("first", "second")
	removeFirst()
	removeFirst()
	want("second")

	var removeItself func()
	removeItself = node.AddStats(n, func(*node.Stats) { removeItself() }) // no lock is held
	want("second")
}
