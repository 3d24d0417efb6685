package peers

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/membership"
)

// WarmFor is how long after a change of the ring the previous owners of a key are asked for it
// before the origin is.
const WarmFor = 30 * time.Second

// MaxPreviousOwners is how many members are asked for a key after the ring has changed.
const MaxPreviousOwners = 3

// MaxPreviousRings is how many previous rings a View has. When a cluster is deployed, the ring
// changes several times within a short time.
const MaxPreviousRings = 4

// joinWindow is how long a member counts as a recent joiner. Gossip takes much less time than that.
const joinWindow = 5 * time.Second

// Member is a member of the cluster. For the fields, see Member in package node.
type Member struct {
	Name       string
	HTTPAddr   string
	GossipAddr string
	Zone       string
	Weight     int
	Draining   bool
	Unreached  bool
}

// View is what a node knows of the cluster at one moment. It is immutable, and replaced as a whole.
// In its lists of peers, this node is Self.
type View struct {
	Serial uint64    // grows with each view of the Set
	Since  time.Time // when it was made

	Entered  time.Time // when this node entered the ring: see Process.Entered
	WasFirst bool      // it has met no member that was on the ring before it

	Me      Member
	Members []Member // sorted by name, with this node
	Others  []*Peer  // sorted by name, without this node and the members that nobody reaches

	Unreached []uint64 // the Process.IDs of the members that nobody reaches

	OffRing bool // others cannot reach this node, or have another member of its name on the ring
	Static  bool // the members were set by hand

	Ring   *hashring.Ring // of the members that are not draining, and have the group
	owners []*Peer        // by index on the ring
	self   int            // this node's index on the ring; -1 if it is not on it

	Old []string // the names of the members that are of an earlier release

	broadcastUntil time.Time // BroadcastFor after the last view that did not lend
	leaving        []*Peer
	failed         []*Failed // they get writes too

	previousRings []*hashring.Ring // newest first
	warmUntil     time.Time        // WarmFor after the ring's last change

	// These are set in the view of a Group.
	whole   *View           // the Set's view, from which it was made
	lacking map[*state]bool // the peers that do not have the group
	changes uint64          // how often the Group's lacking or differing had changed

	differing map[uint64]int // the replicas of the processes that have others than this node, by ID
	most      int            // the highest of these among the Others
}

// HasSameOwners reports whether all keys have had the same owners from one view to the other. It is
// false if the ring has changed and changed back between them.
func (v *View) HasSameOwners(other *View) bool {
	return v.Ring == other.Ring && v.changes == other.changes
}

// Lacks reports whether a peer is known not to have the group whose view this is.
func (v *View) Lacks(p *Peer) bool { return v.lacking[p.state] }

// Lacking yields the names of the peers for which Lacks is true.
func (v *View) Lacking(yield func(name string) bool) {
	for p := range v.lacking {
		if !yield(p.name) {
			return
		}
	}
}

// HasUnknownReplicas reports whether any member may take itself for a replica of this node's keys.
// Others may not know that a member lacks the group. Then they choose the replica by that member's
// zone. An owner with a zone chooses no differently, but one without a zone does.
func (v *View) HasUnknownReplicas(replicas int) bool {
	return len(v.lacking) > 0 && v.Me.Zone == "" && v.MostReplicas(replicas) > 1 &&
		slices.ContainsFunc(v.Others, func(p *Peer) bool { return v.Lacks(p) && p.Zone != "" })
}

// IsOnRing reports whether a member is on the ring. It may be Self.
func (v *View) IsOnRing(p *Peer) bool {
	if p.IsSelf() {
		return v.self >= 0
	}
	return v.Ring.Index(p.Name) >= 0
}

// IsDraining reports whether this node has announced that it leaves.
func (v *View) IsDraining() bool { return v.Me.Draining && !v.Me.Unreached }

// Owns reports whether this node owns the keys with hash. If the ring is empty, it owns all keys.
func (v *View) Owns(hash uint64) bool {
	owner := v.Ring.Owner(hash)
	return owner == v.self || owner < 0
}

// Owner returns the member that owns the keys with hash, which may be Self.
func (v *View) Owner(hash uint64) *Peer {
	if owner := v.Ring.Owner(hash); owner >= 0 && owner != v.self {
		return v.owners[owner]
	}
	return Self
}

// PreviousOwners returns peers that may still hold the keys with hash, because the ring has changed
// lately. The likeliest come first: the owners on the previous rings, then the members that are
// leaving, then the next owners on the current ring, which owned the keys before this node joined.
func (v *View) PreviousOwners(hash uint64) []*Peer {
	var owners []*Peer
	var few [MaxPreviousOwners]int
	add := func(p *Peer) {
		mayHold := p != nil && !p.IsSelf() && !v.Lacks(p)
		if mayHold && len(owners) < MaxPreviousOwners && !slices.Contains(owners, p) {
			owners = append(owners, p)
		}
	}
	// The second owner on a previous ring may have owned the key before the first one joined, and
	// may still hold it.
	for place := range 2 {
		for _, ring := range v.previousRings {
			if before := ring.Owners(few[:0], hash, place+1); len(before) > place {
				add(v.Find(ring.Members()[before[place]].Name))
			}
		}
	}
	for _, p := range v.Leaving() {
		add(p)
	}
	for _, i := range v.Ring.Owners(few[:0], hash, MaxPreviousOwners) {
		add(v.owners[i])
	}
	return owners
}

