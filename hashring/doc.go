// Package hashring implements consistent hashing with weighted virtual nodes and zone-aware replica
// placement.
//
// The API of this package may change in any release.
//
// Create a [Ring] with [New], hash a key with [Hash], and look up its owner with [Ring.Owner], or
// its owner and replicas with [Ring.Owners]:
//
//	ring := hashring.New(hashring.Member{Name: "a"}, hashring.Member{Name: "b"})
//	owner := ring.Members()[ring.Owner(hashring.Hash("scores", "Tom"))]
//
// When a member joins, only the keys that it takes over change owner. When a member leaves, only
// its own keys do. Each member has 1,024 virtual nodes per unit of [Member.Weight], and their
// positions depend only on its name.
//
// A Ring is immutable: [Ring.With] and [Ring.Without] return a new one, so goroutines can share a
// ring without locking. Rings with the same members give the same answers, regardless of the order
// in which members joined and left. Processes that agree on the members therefore agree on every
// owner without coordination. Placement is also stable across releases, so it is safe during a
// rolling upgrade.
package hashring

// Implementation notes
//
// Every member has pseudo-random points on a circle of 2^32 positions. A hash belongs to the member
// with the first point at or after the upper 32 bits of the hash. After the last position, the
// search continues at the first. If two members have a point at the same position, the lower name
// comes first.
//
// The circle is divided into equal arcs. Each is a small sorted table, in which the position of a
// point tells where to look for it (see arc.go). When a member joins or leaves, the new ring copies
// only the arcs with points of that member, and shares the others with the old ring.
//
// Positions must never change. Nodes of different versions run in one cluster during an upgrade,
// and if they disagreed about the owner of a key, it would be loaded twice. The file
// testdata/owners.golden pins the positions.
