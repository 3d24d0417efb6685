package simulation_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/membership/view"
	"github.com/p2pcache/p2pcache/node/internal/inspect"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// The model observes the views of the members. An observation only ends or narrows an excuse that a
// fault has caused, so a node cannot excuse itself by what it reports.

// observed is what the model has seen of a member. simulation.mu guards what changes.
type observed struct {
	seeds     atomic.Pointer[[]string] // of its last Join
	process   uint64
	view      *peers.View // the last that was seen
	served    *view.View  // the last in which it was a member
	hasServed bool        // it has been a member of the cluster

	isLone     bool          // it starts without seeds, although others run
	aloneUntil time.Duration // when it was first seen out of its own cluster
	mergedAt   time.Duration // when it was first seen in an open view with others
}

func (o *observed) wasAlone(at time.Duration) bool { return o.isLone && at <= o.aloneUntil }

func (s *simulation) wasAlone(m *member, at time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return m.observed.wasAlone(at)
}

// period lasts from one settled view to the next.
type period struct {
	from, until time.Duration
	tag         uint64 // of its first view
	members     []*member
	rings       map[string][]ring // of each view that was seen, by group

	losses   []loss
	excluded []uint64 // the identities that are among the losses
	maySplit excuse   // why there may be two clusters, from splitAt on
	split    excuse   // likewise, once they were seen
	splitAt  time.Duration
}

type ring struct {
	view *peers.View
	hash func(key string) uint64
	of   *member
}

// holders returns the members that have held a key in all views of the period, and the size of its
// first ring. With zones, the exclusion of one holder can move the key away from the others too.
func (p *period) holders(k subject) (holders []*member, ringSize int) {
	rings := p.rings[k.group]
	if len(rings) == 0 {
		return nil, 0
	}
	for _, m := range p.members {
		if !slices.ContainsFunc(rings, func(r ring) bool { return !r.assigns(k, m) }) {
			holders = append(holders, m)
		}
	}
	return holders, rings[0].view.Ring.Len()
}

func (r ring) assigns(k subject, to *member) bool {
	return slices.ContainsFunc(r.view.First(r.hash(k.key), k.replicas), func(peer *peers.Peer) bool {
		return (peer.IsSelf() && to == r.of) || (!peer.IsSelf() && to.observed.process == peer.Process)
	})
}

// noteRings adds a member's ring of each group.
func (p *period) noteRings(m *member, groups []string) {
	if p.rings == nil {
		p.rings = make(map[string][]ring)
	}
	for _, name := range groups {
		if g, ok := m.Group(name); ok {
			inside := inspect.Of(g)
			p.rings[name] = append(p.rings[name], ring{inside.View(), inside.Hash, m})
		}
	}
}

// loss says that the entries of a member may be gone.
type loss struct {
	at     time.Duration
	member *member // nil stands for all
	group  string
	lease  time.Duration // for how long an excluded member may still accept writes
}

const allGroups = ""

// period returns the current period. s.mu is held.
func (s *simulation) period() *period { return s.periods[len(s.periods)-1] }

// noteLoss notes that a member's entries of a group may be gone.
func (s *simulation) noteLoss(m *member, group string) {
	s.observe()
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.period()
	if m != nil && group == allGroups {
		s.observeViewLocked(m) // it may have joined since it was last seen, and no longer runs
		if !m.observed.hasServed || slices.Contains(p.excluded, m.authority.ID()) {
			return
		}
		p.excluded = append(p.excluded, m.authority.ID())
	}
	p.losses = append(p.losses, loss{at: s.now(), member: m, group: group})
}

func (s *simulation) noteLossOfAll() { s.noteLoss(nil, allGroups) }

// observe looks at the views of all members.
func (s *simulation) observe() {
	s.mu.Lock()
	defer s.mu.Unlock()
	p, running := s.period(), s.runningLocked()
	for _, m := range running {
		s.observeViewLocked(m)
	}
	for _, m := range running {
		if p.split == none && p.maySplit == none {
			p.maySplit, p.splitAt = s.whySplitLocked(m, running), s.now()
		}
	}
	if p.split == none && p.maySplit != none && haveTwoClusters(running) {
		p.split = p.maySplit
	}
}

func (m *member) hasStoppedServing() bool { return m.process.isDead() || !m.authority.Serves() }

// haveTwoClusters reports whether two members have last served in different clusters, and apart.
func haveTwoClusters(members []*member) bool {
	areApart := func(m, other *member) bool {
		a, b := m.observed.served, other.observed.served
		return a != nil && b != nil && a.Cluster != b.Cluster &&
			!slices.ContainsFunc(a.Members, other.is) && !slices.ContainsFunc(b.Members, m.is)
	}
	return slices.ContainsFunc(members, func(m *member) bool {
		return slices.ContainsFunc(members, func(other *member) bool { return areApart(m, other) })
	})
}

