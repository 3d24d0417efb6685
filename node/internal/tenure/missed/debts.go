package missed

import (
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

const (
	// A member waits graceTerms, but at most longestGrace, for gossip to bring a process whose
	// journal it lacks, or for a peer that has this journal. Then it hides its entries.
	graceTerms   = 3
	longestGrace = 5 * time.Second
)

// Debts has the processes whose journals this member needs in order to keep its values that have an
// origin. The invariant, for each process W that a peer has reported as seen at the time t, is:
//
//	this member was in contact with W at t, or has had W's journal since t, or has a debt for W
//
// A debt ends in only two ways. The journal arrives, from W or from a member to which W has passed
// it on. Or the member drops the entries. Until then it gives them to no other member, and hides
// them as soon as no peer has W in its view. So it does not matter how a journal was lost, or which
// side of a partition was the larger one.
type Debts struct {
	r    *roster.Roster
	byID map[roster.ID]*debt
	due  Due // since the last TakeDue
}

// debt is the need for the journal of one process.
type debt struct {
	name   string
	seen   time.Time // the journal must be fetched after this time
	groups groups    // that lack the journal
	isOwn  bool      // only the entries that this process has loaded before it joined are concerned

	informant  roster.ID // a peer that has the process in its view, or may have its journal; or 0
	isWatched  bool      // the informant has the process in its view
	wasLost    bool      // a peer does not have the process in its view, although this member still may
	isGone     bool      // the process has ended, says a peer
	taken      time.Time
	waitsFor   time.Time // entries are served until then
	isFetching bool      // the process has answered from outside the view

	hiddenAt time.Time // when the entries were last hidden; zero before the first time
	mayGrow  bool      // the process may have ordered writes after hiddenAt
	isPutOff bool      // only the reports of peers put off the next hiding
}

// groups is a set of groups by the hashes of their names. The zero value is empty.
type groups struct {
	isInverted bool // it has all groups but those in hashes
	hashes     []uint64
}

func (s groups) has(hash uint64) bool { return slices.Contains(s.hashes, hash) != s.isInverted }

func (s groups) isEmpty() bool { return !s.isInverted && len(s.hashes) == 0 }

func (s groups) inverse() groups { return groups{!s.isInverted, s.hashes} }

// among returns the groups of s that are in a list.
func (s groups) among(hashes []uint64) groups {
	return groups{hashes: slices.DeleteFunc(slices.Clone(hashes), func(hash uint64) bool { return !s.has(hash) })}
}

// fill notes the answer of a peer, whose journals have been applied.
func (m *Machine) fill(p *peer, q Question, answer *pb.Message, now time.Time) {
	m.Gaps.fill(p, q, answer)
	if m.r.View.Static {
		return
	}
	p.toldAt = later(p.toldAt, q.sent)
	c := m.contacts.of(p.ID)
	c.passedFrom = time.Time{} // it has no more contacts and writes than its last answer has
	m.contacts.saw(p.Peer, q.sent)
	m.takeContacts(c, answer, now)

	// The peer announces further misses only if each of the two has the other in its view.
	isInContact := answer.Verdict != pb.Verdict_OBJECTS && !m.Gaps.of(p.ID).isOpen()
	if isInContact || q.Unreached {
		c.syncedAt = q.sent
		c.isFinal = p.InView() && !p.OnRing
		c.hasPushed = false
		c.isGivenUp = false
	}
	m.Debts.answered(p.ID, c, now)

	for _, id := range q.Owed {
		m.Debts.release(roster.ID(id), p.ID)
	}
	// The gaps of an unreached member stay open. If each answer counted as a meeting, or caused a
	// debt for the other peers, it would ask them in turn for ever.
	isRepeated := q.Unreached && p.answeredUnreached
	p.answeredUnreached = q.Unreached
	hasNewDebts, isAnyGone := false, false
	for _, reported := range answer.Contacts {
		if isRepeated && reported.InView && m.Debts.isInView(roster.ID(reported.Id)) {
			continue
		}
		if m.hearOfContact(p.ID, reported, &q, now) {
			hasNewDebts = true
			isAnyGone = isAnyGone || reported.Gone
		}
	}
	if !isAnyGone && m.Gaps.lackNothing(p, answer, now) {
		return // a report would make the peers withhold their entries until they have met it too
	}
	wasApart := (q.WantsContacts && answer.Missed != 0) || answer.Replaced
	if (wasApart && !isRepeated) || hasNewDebts {
		c.tookOver = answer.Replaced && m.absence.pausedAt.IsZero() // after a pause, it has told the others
		m.contacts.meet(c, now)
	}
	if hasNewDebts {
		m.Gaps.inheritAgain(p, now)
	}
}

// hearQuestion notes the contacts in a question, and a journal that it has pushed.
func (m *Machine) hearQuestion(q *pb.Message, now time.Time) {
	if m.r.View.Static {
		return
	}
	from := roster.ID(q.From)
	for _, reported := range q.Contacts {
		// All peers replace a member that has announced the end of its shutdown. It may still hear
		// of that, but it is no sign of a partition.
		reported.Apart = reported.Apart && !m.r.HasLeft(from)
		m.hearOfContact(from, reported, nil, now)
	}
	// Nobody can ask an unreached member. It orders no more writes, and pushes its earlier ones.
	hasWrites := len(q.Logs) > 0
	isKnown := m.contacts.byID[from] != nil || m.Debts.byID[from] != nil
	if !q.Unreached || (q.Missed != 0 && !q.PushesLog) || (!hasWrites && !isKnown) {
		return
	}
	c := m.contacts.of(from)
	if hasWrites && !c.hasPushed {
		c.seen = now
		c.tookOver = false
		m.contacts.meet(c, now)
	}
	c.syncedAt = now
	c.hasPushed = true
	m.Debts.answered(from, c, now)
}

// hearOfContact takes on a debt for a peer's contact, unless there is proof that none is needed. q
// is the question whose answer had the contact, or nil. It reports whether there is a new debt for
// a process outside the view.
func (m *Machine) hearOfContact(from roster.ID, reported *pb.Contact, q *Question, now time.Time) bool {
	id, seen := roster.ID(reported.Id), now.Add(-pb.Duration(reported.SeenMs))
	d := m.Debts.byID[id]
	if id == m.r.View.Self.ID || (d == nil && !m.mayLackWrites(reported, seen, q != nil)) {
		return false
	}
	c := m.contacts.of(id)
	if m.coversGap(reported, now) {
		c.relayed = c.relayed.inverse().among(reported.Lacking).inverse()
	}
	if c.relayed.inverse().isEmpty() {
		delete(m.Debts.byID, id)
		return false
	}
	isNew := d == nil
	if isNew {
		d = m.Debts.add(id, c, now)
		d.name = string(reported.Name)
		d.isOwn = m.Gaps.WasAlone() && !m.Gaps.holdsSince.Before(m.Gaps.began)
	}
	d.seen = later(d.seen, seen)
	d.mayGrow = d.mayGrow || seen.After(d.hiddenAt)
	wasSeenSinceHiding := !d.hiddenAt.IsZero() && seen.After(d.hiddenAt)
	if wasSeenSinceHiding && !reported.Gone {
		// The partition lasts. To hide the entries after each report would leave nothing cached, so
		// they are hidden once more when the reports end.
		d.waitsFor = later(d.waitsFor, seen.Add(refetchWithin))
		d.isPutOff = true
	}
	d.groups = c.relayed.inverse()
	d.wasLost = d.wasLost || !reported.InView
	d.isGone = d.isGone || reported.Gone
	if reported.InView || q == nil {
		d.informant = from
		d.isWatched = reported.InView
	}
	return isNew && !m.peerOrStranger(id).InView()
}

// mayLackWrites reports whether this member's entries may lack writes of a process that a peer has
// seen at a time. isAnswer says that this member and the peer were apart then.
func (m *Machine) mayLackWrites(reported *pb.Contact, seen time.Time, isAnswer bool) bool {
	id := roster.ID(reported.Id)
	g := m.Gaps.of(id)
	var c contact
	if known := m.contacts.byID[id]; known != nil {
		c = *known
	}
	// If this member's clock was suspended, its last journal of a process seems newer than it is.
	// It may not know that yet, so it does not rely on that time for one that was lost meanwhile.
	wasLost := isAnswer && !reported.InView
	isDatable := c.syncedAt.After(m.absence.to) && (!wasLost || c.hasPushed || c.isGivenUp)
	// Inherited entries may be newer than the journal or the drop. But each answer of a peer that
	// stays apart repeats its contacts, and that is no reason to drop entries again.
	isRepeated := isAnswer && c.isGivenUp && c.syncedAt.After(m.viewChangedAt)
	mayHaveOthers := g.state == inherited && !isRepeated
	switch {
	case c.isFinal, isDatable && !c.syncedAt.Before(seen) && !mayHaveOthers:
		return false
	case reported.Apart:
		return true
	case c.hasLeft, m.Gaps.concernsNoEntry(g):
		return false
	case wasLost: // after a pause, the gap begins later than the missed writes
		return true
	case isAnswer && m.state.IsBehind() && seen.After(m.absence.from):
		// This member's old gossip may have brought a process that has ended back into both views.
		return true
	case c.hasPushed, m.r.Ticked.Sub(seen) > gapFor: // the gap stays open, or is forgotten
		return false
	}
	return g.isOpen() && g.since.Before(seen)
}

// coversGap reports whether an answer had all writes of a contact that this member's entries lack.
func (m *Machine) coversGap(reported *pb.Contact, now time.Time) bool {
	if reported.PassedMs == 0 {
		return false
	}
	g := m.Gaps.of(roster.ID(reported.Id))
	return !g.isOpen() || now.Add(-pb.Duration(reported.PassedMs)).Before(g.since.Add(m.r.Term))
}

// add takes on a debt, and has its process asked. That is not done at once if the process has
// answered from outside the view within a term. Otherwise three members that stay apart would
// prompt each other's questions for ever.
func (ds *Debts) add(id roster.ID, c *contact, now time.Time) *debt {
	grace := min(graceTerms*ds.r.Term, longestGrace)
	d := &debt{taken: now, waitsFor: now.Add(grace)}
	ds.byID[id] = d
	switch p := ds.r.Peers[id]; {
	case p == nil:
	case !p.InView() && now.Sub(c.answeredApart) < ds.r.Term:
		d.isFetching = true
		p.AskBy(now.Add(grace / 3))
	default:
		p.AskAfresh(now)
	}
	return d
}

// answered notes a journal of a process. One that this member is not in contact with may order
// further writes, so the debt stays, but nothing is hidden while its journals keep coming.
func (ds *Debts) answered(id roster.ID, c *contact, now time.Time) {
	if !ds.isInView(id) {
		c.answeredApart = now
	}
	d := ds.byID[id]
	switch {
	case d == nil:
	case c.isFinal || !c.syncedAt.Before(d.seen):
		delete(ds.byID, id)
	default:
		d.waitsFor = now.Add(refetchWithin)
		d.isFetching = true
		d.isPutOff = false
	}
}

// release notes that an informant has answered. The answer may make it the informant again.
func (ds *Debts) release(id, informant roster.ID) {
	if d := ds.byID[id]; d != nil && d.informant == informant {
		d.informant = 0
	}
}

// informantDeparted notes that an answer will not come. It may have reported later writes.
func (ds *Debts) informantDeparted(informant roster.ID) {
	for _, d := range ds.byID {
		if d.informant == informant {
			d.informant = 0
			d.mayGrow = true
		}
	}
}

func (ds *Debts) isInView(id roster.ID) bool {
	p := ds.r.Peers[id]
	return p != nil && p.InView()
}

// reportedBy returns the processes outside the view about which a peer must be asked.
func (ds *Debts) reportedBy(informant roster.ID) (ids []uint64) {
	for id, d := range ds.byID {
		if d.informant == informant && !ds.isInView(id) {
			ids = append(ids, uint64(id))
		}
	}
	return ids
}

// describeLost returns as contacts the processes of the debts that were taken after a time, unless
// all informants have them in their views.
func (ds *Debts) describeLost(after, now time.Time) (lost []*pb.Contact) {
	for id, d := range ds.byID {
		if d.wasLost && d.taken.After(after) {
			lost = append(lost, &pb.Contact{Id: uint64(id), Name: []byte(d.name), SeenMs: pb.Millis(now.Sub(d.seen)), Gone: d.isGone})
		}
	}
	return lost
}

// NeedAnswerOf reports whether a peer must be asked for its own journal, or about that of another
// process. Gossip usually brings that other one within a term.
func (ds *Debts) NeedAnswerOf(id roster.ID, now time.Time) bool {
	if p := ds.r.Peers[id]; ds.byID[id] != nil && (p.InView() || !p.IsGone()) {
		return true
	}
	for owed, d := range ds.byID {
		if d.informant == id && !ds.isInView(owed) && now.Sub(d.taken) > ds.r.Term {
			return true
		}
	}
	return false
}

// advance hides the entries for the debts that are overdue, and gives up those that no journal can
// pay any more. Hiding comes first, because a silent process may still return.
func (ds *Debts) advance(cs *contacts, now time.Time) {
	for id, d := range ds.byID {
		p := ds.r.Peers[id]
		hasInformant := ds.isInView(d.informant)
		switch {
		case ds.isInView(id) || (hasInformant && d.isWatched) || now.Before(d.waitsFor):
			d.mayGrow = true
		case hasInformant: // its answer has the journal, or says when the process was last seen
		case d.mayGrow:
			d.mayGrow = false
			d.isPutOff = false
			d.hiddenAt = now
			ds.due.Hide = append(ds.due.Hide, d.export())
		case d.isGone || (p != nil && ds.r.HasEnded(p)) || now.Sub(d.hiddenAt) > doubtFor:
			ds.due.Drop = append(ds.due.Drop, d.export())
			cs.of(id).syncedAt = d.hiddenAt
			cs.of(id).isGivenUp = true
			delete(ds.byID, id)
		}
	}
}

// Debt describes the need for a journal.
type Debt struct {
	Member string // whose journal it is
	IsOwn  bool   // it concerns no entry with a version from before this process
	Hides  bool   // the entries from before the last Due.Hide are hidden

	// WithholdsAll says that no entry may go to another member, not even one that is served.
	WithholdsAll bool

	groups groups
}

// Concerns reports whether the group with the hash of a name lacks the journal.
func (d Debt) Concerns(group uint64) bool { return d.groups.has(group) }

func (d *debt) export() Debt {
	name := d.name
	if name == "" {
		name = "(unknown)"
	}
	hides := !d.hiddenAt.IsZero()
	return Debt{Member: name, IsOwn: d.isOwn, Hides: hides, WithholdsAll: !hides || d.isPutOff, groups: d.groups}
}

// Due is what a member must do about its debts.
type Due struct {
	Hide []Debt // all present entries must be hidden for these
	Drop []Debt // the hidden entries must be dropped for these, which have ended
}

// TakeDue returns what has become due since the last call.
func (ds *Debts) TakeDue() Due {
	due := ds.due
	ds.due = Due{}
	return due
}

// Open returns the debts because of which entries must not go to other members. It leaves out the
// processes that answer. The gaps prevent a handoff to a member that has their journals, and each
// answer from outside the view is reported to all peers.
func (ds *Debts) Open() (open []Debt) {
	for id, d := range ds.byID {
		p := ds.r.Peers[id]
		seemsWell := ds.isInView(id) && !d.wasLost && !p.Failed && !p.LeftOut
		answers := seemsWell || d.isFetching
		if !answers || !d.hiddenAt.IsZero() {
			open = append(open, d.export())
		}
	}
	return open
}
