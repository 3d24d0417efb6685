package missed

import (
	"maps"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

const (
	// gapFor is how long the gap of a process outside the view is remembered.
	gapFor = 24 * time.Hour

	// endedFor replaces gapFor after a graceful shutdown. The gap only has to outlast that process
	// in the views of others.
	endedFor = time.Minute

	// refetchWithin is longer than the time between two answers of a peer outside the view.
	refetchWithin = roster.MaxBackoff + time.Second
)

// Gaps has for each other process the part of its journal that this member's entries may lack.
//
// The invariant is that the gaps of a member cover all its entries, whichever members have held
// them before. For each entry e of this member, and each completed write w of its key that a
// running process P has in its journal and has not delivered:
//
//	w replaces e  ⇒  (gap(P).isOpen() ∧ gap(P).since ≤ time(w)) ∨ P has noted this member's miss
//
// Static lists and unreached members are exceptions: see areChecked. Three rules keep it:
//
//   - A member has a gap for each process that it has lost contact with, and for each one that it
//     has never heard of. The latter begins at holdsSince, so it is always safe to forget a gap.
//   - An entry moves only to a member that has inherited the sender's gaps. A member that already
//     holds entries does not inherit a gap that it has filled. The sender must fill that one first.
//     So a member that fetches the writes from the other side of a partition inherits again.
//     orderly.go tells those from the writes of a joiner.
//   - When two members meet, each fills its gap: it fetches the other's journal, and drops the keys
//     in it. If the journal lacks a part of the gap, it drops all that this part may have replaced.
type Gaps struct {
	r         *roster.Roster
	peers     peers
	hasStrays func(roster.ID) bool

	stage      stage
	beganEmpty bool              // it has been in the stage joinsEmpty
	isBetween  bool              // its first round has found two sides of a partition
	byID       map[roster.ID]gap // has all peers in the view
	began      time.Time         // this process has stored nothing before
	holdsSince time.Time         // no entry is older, whichever members have held it; not after began

	// These are for orderly.go.
	hasUndelivered bool      // it has unshared writes from its time alone, or those of a leaver
	departedAt     time.Time // when a peer last left the view
}

// stage says how far this member has come in joining a cluster. It never goes back.
type stage uint8

const (
	alone        stage = iota // no other member has been in its view
	joinsEmpty                // it is in its first round, and held nothing when that began
	joinsHolding              // it is in its first round, and held entries when that began
	joined                    // a round has ended while others could reach it
)

// gap says which writes in the journal of another process this member's entries may lack.
type gap struct {
	state   gapState
	since   time.Time // the writes from then on; for a filled gap, a time before it was filled
	number  uint64    // changes whenever the gap grows, so that no earlier question fills it
	fetched time.Time // when this member last asked for all writes of the gap, and got them
}

type gapState uint8

const (
	filled    gapState = iota // the journal was fetched, and the process announces further misses
	noted                     // the process knows what this member has missed
	unnoted                   // this member ran before the process knew it, so it must ask
	inherited                 // unnoted, and the entries may have come from another member
	ended                     // the process has shut down, so nobody can fetch its journal
)

func (g gap) isOpen() bool { return g.state != filled }

// isRequested reports whether a question must ask for the writes of the gap.
func (g gap) isRequested() bool { return g.state == unnoted || g.state == inherited }

// WasAlone reports whether the peers have yet to send this member their writes.
func (gs *Gaps) WasAlone() bool { return gs.stage != joined }

// isNew reports whether this member has no entries of its own, and so takes on any gap.
func (gs *Gaps) isNew() bool { return gs.stage == joinsEmpty }

// takesAnyGap reports whether this member inherits even a gap that it has filled.
func (gs *Gaps) takesAnyGap() bool { return gs.isNew() && !gs.isBetween }

// concernsNoEntry reports whether a gap is from before this member has stored anything, and none of
// the members that have given it entries has that gap.
func (gs *Gaps) concernsNoEntry(g gap) bool { return gs.beganEmpty && g.state == unnoted }

// BeginFirstRound must be called before the peers of a new view are added. It reports whether they
// are the first ones. The caller must then call Join.
func (m *Machine) BeginFirstRound(now time.Time) bool {
	gs := &m.Gaps
	switch {
	case gs.stage != alone || len(m.r.View.Others) == 0:
		return false
	case m.local.HoldsValues():
		gs.stage = joinsHolding
	default:
		gs.stage = joinsEmpty
		gs.beganEmpty = true
		gs.hasUndelivered = m.local.HasUnshared()
		gs.began, gs.holdsSince = now, now
	}
	return true
}

func (gs *Gaps) endFirstRound() {
	if gs.stage != alone && !gs.r.View.Unreached {
		gs.stage = joined
	}
}

// of returns the gap for any process.
func (gs *Gaps) of(id roster.ID) gap {
	g, ok := gs.byID[id]
	switch {
	case ok:
		return g
	case !gs.WasAlone():
		return gap{state: noted, since: gs.holdsSince}
	case gs.holdsSince.Before(gs.began):
		return gap{state: inherited, since: gs.holdsSince}
	default:
		return gap{state: unnoted, since: gs.holdsSince}
	}
}

// Len returns the number of gaps that are remembered.
func (gs *Gaps) Len() int { return len(gs.byID) }

// GapAges implements tenure.Node.Gaps.
func (m *Machine) GapAges(now time.Time) map[uint64]time.Duration {
	ages := make(map[uint64]time.Duration)
	for id, g := range m.Gaps.byID {
		p := m.peerOrStranger(id)
		isInContact := p.InView() && !p.miss.bypassed
		switch {
		case !g.isOpen():
			ages[uint64(id)] = 0
		case g.state != ended && !isInContact:
			since := g.since
			if c := m.contacts.byID[id]; c != nil && !c.seen.IsZero() {
				since = earlier(since, c.seen) // the process may have noticed the partition first
			}
			ages[uint64(id)] = max(now.Sub(since), 1)
		}
	}
	return ages
}

// lacksWrites reports whether a gap matters to those who take entries from this member. A process
// that does not know this member leaves the gap open with each answer. That is harmless shortly
// after a fetch, because the holders of a key remember its latest writes, and refuse what is older.
func (gs *Gaps) lacksWrites(g gap) bool {
	return g.isOpen() && g.state != ended && gs.r.Ticked.Sub(g.fetched) > roster.SilentTerms*gs.r.Term
}

// lacksWritesOfAbsent is lacksWrites for any process that this member has lost contact with.
func (gs *Gaps) lacksWritesOfAbsent() bool {
	for id, g := range gs.byID {
		p := gs.peers[id]
		isAbsent := p == nil || !p.InView() || p.WasCutOff
		if isAbsent && gs.lacksWrites(g) {
			return true
		}
	}
	return false
}

// arrived records the gap for a peer that has come into the view.
func (gs *Gaps) arrived(p *peer) {
	p.inherited = false
	p.refuses = false
	g := gs.of(p.ID)
	if g.state == ended { // gossip was wrong
		g.state = noted
	}
	gs.byID[p.ID] = g
}

// open notes that this member has lost contact with a process, and so misses its writes.
func (gs *Gaps) open(id roster.ID, now time.Time) {
	g := gs.of(id)
	switch g.state {
	case filled:
		g.state = noted
		g.since = now
	case unnoted: // others may hand off entries that have missed more than this member
		g.state = inherited
	default:
	}
	g.number = gs.r.NextNumber()
	gs.byID[id] = g
}

// Ended notes the graceful shutdown of a process.
func (m *Machine) Ended(id roster.ID, now time.Time) {
	m.Gaps.byID[id] = gap{state: ended, since: now}
	if !m.state.IsBehind() { // else it may have been in the view only because this member was away
		m.contacts.of(id).hasLeft = true
	}
}

// fill notes that the journal in the answer to a question has been applied.
func (gs *Gaps) fill(p *peer, q Question, answer *pb.Message) {
	g := gs.of(p.ID)
	// A peer that objects may not know this member, and so not what it has missed.
	isKnown := answer.Verdict != pb.Verdict_OBJECTS
	hasJournal := isKnown || q.WasAlone || answer.Missed != 0
	if g.number != q.gap || !hasJournal {
		return
	}
	if q.WantsContacts && g.isOpen() && len(answer.Logs) > 0 && !gs.lackNothing(p, answer, q.sent) {
		gs.inheritAgain(p, q.sent)
	}
	g.fetched = q.sent
	if !gs.WasAlone() {
		g.since = q.sent
	}
	if isKnown && p.InView() && !q.Unreached { // it can announce the next miss
		g.state = filled
	}
	gs.byID[p.ID] = g
}

// inheritAgain stops entries from the other peers until they have the journal of a writer too.
// Tombstones are not enough to refuse stale ones: an incomplete journal leaves none, and with clock
// skew, a value that was loaded before a write may have the higher version.
func (gs *Gaps) inheritAgain(writer *peer, due time.Time) {
	tookFromAll := gs.takesAnyGap() // also from the peers that have yet to answer its first round
	gs.isBetween = gs.isNew()
	for _, p := range gs.peers {
		if p.inherited || tookFromAll {
			p.inheritsUntil = due.Add(gs.r.Term / 2)
		}
		if p == writer || !p.inherited {
			continue
		}
		p.inherited = false
		// A peer outside the view sends a journal with each answer, so asking it would never end.
		if p.InView() {
			p.AskAfresh(due)
		}
	}
}

// hear notes what a message says about its sender's gaps. A new member has no entries yet, and no
// writes but those that it announces. So an orderly join needs no question to the joiner.
func (gs *Gaps) hear(p *peer, message *pb.Message, now time.Time) {
	// A new member inherits from the answer to its question, but that answer may be lost.
	mustInherit := message.LacksGaps && (!message.IsNew || gs.lacksWritesOfAbsent())
	// A member that leaves cannot keep its entries, so it takes the risk that they are dropped.
	p.refuses = mustInherit || (message.MayDrop && gs.r.View.Self.OnRing)
	if !message.IsNew || !p.InView() {
		return
	}
	p.inherited = true
	p.wasNew = now
	if g := gs.of(p.ID); g.state == noted && message.Missed == 0 {
		gs.byID[p.ID] = gap{state: filled, since: now, number: g.number}
	}
}

// IsCatchingUp reports whether this member and a process in its view have gaps to fill or to
// inherit. Otherwise entries may move between them.
func (gs *Gaps) IsCatchingUp(id roster.ID) bool {
	p := gs.peers[id]
	switch {
	case p == nil || !p.InView():
		return false
	case gs.r.View.Unreached: // its gaps stay open, but matter only while it has entries
		return gs.hasStrays(id) && gs.lacksWrites(gs.of(id))
	case !gs.areChecked():
		return false
	}
	return !gs.mayTakeFrom(p) || p.refuses || gs.of(id).isOpen()
}

// MayTakeFrom reports whether this member may store the entries of a process.
func (gs *Gaps) MayTakeFrom(id roster.ID) bool {
	return !gs.IsCatchingUp(id) || gs.mayTakeFrom(gs.peers[id])
}

// InheritsUntil returns until when it is worth waiting for MayTakeFrom, because this member has
// just stopped taking entries from a process, and is asking for its gaps. That may also happen if
// several members join at once.
func (gs *Gaps) InheritsUntil(id roster.ID) time.Time {
	if p := gs.peers[id]; p != nil {
		return p.inheritsUntil
	}
	return time.Time{}
}

// mayTakeFrom is true for a new member, because its round brings the gaps of all peers.
func (gs *Gaps) mayTakeFrom(p *peer) bool {
	return p.inherited || gs.takesAnyGap() || !gs.areChecked()
}

// MayGiveTo reports whether a process may store the entries of this member.
//
// Nobody inherits the gaps of an unreached member. So it first fetches the journals of the
// receiver, and of all other peers that answer. The receiver was sent the writes of a silent peer,
// unless it has joined since.
func (gs *Gaps) MayGiveTo(id roster.ID) bool {
	if gs.r.View.Unreached {
		return !roster.Any(gs.peers, func(p *peer) bool {
			return gs.IsCatchingUp(p.ID) && (p.ID == id || !p.Failed || gs.joinedAfterJournal(id, p))
		})
	}
	return !gs.IsCatchingUp(id) || (!gs.peers[id].refuses && !gs.lacksWrites(gs.of(id)))
}

// joinedAfterJournal reports whether a process has joined since this member last got the journal of
// a writer. It is false if this member has never got one.
func (gs *Gaps) joinedAfterJournal(id roster.ID, writer *peer) bool {
	p, fetched := gs.peers[id], gs.of(writer.ID).fetched
	return p != nil && !p.WasCutOff && !fetched.IsZero() && p.Arrived.After(fetched)
}

// MayLoseGap reports whether this member is unreached, and has a gap for a peer that it cannot ask.
// If it has never joined, there may be such peers that it has not heard of. The receiver of its
// entries would not know that they may lack those writes.
func (gs *Gaps) MayLoseGap() bool {
	cannotAsk := func(p *peer) bool {
		g := gs.of(p.ID)
		return g.isOpen() && g.state != ended && (p.Failed || !p.InView())
	}
	return gs.r.View.Unreached && (gs.WasAlone() || roster.Any(gs.peers, cannotAsk))
}

// describe returns the gaps for a message. It returns nil if this member is new: the receiver
// inherits from the same members as this one.
func (gs *Gaps) describe(now time.Time) *pb.Gaps {
	if gs.isNew() {
		return nil
	}
	described := &pb.Gaps{OthersMs: pb.Age(gs.holdsSince, now)}
	for id, g := range gs.byID {
		p := gs.peers[id]
		switch {
		case gs.lacksWrites(g):
			described.Open = append(described.Open, &pb.Gap{Id: uint64(id), Ms: pb.Age(g.since, now)})
		case p != nil && p.InView() && p.fetch.isPending(): // only the peer knows since when
			described.Open = append(described.Open, &pb.Gap{Id: uint64(id)})
		default:
			described.Complete = append(described.Complete, uint64(id))
		}
	}
	for id, p := range gs.peers {
		if p.awaitsJournal(now) && p.miss.isNoted() {
			described.Missed = append(described.Missed, &pb.Gap{Id: uint64(id), Ms: pb.Age(p.miss.since, now)})
		}
	}
	return described
}

// theirGaps are the gaps of another member.
type theirGaps struct {
	since  map[roster.ID]time.Time // zero if the gap is filled or ended
	others time.Time               // for the processes that since lacks
}

func decodeGaps(described *pb.Gaps, sender roster.ID, measured time.Time) theirGaps {
	t := theirGaps{
		since:  map[roster.ID]time.Time{sender: {}},
		others: measured.Add(-pb.Duration(described.OthersMs)),
	}
	for _, id := range described.Complete {
		t.since[roster.ID(id)] = time.Time{}
	}
	for _, g := range described.Open {
		t.since[roster.ID(g.Id)] = measured.Add(-pb.Duration(g.Ms))
	}
	return t
}

func (t theirGaps) of(id roster.ID) (since time.Time, isOpen bool) {
	since, ok := t.since[id]
	if !ok {
		return t.others, true
	}
	return since, !since.IsZero()
}

// inherit widens each gap to that in the message of a process, and reports whether it could. A new
// member takes entries once its round ends, so that round must ask some peers again.
func (gs *Gaps) inherit(from roster.ID, message *pb.Message, now time.Time) (askAgain []roster.ID, ok bool) {
	measured := message.MeasuredAt(now)
	theirs := decodeGaps(message.Gaps, from, measured)
	if !gs.takesAnyGap() && gs.hasFilledAny(theirs) {
		return nil, false
	}
	widen := func(id roster.ID, since time.Time) {
		g := gs.of(id)
		if g.state == ended {
			return
		}
		gs.byID[id] = gap{state: inherited, since: earlier(g.since, since), number: gs.r.NextNumber()}
		if p := gs.peers[id]; gs.isNew() && p != nil && p.InView() && !p.LeftOut {
			askAgain = append(askAgain, id)
		}
	}
	for id := range theirs.since {
		if id != gs.r.View.Self.ID {
			gs.byID[id] = gs.of(id) // before holdsSince changes
		}
	}
	for id := range gs.byID {
		if since, isOpen := theirs.of(id); isOpen {
			widen(id, since)
		}
	}
	gs.holdsSince = earlier(gs.holdsSince, theirs.others)
	// A peer whose clock was suspended reports no gap for the sender until that has reached it. So
	// a new member also inherits what the sender has noted for the peers in the view.
	for _, g := range message.Gaps.Missed {
		if p := gs.peers[roster.ID(g.Id)]; gs.isNew() && p != nil && p.InView() {
			widen(from, measured.Add(-pb.Duration(g.Ms)))
		}
	}
	return askAgain, true
}

// hasFilledAny reports whether another member has a gap for this one, or one that this member has
// filled. To fetch that journal again would put all entries of this member in doubt, for the sake
// of a few. The other member will soon have fetched it too, or the process will leave the view.
func (gs *Gaps) hasFilledAny(theirs theirGaps) bool {
	if _, isOpen := theirs.of(gs.r.View.Self.ID); isOpen {
		return true
	}
	return roster.Any(gs.peers, func(p *peer) bool {
		_, isOpen := theirs.of(p.ID)
		return isOpen && gs.hasFilled(p)
	})
}

// hasFilled reports whether this member has applied the writes in its gap for a peer. After a
// partition, it may fetch them before gossip brings that peer back, while the gap is still open.
func (gs *Gaps) hasFilled(p *peer) bool {
	g := gs.of(p.ID)
	isFetching := g.state != ended && gs.r.Ticked.Sub(g.fetched) < refetchWithin
	return !g.isOpen() || (p.WasCutOff && isFetching)
}

// HoldSince notes that this member is about to restore entries that are as old as a time.
func (gs *Gaps) HoldSince(from time.Time) {
	gs.holdsSince = earlier(gs.holdsSince, from)
	for id, g := range gs.byID {
		if g.isOpen() && g.state != ended {
			g.since = earlier(g.since, from)
			gs.byID[id] = g
		}
	}
}

// Expire forgets the gaps of processes that have long been outside the view, and the oldest of too
// many.
func (gs *Gaps) Expire(now time.Time) {
	if len(gs.byID) <= len(gs.r.View.Others) {
		return
	}
	var absent []roster.ID
	maps.DeleteFunc(gs.byID, func(id roster.ID, g gap) bool {
		if p := gs.peers[id]; p != nil && p.InView() {
			return false
		}
		age := now.Sub(g.since)
		if age > gapFor || (g.state == ended && age > endedFor) {
			return true
		}
		absent = append(absent, id)
		return false
	})
	if len(absent) > roster.MaxAbsent {
		slices.SortFunc(absent, func(a, b roster.ID) int { return gs.byID[b].since.Compare(gs.byID[a].since) })
		for _, id := range absent[roster.MaxAbsent:] {
			delete(gs.byID, id)
		}
	}
}
