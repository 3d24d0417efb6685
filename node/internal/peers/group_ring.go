package peers

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/membership/view"
)

// GroupRing gives a cache group its View. Its methods may be called concurrently.
type GroupRing struct {
	set      *Set
	name     string
	hash     uint64 // of the name
	instance uint32 // see view.Group

	view atomic.Pointer[View]
	mu   sync.Mutex // held while view is replaced
}

// group is the part of a View that is about one group.
type group struct {
	whole *View // the Set's view, from which this view was derived

	// periods has the placements since the last settled view, oldest first. Members may have
	// entries by each of them, and act by those that are not cleared.
	periods []period

	restoring     []*Peer // the members that may have an entry of any key; Self may be one
	isListed      bool    // the view lists this instance of the group
	isMixed       bool    // see HasMixedOrigins
	actsOnAllKeys bool    // see Acts

	fencesRestorer bool // see hasFencedRestorer
}

// period is a run of views with the same placement, in which no member was excluded.
type period struct {
	*placement
	last uint64 // the number of its last view
}

// NewGroupRing returns the GroupRing for a cache group. instance is as in view.Group.
func (s *Set) NewGroupRing(name string, instance uint32) *GroupRing {
	return &GroupRing{set: s, name: name, hash: xxhash.Sum64String(name), instance: instance}
}

// Group returns the group's name and instance as a view has them.
func (r *GroupRing) Group() view.Group { return view.Group{Name: r.hash, Instance: r.instance} }

// Open makes peers count the group's requests, until Close.
func (r *GroupRing) Open() { r.set.groups.Store(r.name, r) }

// Close undoes Open.
func (r *GroupRing) Close() {
	if r.set.groups.CompareAndDelete(r.name, r) {
		r.set.forgetCounts(r.name)
	}
}

