package broadcast

import (
	"slices"

	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/transport"
)

// Copies on lease were revoked before a write. So the write goes only to the members that may have
// another kind of entry of its key:
//
//   - The key's replicas. If members have different numbers of them, the highest one counts.
//   - Members that may have strays, and members that leave: see tenure.Audience.
//   - Members that have held the key, and failed lately.
//
// Rings may differ. So a member that gets a write passes it on, as a removal: see passOnTo.

// askedHolders is how many members a fetch asks at least. In a broadcast, they hear of a write
// before all others.
const askedHolders = 2

// MustTell reports whether Tell has anything to do for a write of the keys with hash.
func (g *Group) MustTell(hash uint64) bool {
	v := g.view()
	if v.Broadcasts() || v.IsAlone() {
		return !v.IsAlone()
	}
	return !v.Owns(hash) || g.Handoff.IsLeaving() || g.firstToTell(v, hash) > 1 ||
		len(g.Tenure.Audience().Strays)+len(v.Leaving())+len(g.failedToTell(v, hash)) > 0
}

// firstToTell returns how many members get a write in the order of the ring, the owner included.
func (g *Group) firstToTell(v *peers.View, hash uint64) int {
	most := v.MostReplicas(g.Cache.Replicas)
	if most < askedHolders && (v.Broadcasts() || g.Tenure.Audience().NeedsSecondLog(hash)) {
		return askedHolders
	}
	return most
}

// others returns the members that must forget the keys with hash, unless they have taken the write
// as holders. A holder that leaves takes no value, and still has the old one.
func (g *Group) others(v *peers.View, hash uint64) []*peers.Peer {
	if v.Broadcasts() || v.HasUnknownReplicas(g.Cache.Replicas) {
		return v.Everyone()
	}
	others := v.First(hash, v.MostReplicas(g.Cache.Replicas))
	for _, p := range append(g.withStrays(v), v.Leaving()...) {
		if !slices.Contains(others, p) {
			others = append(others, p)
		}
	}
	return others
}

// withStrays returns the members that may have strays of this member's keys.
func (g *Group) withStrays(v *peers.View) (members []*peers.Peer) {
	for _, name := range append(g.Log.Unaware(), g.Tenure.Audience().Strays...) {
		if p := v.Find(name); p != nil && !v.Lacks(p) && !slices.Contains(members, p) {
			members = append(members, p)
		}
	}
	return members
}

// failedToTell returns the members that failed lately, and may have an entry of the keys with hash.
func (g *Group) failedToTell(v *peers.View, hash uint64) []*peers.Failed {
	return slices.DeleteFunc(v.RecentlyFailed(), func(p *peers.Failed) bool { return !v.MayHold(hash, p, g.Cache.Replicas) })
}

// passOnTo returns to whom this member passes on a write that it has got from the owner, or for the
// first time. held says whether it may have had an entry of the key.
//
// A member that is new may have pushed a replica out, and only these two may know that. Until
// the others have answered it, it does not know their replicas. A member that hands entries over
// may have sent the old value to a holder that the owner does not know.
func (g *Group) passOnTo(v *peers.View, r *transport.Request, held bool) (members []*peers.Peer) {
	if !v.Lends() || !isOfOneKey(r) {
		return v.RecentJoiners()
	}
	hash := g.Store.Hash(r.Key)
	if held && !v.Holds(hash, g.Cache.Replicas) || g.Cache.IsHandingOver() {
		members = peers.Without(v.Holders(hash, g.Cache.Replicas), []*peers.Peer{nil})
	}
	if v.Holds(hash, v.MostReplicas(g.Cache.Replicas)) || g.Tenure.IsJoining() || len(g.Log.Unaware()) > 0 {
		members = append(members, peers.Without(g.withStrays(v), members)...)
	}
	return members
}

func isOfOneKey(r *transport.Request) bool { return r.Op == transport.Set || r.Op == transport.Remove }
