package node

import (
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// A stray is an entry of a key that this node does not hold by its ring, and has no lease for. The
// node has owned the key before, or has loaded it because the owner did not answer. It serves a
// stray only to callers that cannot reach the owner. Package handoff gives strays to their holders,
// and package tenure has the holders send their writes until then.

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
		g.revokeAll() // the directory does not know which keys have moved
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

// isStray reports whether the store's entry of a key is a stray. If the cluster lends nothing, each
// write reaches each member, and no entry is.
func (g *Group) isStray(key string, e *lru.Entry) bool {
	return g.handoff.MayHaveStrays() && !isCopy(e) && g.isUntold(g.space.Hash(key))
}

// isUntold reports whether this node gets the writes of the keys with hash only if it asks for
// that.
func (g *Group) isUntold(hash uint64) bool {
	v := g.members.View()
	return v.Lends() && !v.Holds(hash, g.cfg.Replicas)
}

// expectStray must be called before an entry is stored that may be a stray.
func (g *Group) expectStray(hash uint64) {
	if !g.isUntold(hash) || g.node.storesNothing() {
		return
	}
	g.handoff.MarkStrays()
	for _, p := range g.members.View().Holders(hash, g.cfg.Replicas) {
		if p != nil {
			g.node.tenure.AnnounceStrays(tenure.ID(p.ID))
		}
	}
	g.node.handoff.StrayExpected()
}

// inPlaceFor returns for how long a value may be served that was loaded in place of its owner.
func (g *Group) inPlaceFor() time.Duration {
	if !g.members.View().Lends() {
		return g.unleasedFor()
	}
	return shorter(g.unleasedFor(), DefaultHotTTL)
}

// isOutlived reports whether a value that was loaded in place of the owner is too old. The owner
// has not answered, so it may have taken writes without telling this node. If it is dead, it leaves
// the ring before the time is over, and the value is not loaded again.
func (g *Group) isOutlived(key string, version uint64) bool {
	if !g.handoff.MayHaveStrays() || g.cfg.Load == nil || hlc.IsWrite(version) {
		return false
	}
	hash, most := g.space.Hash(key), g.inPlaceFor()
	owner := g.members.View().Owner(hash)
	return owner != nil && g.isUntold(hash) && g.node.clock.Since(version) > most && g.node.tenure.Unheard(tenure.ID(owner.ID)) > most
}

// isOnlyHolder reports whether no other member can have an entry of the keys with hash, so that a
// peek would be in vain. A member that has left may have given its entries to any other one.
func (g *Group) isOnlyHolder(v *peers.View, hash uint64) bool {
	return v.Lends() && g.cfg.Replicas == 1 && g.actsAsOwner(hash) &&
		!g.node.tenure.MayBeStrays() && len(v.Leaving())+len(v.Unreached) == 0 && time.Since(g.lostMemberAt()) > peers.WarmFor
}
