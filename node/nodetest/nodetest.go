// Package nodetest starts in-process clusters for tests.
//
// [Start] returns members that have joined each other over loopback, and closes them when the test
// ends. [Group] creates a group on all of them:
//
//	func TestScores(t *testing.T) {
//		nodes := nodetest.Start(t, 3)
//		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: loadScore})
//		v, err := groups[0].Get(t.Context(), "Tom")
//		…
//	}
//
// After adding or stopping a member, call [WaitAgreed] to wait for the cluster to converge.
//
// A test that needs only one member can call [node.New] with a zero [node.Config] instead. Such a
// node uses no network, so it also works with [testing/synctest].
package nodetest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/audit"
)

// Start starts a cluster of n nodes that gossip over loopback, and waits for it to converge, like
// [WaitAgreed]. The nodes are closed when the test ends. Before a node starts, each edit function
// is called with the node's index and its [node.Config], and may change the Config.
//
// At its end, the test fails if a value of package memo has been modified, because a member returns
// the same value to all its callers. That check skips structs with a lock, and benchmarks. It keeps
// up to 256 MiB of values in memory.
func Start(t testing.TB, n int, edit ...func(i int, cfg *node.Config)) []*node.Node {
	t.Helper()
	if n < 1 {
		t.Fatalf("nodetest: the number of members must be at least 1, got %d", n)
	}
	shared := auditUntilCleanup(t)
	var nodes []*node.Node
	awaitsSeeds := false // the first node founds no cluster before a Join
	for i := range n {
		cfg := node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0"}
		audit.Use(&cfg, shared)
		for _, f := range edit {
			f(i, &cfg)
		}
		awaitsSeeds = awaitsSeeds || (i == 0 && len(cfg.Seeds) > 0)
		started, err := node.New(cfg)
		if err != nil {
			t.Fatalf("nodetest: failed to start member %d of %d: %v", i+1, n, err)
		}
		t.Cleanup(func() {
			if err := started.Close(); err != nil {
				t.Errorf("nodetest: failed to close a member: %v", err)
			}
		})
		nodes = append(nodes, started)
	}
	joiners := nodes[1:]
	if awaitsSeeds {
		if n == 1 { // the test joins it to a cluster
			return nodes
		}
		joiners = nodes
	}
	ctx, cancel := context.WithTimeout(context.Background(), agreeWithin)
	defer cancel()
	for _, other := range joiners {
		if err := other.Join(ctx, nodes[0].Self().GossipAddr); err != nil {
			t.Logf("nodetest: %s failed to join and is retrying: %v", other.Self().Name, err)
		}
	}
	WaitAgreed(t, nodes...)
	return nodes
}

// auditUntilCleanup returns nil for a benchmark.
func auditUntilCleanup(t testing.TB) *audit.Log {
	if _, isBenchmark := t.(*testing.B); isBenchmark {
		return nil
	}
	shared := new(audit.Log)
	t.Cleanup(func() {
		if err := shared.Check(); err != nil {
			t.Errorf("nodetest: %v", err)
		}
	})
	return shared
}

// WaitAgreed waits until the cluster has converged: its members are exactly the given nodes, they
// have acknowledged each other, and they have the same ring. If they are enough for their
// [node.Config.MinMembers], it also waits for the quorum. It fails the test after two minutes.
func WaitAgreed(t testing.TB, nodes ...*node.Node) {
	t.Helper()
	deadline := time.Now().Add(agreeWithin)
	for !agreed(nodes) {
		if time.Now().After(deadline) {
			for _, n := range nodes {
				t.Logf("nodetest: %s sees members %+v and hash ring %x", n.Self().Name, n.Members(), n.Stats().RingHash)
			}
			t.Fatalf("nodetest: %d members did not agree on the hash ring within %v", len(nodes), agreeWithin)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

func agreed(nodes []*node.Node) bool {
	ring, members := nodes[0].Stats().RingHash, nodes[0].Members()
	for _, n := range nodes {
		s := n.Stats()
		if len(members) != len(nodes) || !s.Settled || s.RingHash != ring || !slices.Equal(n.Members(), members) {
			return false
		}
		if s.NoQuorum && len(nodes) >= s.MinMembers {
			return false
		}
	}
	return true
}

// agreeWithin is how long the members of a new cluster may take to know each other.
const agreeWithin = 2 * time.Minute

// Group creates the same group on each node, and returns the groups in the order of the nodes. It
// fails the test on any error.
func Group(t testing.TB, nodes []*node.Node, name string, cfg node.GroupConfig) []*node.Group {
	t.Helper()
	var groups []*node.Group
	for _, n := range nodes {
		g, err := n.NewGroup(name, cfg)
		if err != nil {
			t.Fatal(err)
		}
		groups = append(groups, g)
	}
	return groups
}
