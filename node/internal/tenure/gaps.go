package tenure

import (
	"maps"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

// This file keeps the invariant of the package comment: the gaps of a member cover all its entries,
// wherever those came from.
//
// A member has a gap for every other process until it has fetched that one's log. The gap of a
// process that it has never heard of begins at state.holdsSince, which is not later than any other
// gap. So it is always safe to forget a gap.

const (
	// gapFor is how long the gap of a process outside the view is remembered.
	gapFor = 24 * time.Hour

	// leftFor replaces gapFor for a member that has left in order. It only has to outlast that
	// member in the views of others.
	leftFor = time.Minute
)

// gap says which writes in the log of another process the entries of this member may lack.
type gap struct {
	since  time.Time // the writes from then on; for a filled gap, a time before it was filled
	kind   gapKind
	number uint64 // changes whenever the gap grows, so that no earlier question fills it

	fetched time.Time // when this member last asked for all writes of the gap, and got them
}

type gapKind uint8

const (
	// filled: this member has fetched the log, and the process tells it of further misses.
	filled gapKind = iota

	// noted: the process knows whether this member has missed writes.
	noted

	// unnoted: this member has run before the process knew it, so it must ask for these writes.
	unnoted

	// inherited is unnoted for entries that may have come from another member.
	inherited

	// ended: the process has left in order, so nobody can fetch its log any more.
	ended
)

func (g gap) isOpen() bool { return g.kind != filled }

// isRequested reports whether a question must ask for the writes of the gap.
func (g gap) isRequested() bool { return g.kind == unnoted || g.kind == inherited }

// lacksWrites reports whether a gap matters to those who take entries from this member. A process
// that does not know this member leaves the gap open with each answer. But the holders of a key
// remember its latest writes, and refuse what is older.
func (s *state) lacksWrites(g gap) bool {
	return g.isOpen() && g.kind != ended && s.ticked.Sub(g.fetched) > silentTerms*s.Term
}

// gapOf returns the gap for any process.
func (s *state) gapOf(id ID) gap {
	if g, ok := s.gaps[id]; ok {
		return g
	}
	switch {
	case !s.wasAlone:
		return gap{since: s.holdsSince, kind: noted}
	case s.holdsSince.Before(s.began):
		return gap{since: s.holdsSince, kind: inherited}
	default:
		return gap{since: s.holdsSince, kind: unnoted}
	}
}

// keepGap records the gap for a member that has come into the view.
func (s *state) keepGap(m *member) {
	g := s.gapOf(m.ID)
	if g.kind == ended { // gossip was wrong
		g.kind = noted
	}
	s.gaps[m.ID] = g
}

// openGap notes that this member has lost contact with another one, and so misses its writes.
func (s *state) openGap(m *member, now time.Time) {
	g := s.gapOf(m.ID)
	switch g.kind {
	case filled:
		g.since, g.kind = now, noted
	case unnoted: // others may hand over entries that have missed more than this member
		g.kind = inherited
	default:
	}
	g.number = s.nextNumber()
	s.gaps[m.ID] = g
}

// endGap notes that a member has left in order.
func (s *state) endGap(m *member, now time.Time) { s.gaps[m.ID] = gap{since: now, kind: ended} }

// ageMs returns the age of a gap for a message. The monotonic clock stands still while a machine
// sleeps, so the time of day counts if it has advanced further.
func ageMs(since, now time.Time) uint64 {
	return millis(max(now.Sub(since), now.Round(0).Sub(since)))
}

// measuredAt returns the time from which the ages in a message count back. If both clocks of the
// sender have stood still, its ages are too low, and its time of day is behind by as much. A
// process that has never met the sender has no other way to tell. A clock that is merely slow
// widens the gaps, which is safe.
func measuredAt(message *pb.Message, now time.Time) time.Time {
	if message.ClockMs == 0 { // an earlier release
		return now
	}
	return now.Add(-duration(uint64(max(now.UnixMilli()-message.ClockMs, 0))))
}

// requestGap adds the gap for the receiver of a question to it.
func (s *state) requestGap(q *pb.Message, g gap, now time.Time) {
	q.AgeMs = ageMs(g.since, now)
	q.WasAlone = s.wasAlone || g.isRequested()
	q.Inherited = g.kind == inherited
}

// fillGap notes that the log in the answer to a question has been applied.
func (s *state) fillGap(m *member, q question, a *pb.Message) {
	g := s.gapOf(m.ID)
	if g.number != q.gap.number {
		return
	}
	// Otherwise the member may not know this one, and so cannot tell what this one has missed.
	isKnown := a.Verdict != pb.Verdict_OBJECTS
	if !isKnown && !q.message.WasAlone && a.Missed == 0 {
		return
	}
	g.fetched = q.sent
	if !s.wasAlone {
		g.since = q.sent
	}
	if isKnown && m.inView() && !q.message.Unreached { // it can tell this one of the next miss
		g.kind = filled
	}
	s.gaps[m.ID] = g
}

// isNew reports whether this member is in its first round, and held nothing when that began.
func (s *state) isNew() bool { return s.wasAlone && s.beganEmpty }

// hearOfGaps notes what both a question and an answer tell of their sender's gaps. A new member has
// no entries yet, and no writes but those that it reports as missed. So a join needs no question
// to the joiner.
func (s *state) hearOfGaps(m *member, message *pb.Message, now time.Time) {
	// A member that leaves cannot keep its entries, so it takes the risk that they are dropped.
	m.refuses = (message.LacksGaps && !message.IsNew) || (message.MayDrop && s.view.Self.OnRing)
	if !message.IsNew || !m.inView() {
		return
	}
	m.isInherited = true
	if g := s.gapOf(m.ID); g.kind == noted && message.Missed == 0 {
		s.gaps[m.ID] = gap{since: now, number: g.number}
	}
}

// mayTakeFrom reports whether this member may store the entries of another one. A new member may,
// because its round brings the gaps of all others.
func (s *state) mayTakeFrom(m *member) bool { return m.isInherited || s.isNew() || !s.checksGaps() }

// mayGiveTo reports whether another member may store the entries of this one.
//
// Nobody inherits the gaps of an unreached member. So it first fetches the logs of the receiver,
// and of all other members that answer.
func (s *state) mayGiveTo(m *member) bool {
	if s.view.Unreached {
		return !s.any(func(other *member) bool {
			return s.isCatchingUp(other) && (other == m || !other.retry.failed)
		})
	}
	return !s.isCatchingUp(m) || (!m.refuses && !s.lacksWrites(s.gapOf(m.ID)))
}

// isCatchingUp reports whether this member and one in its view have gaps to fill or to inherit.
// Otherwise entries may move between them.
func (s *state) isCatchingUp(m *member) bool {
	switch {
	case m == nil || !m.inView():
		return false
	case s.view.Unreached: // its gaps stay open, but matter only while it has entries
		return m.strays.mine.some && s.lacksWrites(s.gapOf(m.ID))
	case !s.checksGaps():
		return false
	}
	return !s.mayTakeFrom(m) || m.refuses || s.gapOf(m.ID).isOpen()
}

// describeGaps returns the gaps of this member for a message. It returns nil if the member is new:
// the receiver inherits from the same members as this one.
func (s *state) describeGaps(now time.Time) *pb.Gaps {
	if s.isNew() {
		return nil
	}
	described := &pb.Gaps{OthersMs: ageMs(s.holdsSince, now)}
	for id, g := range s.gaps {
		m := s.members[id]
		switch {
		case s.lacksWrites(g):
			described.Open = append(described.Open, &pb.Gap{Id: uint64(id), Ms: ageMs(g.since, now)})
		case m != nil && m.inView() && m.hasLog: // only that member knows since when: see missedAround
			described.Open = append(described.Open, &pb.Gap{Id: uint64(id)})
		default:
			described.Complete = append(described.Complete, uint64(id))
		}
	}
	for _, m := range s.members {
		if m.awaitsLogs(now) && m.missed.unmet != m.missed.number {
			ms := ageMs(m.missed.since, now)
			described.Missed = append(described.Missed, &pb.Gap{Id: uint64(m.ID), Ms: ms})
		}
	}
	return described
}

// theirGaps are the gaps of another member.
type theirGaps struct {
	since  map[ID]time.Time // zero if the gap is filled or ended
	others time.Time        // for the processes that since lacks
}

func decodeGaps(described *pb.Gaps, sender ID, measured time.Time) theirGaps {
	t := theirGaps{
		since:  map[ID]time.Time{sender: {}},
		others: measured.Add(-duration(described.OthersMs)),
	}
	for _, id := range described.Complete {
		t.since[ID(id)] = time.Time{}
	}
	for _, g := range described.Open {
		t.since[ID(g.Id)] = measured.Add(-duration(g.Ms))
	}
	return t
}

func (t theirGaps) of(id ID) (since time.Time, isOpen bool) {
	since, ok := t.since[id]
	if !ok {
		return t.others, true
	}
	return since, !since.IsZero()
}

// inheritFromAnswer inherits the gaps that a question has asked for. Earlier releases tell none.
func (s *state) inheritFromAnswer(m *member, q question, a *pb.Message, now time.Time) {
	if q.message.LacksGaps && m.inView() && !q.sent.Before(m.arrived) {
		m.isInherited = m.isInherited || a.GetGaps() == nil || s.tryInherit(m.ID, a, now)
	}
}

// tryInherit inherits the gaps in the message of another member, and reports whether it could.
func (s *state) tryInherit(from ID, message *pb.Message, now time.Time) bool {
	theirs := decodeGaps(message.Gaps, from, measuredAt(message, now))
	if !s.isNew() && s.hasFilledAny(theirs) {
		return false
	}
	s.inherit(theirs, now)
	if s.isNew() {
		s.inheritMissed(from, message, now)
	}
	return true
}

// inheritMissed inherits the gaps that members in the view have for a writer, as that one knows
// them. A member whose clock stood still reports no gap until the writer has reached it.
func (s *state) inheritMissed(writer ID, message *pb.Message, now time.Time) {
	for _, g := range message.Gaps.Missed {
		if m := s.members[ID(g.Id)]; m != nil && m.inView() {
			s.widenGap(writer, measuredAt(message, now).Add(-duration(g.Ms)), now)
		}
	}
}

// hasFilledAny reports whether the other member has a gap for this one, or one that this member has
// filled. To fetch that log again would put all entries of this member in doubt, for the sake of a
// few. The other member will soon have fetched it too, or the process will leave the view.
func (s *state) hasFilledAny(theirs theirGaps) bool {
	if _, isOpen := theirs.of(s.view.Self.ID); isOpen {
		return true
	}
	return s.any(func(m *member) bool {
		_, isOpen := theirs.of(m.ID)
		return isOpen && !s.gapOf(m.ID).isOpen()
	})
}

// inherit widens each gap to that of another member.
func (s *state) inherit(theirs theirGaps, now time.Time) {
	for id := range theirs.since {
		if id != s.view.Self.ID {
			s.gaps[id] = s.gapOf(id) // before holdsSince changes
		}
	}
	for id := range s.gaps {
		if since, isOpen := theirs.of(id); isOpen {
			s.widenGap(id, since, now)
		}
	}
	s.holdsSince = earlier(s.holdsSince, theirs.others)
}

// widenGap has the gap for a process begin at a time, unless it begins earlier.
func (s *state) widenGap(id ID, since, now time.Time) {
	g := s.gapOf(id)
	if g.kind == ended {
		return
	}
	s.gaps[id] = gap{since: earlier(g.since, since), kind: inherited, number: s.nextNumber()}
	// A new member takes entries once its round ends, so it must have that log by then.
	if m := s.members[id]; s.isNew() && m != nil && m.inView() && !m.leftOut {
		s.await(m, now)
	}
}

// holdSince notes that this member is about to store entries of an earlier process.
func (s *state) holdSince(from time.Time) {
	s.holdsSince = earlier(s.holdsSince, from)
	for id, g := range s.gaps {
		if g.isOpen() && g.kind != ended {
			g.since = earlier(g.since, from)
			s.gaps[id] = g
		}
	}
}

// passOnGaps notes that this member has added the log of a leaving member to its own. Members with
// a gap for that one can now fill it only here.
func (s *state) passOnGaps(since time.Time) {
	for _, m := range s.members {
		if m.inView() && !s.mayTakeFrom(m) {
			s.miss(m, since)
		}
	}
}

// forgetGaps forgets the gaps of processes that have long been outside the view, and the oldest of
// too many.
func (s *state) forgetGaps(now time.Time) {
	if len(s.gaps) <= len(s.view.Others) {
		return
	}
	var absent []ID
	maps.DeleteFunc(s.gaps, func(id ID, g gap) bool {
		if m := s.members[id]; m != nil && m.inView() {
			return false
		}
		age := now.Sub(g.since)
		if age > gapFor || (g.kind == ended && age > leftFor) {
			return true
		}
		absent = append(absent, id)
		return false
	})
	if len(absent) > maxAbsent {
		slices.SortFunc(absent, func(a, b ID) int { return s.gaps[b].since.Compare(s.gaps[a].since) })
		for _, id := range absent[maxAbsent:] {
			delete(s.gaps, id)
		}
	}
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}
