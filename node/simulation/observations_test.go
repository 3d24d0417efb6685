package simulation_test

import (
	"cmp"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// The model observes the cluster as an operator can, with Members, Self, Owners and Stats. An
// observation only ends or narrows an excuse that a fault has caused. So a node cannot excuse
// itself by what it reports.

// observedRing is what the model has seen of a member's ring.
type observedRing struct {
	mu       sync.Mutex
	since    map[string]time.Duration // guarded by mu; since when each member has been on the ring
	grew     time.Duration            // guarded by mu; when a member was last added
	isolated time.Duration            // guarded by mu; when isIsolated last held; 0: never
	known    []string                 // guarded by mu; the gossip addresses of its seeds and past rings
}

// settledMoment is a moment at which `p2pcache members --wait` would have returned, and no member
// had been cut off or paused for five terms.
type settledMoment struct {
	at      time.Duration
	members int
}

// observe looks at all members. It is called once a second.
func (s *simulation) observe() {
	s.observeRings()
	s.observeHealing()
	if s.isSettled() {
		moment := settledMoment{at: s.now(), members: len(s.healthy())}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.settled = append(s.settled, moment)
	}
}

// observeRings notes the ring of each member, and which keys it owns.
func (s *simulation) observeRings() {
	for _, m := range s.running() {
		s.observeRing(m)
		for _, g := range s.groups {
			for _, k := range g.keys {
				k.ownedSince(m)
			}
		}
	}
}

func (s *simulation) observeRing(m *member) {
	now, members := s.now(), m.Members()
	isolated := s.isIsolatedAmong(m, members)
	r := &m.observed
	r.mu.Lock()
	defer r.mu.Unlock()
	since := make(map[string]time.Duration, len(members))
	for _, other := range members {
		if other.Name != m.name && !slices.Contains(r.known, other.GossipAddr) {
			r.known = append(r.known, other.GossipAddr)
		}
		joined := s.joinedAs(other.Name, m)
		if other.Draining || joined == ongoing {
			continue
		}
		first, known := r.since[other.Name]
		if !known || first < joined {
			first, r.grew = now, now
		}
		since[other.Name] = first
	}
	r.since = since
	if isolated {
		r.isolated = now
	}
}

// joinedAs returns when the process with a name has joined, or ongoing if it has not yet. Until
// then, that name on a member's ring may be an earlier process. It returns 0 for the member itself,
// and if no process has the name.
func (s *simulation) joinedAs(name string, onRingOf *member) time.Duration {
	m := s.healthyNamed(name)
	if m == nil || m == onRingOf {
		return 0
	}
	return cmp.Or(time.Duration(m.met.Load()), ongoing)
}

// hasHad reports whether a member has been on the ring since a time.
func (r *observedRing) hasHad(m *member, from time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	since, ok := r.since[m.name]
	return ok && since <= from
}

// grewSince reports whether a member has joined the ring since a time, or has returned to it.
func (r *observedRing) grewSince(from time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.grew >= from
}

func (r *observedRing) wasIsolatedSince(from time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.isolated > 0 && r.isolated >= from
}

// isIsolated reports whether a member that others cannot reach may serve alone now, and not through
// the others.
func (s *simulation) isIsolated(m *member) bool {
	return m.wrong != "" && s.isIsolatedAmong(m, m.Members())
}

// isIsolatedAmong is isIsolated for a caller that has the member's list of members.
func (s *simulation) isIsolatedAmong(m *member, members []node.Member) bool {
	if m.wrong == "" {
		return false
	}
	knowsOne := slices.ContainsFunc(members, func(other node.Member) bool {
		healthy := s.healthyNamed(other.Name) // may be a successor at an address that m does not know
		return !other.Draining && healthy != nil && healthy.Self().GossipAddr == other.GossipAddr
	})
	return m.nameTaken || !m.Self().Unreached || !knowsOne
}

// noteSeeds notes the gossip addresses through which a member joins.
func (r *observedRing) noteSeeds(seeds []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.known = append(r.known, seeds...)
}

// cannotFindCluster reports whether nobody can reach a member, and no healthy member runs at an
// address that it knows. No message can then pass between it and the cluster.
func (s *simulation) cannotFindCluster(m *member) bool {
	healthy := s.healthy()
	m.observed.mu.Lock()
	defer m.observed.mu.Unlock()
	return m.wrong != "" && !slices.ContainsFunc(healthy, func(other *member) bool {
		addr := netip.AddrPortFrom(other.process.ip, gossipPort)
		return slices.Contains(m.observed.known, addr.String())
	})
}

// healthyNamed returns the healthy member with a name, or nil.
func (s *simulation) healthyNamed(name string) *member {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.members {
		if m.name == name && m.wrong == "" && !m.ending.Load() {
			return m
		}
	}
	return nil
}

// observeHealing notes which cuts have healed. A member that has seen its own absence hides its
// entries and asks the others at once, so its cut has healed when it is on their rings. Any other
// cut may go unnoticed, and lasts five terms longer.
func (s *simulation) observeHealing() {
	now := s.now()
	over := slices.DeleteFunc(s.openCuts(now, now).all, func(t *trouble) bool { return !s.isOverAndSeen(t) })
	if len(over) == 0 {
		return
	}
	for _, m := range s.running() {
		s.observeRing(m)
	}
	for _, t := range over {
		if s.isOnAllRings(t) {
			s.mu.Lock()
			t.healed = now
			s.mu.Unlock()
		}
	}
}

// isOverAndSeen reports whether a cut is over, and its members know if they were away. A member
// sees that at once by its join, and otherwise by its clock or by the messages that were held up.
// After a pause, its first requests may still fail, because its connections have timed out.
func (s *simulation) isOverAndSeen(t *trouble) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	var p pause
	if t.pauses() {
		p = *t.pause
	}
	switch {
	case p.frozen && p.deaf:
		return false
	case t.pauses(), t.slow, t.mutual:
		return t.until < s.now()-s.inTerms(meeting)
	case t.alone:
		return t.until < s.now()
	default:
		return false
	}
}

