package missed

import (
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/journal"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

const (
	// earlierTerms is how many terms before a peer's first miss the journal for it begins. Gossip
	// may have told another owner earlier that the peer is dead, and that owner may be gone by now.
	earlierTerms = 3

	// mayReturnFor is how long a peer that has missed writes is expected back.
	mayReturnFor = time.Hour
)

// Misses records what the peers have missed of this member's journal.
type Misses struct {
	r      *roster.Roster
	peers  peers
	hasAny bool // a peer that may still hand off entries has missed a write; never reset
}

// miss says which writes a peer has missed. The zero value means none.
type miss struct {
	number   uint64    // grows with each missed write; the peer acknowledges a journal with it
	began    time.Time // of the first one
	since    time.Time // of the first one that it has not acknowledged; not before began
	bypassed bool      // it has been outside the view or left out, so writes have succeeded without it
	replaced bool      // this member has acted as the owner of its keys
	wasGone  bool      // it has seemed to be gone meanwhile

	hasPassed bool // the writes include the journal of a member that has left: see tookJournal

	// unmet is not 0 if this member had writes before it heard of the peer. Only the peer knows
	// which of those it needs. It is the number that the miss had then.
	unmet uint64

	sent sent
}

// sent is the first message that had the journal for a miss number.
type sent struct {
	number uint64
	at     time.Time
	inView bool // so the peer is sent all later writes

	included bool // inView, and the peer was not left out; reset if it is bypassed afterwards
}

// period is a span of time.
type period struct{ from, until time.Time }

// isNoted reports whether the peer has missed a write since this member heard of it.
func (m *miss) isNoted() bool { return m.number != m.unmet }

// isSameParting reports whether the peer's gap, which began at a time, is from the fault that has
// made this member bypass the peer, or from a later one.
func (m *miss) isSameParting(gapBegan time.Time, term time.Duration) bool {
	return m.bypassed && m.began.Sub(gapBegan) < roster.TogetherTerms*term
}

// Note notes that a process misses the writes that were journaled at a time, and maybe later ones.
func (ms *Misses) Note(id roster.ID, at time.Time) {
	if p := ms.peers[id]; p != nil && !p.isStranger() {
		ms.noteWrite(p, at)
	}
}

// isStranger reports whether this member keeps no record of what the peer misses, because only
// answers have named it. It may lack any write, so its miss must begin with Machine.noteUnmet.
func (p *peer) isStranger() bool { return !p.InView() && p.miss.number == 0 }

func (ms *Misses) noteWrite(p *peer, at time.Time) {
	ms.hasAny = ms.hasAny || p.InView() || p.WasCutOff
	ms.note(p, at)
}

func (ms *Misses) note(p *peer, at time.Time) {
	if p.miss.number == 0 {
		p.miss.began, p.miss.since = at, at
		p.miss.wasGone = p.IsGone()
		p.ResetBackoff()
	}
	p.miss.number = ms.r.NextNumber()
	p.miss.began = earlier(p.miss.began, at)
	p.miss.since = earlier(p.miss.since, at)
}

// noteSent notes that a message has the journal for all that the peer has missed so far.
func (p *peer) noteSent(now time.Time) {
	if p.miss.number != 0 && p.miss.sent.number != p.miss.number {
		p.miss.sent = sent{number: p.miss.number, at: now, inView: p.InView(), included: p.InView() && !p.LeftOut}
	}
}

// acknowledged notes that a peer has applied the journal that was sent with a number. A peer that
// is outside the view or left out keeps missing writes, so its miss only begins later.
func (ms *Misses) acknowledged(p *peer, number uint64, now time.Time) {
	last := p.miss
	if number == last.sent.number && last.sent.included {
		p.caughtUp = true
	}
	switch {
	case number == 0 || number != last.sent.number:
	case number == last.number && p.InView() && !p.LeftOut:
		p.lastMiss = period{last.began, now}
		p.miss = miss{}
	default:
		p.miss = miss{
			number: ms.r.NextNumber(), began: last.began, since: last.sent.at,
			replaced: last.replaced && !last.sent.inView, wasGone: last.wasGone, bypassed: last.bypassed,
		}
	}
}

// windowFor returns the writes that the sender of a question may have missed.
func (ms *Misses) windowFor(p *peer, q *pb.Message, now time.Time) (w journal.Window) {
	measured := q.MeasuredAt(now)
	gapBegan := measured.Add(-pb.Duration(q.AgeMs))
	p.noteSent(now)
	if p.miss.isNoted() {
		w = ms.windowSince(p.miss.since)
	}
	// A member that was unreached all along was sent no write, and no miss was noted for it.
	neverTold := q.Unreached && p.isStranger()
	if p.miss.unmet != 0 || q.WasAlone || neverTold {
		w = w.Join(journal.Window{From: gapBegan, Needed: gapBegan})
	}
	if q.Inherited {
		w = w.Join(journal.Window{From: ms.windowSince(ms.firstAround(gapBegan)).From, Needed: gapBegan})
	}
	// The asker may have noticed a partition first. It has kept the values of this member's keys
	// that it has loaded since shortly before that.
	if q.WantsContacts && p.miss.isSameParting(gapBegan, ms.r.Term) {
		w = w.Join(ms.bestEffortSince(gapBegan.Add(-ms.r.Term), now))
	}
	if q.StraysMs > 0 {
		w = w.Join(ms.bestEffortSince(measured.Add(-pb.Duration(q.StraysMs)), now))
	}
	return w
}

// windowSince returns the window for a miss that began at a time.
func (ms *Misses) windowSince(since time.Time) journal.Window {
	return journal.Window{From: since.Add(-earlierTerms * ms.r.Term), Needed: since}
}

// bestEffortSince returns a window in which forgotten writes do not cost its receiver all entries.
func (ms *Misses) bestEffortSince(since, now time.Time) journal.Window {
	return journal.Window{From: since, Needed: now.Add(ms.r.Term)}
}

// firstAround returns when the first of the misses began that had not ended at a time. A member may
// notice a partition later than its other side does, and its clock may have been suspended. So an
// inherited gap may begin earlier than the asker says.
func (ms *Misses) firstAround(at time.Time) time.Time {
	first := at
	for _, p := range ms.peers {
		if p.miss.number != 0 {
			first = earlier(first, p.miss.began)
		}
		if p.lastMiss.until.After(at) {
			first = earlier(first, p.lastMiss.from)
		}
	}
	return first
}

// awaitsJournal reports whether the peer has missed writes lately, and may still ask for them.
func (p *peer) awaitsJournal(now time.Time) bool {
	return !p.IsGone() && p.miss.number != 0 && now.Sub(p.miss.since) < mayReturnFor
}

// awaitsAfterAbsence is awaitsJournal for a peer that is absent, or has been. One that is back in
// the view may still fail to fetch the journal before this member has left.
func (p *peer) awaitsAfterAbsence(now time.Time) bool {
	return (!p.InView() || p.miss.bypassed) && p.awaitsJournal(now)
}

// mayReturn reports whether the peer was left out lately, and is not known to be gone.
func (p *peer) mayReturn(now time.Time) bool {
	return p.Presence == roster.Away && p.LeftOut && now.Sub(p.miss.since) < mayReturnFor
}

// MayReturn reports whether a peer was left out lately, and is not known to be gone.
func (ms *Misses) MayReturn(id roster.ID, now time.Time) bool { return ms.peers[id].mayReturn(now) }

// Describe names a peer that MayReturn in an answer, so that a joiner journals writes for it too.
func (ms *Misses) Describe(id roster.ID, now time.Time) *pb.Member {
	p := ms.peers[id]
	return &pb.Member{
		Id: uint64(id), Name: []byte(p.Name), Weight: uint32(p.Weight), GivenUp: p.givenUp,
		MissedMs: 1 + pb.Millis(now.Sub(p.miss.since)), AbsentMs: p.absentMs(now),
	}
}

// HearNames takes what Describe has said of the peers that this member knows only by their IDs.
func (ms *Misses) HearNames(described []*pb.Member) {
	for _, named := range described {
		if p := ms.peers[roster.ID(named.Id)]; p != nil && p.Name == "" && named.MissedMs > 0 {
			p.Name = string(named.Name)
			p.Weight = int(named.Weight)
			p.givenUp = named.GivenUp
		}
	}
}

// absentMs dates the departure of the peer for an answer. Otherwise the asker would take it for
// recent, and tell members that were away only afterwards that they lack its journal.
func (p *peer) absentMs(now time.Time) uint64 {
	if p.InView() {
		return 0
	}
	return pb.Millis(now.Sub(p.absentSince()))
}

func (p *peer) absentSince() time.Time {
	if p.ended.IsZero() {
		return p.LastSeen
	}
	return earlier(p.ended, p.LastSeen)
}

// IsReplaced reports whether this member has acted as the owner of a peer's keys, and the peer has
// not fetched those writes.
func (ms *Misses) IsReplaced(id roster.ID) bool { return ms.peers[id].miss.replaced }

// MayBeRunning returns the peers that have left the view lately, and are not known to have ended.
func (ms *Misses) MayBeRunning(now time.Time) map[uint64]bool {
	ids := make(map[uint64]bool)
	for id, p := range ms.peers {
		if !p.InView() && !p.givenUp && p.awaitsJournal(now) {
			ids[uint64(id)] = true
		}
	}
	return ids
}

// Ages returns for how long each peer has lacked some of this member's writes, if it does.
func (ms *Misses) Ages(now time.Time) map[uint64]time.Duration {
	ages := make(map[uint64]time.Duration)
	for id, p := range ms.peers {
		if p.miss.isNoted() {
			ages[uint64(id)] = now.Sub(p.miss.since)
		}
	}
	return ages
}

// GiveUp notes that the absent peers of a name have ended. Joiners learn that from Describe.
func (ms *Misses) GiveUp(name string) {
	for _, p := range ms.peers {
		if p.Name == name && !p.InView() {
			p.givenUp = true
		}
	}
}

// Absences tells a journal that was created at a time which of its writes absent peers need. While
// this member is alone, all others have been away from the start.
func (m *Machine) Absences(born, now time.Time) journal.Absences {
	away := journal.NoAbsences()
	if m.Gaps.WasAlone() {
		away.Add(0)
	}
	for _, p := range m.peers {
		if !p.awaitsJournal(now) {
			continue
		}
		away.Add(p.miss.since.Sub(born))
		if p.miss.unmet != 0 {
			away.Add(0)
		}
	}
	return away
}
