package node

import (
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/gap"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// Members connect to each other to find out whether they can reach the addresses that they
// advertise: see package membership. A member that others cannot reach is off the ring, and must
// not harm the others. It still reads and writes through the members on the ring. But it stores
// nothing, because writes may not reach it. What it held before, it hands over and then drops. If a
// group has no origin, it keeps what nobody has taken: that may be the only copy.

const (
	// dropAfter bounds the time in which a member off the ring hands over what it holds. The others
	// send it writes for longer than that: for peers.FailedFor.
	dropAfter = peers.FailedFor / 2

	// dropPoll is how often the member checks whether it has handed over everything.
	dropPoll = 100 * time.Millisecond
)

// onReachChange is called when this node has left the ring, or is back on it.
func (n *Node) onReachChange(offRing bool) {
	if !offRing {
		if !n.droppedOffRing.Swap(false) { // writes may have missed what it still holds
			n.gap.Suspect(gap.AfterOutage)
		}
		return
	}
	n.droppedOffRing.Store(false)
	n.gap.Suspect(dropAfter) // the others may have written its keys before it met them
	n.tasks.Go(n.dropOffRing)
}

// onJoin is called when this node has met others that were on the ring before it. If it was used
// alone until then, they may have written what it holds.
func (n *Node) onJoin() {
	if slices.ContainsFunc(n.groups.all(), func(g *Group) bool { return g.store.Len() > 0 }) {
		n.gap.SuspectUntilJoined()
	}
}

// dropOffRing drops what this node holds once it is handed over, unless the node is back on the
// ring by then.
func (n *Node) dropOffRing() {
	tick := time.NewTicker(dropPoll)
	defer tick.Stop()
	for began := time.Now(); !n.handoff.IsDone() && time.Since(began) < dropAfter; {
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}
	}
	if !n.peers.View().OffRing {
		return
	}
	keeps := false
	for _, g := range n.groups.all() {
		if g.cfg.Load == nil { // entries that others have taken are demoted, and expire soon
			keeps = true
			continue
		}
		g.local.Purge(0)
	}
	if !keeps {
		n.droppedOffRing.Store(true)
		return
	}
	// Writes miss the node for as long as it is off the ring.
	for n.peers.View().OffRing {
		n.gap.Suspect(dropAfter)
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}
	}
}
