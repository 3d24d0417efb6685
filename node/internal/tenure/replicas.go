package tenure

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// Members may configure different replica counts for a group. Each member holds keys according to
// its own count, so owners must know every member's count: see peers.View.Holders.
//
// Each question lists its sender's groups and replica counts, and the answer has the receiver's
// counts. Of two members, the later one to join or create the group asks the other in a round. So
// neither orders a write that the other would miss as a replica.

// tellGroups adds this member's groups to a question.
func (n *Node) tellGroups(q *pb.Message) {
	q.GroupsAt = n.cfg.Clock.Now()
	for c := range n.allClaims {
		q.Groups = append(q.Groups, c.hash)
		q.Replicas = append(q.Replicas, byte(c.cfg.Replicas))
		q.Origins = append(q.Origins, c.origins.own.Load())
	}
	q.Origins = unlessAllZero(q.Origins)
	q.Emptied = n.emptiedGroups(q)
}

// tellReplicas adds this member's replica count and origin for each of the asker's groups to a.
func (n *Node) tellReplicas(a *pb.Message, groups []uint64) {
	a.GroupsAt = n.cfg.Clock.Now()
	a.Replicas = make([]byte, len(groups))
	a.Origins = make([]uint64, len(groups))
	for i, hash := range groups {
		if c, ok := n.group(hash); ok {
			a.Replicas[i] = byte(c.cfg.Replicas)
			a.Origins[i] = c.origins.own.Load()
		}
	}
	a.Origins = unlessAllZero(a.Origins)
}

func unlessAllZero(numbers []uint64) []uint64 {
	if slices.ContainsFunc(numbers, func(n uint64) bool { return n != 0 }) {
		return numbers
	}
	return nil
}

// noteGroups calls OnMember for each group listed in q, and Refill for each one q reports emptied.
func (n *Node) noteGroups(q *pb.Message) {
	var name string
	n.mu.Lock()
	if m := n.state.roster.Peers[ID(q.From)]; m != nil {
		name = m.Name
	}
	n.mu.Unlock()
	for _, hash := range q.Groups {
		if c, ok := n.group(hash); ok {
			c.cfg.OnMember(name)
		}
	}
	for _, hash := range q.Emptied {
		if c, ok := n.group(hash); ok && name != "" {
			c.cfg.Store.Refill(name)
		}
	}
}

// noteAnswerGroups calls OnMember for each of the question's groups that its receiver has. The
// receiver may have created a group while this member was away, without a chance to tell it. But it
// may also have closed the group since it answered, and its refusal may have overtaken the answer.
func (n *Node) noteAnswerGroups(q question, a *pb.Message, asked time.Time) {
	if q.Round == 0 || len(a.Replicas) != len(q.Groups) {
		return
	}
	ctx, cancel := context.WithTimeout(n.cfg.Context, n.Term())
	defer cancel()
	for i, hash := range q.Groups {
		c, ok := n.group(hash)
		if ok && a.Replicas[i] > 0 && !c.cfg.Members.HasClosedSince(ctx, q.to.Name, asked) {
			c.cfg.OnMember(q.to.Name)
		}
	}
}

// noteReplicas records the sender's replica counts and origins, which are in the order of groups.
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
		c, ok := n.group(hash)
		if !ok {
			continue
		}
		c.noteOrigin(message, i)
		if message.Replicas[i] > 0 {
			c.cfg.Members.NoteReplicas(message.From, int(message.Replicas[i]))
			c.shared.Store(true)
		}
	}
}

// noteVouchingLocked records the groups for which the answer a replaces the journals of members
// that are gone. Its sender has no writes of a group that it lacks.
func (n *Node) noteVouchingLocked(a *pb.Message, groups []uint64, now time.Time) {
	vouches := a.Vouches || a.HasPassedLogs || a.KeptPassedLogs
	for i, hash := range groups {
		if c, ok := n.group(hash); ok && vouches && (i >= len(a.Replicas) || a.Replicas[i] > 0) {
			c.vouchedAt = now
		}
	}
}

// unvouchedLocked returns the groups whose entries are lost in the absence that has just ended.
func (n *Node) unvouchedLocked() (groups []*Claim) {
	if !n.state.missed.TakeIndirect() {
		return nil
	}
	_, noticed := n.state.missed.Absence()
	for c := range n.allClaims {
		if c.shared.Load() && c.vouchedAt.Before(noticed) {
			groups = append(groups, c)
		}
	}
	return groups
}

// TellClosed notifies all peers that this member has dropped the closed group's entries. Otherwise
// they would notice only at their next request, or never if the group is recreated before that.
func (c *Claim) TellClosed() {
	c.node.update(func(_ *state, now time.Time) { c.node.tellEmptiedLocked(c, now) })
}

// requestRefillLocked must be called after a group has dropped entries for lack of a journal. If
// this member has stayed on the ring, no handoff is due. Without an origin, it would then report
// keys as missing that their replicas still have.
func (n *Node) requestRefillLocked(c *Claim, now time.Time) {
	if !c.cfg.HasOrigin && c.cfg.Members.View().MostReplicas(c.cfg.Replicas) > 1 {
		n.tellEmptiedLocked(c, now)
	}
}

// tellEmptiedLocked begins a round that asks all peers to send a group's entries again.
func (n *Node) tellEmptiedLocked(c *Claim, now time.Time) {
	if n.emptied == nil {
		n.emptied = make(map[uint64]uint64)
	}
	n.emptied[c.hash] = n.state.addGroup(now)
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
