package node

import (
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// lastRing is the ring that a group has last acted on.
type lastRing struct {
	mu    sync.Mutex // guards following
	ring  *hashring.Ring
	lends bool
}

// noteView acts on a change of the group's view. This node must not confirm another owner between
// the change and the end of noteView.
func (g *Group) noteView() {
	last := &g.lastRing
	last.mu.Lock()
	defer last.mu.Unlock()
	v := g.members.View()
	if v.Ring == last.ring && v.Lends() == last.lends {
		return
	}
	g.peekBudget.reset()
	g.handoff.MarkStrays()
	gained := membersNotIn(last.ring, v.Ring)
	if len(gained) > 0 || !v.IsOnRing(nil) {
		// The directory does not know which keys have moved, so all copies are revoked. That counts
		// as a running write, so this node confirms no other owner before it is over.
		end, wait := g.node.tenure.Begin(), g.loans.RevokeAll()
		if !g.node.tasks.Go(func() { wait(); end() }) {
			end()
		}
	}
	for _, m := range gained {
		if p := v.Find(m.Name); p != nil && !g.broadcast.IsEmpty() {
			g.node.tenure.AnnounceStrays(tenure.ID(p.ID)) // it may have been a member before, without the group
		}
	}
	if len(membersNotIn(v.Ring, last.ring)) > 0 {
		g.lostMember.Store(new(time.Now()))
	}
	if last.ring, last.lends = v.Ring, v.Lends(); last.lends {
		g.loans.EndUnleased()
	}
}

// membersNotIn returns the members of a ring that another ring lacks.
func membersNotIn(other, ring *hashring.Ring) []hashring.Member {
	others := other.Members()
	return slices.DeleteFunc(slices.Clone(ring.Members()), func(m hashring.Member) bool {
		i := other.Index(m.Name)
		return i >= 0 && others[i] == m
	})
}

// lostMemberAt returns when a member last left the group's ring, or zero.
func (g *Group) lostMemberAt() time.Time {
	if at := g.lostMember.Load(); at != nil {
		return *at
	}
	return time.Time{}
}

// isOnlyHolder reports whether no other member can have an entry of the keys with hash, so that a
// peek would be in vain. A member that has left may have given its entries to any other one.
func (g *Group) isOnlyHolder(v *peers.View, hash uint64) bool {
	return v.Lends() && g.cfg.Replicas == 1 && g.loans.ActsAsOwner(hash) &&
		!g.node.tenure.MayBeStrays() && len(v.Leaving())+len(v.Unreached) == 0 && time.Since(g.lostMemberAt()) > peers.WarmFor
}
