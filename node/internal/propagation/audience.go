package propagation

import (
	"slices"

	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// Leased copies are revoked before a write is applied. So the write goes only to the members that
// may have another kind of entry of its key:
//
//   - The key's replicas. If members have different replica counts, the highest applies.
//   - Members that may have strays, and members that leave: see tenure.Audience.
//   - Recently failed members that have held the key.
//
// Rings may differ. So a member that gets a write forwards it, as an invalidation: see PassOn.

// MinFetchHolders is how many members a fetch tries at least, before it loads the key locally. All
// members that cannot reach the owner ask the same second holder, so the key is loaded once. That
// holder owns the key if the owner dies, unless zone placement skipped a member. Audience.First
// returns at least this number if the second holder needs a write.
const MinFetchHolders = 2

// An Audience says which members get the writes of the keys with a hash. Package broadcast
// implements it for clusters that broadcast every write.
type Audience interface {
	// HasOthers reports whether any other member needs the writes.
	HasOthers(v *peers.View, hash uint64) bool

	// First returns how many members get a write, counted in ring order and including the owner.
	First(v *peers.View, hash uint64) int

	// Others returns the members that need an invalidation. The result may include holders that
	// already have the write.
	Others(v *peers.View, hash uint64) []*peers.Peer

	// Lasting returns the subset of Others whose entries do not expire soon by themselves.
	Lasting(v *peers.View, hash uint64) []*peers.Peer

	// Late returns the members that are not in v, and need an invalidation after all others.
	Late(v *peers.View) []*peers.Peer

	// PassOn returns the members to which a recipient forwards a write, and those that may get the
	// value. held means the recipient may have had an entry; first, that the write is new to it.
	PassOn(v *peers.View, hash uint64, held, first bool) (members, withValue []*peers.Peer)
}

func (f *Fanout) audience(v *peers.View) Audience {
	if v.Broadcasts() {
		return f.Everyone
	}
	return leaseAudience{f}
}

// MustPropagate reports whether Propagate has anything to do for a write of the keys with hash.
func (f *Fanout) MustPropagate(hash uint64) bool {
	v := f.view()
	return !v.IsAlone() && f.audience(v).HasOthers(v, hash)
}

// leaseAudience is the Audience in a cluster with gossip.
type leaseAudience struct{ *Fanout }

func (a leaseAudience) HasOthers(v *peers.View, hash uint64) bool {
	return !v.Owns(hash) || a.Handoff.IsLeaving() || a.First(v, hash) > 1 ||
		len(a.awareWithStrays(v, hash))+len(v.Leaving())+len(a.failedHolders(v, hash)) > 0
}

func (a leaseAudience) First(v *peers.View, hash uint64) int {
	most := v.MostReplicas(a.Entries.Replicas)
	if most >= MinFetchHolders {
		return most
	}
	// An absent member with a higher replica count may hold keys that it has not owned. Writes to
	// those keys must also be recorded in a second member's journal.
	all := a.Tenure.Audience()
	mayMissReplica := v.ReplicasHaveDiffered() && (all.HasAbsent() || len(v.RecentlyFailed()) > 0)
	if mayMissReplica || all.NeedsSecondJournal(hash) {
		return MinFetchHolders
	}
	return most
}

func (a leaseAudience) Others(v *peers.View, hash uint64) []*peers.Peer {
	if v.HasUnknownReplicas(a.Entries.Replicas) {
		return v.Everyone()
	}
	others := v.First(hash, v.MostReplicas(a.Entries.Replicas)) // a leaving holder stored no value
	for _, p := range append(a.withStrays(v, hash), v.Leaving()...) {
		if !slices.Contains(others, p) {
			others = append(others, p)
		}
	}
	return others
}

func (a leaseAudience) Lasting(v *peers.View, hash uint64) []*peers.Peer { return a.Others(v, hash) }

func (leaseAudience) Late(*peers.View) []*peers.Peer { return nil }

// withStrays returns the members that may have strays of the keys with hash.
func (f *Fanout) withStrays(v *peers.View, hash uint64) []*peers.Peer {
	return v.FindAll(append(f.Claim.Unaware(), f.awareWithStrays(v, hash)...))
}

// awareWithStrays returns the names of the members with strays that know that this member has the
// group.
func (f *Fanout) awareWithStrays(v *peers.View, hash uint64) []string {
	return f.Tenure.Audience().Told(hash, v.MostReplicas(f.Entries.Replicas))
}

// PassOn implements Audience for leaseAudience. It forwards a write even if this member has seen it
// before, because a write that was learned from a journal has not been forwarded.
//
// The owner may not know all recipients. A joiner may have displaced a replica, with only the two
// of them aware of it. A joiner does not know the other members' replica counts until they answer.
// During a handoff, this member may have sent the old value to a holder unknown to the owner.
func (f *Fanout) PassOn(v *peers.View, hash uint64, held, _ bool) (members, withValue []*peers.Peer) {
	hadStray := held && !v.Holds(hash, f.Entries.Replicas) && !f.Entries.NeedsBackup(hash)
	if hadStray || f.Rebalancer.IsHandingOff() {
		members = peers.WithoutSelf(v.Holders(hash, f.Entries.Replicas))
	}
	if v.Holds(hash, v.MostReplicas(f.Entries.Replicas)) || f.Tenure.IsJoining() || len(f.Claim.Unaware()) > 0 {
		members = append(members, peers.Without(f.withStrays(v, hash), members)...)
	}
	return members, nil
}

// failedHolders returns the recently failed members that may have an entry of the keys with hash.
func (f *Fanout) failedHolders(v *peers.View, hash uint64) []*peers.Failed {
	return slices.DeleteFunc(v.RecentlyFailed(), func(p *peers.Failed) bool { return !v.MayHold(hash, p, f.Entries.Replicas) })
}
