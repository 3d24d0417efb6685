package tenure

import "github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"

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
		q.Groups, q.Replicas = append(q.Groups, g.hash), append(q.Replicas, byte(g.cfg.Replicas))
		if g.remade && g.isOpening() {
			q.Remade = append(q.Remade, g.hash)
		}
	}
}

// isOpening reports whether the round that the group's keys wait for is still to end.
func (g *Group) isOpening() bool {
	g.node.mu.Lock()
	defer g.node.mu.Unlock()
	return g.node.state.confirmed < g.round
}

// tellReplicas adds this member's replicas in the groups of a question to the answer.
func (n *Node) tellReplicas(a *pb.Message, groups []uint64) {
	a.GroupsAt, a.Replicas = n.cfg.Clock.Now(), make([]byte, len(groups))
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
	if m := n.state.members[ID(q.From)]; m != nil {
		name = m.Name
	}
	n.mu.Unlock()
	for _, hash := range q.Groups {
		if g, ok := n.group(hash); ok {
			g.cfg.OnMember(name)
		}
	}
	for _, hash := range q.Remade {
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
