package snapshot

import (
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
)

// An entry does not say from which origin it was loaded, and it may have moved since. So a member
// that gets another origin tells the others when that was. No member saves what was loaded before.

// SetOriginID implements node.Group.SetOriginID. The first call must come before Add.
func (k *Keeper) SetOriginID(id string) {
	var hash uint64
	if id != "" {
		hash = xxhash.Sum64String(id)
	}
	if k.origin.Load() == hash { // a program may call this for each load
		return
	}
	n, others := k.Node, k.Node.cfg.Peers.View().Others
	n.mu.Lock()
	defer n.mu.Unlock()
	hasChanged := k.origin.Swap(hash) != hash
	if n.groups[k.Name] != k {
		hasChanged = slices.ContainsFunc(n.restores[k.Name], func(r *restore) bool { return !r.begun.Load() && r.isOfOtherOrigin(k) })
	}
	if hasChanged {
		n.outdateLocked(k.Name, n.cfg.Clock.Now())
		n.meetAgainLocked(others)
	}
}

// isOfOtherOrigin reports whether the group had another origin when a section was saved.
func (r *restore) isOfOtherOrigin(k *Keeper) bool {
	was, is := r.section.Origin, k.origin.Load()
	return was != 0 && is != 0 && was != is
}

// mayBeOfFormerOrigin reports whether an entry was loaded before a member got another origin.
func (k *Keeper) mayBeOfFormerOrigin(e *lru.Entry) bool {
	return !hlc.IsWrite(e.Version) && e.Version < k.outdated.Load()
}

func (n *Node) outdateLocked(group string, below uint64) {
	n.outdated[group] = max(n.outdated[group], below)
	if k := n.groups[group]; k != nil {
		k.outdated.Store(n.outdated[group])
	}
}

// originChangesLocked returns what this process knows of changed origins.
func (n *Node) originChangesLocked() (changes []*pb.OriginChange) {
	for group, version := range n.outdated {
		changes = append(changes, &pb.OriginChange{Group: []byte(group), Version: version})
	}
	return changes
}

func (n *Node) learnOriginChangesLocked(changes []*pb.OriginChange) {
	for _, c := range changes {
		if n.cfg.Clock.Observe(c.Version) {
			n.outdateLocked(string(c.Group), c.Version)
		}
	}
}