// WarmUntil returns until when the previous owners should be asked. It is zero if the ring has
// never changed.
func (v *View) WarmUntil() time.Time { return v.warmUntil }

// Leaving returns the peers that are about to leave. They are off the ring, and hold their entries
// until they have handed them over.
func (v *View) Leaving() []*Peer { return slices.Clip(v.leaving) }

// RecentJoiners returns the members that this node has met lately.
func (v *View) RecentJoiners() []*Peer {
	var joiners []*Peer
	for _, p := range v.Others {
		if time.Since(p.joinedAt) < joinWindow {
			joiners = append(joiners, p)
		}
	}
	return joiners
}

// Find returns the peer with a name, or nil.
func (v *View) Find(name string) *Peer {
	i, ok := slices.BinarySearchFunc(v.Others, name, func(p *Peer, name string) int { return strings.Compare(p.Name, name) })
	if !ok {
		return nil
	}
	return v.Others[i]
}

// FindAll returns the peers with some names, as far as they have the group whose view this is.
func (v *View) FindAll(names []string) (found []*Peer) {
	for _, name := range names {
		if p := v.Find(name); p != nil && !v.Lacks(p) && !slices.Contains(found, p) {
			found = append(found, p)
		}
	}
	return found
}

// has reports whether a peer of any view is a member in this one, as the same process.
func (v *View) has(p *Peer) bool {
	now := v.Find(p.Name)
	return now != nil && now.state == p.state
}

// Everyone returns all members that may hold something, with this node.
func (v *View) Everyone() []*Peer { return append([]*Peer{Self}, v.Others...) }

// Reached returns the number of members that others can reach.
func (v *View) Reached() int {
	count := 0
	for _, m := range v.Members {
		if !m.Unreached {
			count++
		}
	}
	return count
}

// findOwners finds the peer for each member of the ring. self is the name of this node there.
func (v *View) findOwners(self string) {
	v.owners, v.self = nil, -1
	for i, m := range v.Ring.Members() {
		v.owners = append(v.owners, cmp.Or(v.Find(m.Name), Self))
		if m.Name == self {
			v.self = i
		}
	}
}

// keepPrevious adds the old view's ring to the previous rings, if v has another one.
func (v *View) keepPrevious(old *View) {
	v.previousRings, v.warmUntil = old.previousRings, old.warmUntil
	if v.Ring.Fingerprint() != old.Ring.Fingerprint() {
		v.previousRings = append([]*hashring.Ring{old.Ring}, old.previousRings[:min(len(old.previousRings), MaxPreviousRings-1)]...)
		v.warmUntil = time.Now().Add(WarmFor)
	}
}

// memberOf converts a member of package membership.
func memberOf(m membership.Member) Member {
	return Member{
		Name: m.Name, HTTPAddr: m.HTTPAddr, GossipAddr: m.GossipAddr, Zone: m.Zone, Weight: m.Weight, Draining: m.Draining,
		Unreached: m.Reach == membership.Unreached && m.Draining,
	}
}

// ringOf returns the ring of the members that are not draining. It applies few changes to the old
// ring, but builds a new one if there are many: a change takes as long as to build 16 members.
func ringOf(old *hashring.Ring, members []Member) *hashring.Ring {
	var want []hashring.Member
	for _, m := range members {
		if !m.Draining {
			want = append(want, hashring.Member{Name: m.Name, Weight: m.Weight, Zone: m.Zone})
		}
	}
	have := old.Members()
	gone, come := Difference(have, want), Difference(want, have)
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

// PartOf returns a ring with only some of its members. Their names must be sorted.
func PartOf(ring *hashring.Ring, names []string) *hashring.Ring {
	var members []Member
	for _, m := range ring.Members() {
		if _, found := slices.BinarySearch(names, m.Name); found {
			members = append(members, Member{Name: m.Name, Weight: m.Weight, Zone: m.Zone})
		}
	}
	return ringOf(ring, members)
}

// Difference returns the members of a that are not in b.
func Difference(a, b []hashring.Member) []hashring.Member {
	in := make(map[hashring.Member]bool, len(b))
	for _, m := range b {
		in[m] = true
	}
	return slices.DeleteFunc(slices.Clone(a), func(m hashring.Member) bool { return in[m] })
}

// Without removes some members from a list, in place.
func Without(all, some []*Peer) []*Peer {
	return slices.DeleteFunc(all, func(p *Peer) bool { return slices.Contains(some, p) })
}

// WithoutSelf removes this member from a list, in place.
func WithoutSelf(all []*Peer) []*Peer { return slices.DeleteFunc(all, (*Peer).IsSelf) }
