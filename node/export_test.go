package node

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// Seal makes n drop what it holds, and store nothing any more, as Leave does last.
func (n *Node) Seal() { n.seal() }

// Drain takes n off the ring, as Leave does first.
func (n *Node) Drain(ctx context.Context) error {
	err := n.cluster.Drain(ctx)
	n.peers.DrainSelf()
	return err
}

// FirstPeerAcked returns when the first peer last answered a probe, as package tenure is told.
func (n *Node) FirstPeerAcked() time.Time { return n.tenureView(n.peers.View()).Others[0].Acked() }

// KeepsBriefly reports whether a key is kept only briefly if this node loads it because none of
// its holders in a view has answered.
func (g *Group) KeepsBriefly(v *peers.View, key string) bool {
	hash := g.space.Hash(key)
	return g.fallbackPlan(v, hash, len(g.holdersToAsk(v, hash))).Kind == lru.Hot
}

// View returns the members of the group.
func (g *Group) View() *peers.View { return g.members.View() }

// InvalidateHereLongAgo applies a removal that reaches no other member, and then advances the
// versions by a term.
func (g *Group) InvalidateHereLongAgo(key string) {
	version, _ := g.keyState.Invalidate(g.space.Hash(key), key, 0, func(uint64) {})
	g.node.clock.Observe(version + uint64(g.node.tenure.Term()))
}

// MemoryProblems returns the problems of a heap in a container, with the default GOGC.
func MemoryProblems(heap, goLimit, container float64) []Problem {
	return memoryProblems(heap, gcSettings{limit: goLimit, growth: 2}, memoryLimit{container, "the container"})
}
