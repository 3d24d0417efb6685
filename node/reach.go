package node

import (
	"time"

	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// Members connect to each other to find out whether they can reach the addresses that they
// advertise: see package membership. A member that others cannot reach is off the ring, and must
// not harm the others. It still reads and writes through the members on the ring. But it stores
// nothing, and hides what it holds, because writes may not reach it. It hands that over, and then
// drops it. If a group has no origin, it keeps what nobody has taken: that may be the only copy.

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
		n.offRingSince.Store(nil)
		return
	}
	n.offRingSince.Store(new(time.Now()))
	n.tasks.Go(n.dropOffRing)
}

// isLongOffRing reports whether the time is over in which a member off the ring hands over what it
// holds.
func (n *Node) isLongOffRing() bool {
	since := n.offRingSince.Load()
	return since != nil && time.Since(*since) > dropAfter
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
	for _, g := range n.groups.all() {
		if g.cfg.Load != nil { // else entries that others have taken are demoted, and expire soon
			g.local.Purge(0)
		}
	}
}
