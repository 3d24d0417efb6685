package peers

import (
	"cmp"
	"maps"
	"slices"

	"github.com/p2pcache/p2pcache/hashring"
)

// The ring puts the members in an order for each key, and the first one is the owner. A member
// holds the key if its place is among the first so many as it has replicas for the group.
//
// Members may have different numbers, as during a deploy, and tell them to each other. So an owner
// knows each member that holds its key. A member that does not tell counts as having the same
// number as this node. In this file, the argument replicas is always that of this node.

// usualReplicas is how many holders of a key can be listed without an allocation.
const usualReplicas = 4

// First returns the first count members in the order of the keys with hash. If the ring is empty,
// that is this node alone.
func (v *View) First(hash uint64, count int) []*Peer {
	return v.AppendFirst(make([]*Peer, 0, usualReplicas), hash, count)
}

// AppendFirst appends the First to dst, so that a caller can avoid an allocation.
func (v *View) AppendFirst(dst []*Peer, hash uint64, count int) []*Peer {
	if v.Ring.Len() == 0 {
		return append(dst, Self)
	}
	var few [usualReplicas]int
	for _, owner := range v.Ring.Owners(few[:0], hash, count) {
		dst = append(dst, v.owners[owner])
	}
	return dst
}

// Holds reports whether this node holds the keys with hash.
func (v *View) Holds(hash uint64, replicas int) bool {
	if replicas == 1 || v.Ring.Len() == 0 {
		return v.Owns(hash)
	}
	var few [usualReplicas]int
	return slices.Contains(v.Ring.Owners(few[:0], hash, replicas), v.self)
}

// Holders returns the members that hold the keys with hash, the owner first.
func (v *View) Holders(hash uint64, replicas int) []*Peer {
	return v.appendHolders(nil, hash, replicas)
}

func (v *View) appendHolders(dst []*Peer, hash uint64, replicas int) []*Peer {
	var few [usualReplicas]*Peer
	for place, p := range v.AppendFirst(few[:0], hash, v.MostReplicas(replicas)) {
		if place < v.ReplicasOf(p, replicas) {
			dst = append(dst, p)
		}
	}
	return dst
}

// ReplicasOf returns the number of replicas that a member has, which may be Self.
func (v *View) ReplicasOf(p *Peer, replicas int) int {
	if p.IsSelf() {
		return replicas
	}
	return cmp.Or(v.differing[p.ID], replicas)
}

// MostReplicas returns the highest number of replicas that any member has.
func (v *View) MostReplicas(replicas int) int { return max(replicas, v.most) }

// HeldBefore reports whether a peer has held the keys with hash when it was last on the ring. If
// this node knows no earlier ring with the peer, this node may have just joined, and taken a place
// before it.
func (v *View) HeldBefore(hash uint64, p *Peer, replicas int) bool {
	count := v.ReplicasOf(p, replicas)
	for _, ring := range v.previousRings {
		if member := ring.Index(p.Name); member >= 0 {
			return slices.Contains(ring.Owners(nil, hash, count), member)
		}
	}
	return slices.Contains(v.Ring.Owners(nil, hash, count+1), v.Ring.Index(p.Name))
}

// HasAlwaysHeld reports whether this node has held the keys with hash on all previous rings that it
// was on.
func (v *View) HasAlwaysHeld(hash uint64, replicas int) bool {
	return !slices.ContainsFunc(v.previousRings, func(ring *hashring.Ring) bool {
		self := ring.Index(v.Me.Name)
		return self >= 0 && !slices.Contains(ring.Owners(nil, hash, replicas), self)
	})
}

// NoteReplicas notes how many replicas a process has. It need not be a member yet.
func (g *Group) NoteReplicas(id uint64, replicas int) {
	if g.changeReplicas(id, replicas) {
		g.onChange()
	}
}

// maxAbsentDiffering bounds the processes in Group.differing that are no members.
const maxAbsentDiffering = 256

// changeReplicas reports whether it has changed what is known of a process.
func (g *Group) changeReplicas(id uint64, replicas int) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if replicas == cmp.Or(g.differing[id], g.replicas) {
		return false
	}
	differing := make(map[uint64]int, len(g.differing)+1)
	maps.Copy(differing, g.differing)
	if others := g.set.View().Others; len(differing) > len(others)+maxAbsentDiffering {
		maps.DeleteFunc(differing, func(id uint64, _ int) bool { // each tells again if it comes back
			return !slices.ContainsFunc(others, func(p *Peer) bool { return p.ID == id })
		})
	}
	differing[id] = replicas
	if replicas == g.replicas {
		delete(differing, id)
	}
	g.differing = differing
	g.changes++
	g.updateLocked()
	return true
}
