package node

import (
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// Machine returns the machine that nodes run on.
func (c *Config) Machine() *machine.Machine { return machine.Of(c) }

// Machine returns the machine that clients run on.
func (c *ClientConfig) Machine() *machine.Machine { return &c.machine }

// The parts of a node, which tests disturb.

func (n *Node) Peers() *peers.Set            { return &n.peers }
func (n *Node) Tenure() *tenure.Node         { return &n.tenure }
func (n *Node) Clock() *hlc.Clock            { return &n.clock }
func (n *Node) Handoff() *handoff.Manager    { return &n.handoff }
func (n *Node) Cluster() *membership.Cluster { return n.cluster }

// IsJoining reports whether the other members may not know n.
func (n *Node) IsJoining() bool { return n.standing.IsJoining() }

// Empty makes n drop what it holds, and store nothing any more, as a node that has left.
func (n *Node) Empty() { n.seal() }

// Peek asks a member for what it holds of a key, and reports whether it holds anything.
func (g *Group) Peek(member, key string) bool {
	out, ok := g.loader.Find(g.ctx, g.space.Hash(key), key, lru.Owned, []*peers.Peer{g.node.peers.View().Find(member)}, nil)
	return ok && out.Keep != nil
}

// InvalidateHere has this member alone hear of a write.
func (g *Group) InvalidateHere(key string) { g.local.Remove(g.space.Hash(key), key, 0) }

// Evict drops a key from this node's store, as if it needed the room.
func (g *Group) Evict(key string) { g.store.Remove(key) }

// NoteMissed notes that another member has missed a write.
func (g *Group) NoteMissed(member *Node) {
	g.tenure.Missed(tenure.ID(member.standing.ID()), tenure.Write{Key: "missed", Version: g.node.clock.NowWrite()})
}

// KeepsBriefly reports whether a key is kept only briefly if this node loads it because none of
// its holders in a view has answered.
func (g *Group) KeepsBriefly(v *peers.View, key string) bool {
	hash := g.space.Hash(key)
	return g.inPlace(v, hash, len(g.holdersToAsk(v, hash))).Kind == lru.Hot
}

// View returns the members of the group.
func (g *Group) View() *peers.View { return g.members.View() }
