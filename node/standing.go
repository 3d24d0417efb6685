package node

import (
	"context"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/standing"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// ringTimeout is how long a Get waits for the ring that this node has just met. Package
	// membership holds the ring back for a bit less than that.
	ringTimeout = 1250 * time.Millisecond

	// meetTimeout is how long a Get waits until the members that this node has just met know it.
	meetTimeout = 250 * time.Millisecond
)

// awaitJoined waits briefly until the other members know this node, because a load that begins
// before that is not stored. Usually the node has just met its first peer, and the acknowledgements
// are on their way. The timeouts count from when the others were asked for them.
func (n *Node) awaitJoined(ctx context.Context) {
	if !n.standing.IsJoining() {
		return
	}
	opened := n.cluster.Standing().Opened
	n.awaitRing(ctx, opened.Add(ringTimeout))
	moment, cancel := context.WithDeadline(ctx, opened.Add(meetTimeout))
	defer cancel()
	select {
	case <-n.cluster.Settled():
	case <-moment.Done():
	}
	n.tenure.AwaitJournals(moment)
}

// awaitRing waits until the view shows the ring that this node has met, if it has met one. Until
// then, this node would load keys that others own.
func (n *Node) awaitRing(ctx context.Context, limit time.Time) {
	ctx, cancel := context.WithDeadline(ctx, limit)
	defer cancel()
	for changed := n.peers.Changes(); len(n.peers.View().Others) == 0 && !n.cluster.IsAlone(); changed = n.peers.Changes() {
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// SetMinMembers changes [Config.MinMembers] on this node, which keeps its entries. Call it on each
// member; they may differ meanwhile. After a raise, calls wait until the larger quorum has granted
// a lease, usually for milliseconds. A member that is cut off serves its possibly stale entries
// again if count is lowered to the size of its side.
//
// It fails for a count that [New] would refuse, for a quorum after [Node.SetPeers], and with
// [ErrClosed]. It is safe for concurrent use.
func (n *Node) SetMinMembers(count int) error {
	cfg := n.cfg
	cfg.MinMembers = count
	err := cfg.checkMinMembers()
	switch {
	case err != nil:
	case n.ctx.Err() != nil:
		err = ErrClosed
	case count > 1 && n.peers.View().Static:
		err = fmt.Errorf("%s requires gossip, not a static member list", cfg.nameOf("MinMembers"))
	default:
		n.tenure.Quorum.SetSize(count)
		return nil
	}
	return fmt.Errorf("node: cannot change the quorum: %w", err)
}

// LackedQuorum reports whether the node has been without a quorum at any time from since until now:
// see [Config.MinMembers]. With [time.Now], it is a cheap way to read [Stats.NoQuorum].
func (n *Node) LackedQuorum(since time.Time) bool { return n.standing.LackedQuorum(since) }

// checkQuorum returns a *message.UnreachableError if calls must fail for lack of a quorum.
func (n *Node) checkQuorum() error {
	if n.standing.LacksQuorum() {
		return n.tenure.Quorum.Err()
	}
	return nil
}

// Members connect to each other to find out whether they can reach the addresses that they
// advertise: see package membership. A member that others cannot reach is off the ring, and must
// not harm the others. It still reads and writes through the members on the ring. But it stores
// nothing, and hides what it holds, because writes may not reach it. It hands that off, and then
// drops it. If a group has no origin, it keeps the entries that no member has accepted: that may be
// the only copy.

// dropPoll is how often a member off the ring checks whether it has handed off everything.
const dropPoll = 100 * time.Millisecond

// dropOffRing drops what this node holds once it is handed off, unless the node is back on the ring
// by then.
func (n *Node) dropOffRing() {
	for began := time.Now(); !n.handoff.IsDone() && time.Since(began) < standing.DropAfter; {
		if !task.Sleep(n.ctx, dropPoll) {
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
