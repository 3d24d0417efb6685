package hashring

import "slices"

// Ring is an immutable consistent hash ring, which maps hashes to members. It is safe for
// concurrent use. A nil *Ring and the zero Ring are both empty rings.
type Ring struct {
	members []Member // sorted by name, with clamped weights
	circle  circle

	// indexes maps the ID of a member to its index in members, or to unused. Points refer to
	// members by ID. A member keeps its ID as long as it is in the ring, so a new member does not
	// change the points of others.
	indexes []int32

	// sum is the sum of the members' digests. It does not depend on their order.
	sum uint64

	multiZone bool // members are in at least two known zones
}

// unused marks an ID that no member has.
const unused = -1

// New returns a ring with the given members, whose order does not matter. If a name is repeated,
// the last member with that name wins.
func New(members ...Member) *Ring {
	r := &Ring{members: sortedMembers(members)}
	r.multiZone = spansZones(r.members)
	weight := 0
	for i, m := range r.members {
		r.indexes = append(r.indexes, int32(i))
		r.sum += m.digest()
		weight += m.Weight
	}
	points := make([]point, 0, weight*pointsPerWeight)
	for i, m := range r.members {
		points = appendPoints(points, m, uint32(i))
	}
	r.circle = newCircle(sortByPosition(points), len(points))
	return r
}

// With returns a ring with m added, replacing any member of the same name. If r already contains m,
// With returns r itself.
//
// The new ring shares memory with r. With copies at most about 1 KiB for each of m's virtual nodes,
// of which there are m.Weight × 1024. Adding a member of weight 1 to a ring of 1,000 takes half a
// millisecond. Each time the ring has doubled in size, With rebuilds it, which takes as long as
// [New].
func (r *Ring) With(m Member) *Ring {
	m = m.clamped()
	i := r.Index(m.Name)
	if i >= 0 && r.members[i] == m {
		return r
	}
	if i >= 0 {
		r = r.Without(m.Name)
	}
	if r.Len() == 0 {
		return New(m)
	}
	return r.inserted(m)
}

// inserted returns the ring that also has m. r must not have a member with that name.
func (r *Ring) inserted(m Member) *Ring {
	i, _ := slices.BinarySearchFunc(r.members, m, compareNames)
	indexes := slices.Clone(r.indexes)
	for id, index := range indexes {
		if int(index) >= i {
			indexes[id]++
		}
	}
	id := slices.Index(indexes, unused)
	if id < 0 {
		id = len(indexes)
		indexes = append(indexes, unused)
	}
	indexes[id] = int32(i)
	members := slices.Insert(slices.Clone(r.members), i, m)
	return &Ring{
		members:   members,
		circle:    r.circle.with(sortedPoints(m, id), indexes),
		indexes:   indexes,
		sum:       r.sum + m.digest(),
		multiZone: spansZones(members),
	}
}

// Without returns a ring without the named member, or r itself if there is no such member. It costs
// as much as [Ring.With].
func (r *Ring) Without(name string) *Ring {
	i := r.Index(name)
	if i < 0 {
		return r
	}
	if r.Len() == 1 {
		return &Ring{}
	}
	m, id := r.members[i], slices.Index(r.indexes, int32(i))
	indexes := slices.Clone(r.indexes)
	indexes[id] = unused
	for id, index := range indexes {
		if int(index) > i {
			indexes[id]--
		}
	}
	members := slices.Delete(slices.Clone(r.members), i, i+1)
	return &Ring{
		members:   members,
		circle:    r.circle.without(sortedPoints(m, id)),
		indexes:   indexes,
		sum:       r.sum - m.digest(),
		multiZone: spansZones(members),
	}
}

// Len returns the number of members.
func (r *Ring) Len() int {
	if r == nil {
		return 0
	}
	return len(r.members)
}

// Members returns the members, sorted by name and with weights between 1 and MaxWeight. The slice
// belongs to the ring and must not be modified.
func (r *Ring) Members() []Member {
	if r == nil {
		return nil
	}
	return slices.Clip(r.members)
}

// Index returns the index in [Ring.Members] of the named member, or -1 if there is none.
func (r *Ring) Index(name string) int {
	if r == nil {
		return -1
	}
	i, found := slices.BinarySearchFunc(r.members, Member{Name: name}, compareNames)
	if !found {
		return -1
	}
	return i
}

// Fingerprint returns a hash of the members with their weights and zones, for comparing rings
// between processes. Equal rings have equal fingerprints, and different rings collide with a
// probability of 1 in 2^53. The result is below 2^53, so a float64 holds it exactly. It is 0 for
// the empty ring.
func (r *Ring) Fingerprint() uint64 {
	if r == nil {
		return 0
	}
	return r.sum >> (64 - 53)
}
