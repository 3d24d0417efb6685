package node

import (
	"cmp"
	"fmt"
	"slices"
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
		return "is shutting down"
	case v.OffRing:
		return "is not on the hash ring because other members cannot reach it yet"
	case s.NoQuorum:
		return fmt.Sprintf("has no quorum of %d members", s.MinMembers)
	case slices.ContainsFunc(s.Problems, isCriticalJoinFailure):
		return "has not joined the cluster"
	case !s.Settled || n.standing.IsJoining():
		return "is joining"
	case !n.tenure.Trusts(0):
		return "may have missed writes"
	case len(v.Others) > 0 && !n.tenure.IsSettled(v.Serial):
		return "is waiting for other members to confirm a membership change"
	case n.tenure.IsCatchingUp():
		return "is syncing missed writes with other members"
	}
	if name := n.peers.Router().Unconfirmed(); name != "" { // its relay may be the only one
		return "is checking whether its link to " + name + " is cut"
	}
	for _, stats := range s.Groups {
		if g, ok := n.groups.find(stats.Name); ok {
			if reason := g.incomplete(stats.Snapshot); reason != "" {
				return reason
			}
		}
	}
	if n.peers.View() != v {
		return "is applying a membership change"
	}
	return ""
}

func isCriticalJoinFailure(p Problem) bool { return p.Kind == ProblemNotJoined && p.Critical }

// incomplete says why the group's entries may not be at all their holders. It returns "" if they
// are.
func (g *Group) incomplete(snapshot SnapshotStatus) string {
	switch v := g.members.View(); {
	case snapshot.State == SnapshotWaiting:
		whom := cmp.Or(strings.Join(snapshot.WaitingFor, ", "), "other members")
		return strings.TrimSuffix(fmt.Sprintf("cannot restore its snapshot of group %q yet; waiting for %s: %s", g.name, whom, snapshot.Reason), ": ")
	case snapshot.State == SnapshotRestoring:
		return fmt.Sprintf("is restoring its snapshot of group %q", g.name)
	case g.cfg.Replicas > 1 && v.Ring.Len() < 2:
		return fmt.Sprintf("is the only member with group %q, so its entries are not replicated", g.name)
	case !g.handoff.IsComplete():
		return fmt.Sprintf("is handing off or replicating entries of group %q", g.name)
	}
	return ""
}
