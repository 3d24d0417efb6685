package peers

import "slices"

// RingDiff is the change from one view to another. A node hands over the keys that the change gives
// to other members.
type RingDiff struct{ From, To *View }

// MovesKeys reports whether any key may have another holder: the ring has changed, a member was
// restarted and is empty, or it has told that it has other replicas.
func (d RingDiff) MovesKeys() bool {
	if d.From == d.To {
		return false
	}
	if d.From.Ring.Fingerprint() != d.To.Ring.Fingerprint() {
		return true
	}
	for i, p := range d.To.owners {
		was := d.From.owners[i]
		if !p.IsSelf() && !was.IsSelf() && (p.boot != was.boot || d.To.differing[p.ID] != d.From.differing[p.ID]) {
			return true
		}
	}
	return false
}

// NewOwners returns the peers to which this node must send what it holds of the keys with hash.
// These are the members that hold them now, and did not before.
//
// With an origin, one node sends: the first of the previous holders that is still on the ring. If
// none of them is, every node that has a copy sends it. A node that holds a misplaced copy, because
// it is not among the holders before or after the change, sends it to all holders.
//
// If the group has no origin, every node that has a copy sends it. The first holder may be dead
// although it is still on the ring, or may never have got the entry.
func (d RingDiff) NewOwners(hash uint64, replicas int, hasOrigin bool) []*Peer {
	var few [2 * usualReplicas]*Peer
	before := d.From.appendHolders(few[:0:usualReplicas], hash, replicas)
	now := d.To.appendHolders(few[usualReplicas:usualReplicas], hash, replicas)
	held := d.From.IsOnRing(Self) && slices.Contains(before, Self)
	holds := slices.Contains(now, Self)
	misplaced := !held && !holds
	var owners []*Peer
	for _, p := range now {
		if !p.IsSelf() && (misplaced || !slices.ContainsFunc(before, p.isSameAs)) {
			owners = append(owners, p)
		}
	}
	mustSend := misplaced || !hasOrigin
	if len(owners) > 0 && !mustSend && !d.isSender(before) {
		return nil
	}
	return owners
}

// WasOwner reports whether a peer has held the keys with hash, as the same process.
func (d RingDiff) WasOwner(p *Peer, hash uint64, replicas int) bool {
	var few [usualReplicas]*Peer
	return slices.ContainsFunc(d.From.appendHolders(few[:0], hash, replicas), p.isSameAs)
}

// isSameAs reports whether a member of another view is the same process.
func (p *Peer) isSameAs(other *Peer) bool {
	return !other.IsSelf() && other.Name == p.Name && other.boot == p.boot
}

// isSender reports whether this node is the first of the previous holders that is still on the
// ring, or whether none of them is.
func (d RingDiff) isSender(before []*Peer) bool {
	for _, was := range before {
		if was.IsSelf() {
			return true
		}
		if i := d.To.Ring.Index(was.Name); i >= 0 && was.isSameAs(d.To.owners[i]) {
			return false
		}
	}
	return true
}
