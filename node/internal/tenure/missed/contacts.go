package missed

import (
	"math"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/journal"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// A journal ends with its process, but the fact that the process has run is small enough to keep.
// A member that lacks the journal must learn that fact: see debts.go. It travels in four ways:
//
//   - An answer lists the processes that its sender has seen since it parted from the asker.
//   - A member that meets a process which has gone on without it reports that to its peers,
//     and also the journals that it finds lost. The peers may have got its entries.
//   - A member that passes its journal on, or saves a snapshot, includes its contacts.
//   - A member that crashes passes nothing on. But others have seen it, so its own journal is
//     missing, which costs as much as all journals that it knew of.
//
// Only messages count as evidence, and never the time at which gossip has noticed a failure. So
// nobody has seen a crashed process after the others have lost it, and one crash causes no debt.

// contacts has the processes that this member knows to have run.
type contacts struct {
	byID      map[roster.ID]*contact
	forgotten time.Time // no process that was removed from byID was seen later
	lastMet   time.Time // the latest contact.met
}

// contact is what this member knows of one process.
type contact struct {
	name string
	seen time.Time // it was running then
	met  time.Time // when this member found that it had gone on with other members; or zero

	bypassedAt    time.Time // when writes began to succeed without it; zero while the roster has it
	answeredApart time.Time // when it last answered or pushed its journal from outside the view

	tookOver   bool // at that meeting, it had taken over keys of this member
	hasLeft    bool // it has shut down gracefully while in the view
	isRestored bool // it is from a snapshot

	// These say which of its writes this member's entries reflect.
	syncedAt  time.Time // those until then
	isFinal   bool      // all: it was leaving when it sent its journal
	hasPushed bool      // all that it had ordered before it became unreached
	isGivenUp bool      // the entries from before syncedAt were dropped for lack of its journal
	relayed   groups    // all of these groups: another member has sent its journal

	// passedFrom is not zero if this member's journal has all its writes from then on. They were
	// recorded here after seen.
	passedFrom time.Time
}

func (cs *contacts) of(id roster.ID) *contact {
	if cs.byID[id] == nil {
		cs.byID[id] = new(contact)
	}
	return cs.byID[id]
}

func (cs *contacts) hasLeft(id roster.ID) bool { return cs.byID[id] != nil && cs.byID[id].hasLeft }

// saw notes that a peer was running at a time. Once it has passed its journal on, that is no news.
func (cs *contacts) saw(p *roster.Peer, at time.Time) {
	c := cs.of(p.ID)
	c.name = p.Name
	if c.passedFrom.IsZero() {
		c.seen = later(c.seen, at)
	}
}

// noteAck adds the evidence of gossip for a peer that is in the view, or has just left it.
func (cs *contacts) noteAck(p *roster.Peer, now time.Time) {
	if p.Acked == nil {
		return
	}
	if acked := p.Acked(); !acked.IsZero() {
		cs.saw(p, earlier(acked, now))
	}
}

func (m *Machine) noteAcks(now time.Time) {
	for _, other := range m.r.View.Others {
		m.contacts.noteAck(m.peers[other.ID].Peer, now)
	}
}

// meet has a contact reported to all peers.
func (cs *contacts) meet(c *contact, now time.Time) {
	c.met = now
	cs.lastMet = now
}

// adopt adds a contact of another process, with ages that count back from a time.
func (m *Machine) adopt(theirs *pb.Contact, at time.Time) *contact {
	c := m.contacts.of(roster.ID(theirs.Id))
	c.name = string(theirs.Name)
	seen := at.Add(-pb.Duration(theirs.SeenMs))
	switch {
	case !c.passedFrom.IsZero():
	case theirs.PassedMs > 0:
		c.seen = seen
		c.passedFrom = at.Add(-pb.Duration(theirs.PassedMs))
	default:
		c.seen = later(c.seen, seen)
	}
	return c
}

// ExpireContacts merges the oldest of too many contacts into one time. A member that has been away
// since before that time cannot get all journals, and drops its values that have an origin.
func (m *Machine) ExpireContacts() {
	cs := &m.contacts
	if len(cs.byID) <= len(m.r.View.Others)+roster.MaxAbsent {
		return
	}
	var absent []roster.ID
	for id := range cs.byID {
		if !m.peerOrStranger(id).InView() {
			absent = append(absent, id)
		}
	}
	slices.SortFunc(absent, func(a, b roster.ID) int { return cs.byID[b].seen.Compare(cs.byID[a].seen) })
	for _, id := range absent[roster.MaxAbsent:] {
		cs.forgotten = later(cs.forgotten, cs.byID[id].seen)
		delete(cs.byID, id)
	}
}

// visitNeighbor makes sure that each member of a side is seen after the side has parted. Gossip
// probes do that, unless the cluster is large or UDP is blocked. Then each member that has lost a
// peer asks the next one in the order of IDs.
func (m *Machine) visitNeighbor(lost *peer) {
	lost.needsVisit = false
	var next *peer
	self := m.r.View.Self.ID
	for id, p := range m.peers {
		isCandidate := p != lost && p.InView() && !p.LeftOut
		if isCandidate && (next == nil || id-self < next.ID-self) { // the differences wrap around
			next = p
		}
	}
	if next != nil && next.Acked != nil && m.r.Ticked.Sub(next.Acked()) > roster.TogetherTerms*m.r.Term {
		next.needsVisit = true
		next.AskAt(m.r.Ticked)
	}
}

// describe returns a contact for a message. Its age ignores the wall clock, unlike that of a gap,
// because here the lower age is the safe one.
func (m *Machine) describe(id roster.ID, now time.Time) *pb.Contact {
	c, p := m.contacts.byID[id], m.peerOrStranger(id)
	described := &pb.Contact{Id: uint64(id), Name: []byte(c.name), SeenMs: pb.Millis(now.Sub(c.seen))}
	// A joiner's question may overtake its gossip. If that made it count as lost, the receiver
	// would withhold its entries from peeks.
	isArriving := p.Presence == roster.Away && p.Arrived.IsZero() && !p.LeftOut && now.Sub(c.seen) < m.r.Term/2
	described.InView = p.InView() || (isArriving && m.peers[id] != nil)
	described.Gone = !p.InView() && (p.IsGone() || !c.passedFrom.IsZero())
	return described
}

// askForContacts completes a question to a peer for which this member has a gap.
func (m *Machine) askForContacts(p *peer, g gap, q *pb.Message, now time.Time) {
	if m.r.View.Static {
		return
	}
	q.WantsContacts = g.isOpen() && !m.Gaps.concernsNoEntry(g)
	q.Owed = m.Debts.reportedBy(p.ID)
	p.needsVisit = false
	if !m.contacts.lastMet.After(p.toldAt) {
		return
	}
	for id, c := range m.contacts.byID {
		if id != p.ID && c.met.After(p.toldAt) {
			described := m.describe(id, now)
			described.Apart = c.tookOver
			q.Contacts = append(q.Contacts, described)
		}
	}
	q.Contacts = append(q.Contacts, m.Debts.describeLost(p.toldAt, now)...)
}

// partedFrom returns since when the sender of a question may have missed the writes of this
// member's contacts, or zero.
func (m *Machine) partedFrom(p *peer, q *pb.Message, now time.Time) time.Time {
	gapBegan := q.MeasuredAt(now).Add(-pb.Duration(q.AgeMs))
	if !p.miss.bypassed {
		// The asker has no gap if its clock was suspended until this member had forgotten it.
		if q.WantsContacts || (p.miss.unmet != 0 && !q.WasAlone) {
			return gapBegan
		}
		return time.Time{}
	}
	// The gap for a member that has joined meanwhile is as old as the asker's entries. Such a member
	// was told when the asker has left.
	hasOlderEntries := q.WasAlone || p.miss.unmet != 0
	if q.WantsContacts && (p.miss.isSameParting(gapBegan, m.r.Term) || hasOlderEntries) {
		return earlier(gapBegan, p.miss.began)
	}
	return p.miss.began
}

// listContacts adds to an answer the contacts whose writes the asker may lack. It returns the part
// of this member's journal that has the journals which they have passed on.
func (m *Machine) listContacts(p *peer, q, answer *pb.Message, now time.Time) (w journal.Window) {
	parted := m.partedFrom(p, q, now)
	if m.r.View.Static || (parted.IsZero() && len(q.Owed) == 0) {
		return w
	}
	isSince := func(seen time.Time) bool { return !parted.IsZero() && !seen.Before(parted) }
	m.noteAcks(now)
	if isSince(m.contacts.forgotten) {
		answer.Contacts = append(answer.Contacts, &pb.Contact{Gone: true, Apart: true})
	}
	for id, c := range m.contacts.byID {
		if uint64(id) == q.From || (!isSince(c.seen) && !slices.Contains(q.Owed, uint64(id))) {
			continue
		}
		described := m.describe(id, now)
		described.Apart = p.miss.bypassed
		if m.hasJournalSince(c, parted) {
			described.PassedMs = pb.Millis(now.Sub(c.passedFrom))
			w = w.Join(journal.Window{From: c.seen, Needed: c.seen})
		}
		answer.Contacts = append(answer.Contacts, described)
	}
	return w
}

// hasJournalSince reports whether a contact has passed on its writes since a time, which may be
// zero. A slack of a term allows for the delay of the messages that have brought the two times.
func (m *Machine) hasJournalSince(c *contact, since time.Time) bool {
	return !c.passedFrom.IsZero() && (since.IsZero() || c.passedFrom.Before(since.Add(m.r.Term)))
}

// passContacts adds to the answer of a leaving member the contacts for a window of its journal.
func (m *Machine) passContacts(w journal.Window, answer *pb.Message, now time.Time) {
	if w.From.IsZero() {
		return
	}
	m.noteAcks(now)
	from := w.From
	answer.PassedMs = pb.Millis(now.Sub(from))
	if from.Before(m.started) { // the window has the whole journal
		from = time.Time{}
		answer.PassedMs = math.MaxUint64
	}
	if m.contacts.forgotten.After(from) {
		answer.PassedContacts = append(answer.PassedContacts, &pb.Contact{SeenMs: pb.Millis(now.Sub(m.contacts.forgotten))})
	}
	for id, c := range m.contacts.byID {
		if c.seen.Before(from) {
			continue
		}
		described := m.describe(id, now)
		if !c.passedFrom.IsZero() {
			described.PassedMs = pb.Millis(now.Sub(c.passedFrom))
		}
		answer.PassedContacts = append(answer.PassedContacts, described)
	}
}

// takeContacts notes what a peer has passed on with its answer, which may be nothing.
func (m *Machine) takeContacts(from *contact, answer *pb.Message, now time.Time) {
	if !answer.PassesLog || answer.PassedMs == 0 {
		return
	}
	from.passedFrom = now.Add(-pb.Duration(answer.PassedMs))
	for _, theirs := range answer.PassedContacts {
		if roster.ID(theirs.Id) != m.r.View.Self.ID {
			m.adopt(theirs, now)
		}
	}
}

// LostContacts returns the contacts for a snapshot: those that have disappeared with their journals
// while another process was away.
func (m *Machine) LostContacts(now time.Time) (lost []*pb.Contact) {
	first := now
	for id, c := range m.contacts.byID {
		switch p := m.peers[id]; {
		case !c.isLost() || c.seen.IsZero():
		case p == nil: // the roster has forgotten when it has left the view
			first = earlier(first, c.seen)
		case p.miss.bypassed:
			first = earlier(first, p.miss.began)
		}
	}
	for id, c := range m.contacts.byID {
		mayBeNeeded := c.seen.After(first) || (c.isRestored && now.Sub(c.seen) < gapFor)
		if mayBeNeeded && c.isLost() && !m.peerOrStranger(id).InView() {
			lost = append(lost, m.describe(id, now))
		}
	}
	return lost
}

func (c *contact) isLost() bool { return !c.hasLeft && !c.isFinal && c.passedFrom.IsZero() }

// LastUnpassed implements tenure.Node.LastUnpassed. A member passes its journal on only while it
// expects an absent peer back, so not after an hour, or if that peer's port refuses connections.
func (m *Machine) LastUnpassed() (seen time.Time) {
	for _, c := range m.contacts.byID {
		if c.hasLeft && c.passedFrom.IsZero() {
			seen = later(seen, c.seen)
		}
	}
	return seen
}

// RestoreContacts adds the result of LostContacts, which an earlier process has got at a time.
func (m *Machine) RestoreContacts(lost []*pb.Contact, at time.Time) {
	for _, theirs := range lost {
		m.adopt(theirs, at).isRestored = true
	}
}

// reportRestored has the contacts from a snapshot reported. A new member is asked for none.
func (cs *contacts) reportRestored(now time.Time) {
	for _, c := range cs.byID {
		if c.isRestored && c.met.IsZero() {
			cs.meet(c, now)
		}
	}
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