func (s *simulation) observeViewLocked(m *member) {
	o, v := &m.observed, m.authority.View()
	old := cmp.Or(o.view, v)
	if o.view == v {
		return
	}
	o.view = v
	if v.IsMember {
		o.served = v.Agreed.Last()
	}
	if v.IsMember && v.Tag != old.Tag && slices.Contains(s.period().members, m) {
		s.period().noteRings(m, s.groupNames())
	}
	if v.Tag != old.Tag || v.IsOpen != old.IsOpen || v.ID != old.ID {
		s.timeline.add(s, "    %s has %s", m.name, m.describeView())
	}
	if o.isLone && o.mergedAt == ongoing {
		s.observeLoneLocked(m, old, v)
	}
	o.hasServed = o.hasServed || (v.IsMember && (!o.isLone || len(v.Others) > 0))
	switch {
	case !old.IsMember:
	case old.ID != v.ID && (!o.isLone || len(old.Others) > 0):
		s.noteExclusionLocked(old.ID, o.process, false)
	case old.ID == v.ID:
		isFenced := slices.ContainsFunc(v.Agreed, func(v *view.View) bool { return v.Number > old.Number && v.Fence > 0 })
		for _, other := range old.Others {
			if !v.Has(other) {
				s.noteExclusionLocked(other.ID, other.Process, isFenced)
			}
		}
	}
}

// observeLoneLocked notes when a member that has started alone meets the others.
func (s *simulation) observeLoneLocked(m *member, old, v *peers.View) {
	o, p := &m.observed, s.period()
	if !v.IsProvisional() && len(v.Others) > 0 {
		o.aloneUntil = min(o.aloneUntil, s.now())
	}
	if v.IsOpen && len(v.Others) > 0 {
		o.mergedAt = s.now()
	}
	hasWon := v.IsMember && len(v.Others) > 0 && v.ID == o.process+1 && old.ID == v.ID // its first identity
	if hasWon && p.split == none && v.Agreed.Last().Members[slices.IndexFunc(v.Agreed.Last().Members, m.is)].Joined == 1 {
		p.split, p.splitAt = seedless, m.from
	}
}

func (m *member) is(listed view.Member) bool { return listed.ID.Process == m.observed.process }

// noteExclusionLocked notes that an identity is no longer a member. That needs a fault. A member
// that is stopping counts only if it still runs, and the view has a fence.
func (s *simulation) noteExclusionLocked(id, process uint64, isFenced bool) {
	p, now := s.period(), s.now()
	i := slices.IndexFunc(s.members, func(m *member) bool { return m.observed.process == process })
	isNoted := func(p *period) bool { return slices.Contains(p.excluded, id) }
	if i < 0 || slices.ContainsFunc(s.periods, isNoted) {
		return
	}
	if m := s.members[i]; m.ending.Load() && (!isFenced || m.process.isDead()) {
		return
	}
	p.excluded, p.losses = append(p.excluded, id), append(p.losses, loss{now, s.members[i], allGroups, s.inTerms(2 * time.Second)})
	isCause := func(t *trouble) bool { return t.delays() && !t.harmless && t.during(p.from-s.notice, now) }
	mayLackTime := s.members[i].ending.Load() && !s.graceful // for its leave
	if p.split == none && !mayLackTime && !slices.ContainsFunc(s.troubles, isCause) {
		s.broken("at %.4f, %s was excluded without a fault", now.Seconds(), s.members[i].name)
	}
}

func (m *member) describeView() string {
	v := m.authority.View()
	var names []string
	for _, listed := range v.Agreed.Last().Members {
		names = append(names, fmt.Sprint(listed.Name, "#", listed.ID.Run))
	}
	return fmt.Sprintf("view %d of cluster %03x %v, member %v, open %v, unsettled %d, lease %v",
		v.Number, v.Cluster>>52, names, v.IsMember, v.IsOpen, len(v.Agreed)-1, m.authority.Serves())
}

// agreed reports whether all members that can be reached serve in one settled view, and no others.
func (s *simulation) agreed() bool {
	healthy := s.healthy()
	return len(healthy) > 0 && holdsForAll(healthy, func(m *member) bool {
		v := m.authority.View()
		isSettled := v.IsOpen && len(v.Agreed) == 1 && m.authority.Serves()
		return isSettled && v.Tag == healthy[0].authority.View().Tag && len(v.Others) == len(healthy)-1
	})
}