// isOnAllRings reports whether the members of a trouble have joined, and they and all members
// within their reach are on each other's rings. The rings must have just been observed.
func (s *simulation) isOnAllRings(t *trouble) bool {
	now, running := s.now(), s.running()
	cuts := s.cuts(now, now)
	return !slices.ContainsFunc(running, func(m *member) bool {
		return t.concerns(m.process.ip) && (s.isAlone(m, now) || s.isIsolated(m) || s.isSplit(m, now, cuts))
	})
}

// isSplit reports whether a member and one within its reach have not been on each other's rings
// since a time.
func (s *simulation) isSplit(m *member, from time.Duration, cuts cuts) bool {
	return slices.ContainsFunc(s.healthy(), func(other *member) bool {
		acquainted := m.observed.hasHad(other, from) && (m.wrong != "" || other.observed.hasHad(m, from))
		return !acquainted && !cuts.separate(m, other)
	})
}

func (s *simulation) isSettled() bool {
	now := s.now()
	changes := s.without.Load() > 0 || s.endedMember(now, now) || s.disagreed(now-s.inTerms(meeting), now)
	if changes || s.wasApart(now-s.notice, now) {
		return false
	}
	return !slices.ContainsFunc(s.running(), func(m *member) bool {
		if m.wrong != "" {
			return m.observed.wasIsolatedSince(now - s.notice)
		}
		return s.isAlone(m, now) || !isComplete(m.Stats())
	})
}

func isComplete(stats node.Stats) bool {
	return stats.Incomplete == ""
}

// settledWithin returns the settled moments of a time, in their order.
func (s *simulation) settledWithin(from, until time.Duration) []settledMoment {
	s.mu.Lock()
	defer s.mu.Unlock()
	moments := s.settled
	for len(moments) > 0 && moments[len(moments)-1].at >= until {
		moments = moments[:len(moments)-1]
	}
	first := len(moments)
	for first > 0 && moments[first-1].at > from {
		first--
	}
	return moments[first:]
}

