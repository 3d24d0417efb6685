package node

import (
	"fmt"

	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// incomplete returns Stats.Incomplete. s has the node's other statistics for v.
//
// The order of the checks is that of the events: a member confirms another one before it hands over
// its keys, and a snapshot counts as restoring until its hand-over has begun.
func (n *Node) incomplete(v *peers.View, s *Stats) string {
	switch {
	case n.handoff.IsLeaving() || n.ctx.Err() != nil:
		return "is leaving"
	case v.OffRing:
		return "is not on the ring, because others have not reached it"
	case !s.Settled || n.standing.IsJoining():
		return "is joining"
	case !n.tenure.Trusts(0):
		return "may have missed writes"
	}
	for _, stats := range s.Groups {
		if g, ok := n.groups.find(stats.Name); ok {
			if reason := g.incomplete(stats.Snapshot.State); reason != "" {
				return fmt.Sprintf(reason, g.name)
			}
		}
	}
	if n.peers.View() != v {
		return "has just seen its members change"
	}
	return ""
}

// incomplete says why the group's entries may not be at all their holders, as a format for its
// name. It returns "" if they are.
func (g *Group) incomplete(snapshot SnapshotState) (format string) {
	switch v := g.members.View(); {
	case snapshot == SnapshotWaiting:
		return "has a snapshot of the group %q that waits for other members"
	case snapshot == SnapshotRestoring:
		return "restores its snapshot of the group %q"
	case g.cfg.Replicas > 1 && v.Ring.Len() < 2:
		return "is the only holder of the group %q, which should have replicas"
	case len(v.Others) > 0 && !g.tenure.IsSettled(v.Serial):
		return "takes over keys of the group %q"
	case !g.handoff.IsComplete():
		return "sends entries of the group %q to their holders"
	}
	return ""
}
