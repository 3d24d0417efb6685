package tenure

import (
	"context"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// A write goes only to the holders of its key. But another member may have an entry of the key too,
// which is called a stray: it has held the key before, or has loaded it in place of a silent owner.
// A stray may become the key's value again, so it must not miss a write. It may also be the key's
// only entry, so the owner must ask for it before it takes the key for absent.
//
// So each message says whether its sender may have strays of the receiver's keys. That counts until
// the sender says that its strays are gone.
//
// Most strays are left by joins. Their holder then also tells its former ring, which is its ring
// without the newcomers, and has strays only of the keys that it holds there. So a write or a miss
// at a newcomer concerns as many former holders as the key has replicas, however many have joined.

// strays is what this member and another one have told each other.
type strays struct {
	mine, theirs claim
	pending      bool // a question must tell mine

	// since is when an entry may have begun to miss writes. It is zero once the member has
	// answered.
	since time.Time
}

// claim is what one member says about its strays of another one's keys.
type claim struct {
	number uint64 // grows with each change, because messages overtake each other
	some   bool

	formerRing       []ID // sorted, and never changed; nil if it is not known
	withinFormerRing bool
	keepsBackups     bool // see probation.go
	onlyBackups      bool // with withinFormerRing: all else was handed over
}

func (c *claim) coversAllKeys() bool { return c.some && !c.withinFormerRing }

// coversFormerKeys reports whether the claim is for just the keys that its member holds on the
// former ring, in a group with some replicas.
func (c claim) coversFormerKeys(replicas int) bool {
	return c.withinFormerRing && (replicas > 1 || !c.onlyBackups)
}

func (c *claim) addTo(message *pb.Message) {
	message.HasStrays, message.StraysNumber = c.some, c.number
	message.WithinFormerRing, message.KeepsBackups = c.withinFormerRing, c.keepsBackups
	message.OnlyBackups = c.onlyBackups
	for _, id := range c.formerRing {
		message.FormerRing = append(message.FormerRing, uint64(id))
	}
}

// hear takes the claim in a message, unless a later one has come.
func (c *claim) hear(message *pb.Message) {
	if message.StraysNumber <= c.number {
		return
	}
	*c = claim{number: message.StraysNumber, some: message.HasStrays}
	for _, id := range message.FormerRing {
		c.formerRing = append(c.formerRing, ID(id))
	}
	slices.Sort(c.formerRing)
	if c.some && c.formerRing != nil {
		c.withinFormerRing, c.keepsBackups = message.WithinFormerRing, message.KeepsBackups
		c.onlyBackups = message.OnlyBackups
	}
}

// claimFromNewcomers notes that this member may have strays of the keys of members that have come
// into the view. They learn it with the next message, and must not order a write before.
func (s *state) claimFromNewcomers(newcomers []*member, now time.Time) {
	var fresh []*member
	for _, m := range newcomers {
		hasReturned := m.strays.mine.some && (m.hadAnswered || m.wasCutOff)
		if s.markStrays() && !hasReturned {
			m.strays.mine.some = true
			fresh = append(fresh, m)
		}
	}
	if len(fresh) == 0 {
		return
	}
	ring := s.formerRing()
	for _, m := range fresh {
		s.beginProbation(m, now)
		s.limitClaim(m, ring)
	}
}

// limitClaim tells a member the former ring with the next message.
func (s *state) limitClaim(m *member, ring []ID) {
	m.strays.mine = claim{
		number: s.nextNumber(), some: true, formerRing: ring,
		withinFormerRing: ring != nil && !s.misplaced, keepsBackups: m.isOnProbation(),
	}
}

// formerRing returns a ring on which this member holds the keys of all its entries, unless some are
// misplaced. Fewer members on it are safe, because each one then holds more keys: but see
// hasMixedZones.
func (s *state) formerRing() []ID {
	if s.view.Ring == nil || !s.view.Self.OnRing {
		return nil
	}
	ring := []ID{s.view.Self.ID}
	for _, m := range s.members {
		if m.isOnRing() && !m.strays.mine.some && !slices.Contains(s.lacking, m.Name) {
			ring = append(ring, m.ID)
		}
	}
	slices.Sort(ring)
	return ring
}

// hasMixedZones reports whether a member may gain keys if another one joins. The zone of a key's
// first replica counts only if its owner has a zone.
func hasMixedZones(ring *hashring.Ring) bool {
	zones := make(map[string]bool)
	for _, m := range ring.Members() {
		zones[m.Zone] = true
	}
	return zones[""] && len(zones) > 2
}

// noteLacking notes which members lack a group. No event tells that.
func (s *state) noteLacking() { s.lacking = s.local.lacking() }

// widenClaims keeps the claims true after this member may have gained keys. It may keep their
// entries as backups.
func (s *state) widenClaims(now time.Time) {
	isMixed := hasMixedZones(s.view.Ring)
	s.misplaced = s.misplaced || isMixed
	holdsLess := func(id ID) bool {
		m := s.members[id]
		return id != s.view.Self.ID && (m == nil || !m.isOnRing() || slices.Contains(s.lacking, m.Name))
	}
	for _, m := range s.members {
		c := &m.strays.mine
		if m.inView() && (slices.ContainsFunc(c.formerRing, holdsLess) || (isMixed && c.withinFormerRing)) {
			c.formerRing = slices.DeleteFunc(slices.Clone(c.formerRing), holdsLess)
			c.withinFormerRing = c.withinFormerRing && !isMixed
			s.announceClaim(m, now)
		}
	}
}

// announceStrays notes that this member may have strays of any keys of another one, which still
// orders writes.
func (s *state) announceStrays(m *member, now time.Time) {
	if c := &m.strays.mine; s.markStrays() && !c.coversAllKeys() {
		c.some, c.withinFormerRing, c.onlyBackups = true, false, false
		s.announceClaim(m, now)
	}
}

// announceClaim has a member asked at once, because the claim covers more keys than before. Its
// answer has the writes from now on.
func (s *state) announceClaim(m *member, now time.Time) {
	m.strays.mine.number, m.strays.pending = s.nextNumber(), true
	if m.strays.since.IsZero() {
		m.strays.since = now
	}
	m.retry.due, m.retry.pause = now, 0
}

// noStrays notes that this member has no strays but backups, unless any were marked since it began
// to look. It keeps acting for the members outside its view, so it will have strays of their keys.
func (s *state) noStrays(marked uint64) {
	if marked != s.straysMarked {
		return
	}
	s.misplaced = hasMixedZones(s.view.Ring)
	var limited []*member
	for _, m := range s.members {
		switch {
		case !m.strays.mine.some || !m.inView():
		case !m.isOnProbation():
			m.strays.mine, m.strays.pending = claim{number: s.nextNumber()}, true
			m.probation = probation{}
		case !m.strays.mine.onlyBackups && !s.misplaced:
			limited = append(limited, m)
		}
	}
	if len(limited) == 0 {
		return
	}
	ring := s.formerRing()
	for _, m := range limited {
		s.limitClaim(m, ring)
		m.strays.mine.onlyBackups, m.strays.pending = true, true
	}
}

// AnnounceStrays must be called before the keys of this member's entries move to a member that is
// in its view already.
func (n *Node) AnnounceStrays(holder ID) { n.announceStrays(holder, false) }

// AnnounceMisplaced must be called before this member stores an entry of a key that another member
// holds in its place.
func (n *Node) AnnounceMisplaced(holder ID) { n.announceStrays(holder, true) }

func (n *Node) announceStrays(holder ID, misplaced bool) {
	n.mu.Lock()
	m := n.state.members[holder]
	known := m == nil || m.strays.mine.coversAllKeys()
	n.state.straysMarked++
	n.state.misplaced = n.state.misplaced || misplaced
	n.mu.Unlock()
	if !known {
		n.update(func(s *state, now time.Time) { s.announceStrays(m, now) })
	}
}

// Unheard returns for how long a member has not answered an announcement, or 0.
func (n *Node) Unheard(holder ID) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	if m := n.state.members[holder]; m != nil && !m.strays.since.IsZero() {
		return n.now().Sub(m.strays.since)
	}
	return 0
}

// AwaitHeard waits until a member has answered an announcement, or ctx ends. It waits only within
// half a term of the announcement, so a silent member delays few callers.
func (n *Node) AwaitHeard(ctx context.Context, holder ID) {
	ctx, cancel := context.WithTimeout(ctx, n.Term()/2-n.Unheard(holder))
	defer cancel()
	n.await(ctx, func(s *state) bool {
		m := s.members[holder]
		return m == nil || m.strays.since.IsZero() || m.retry.failed
	})
}

// CheckStrays calls hasStrays, which must not count backups. If that returns false, others stop
// sending their writes.
func (n *Node) CheckStrays(hasStrays func() bool) {
	n.mu.Lock()
	marked := n.state.straysMarked
	n.mu.Unlock()
	if !hasStrays() {
		n.update(func(s *state, _ time.Time) { s.noStrays(marked) })
	}
}

// MayHaveStrays reports whether another member may have strays of this member's keys. A member in
// the view may not have said so yet.
func (n *Node) MayHaveStrays(id ID) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	m := n.state.members[id]
	return m == nil || !m.isGone() && m.strays.theirs.some || m.presence == unheard || m.inView() && (m.leftOut || m.missed.replaced)
}
