package hashring

import "slices"

// Owner returns the index in [Ring.Members] of the member that owns hash, or -1 if the ring is
// empty. It uses the upper 32 bits of hash, and does not allocate.
func (r *Ring) Owner(hash uint64) int {
	if r.Len() == 0 {
		return -1
	}
	return r.ownerAt(r.circle.find(hash))
}

// Owners appends the preference list of hash to dst, and returns the extended slice. The list has
// the indexes in [Ring.Members] of the first n distinct members on the ring, or of all members if
// there are fewer. The first is the [Ring.Owner]. The others follow in ring order, so each takes
// over the hash if those before it leave.
//
// Zones can change the second entry. If the owner's zone is known, the second entry is the next
// member in a different known zone, if there is one, and the rest keep their order. Data on the
// first two members thus survives the loss of a zone. Processes with the same ring still agree on
// which member to ask if the owner is unresponsive.
//
// If the owner leaves, the next member on the ring takes over. If that is not the second entry and
// its zone is known, it is in the former owner's zone. It therefore gets the same second entry in
// the new ring, and can fetch the missing values from there.
//
// Owners is meant for small n: its cost is quadratic in n, and grows if weights or zone sizes are
// very uneven. It allocates only if dst has too little capacity.
func (r *Ring) Owners(dst []int, hash uint64, n int) []int {
	n = min(n, r.Len())
	if n <= 0 {
		return dst
	}
	first := len(dst)
	i, j := r.circle.find(hash)
	if owner := r.ownerAt(i, j); r.multiZone && n > 1 && r.members[owner].Zone != "" {
		dst = append(dst, owner, r.nextInAnotherZone(i, j))
	}
	for len(dst)-first < n {
		if owner := r.ownerAt(i, j); !slices.Contains(dst[first:], owner) {
			dst = append(dst, owner)
		}
		i, j = r.circle.next(i, j)
	}
	return dst
}

// nextInAnotherZone returns the index of the first member after arcs[i][j] that is in another known
// zone than the member of that point. There must be one.
func (r *Ring) nextInAnotherZone(i, j int) int {
	zone := r.members[r.ownerAt(i, j)].Zone
	for {
		i, j = r.circle.next(i, j)
		if owner := r.ownerAt(i, j); r.members[owner].Zone != "" && r.members[owner].Zone != zone {
			return owner
		}
	}
}

// ownerAt returns the index of the member to which the point arcs[i][j] belongs.
func (r *Ring) ownerAt(i, j int) int {
	return int(r.indexes[r.circle.arcs[i][j].id()])
}
