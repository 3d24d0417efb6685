package peers

import (
	"iter"
	"slices"
	"sync"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/membership/view"
)

// placement says which members hold which keys of a group. It is a function of one agreed view, so
// all members have the same.
type placement struct {
	ring     *hashring.Ring
	holders  []holder // by index on the ring
	replicas int
}

// holder is a member's group. One that was closed and created again is another, empty holder.
type holder struct {
	id       uint64
	instance uint32
}

func (p *placement) equals(other *placement) bool {
	isSameRing := p.ring.Fingerprint() == other.ring.Fingerprint()
	return isSameRing && p.replicas == other.replicas && slices.Equal(p.holders, other.holders)
}

// appendHolders appends the holders of the keys with hash, the owner first.
func (p *placement) appendHolders(dst []holder, hash uint64) []holder {
	var few [usualReplicas]int
	for _, i := range p.ring.Owners(few[:0], hash, p.replicas) {
		dst = append(dst, p.holders[i])
	}
	return dst
}

// owner returns the owner of the keys with hash, or zero if the ring is empty.
func (p *placement) owner(hash uint64) holder {
	if i := p.ring.Owner(hash); i >= 0 {
		return p.holders[i]
	}
	return holder{}
}

// groupsIn yields the members of a view that have the group whose name has a hash.
func groupsIn(v *view.View, name uint64) iter.Seq2[*view.Member, view.Group] {
	return func(yield func(*view.Member, view.Group) bool) {
		var g view.Group
		var has bool
		for i := range v.Members {
			m := &v.Members[i]
			if i == 0 || m.Groups != v.Members[i-1].Groups {
				g, has = m.Groups.Find(name)
			}
			if has && !yield(m, g) {
				return
			}
		}
	}
}

// ofGroup returns the placement of a group. Its holders are the members that stay and have the
// group's loader or, if none has, the group. Their replica counts may differ, as during a deploy,
// and the highest applies.
func (rs *rings) ofGroup(v *view.View, name uint64) *placement {
	needsLoader := false
	for m, g := range groupsIn(v, name) {
		needsLoader = needsLoader || (g.HasLoader && !m.Leaving)
	}
	p := &placement{replicas: 1}
	var members []hashring.Member
	for m, g := range groupsIn(v, name) {
		if !m.Leaving && g.HasLoader == needsLoader {
			members = append(members, hashring.Member{Name: m.Name, Weight: m.Weight, Zone: m.Zone})
			p.holders = append(p.holders, holder{IDOf(m.ID), g.Instance})
			p.replicas = max(p.replicas, int(g.Replicas))
		}
	}
	p.ring = rs.of(members)
	return p
}

// ofCluster returns the placement of a group that all members have.
func (rs *rings) ofCluster(v *view.View) *placement {
	p := &placement{replicas: 1}
	var members []hashring.Member
	for _, m := range v.Members {
		if !m.Leaving {
			members = append(members, hashring.Member{Name: m.Name, Weight: m.Weight, Zone: m.Zone})
			p.holders = append(p.holders, holder{id: IDOf(m.ID)})
		}
	}
	p.ring = rs.of(members)
	return p
}

// maxRings is how many rings are remembered.
const maxRings = 16

// rings builds rings, and shares them between groups and views. It is safe for concurrent use.
type rings struct {
	mu     sync.Mutex       // guards following
	recent []*hashring.Ring // the last one used is last
}

// of returns the ring of some members, which are sorted by name as on a ring.
func (rs *rings) of(members []hashring.Member) *hashring.Ring {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	var ring *hashring.Ring
	switch i := slices.IndexFunc(rs.recent, func(r *hashring.Ring) bool { return slices.Equal(r.Members(), members) }); {
	case i >= 0:
		ring = rs.recent[i]
		rs.recent = slices.Delete(rs.recent, i, i+1)
	case len(rs.recent) == 0:
		ring = hashring.New(members...)
	default:
		ring = update(rs.recent[len(rs.recent)-1], members)
	}
	if len(rs.recent) == maxRings {
		rs.recent = slices.Delete(rs.recent, 0, 1)
	}
	rs.recent = append(rs.recent, ring)
	return ring
}

// update returns the ring of some members. It starts from old if few members differ: one update
// costs as much as building 16 members.
func update(old *hashring.Ring, want []hashring.Member) *hashring.Ring {
	have := old.Members()
	gone, come := difference(have, want), difference(want, have)
	if len(gone)+len(come) > 1+len(want)/16 {
		return hashring.New(want...)
	}
	ring := old
	for _, m := range gone {
		ring = ring.Without(m.Name)
	}
	for _, m := range come {
		ring = ring.With(m)
	}
	return ring
}

// difference returns the members of a that are not in b.
func difference(a, b []hashring.Member) []hashring.Member {
	in := make(map[hashring.Member]bool, len(b))
	for _, m := range b {
		in[m] = true
	}
	return slices.DeleteFunc(slices.Clone(a), func(m hashring.Member) bool { return in[m] })
}