// agree waits until agreed is true, and gossip shows the same members.
func (s *simulation) agree(within time.Duration) {
	within = s.inTerms(within)
	deadline := time.Now().Add(within)
	isSettled := func(m *member) bool { return m.Stats().Settled }
	for !s.t.Failed() && (!s.agreed() || !holdsForAll(s.healthy(), isSettled)) {
		if time.Now().After(deadline) {
			var b strings.Builder
			for _, m := range s.running() {
				fmt.Fprintf(&b, "%s: %s: %v; knows %+v\n", m.name, m.describeView(), m.authority.Err(), m.Members())
			}
			s.broken("at %.4f, the members have not agreed after %v\n%s", s.now().Seconds(), within, &b)
		}
		time.Sleep(inspectEvery)
	}
	s.noteAgreement()
	s.timeline.add(s, "all agree")
}

// noteAgreement notes whether all agree now, and begins a period if they have a new view.
func (s *simulation) noteAgreement() {
	s.observe()
	isAgreed, healthy, now := s.agreed(), s.healthy(), s.now()
	s.mu.Lock()
	defer s.mu.Unlock()
	last := len(s.disagree) - 1
	wasAgreed := last < 0 || s.disagree[last].until != ongoing
	switch {
	case wasAgreed && !isAgreed:
		s.disagree = append(s.disagree, span{now, ongoing})
	case isAgreed && !wasAgreed:
		s.disagree[last].until = now
	}
	if isAgreed {
		s.noteBackLocked(healthy)
	}
	p := s.period()
	if p.split != none && haveTwoClusters(slices.DeleteFunc(slices.Clone(s.members), (*member).hasStoppedServing)) {
		return // the other cluster lasts until its members have finished leaving
	}
	if !isAgreed || p.tag == healthy[0].authority.View().Tag || (len(p.losses) > 0 && now < p.losses[len(p.losses)-1].at+inspectEvery) {
		return
	}
	next := &period{from: now, until: ongoing, tag: healthy[0].authority.View().Tag, members: healthy}
	for _, m := range healthy {
		next.noteRings(m, s.groupNames())
	}
	p.until, s.periods = now, append(s.periods, next)
}

func (s *simulation) groupNames() (names []string) {
	for _, g := range s.groups {
		names = append(names, g.name)
	}
	for _, g := range s.shared {
		names = append(names, g.name)
	}
	for _, g := range cmp.Or(s.convergence, &convergence{}).groups {
		names = append(names, g.name)
	}
	return names
}

// disagreed reports whether agreed was false at some moment of a time, other than for a planned
// change of a graceful history.
func (s *simulation) disagreed(from, until time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.graceful && slices.ContainsFunc(s.disagree, func(d span) bool { return d.from <= until && d.until >= from })
}

// operate does what an operator must if members have died unseen: it forgets them. If most seeds
// are dead too, it starts a member with new ones. It waits until no member is cut off, so that it
// is never wrong.
func (s *simulation) operate() {
	now := s.now()
	s.mu.Lock()
	from := s.period().from
	s.mu.Unlock()
	isRecent := s.any(now-s.inTerms(10*time.Second), now, func(t *trouble) bool { return t.apart || t.ends })
	if isRecent || !s.any(from, now, func(t *trouble) bool { return t.ends }) {
		return
	}
	for _, m := range s.healthy() {
		if m.authority.Serves() || m.met.Load() == 0 {
			continue
		}
		for _, missing := range m.authority.Status().WaitingFor {
			isDead := func(other *member) bool { return other.is(missing) && other.process.isDead() }
			if slices.ContainsFunc(s.everyone(), isDead) && m.ForgetLost(missing.Name) {
				s.timeline.add(s, "an operator tells %s to forget %s", m.name, missing.Name)
				if !s.any(from-s.notice, now, (*trouble).delays) {
					s.broken("at %.4f, %s waits for %s, whose death nothing has hidden", now.Seconds(), m.name, missing.Name)
				}
			}
		}
	}
	lacksSeeds := func(m *member) bool {
		status := m.authority.Status()
		return !status.HadLease && len(status.WaitingFor) == 0 && 2*len(status.SilentSeeds) >= max(status.Seeds, 1)
	}
	healthy := s.healthy()
	if len(healthy) > 0 && holdsForAll(healthy, lacksSeeds) && !s.troubled(now-s.notice, now) {
		s.timeline.add(s, "an operator starts a member with the current seeds")
		s.closing.Go(func() { s.start(s.newHost()) })
	}
}
