package tenure

import (
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// Audience says who may have an entry of a key besides its holders. It is never changed. Members
// are given by their names. The argument replicas is the highest number that any member has.
type Audience struct {
	// Strays are the members that need the writes of all keys.
	Strays []string

	answering []string      // the Strays without those that have only not answered in a round
	former    []*formerRing // of the members that have told one

	sum    uint64                // changes if the audience does
	self   string                // this member's name
	absent func() *hashring.Ring // of this member and those that may return; nil if there are none
}

// formerRing is a ring that some members have told as their former one.
type formerRing struct {
	ids    []ID
	names  []string              // of those that are on this member's ring
	ring   func() *hashring.Ring // of names
	claims map[string]claim      // by the names of the members
}

// Audience returns the present Audience.
func (n *Node) Audience() *Audience { return n.audience.Load() }

// Told returns the members that need the writes of the keys with hash.
func (a *Audience) Told(hash uint64, replicas int) []string {
	return a.appendWithinRings(slices.Clip(a.Strays), hash, replicas)
}

// FormerHolders returns the members that a miss of the keys with hash must ask. These are the Told
// without those that a round awaits in vain, and that have said nothing of strays.
func (a *Audience) FormerHolders(hash uint64, replicas int) []string {
	return a.appendWithinRings(slices.Clip(a.answering), hash, replicas)
}

// RulesOut reports whether a member has strays, but has said that none is of the keys with hash.
func (a *Audience) RulesOut(name string, hash uint64, replicas int) bool {
	isLimited := slices.ContainsFunc(a.former, func(f *formerRing) bool { return f.claims[name].withinFormerRing })
	return isLimited && !slices.Contains(a.Told(hash, replicas), name)
}

func (a *Audience) appendWithinRings(names []string, hash uint64, replicas int) []string {
	for _, f := range a.former {
		for _, name := range f.holders(hash, replicas) {
			if f.claims[name].coversFormerKeys(replicas) && !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	return names
}

// Backups returns the members that keep a backup of the keys with hash, in a group with a view.
func (a *Audience) Backups(v *peers.View, hash uint64, replicas int) (names []string) {
	if len(a.former) == 0 || replicas == 1 {
		return nil
	}
	holders := v.Holders(hash, replicas)
	for _, f := range a.former {
		isFormer := func(p *peers.Peer) bool {
			if p.IsSelf() {
				return f.ring().Index(a.self) >= 0
			}
			return f.ring().Index(p.Name) >= 0
		}
		if slices.ContainsFunc(holders, isFormer) {
			continue
		}
		for _, name := range f.holders(hash, replicas) {
			if f.claims[name].keepsBackups {
				names = append(names, name)
			}
		}
	}
	return names
}

func (f *formerRing) holders(hash uint64, replicas int) (names []string) {
	ring := f.ring()
	for _, i := range ring.Owners(nil, hash, replicas) {
		names = append(names, ring.Members()[i].Name)
	}
	return names
}

// NeedsSecondLog reports whether a member that is away has owned the keys with hash. It will need
// the log of their writes, even if their present owner dies. So a second member must log them.
func (a *Audience) NeedsSecondLog(hash uint64) bool {
	if a.absent == nil {
		return false
	}
	ring := a.absent()
	return ring.Owner(hash) != ring.Index(a.self)
}

// role is what the Audience has to know of a member. The zero value is nothing.
type role struct {
	claim     uint64 // the number of its claim, if it has strays
	onRing    bool   // only with a claim
	awaited   bool   // it has not said yet in a round whether it has strays
	objects   bool   // it is awaited, but answers
	mayReturn bool
}

func (s *state) roleOf(m *member, now time.Time) (r role) {
	if !m.inView() {
		return role{mayReturn: m.mayReturn(now)}
	}
	if m.strays.theirs.some {
		r.claim, r.onRing = m.strays.theirs.number, m.OnRing
	}
	r.awaited = s.confirmed < s.needed && m.confirmation.lacks == agreement
	r.objects = r.awaited && m.confirmation.objects && !m.retry.failed
	return r
}

// audience returns the present Audience, which may be the last one.
func (s *state) audience(last *Audience, now time.Time) *Audience {
	type part struct {
		ID
		role
	}
	var sum uint64
	for _, m := range s.members {
		if r := s.roleOf(m, now); r != (role{}) {
			sum += maphash.Comparable(s.seed, part{m.ID, r})
		}
	}
	if sum == last.sum {
		return last
	}
	next := &Audience{sum: sum, self: s.view.Self.Name}
	var absent []hashring.Member
	for _, m := range s.members {
		r := s.roleOf(m, now)
		hasRing := r.onRing && s.isOnOwnFormerRing(m)
		if hasRing {
			s.addFormerRing(next, last, m)
		}
		claimsAll := r.claim != 0 && (!hasRing || m.strays.theirs.coversAllKeys())
		if claimsAll || r.awaited {
			next.Strays = append(next.Strays, m.Name)
		}
		if claimsAll || r.objects {
			next.answering = append(next.answering, m.Name)
		}
		if r.mayReturn && m.Name != next.self {
			absent = append(absent, hashring.Member{Name: m.Name, Weight: m.Weight})
		}
	}
	if len(absent) > 0 {
		absent = append(absent, hashring.Member{Name: next.self, Weight: s.view.Self.Weight})
		next.absent = sync.OnceValue(func() *hashring.Ring { return hashring.New(absent...) })
	}
	return next
}

func (s *state) isOnOwnFormerRing(m *member) bool {
	_, found := slices.BinarySearch(m.strays.theirs.formerRing, m.ID)
	return found && s.view.Ring.Index(m.Name) >= 0
}

// addFormerRing adds the claim of a member to the next audience. Most members have the same former
// ring, and that is built only once.
func (s *state) addFormerRing(next, last *Audience, m *member) {
	c := m.strays.theirs
	i := slices.IndexFunc(next.former, func(f *formerRing) bool { return slices.Equal(f.ids, c.formerRing) })
	if i < 0 {
		i = len(next.former)
		next.former = append(next.former, s.newFormerRing(c.formerRing, last))
	}
	next.former[i].claims[m.Name] = c
}

func (s *state) newFormerRing(ids []ID, last *Audience) *formerRing {
	f := &formerRing{ids: ids, names: s.namesOnRing(ids), claims: make(map[string]claim)}
	for _, known := range last.former {
		if slices.Equal(known.ids, ids) && slices.Equal(known.names, f.names) {
			f.ring = known.ring
			return f
		}
	}
	f.ring = s.partOfRing(f.names)
	return f
}

// namesOnRing returns the sorted names of those of some members that are on the ring.
func (s *state) namesOnRing(ids []ID) (names []string) {
	for _, id := range ids {
		if m := s.members[id]; m != nil && m.isOnRing() {
			names = append(names, m.Name)
		} else if id == s.view.Self.ID && s.view.Self.OnRing {
			names = append(names, s.view.Self.Name)
		}
	}
	slices.Sort(names)
	return names
}

// partOfRing returns the present ring with only some members, whose names must be sorted. It is
// built at its first use, and so without the lock.
func (s *state) partOfRing(names []string) func() *hashring.Ring {
	whole := s.view.Ring
	return sync.OnceValue(func() *hashring.Ring { return peers.PartOf(whole, names) })
}