// lastSettledBefore returns the last settled moment before a time, or 0.
func (s *simulation) lastSettledBefore(at time.Duration) time.Duration {
	moments := s.settledWithin(0, at)
	if len(moments) == 0 {
		return 0
	}
	return moments[len(moments)-1].at
}

// unsettledSince returns the earliest time whose faults may still be felt at a moment.
func (s *simulation) unsettledSince(at time.Duration) time.Duration {
	moments := s.settledWithin(at-s.settling, at)
	if len(moments) == 0 {
		return at - s.settling
	}
	return moments[len(moments)-1].at
}

// ownerFor returns the key's owner by the ring of a member. It returns nil if that is no healthy
// member, or if a layer has keys and groups of its own.
func (k *key) ownerFor(m *member) *member {
	owners := m.Owners(k.group.name, k.name, 1)
	if len(owners) == 0 || m.ending.Load() || k.group.layer != nil {
		return nil
	}
	return k.group.s.healthyNamed(owners[0].Name)
}

// observedOwners has the members that own a key by their own rings, and since when.
type observedOwners struct {
	mu    sync.Mutex
	since map[*member]time.Duration // guarded by mu
}

// ownedSince looks whether a member owns the key by its own ring. It returns since when that has
// been so without a break, or ongoing.
func (k *key) ownedSince(m *member) time.Duration {
	owns := k.ownerFor(m) == m && !m.Self().Draining
	o := &k.owners
	o.mu.Lock()
	defer o.mu.Unlock()
	if !owns {
		delete(o.since, m)
		return ongoing
	}
	if o.since == nil {
		o.since = make(map[*member]time.Duration)
	}
	if _, known := o.since[m]; !known {
		o.since[m] = k.group.s.now()
	}
	return max(o.since[m], m.knowsSince(k.group))
}

// route is the way of a call to its key's owner.
type route struct {
	owner    *member // by the caller's ring; nil if it is unknown, out of reach, or has changed
	isolated bool    // others cannot reach the caller, and it may have served alone
	split    bool    // the caller and a member on its side were not on each other's rings
}

// routeOf observes the route of a member's call that has begun at a time.
func (k *key) routeOf(m *member, began time.Duration) route {
	s := k.group.s
	s.observeHealing()
	s.observeRing(m)
	cuts := s.openCuts(began, s.now())
	r := route{owner: k.ownerFor(m)}
	if r.owner != nil && (cuts.separate(m, r.owner) || !m.observed.hasHad(r.owner, began)) {
		r.owner = nil
	}
	if r.owner != nil && s.mayKnowPredecessor(m, r.owner, began) {
		r.owner = nil
	}
	r.isolated = m.wrong != "" && (r.owner == nil || m.observed.wasIsolatedSince(began-s.notice))
	r.split = s.isSplit(m, began, cuts)
	return r
}

// mayKnowPredecessor reports whether a member may still take another one for the process that had
// its name and address before, and so cannot reach it. Members does not tell the two apart. Gossip
// does, but a member that others cannot reach gets it only when it asks.
func (s *simulation) mayKnowPredecessor(m, other *member, at time.Duration) bool {
	if m.wrong == "" || other.from < max(m.from, at-s.settling) {
		return false
	}
	return slices.ContainsFunc(s.everyone(), func(earlier *member) bool {
		return earlier != other && earlier.name == other.name && earlier.process.ip == other.process.ip
	})
}

// unknownRoute is the route of a member's call that the model could not observe.
func unknownRoute(m *member) route { return route{isolated: m.wrong != "", split: true} }

// then combines the routes at the start and at the end of a call.
func (r route) then(end route) route {
	both := route{isolated: r.isolated || end.isolated, split: r.split || end.split}
	if r.owner == end.owner {
		both.owner = r.owner
	}
	return both
}
