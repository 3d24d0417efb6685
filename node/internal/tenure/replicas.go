package tenure

import (
	"maps"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// Members may have different numbers of replicas for a group. Each holds the keys that its own
// number says, so the owners must know that number: see peers.View.Holders.
//
// Each question names its sender's groups with their replicas, and the answer has the receiver's.
// Of two members, the one that has joined or made the group later asks the other in a round. So
// neither orders a write that the other would miss as a replica.

// tellGroups adds this member's groups to a question.
func (n *Node) tellGroups(q *pb.Message) {
	q.GroupsAt = n.cfg.Clock.Now()
	for g := range n.allGroups {
		q.Groups = append(q.Groups, g.hash)
		q.Replicas = append(q.Replicas, byte(g.cfg.Replicas))
	}
	q.Emptied = n.emptiedGroups(q)
}

// tellReplicas adds this member's replicas in the groups of a question to the answer.
func (n *Node) tellReplicas(a *pb.Message, groups []uint64) {
	a.GroupsAt = n.cfg.Clock.Now()
	a.Replicas = make([]byte, len(groups))
	for i, hash := range groups {
		if g, ok := n.group(hash); ok {
			a.Replicas[i] = byte(g.cfg.Replicas)
		}
	}
}

// noteGroups tells the groups that the sender of a question has them.
func (n *Node) noteGroups(q *pb.Message) {
	var name string
	n.mu.Lock()
	if m := n.state.roster.Peers[ID(q.From)]; m != nil {
		name = m.Name
	}
	n.mu.Unlock()
	for _, hash := range q.Groups {
		if g, ok := n.group(hash); ok {
			g.cfg.OnMember(name)
		}
	}
	for _, hash := range q.Emptied {
		if g, ok := n.group(hash); ok && name != "" {
			g.cfg.Store.Refill(name)
		}
	}
}

// noteReplicas tells the groups of a question how many replicas the sender of a message has.
func (n *Node) noteReplicas(message *pb.Message, groups []uint64) {
	n.noting.Lock()
	defer n.noting.Unlock()
	n.mu.Lock()
	counts := len(message.Replicas) == len(groups) && n.state.isLatest(message)
	n.mu.Unlock()
	if !counts {
		return
	}
	for i, hash := range groups {
		if g, ok := n.group(hash); ok && message.Replicas[i] > 0 {
			g.cfg.Members.NoteReplicas(message.From, int(message.Replicas[i]))
		}
	}
}

// TellClosed tells all members that this one has dropped the entries of a closed group. They would
// otherwise notice that only with their next request, and never if the group is made again before.
func (g *Group) TellClosed() {
	n := g.node
	n.update(func(s *state, now time.Time) {
		if n.emptied == nil {
			n.emptied = make(map[uint64]uint64)
		}
		n.emptied[g.hash] = s.addGroup(now)
	})
}

// emptiedGroups returns the groups whose entries the receiver of a question should send again.
func (n *Node) emptiedGroups(q *pb.Message) []uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.emptied, func(_, round uint64) bool { return n.state.ownership.HasEnded(round) })
	if q.Round == 0 {
		return nil
	}
	return append(slices.Sorted(maps.Keys(n.emptied)), n.state.emptiedByStart(q.Groups)...)
}