// View returns what is known of the cluster now, with the group's ring.
func (r *GroupRing) View() *View {
	if v := r.view.Load(); v != nil && v.whole == r.set.View() {
		return v
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	whole, old := r.set.View(), r.view.Load()
	if old != nil && old.whole == whole {
		return old
	}
	v := new(*whole)
	v.group = group{whole: whole, periods: r.periodsOf(whole, old)}
	v.place(v.current())
	var origin uint64
	for m, g := range groupsIn(v.Agreed.Last(), r.hash) {
		v.isListed = v.isListed || (IDOf(m.ID) == v.ID && g.Instance == r.instance)
		v.isMixed = v.isMixed || (origin != 0 && g.Origin != 0 && g.Origin != origin)
		origin = cmp.Or(origin, g.Origin)
		if g.Restoring {
			v.restoring = append(v.restoring, v.peer(IDOf(m.ID)))
		}
	}
	v.actsOnAllKeys = len(v.uncleared()) == 0
	v.fencesRestorer = !v.actsOnAllKeys && v.hasFencedRestorer(r.hash)
	r.view.Store(v)
	return v
}

// periodsOf returns the periods of a view. It reuses those of old, which may be nil.
func (r *GroupRing) periodsOf(whole, old *View) (periods []period) {
	later := whole.Agreed
	if old != nil && old.Agreed[0].Number <= later[0].Number {
		if i := slices.IndexFunc(later, func(v *view.View) bool { return v.Tag == old.Tag }); i >= 0 {
			periods, later = slices.Clone(old.periods), later[i+1:]
		}
	}
	for _, v := range later {
		p := r.set.rings.ofGroup(v, r.hash)
		if last := len(periods) - 1; last >= 0 && v.Fence == 0 && p.equals(periods[last].placement) {
			periods[last].last = v.Number
		} else {
			periods = append(periods, period{p, v.Number})
		}
	}
	return slices.DeleteFunc(periods, func(p period) bool { return p.last < whole.Agreed[0].Number })
}

// ChangesOrigin reports whether the group's values may be from an origin that is no longer in use
// after a change of the view. An entry does not say from which origin it was loaded.
func (r *GroupRing) ChangesOrigin(from, to *view.View) bool {
	now, inUse := make(map[view.ID]uint64), make(map[uint64]bool)
	for m, g := range groupsIn(to, r.hash) {
		if g.Origin != 0 {
			now[m.ID], inUse[g.Origin] = g.Origin, true
		}
	}
	for m, g := range groupsIn(from, r.hash) {
		hasSwitched := now[m.ID] != 0 && now[m.ID] != g.Origin
		if g.Origin != 0 && len(inUse) > 0 && (hasSwitched || !inUse[g.Origin]) {
			return true
		}
	}
	return false
}

func (v *View) current() *placement { return v.periods[len(v.periods)-1].placement }

func (v *View) earlier() []period { return v.periods[:len(v.periods)-1] }

// uncleared returns the earlier periods on which some process may still act.
func (v *View) uncleared() []period {
	periods := v.earlier()
	for len(periods) > 0 && periods[0].last < v.cleared {
		periods = periods[1:]
	}
	return periods
}

// IsListed reports whether the other members know that this node has the group.
func (v *View) IsListed() bool { return v.isListed }

// HasMixedOrigins reports whether members have different origins for the group.
func (v *View) HasMixedOrigins() bool { return v.isMixed }

// HasSamePlacement reports whether the keys have had the same holders from one view to the other,
// and no member was excluded.
func (v *View) HasSamePlacement(other *View) bool {
	return v.PlacementID() == other.PlacementID()
}

// PlacementID identifies a run of views with the same placement. Unlike a View, it is small.
type PlacementID struct {
	self      uint64
	placement *placement
}

// PlacementID returns a value that is equal for two views if HasSamePlacement is true.
func (v *View) PlacementID() PlacementID { return PlacementID{v.ID, v.current()} }

// IsMoving reports whether members may have entries of keys that they do not hold.
func (v *View) IsMoving() bool { return len(v.periods) > 1 || len(v.restoring) > 0 }

// HasEarlierPlacements reports whether keys have moved since the last settled view.
func (v *View) HasEarlierPlacements() bool { return len(v.periods) > 1 }

// HasOnlyGainedKeys reports whether this node certainly has no entry to send or to drop, because
// the group has no replicas, and members have only left its ring.
func (v *View) HasOnlyGainedKeys() bool {
	mayHaveLost := func(p period) bool {
		return p.replicas > 1 || len(difference(v.Ring.Members(), p.ring.Members())) > 0
	}
	return v.self >= 0 && !v.IsRestoring() && !slices.ContainsFunc(v.periods, mayHaveLost)
}

// HasRestoringMember reports whether any member may have an entry of any key.
func (v *View) HasRestoringMember() bool { return len(v.restoring) > 0 }

// IsRestoring reports whether this node may have an entry of any key.
func (v *View) IsRestoring() bool { return slices.Contains(v.restoring, Self) }

// Acts reports whether this node owns the keys with hash in all views since the last cleared one.
// While it has a lease, no other process then acts as their owner.
func (v *View) Acts(hash uint64) bool {
	if !v.IsMember || !v.isListed || v.self < 0 || v.Ring.Owner(hash) != v.self {
		return false
	}
	if v.actsOnAllKeys {
		return true
	}
	me := v.current().holders[v.self]
	return !slices.ContainsFunc(v.uncleared(), func(p period) bool { return p.ring.Len() > 0 && p.owner(hash) != me })
}

// FormerOwner returns the name of another process that may still act on the keys with hash, or "".
func (v *View) FormerOwner(hash uint64) string {
	for _, p := range v.uncleared() {
		if i := p.ring.Owner(hash); i >= 0 && p.holders[i].id != v.ID {
			return p.ring.Members()[i].Name
		}
	}
	return ""
}

// HasLostKeys reports whether a key that this node owns in the view from may have another owner
// now.
func (v *View) HasLostKeys(from *View) bool {
	if from.self < 0 || v.HasSamePlacement(from) {
		return false
	}
	isNew := func(p period) bool {
		return p.last > from.Number && (!slices.Contains(p.holders, from.current().holders[from.self]) ||
			len(difference(p.ring.Members(), from.Ring.Members())) > 0)
	}
	return slices.ContainsFunc(v.periods, isNew)
}

// IsUnmoved reports whether only the holders of the keys with hash may have entries of them, and
// they have all that they should.
func (v *View) IsUnmoved(hash uint64) bool {
	if !v.IsMoving() {
		return true
	}
	var now, before [usualReplicas]holder
	holders := v.current().appendHolders(now[:0], hash)
	return len(v.restoring) == 0 && !slices.ContainsFunc(v.earlier(), func(p period) bool {
		return p.ring.Len() > 0 && !slices.Equal(p.appendHolders(before[:0], hash), holders)
	})
}

// FormerHolders returns the other members that may have an entry of the keys with hash, but do not
// hold them.
func (v *View) FormerHolders(hash uint64) (former []*Peer) {
	if !v.IsMoving() {
		return nil
	}
	var now [usualReplicas]*Peer
	var before [usualReplicas]holder
	holders := v.AppendHolders(now[:0], hash)
	add := func(p *Peer) {
		if p != nil && !p.IsSelf() && !slices.Contains(holders, p) && !slices.Contains(former, p) {
			former = append(former, p)
		}
	}
	for _, p := range v.earlier() {
		for _, h := range p.appendHolders(before[:0], hash) {
			add(v.peer(h.id))
		}
	}
	for _, p := range v.restoring {
		add(p)
	}
	return former
}

// Sources returns the other members that may have an entry of the keys with hash which their owner
// has yet to get.
func (v *View) Sources(hash uint64) []*Peer {
	if !v.IsMoving() {
		return nil
	}
	owner := v.current().owner(hash)
	if !slices.ContainsFunc(v.earlier(), func(p period) bool { return p.owner(hash) != owner }) {
		return WithoutSelf(slices.Clone(v.restoring))
	}
	return append(v.FormerHolders(hash), WithoutSelf(v.Holders(hash))...)
}

// HasLeasedOutsider reports whether a process that is no longer a member may still serve the keys
// with hash.
func (v *View) HasLeasedOutsider(hash uint64) bool {
	if v.actsOnAllKeys {
		return false
	}
	var few [usualReplicas]holder
	return v.fencesRestorer || slices.ContainsFunc(v.earlier(), func(p period) bool {
		return slices.ContainsFunc(p.appendHolders(few[:0], hash), func(h holder) bool {
			// Until its handoff, a former holder may serve its entry in place of a load's error.
			return v.peer(h.id) == nil && (p.last >= v.cleared || v.isFenced(h.id))
		})
	})
}

// hasFencedRestorer reports whether a member was restoring a group until an exclusion that is not
// cleared yet. It may serve an entry of any key in place of a load's error.
func (v *View) hasFencedRestorer(group uint64) bool {
	for _, earlier := range v.Agreed[:len(v.Agreed)-1] {
		for m, g := range groupsIn(earlier, group) {
			id := IDOf(m.ID)
			if g.Restoring && v.peer(id) == nil && v.isFenced(id) {
				return true
			}
		}
	}
	return false
}

// isFenced reports whether an identity was a member until an exclusion that is not cleared yet.
func (v *View) isFenced(id uint64) bool {
	is := func(m view.Member) bool { return IDOf(m.ID) == id }
	for i, next := range v.Agreed[1:] {
		if next.Fence > 0 && next.Number > v.cleared && slices.ContainsFunc(v.Agreed[i].Members, is) {
			return true
		}
	}
	return false
}

// Receivers returns the holders of the keys with hash to which this node must send its entry.
//
// A node that gives up an entry sends it to the new holders. One that keeps it does so too, unless
// the placement has changed only once, and a member that gives it up is there to do that. A former
// owner relies on nobody, because replicas may have evicted the entry. One that
// leaves the ring also sends it to the owner, which may have evicted its own copy.
func (v *View) Receivers(hash uint64) (receivers []*Peer) {
	var now, before [usualReplicas]holder
	holders := v.current().appendHolders(now[:0], hash)
	holds := slices.ContainsFunc(holders, func(h holder) bool { return h.id == v.ID })
	if holds && len(v.periods) == 2 && v.hasOtherSender(hash, holders) {
		return nil
	}
	for i, h := range holders {
		mayLack := func(p period) bool {
			had := p.appendHolders(before[:0], hash)
			wasOwnedHere := len(had) > 0 && had[0].id == v.ID // its replicas get loaded values late
			return !slices.Contains(had, h) || (i == 0 && (wasOwnedHere || v.self < 0))
		}
		if h.id != v.ID && ((!holds && v.IsRestoring()) || slices.ContainsFunc(v.earlier(), mayLack)) {
			receivers = append(receivers, v.byID[h.id])
		}
	}
	return receivers
}

// hasOtherSender reports whether, after one change, this node is a new holder of the keys with
// hash, or another member has ceased to be one.
func (v *View) hasOtherSender(hash uint64, holders []holder) bool {
	var few [usualReplicas]holder
	had := v.periods[0].appendHolders(few[:0], hash)
	if len(had) > 0 && had[0].id == v.ID && holders[0].id != v.ID {
		return false
	}
	givesUp := func(h holder) bool {
		p := v.byID[h.id]
		return p != nil && !slices.Contains(holders, h) && (p.Draining || slices.Contains(v.current().holders, h))
	}
	return !slices.ContainsFunc(had, func(h holder) bool { return h.id == v.ID }) || slices.ContainsFunc(had, givesUp)
}

// HasUnclearedPlacements reports whether the owners of some keys may not act yet.
func (v *View) HasUnclearedPlacements() bool { return !v.actsOnAllKeys }

// WithoutOwners returns a view with an empty ring, in which this node reads all keys through.
func (v *View) WithoutOwners() *View {
	alone := new(*v)
	alone.place(&placement{ring: hashring.New(), replicas: 1})
	return alone
}
