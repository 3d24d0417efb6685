package node

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// incomplete returns Stats.Incomplete. s has the node's other statistics for v.
//
// The order of the checks is that of the events: a member confirms another one before it hands off
// its keys, and a snapshot counts as restoring until its handoff has begun.
func (n *Node) incomplete(v *peers.View, s *Stats) string {
	switch {
	case n.handoff.IsLeaving() || n.ctx.Err() != nil:
		return "is leaving"
	case v.OffRing:
		return "is not on the ring, because others have not reached it"
	case s.NoQuorum:
		return fmt.Sprintf("has no quorum of %d members", n.cfg.MinMembers)
	case !s.Settled || n.standing.IsJoining():
		return "is joining"
	case !n.tenure.Trusts(0):
		return "may have missed writes"
	case len(v.Others) > 0 && !n.tenure.IsSettled(v.Serial):
		return "waits for other members to confirm a change"
	case n.tenure.IsCatchingUp():
		return "exchanges missed writes with other members"
	}
	for _, stats := range s.Groups {
		if g, ok := n.groups.find(stats.Name); ok {
			if reason := g.incomplete(stats.Snapshot); reason != "" {
				return reason
			}
		}
	}
	if n.peers.View() != v {
		return "has just seen its members change"
	}
	return ""
}

// incomplete says why the group's entries may not be at all their holders. It returns "" if they
// are.
func (g *Group) incomplete(snapshot SnapshotStatus) string {
	switch v := g.members.View(); {
	case snapshot.State == SnapshotWaiting:
		whom := cmp.Or(strings.Join(snapshot.WaitingFor, ", "), "other members")
		return strings.TrimSuffix(fmt.Sprintf("has a snapshot of the group %q that waits for %s: %s", g.name, whom, snapshot.Reason), ": ")
	case snapshot.State == SnapshotRestoring:
		return fmt.Sprintf("restores its snapshot of the group %q", g.name)
	case g.cfg.Replicas > 1 && v.Ring.Len() < 2:
		return fmt.Sprintf("is the only holder of the group %q, which should have replicas", g.name)
	case !g.handoff.IsComplete():
		return fmt.Sprintf("sends entries of the group %q to their holders", g.name)
	}
	return ""
}
