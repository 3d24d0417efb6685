// Package memberstate says whether writes reach this member: whether it is joining, off the ring,
// behind, or has lost its quorum or left. It only publishes what packages membership and tenure
// have found, so that lower packages can read it without a lock.
package memberstate

import (
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// DropAfter is how long a member off the ring may keep handing off its entries. It is less than
// peers.FailedFor, the time for which the other members still send it writes.
const DropAfter = peers.FailedFor / 2

// Phase holds the flags that package tenure publishes about this node.
type Phase struct {
	Behind  atomic.Bool // the node hides its entries until it has journals or a quorum
	Joining atomic.Bool // other members may not know it yet

	NoQuorum    atomic.Bool               // a quorum lease is missing, and none is expected soon
	quorumFound atomic.Pointer[time.Time] // when NoQuorum last became false; or nil
}

// SetNoQuorum changes NoQuorum. Calls must not overlap.
func (p *Phase) SetNoQuorum(lacks bool) {
	if !lacks && p.NoQuorum.Load() {
		p.quorumFound.Store(new(time.Now()))
	}
	p.NoQuorum.Store(lacks)
}

// Node is the state of one node. The zero value is a node that is alone and misses no write. Its
// methods may be called concurrently.
type Node struct {
	Peers *peers.Set // needed only with gossip
	Phase *Phase

	cluster      atomic.Pointer[membership.Cluster] // nil without gossip
	id           atomic.Uint64
	sealed       atomic.Bool
	offRingSince atomic.Pointer[time.Time] // nil while others can reach the node
}

// SetCluster is called once the node gossips.
func (n *Node) SetCluster(c *membership.Cluster) {
	n.cluster.Store(c)
	n.id.Store(c.Self().Process)
}

// IgnoreGossip is called once the node uses a static member list.
func (n *Node) IgnoreGossip() { n.cluster.Store(nil) }

// ID returns the ID of this process in gossip, or 0 without gossip.
func (n *Node) ID() uint64 { return n.id.Load() }

// Seal makes the node store nothing from now on, because the other members consider it gone.
func (n *Node) Seal() { n.sealed.Store(true) }

// IsSealed reports whether Seal was called.
func (n *Node) IsSealed() bool { return n.sealed.Load() }

// IsJoining reports whether some members may not know this node yet. It then stores nothing.
func (n *Node) IsJoining() bool {
	c := n.cluster.Load()
	if c == nil {
		return false
	}
	v := n.Peers.View()
	// Membership snapshots list no other member while this node is about to enter the ring.
	return v.OffRing || n.Phase.Joining.Load() || v.KnowsNobody() && !c.IsSettled()
}

// IsOffRing reports whether this node is missing from the other members' rings. If a writer still
// treats it as an owner, the writer's ring has an earlier process with the same address.
func (n *Node) IsOffRing() bool {
	c := n.cluster.Load()
	if c == nil {
		return false
	}
	v := n.Peers.View()
	return v.OffRing || v.KnowsNobody() && !c.IsAlone()
}

// SetOffRing notes whether this node is off the ring, and reports whether it has just left it.
func (n *Node) SetOffRing(off bool) (left bool) {
	if !off {
		n.offRingSince.Store(nil)
	}
	return off && n.offRingSince.CompareAndSwap(nil, new(time.Now()))
}

// IsLongOffRing reports whether this node has been off the ring for longer than DropAfter.
func (n *Node) IsLongOffRing() bool {
	since := n.offRingSince.Load()
	return since != nil && time.Since(*since) > DropAfter
}

// IsBehind reports whether this node is waiting for missed writes or for a quorum.
func (n *Node) IsBehind() bool { return n.Phase != nil && n.Phase.Behind.Load() }

// IsCurrent reports whether this node is not known to have missed a write, so that it may lend.
func (n *Node) IsCurrent() bool { return !n.IsBehind() && !n.IsSealed() }

// MayMissWrites reports whether current writes may fail to reach this node.
func (n *Node) MayMissWrites() bool { return n.IsBehind() || n.IsJoining() }

// StoresNothing reports whether this node must store nothing, because writes may not reach it.
func (n *Node) StoresNothing() bool { return n.IsSealed() || n.IsJoining() }

// LacksQuorum reports whether calls on this node must fail for lack of a quorum. A node that is off
// the ring or has left needs none: it calls the owners, and stores nothing.
func (n *Node) LacksQuorum() bool {
	return n.Phase != nil && n.Phase.NoQuorum.Load() && !n.IsOffRing() && !n.IsSealed()
}

// LackedQuorum reports whether the node has lacked a quorum at any moment after the given time.
func (n *Node) LackedQuorum(since time.Time) bool {
	if n.Phase == nil {
		return false
	}
	if n.LacksQuorum() { // read NoQuorum first, because SetNoQuorum sets quorumFound before it
		return true
	}
	found := n.Phase.quorumFound.Load()
	return found != nil && found.After(since)
}
