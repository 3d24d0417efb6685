package missed

import (
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/journal"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// This file has all rules of the package that depend on View.Lends or View.Static.
//
// Where members lend, a write reaches only those that need it, so no single journal has all writes.
// Where they broadcast, each journal has. On a static list, nobody says whether a member is there,
// and a new process has the ID of the old one.

// ViewChanged must be called with the view before each change.
func (m *Machine) ViewChanged(old roster.View, now time.Time) {
	if old.Lends {
		m.lentAt = now
	}
}

// Join is the transition for a member that sees others for the first time. The caller must begin a
// round. On a static list it hides nothing, because Gets must not wait for members that are down.
func (m *Machine) Join(why string) {
	if m.Gaps.isNew() || m.r.View.Static {
		m.become(Joining, why)
	} else {
		m.become(JoiningBehind, why)
	}
}

// areChecked reports whether entries move only to members that have inherited their gaps. Static
// lists may differ forever, so a member might never fill a gap that another one has filled. And
// nobody can ask an unreached member for its gaps.
func (gs *Gaps) areChecked() bool { return !gs.r.View.Static && !gs.r.View.Unreached }

// hasApplied reports whether this member has applied the journal for a peer's miss number. A
// question may arrive after a later answer, whose journal covers it. On a static list, a lower
// number may also be that of a new process.
func (m *Machine) hasApplied(p *peer, number uint64) bool {
	if m.r.View.Static {
		return number == p.applied
	}
	return number <= p.mostApplied
}

// CutOff must be called after a peer has left the view without a graceful shutdown. It finds out
// whether this member is on the smaller side of a partition.
func (m *Machine) CutOff(now time.Time) {
	var away []*peer
	for _, p := range m.peers {
		if p.Presence == roster.Away && now.Sub(p.LastSeen) < roster.TogetherTerms*m.r.Term {
			away = append(away, p)
		}
	}
	remaining := len(m.r.View.Others)
	if len(away) > remaining+1 && !m.r.View.Static { // a shorter list is no partition
		for _, p := range away {
			p.ofLargerSide = true
		}
	}
	if len(away) > max(remaining, 1) {
		m.outnumbered = true
	}
}

// needJournal notes that this member needs the journal of a peer, if it is back from an absence. A
// weaker need does not replace a stronger one.
func (m *Machine) needJournal(p *peer, why need) {
	needed := m.absence.needed
	switch {
	case !m.state.IsBehind() || needed == nil || needed[p.ID] == newcomer:
	case needed[p.ID] == strayOwner && why == duplicated:
	case m.r.View.Lends:
		needed[p.ID] = why
	default:
		needed[p.ID] = duplicated
	}
}

// vouch adds to an answer how far the asker can rely on this member's journal.
func (m *Machine) vouch(p *peer, answer *pb.Message, now time.Time) {
	answer.HasPassedLogs = m.coversMiss(p, now)
	answer.Vouches = m.mayVouch(p, now)
	answer.Witness = answer.Vouches && !m.r.View.Lends && m.lentAt.Before(p.miss.began)
}

// mayVouch reports whether this member was there all the while that a peer has missed writes, and
// each of these went into two journals.
func (m *Machine) mayVouch(p *peer, now time.Time) bool {
	return m.state == Current && m.coversMiss(p, now)
}

// coversMiss reports whether this member's journal goes back to the first write that a peer missed.
func (m *Machine) coversMiss(p *peer, now time.Time) bool {
	wasThere := p.miss.unmet == 0 && !m.state.IsJoining() && !m.completeFor(p.ID).After(p.miss.began)
	hasSecondJournals := !m.r.View.Lends || now.Sub(p.miss.began) < mayReturnFor
	return p.miss.number != 0 && wasThere && hasSecondJournals
}

// passOn returns the writes that a leaving member passes on to the sender of a question, and adds
// to the answer what has become of the journals of others. Otherwise a rolling restart would lose
// all journals that an absent member needs.
func (m *Machine) passOn(p *peer, q, answer *pb.Message, now time.Time) journal.Window {
	v := &m.r.View
	isOffRing := !v.Self.OnRing
	p.tookOurJournal = isOffRing
	answer.PassesLog = isOffRing && v.Lends && !v.Unreached
	var w journal.Window
	// Two unreached members would journal each other's journals again with every answer.
	if isOffRing && q.CompleteMs != 0 && (!v.Unreached || !q.Unreached) {
		w = m.windowForAbsent(q, answer, now)
	}
	if v.Lends {
		awaySince := now.Add(-pb.Duration(q.PausedMs))
		if p.miss.number != 0 {
			awaySince = earlier(awaySince, p.miss.since)
		}
		answer.Members = append(answer.Members, m.describeEnded(awaySince, !w.From.IsZero(), now)...)
	}
	if isOffRing && m.keepsJournalForUnreached() {
		return w.Join(m.windowForUnreached(now))
	}
	return w
}

// windowForAbsent returns the writes that absent peers need. Where members broadcast, the asker has
// those from its own join on. If it can vouch with the window, the answer says so.
func (m *Machine) windowForAbsent(q, answer *pb.Message, now time.Time) journal.Window {
	since := now
	if !m.r.View.Lends {
		since = now.Add(-pb.Duration(q.CompleteMs))
	}
	var first *peer
	for _, p := range m.peers {
		if m.wouldMissJournal(p, now) && p.miss.since.Before(since) {
			first, since = p, p.miss.since
		}
	}
	if first == nil {
		return journal.Window{}
	}
	w := m.Misses.windowSince(since)
	if m.mayVouch(first, now) && !m.completeSince.After(first.miss.began) { // the asker vouches to all
		answer.CompleteMs = pb.Millis(now.Sub(w.From))
	}
	return w
}

// wouldMissJournal reports whether an absent peer needs this member's journal.
func (m *Machine) wouldMissJournal(p *peer, now time.Time) bool {
	if m.r.View.Lends {
		return !p.InView() && p.awaitsJournal(now)
	}
	return p.mayReturn(now) && m.mayVouch(p, now)
}

// keepsJournalForUnreached reports whether an unreached peer may hold entries. It counts as gone,
// but it fetches the journals of those that remain before it hands off its entries.
func (m *Machine) keepsJournalForUnreached() bool {
	v := &m.r.View
	return v.Lends && !v.Unreached && len(v.Off) > 0
}

// windowForUnreached returns the writes that the unreached peers have missed.
func (m *Machine) windowForUnreached(now time.Time) journal.Window {
	since := now
	for _, id := range m.r.View.Off {
		missedSince := m.started // it may have been unreached before this member joined
		if p := m.peers[id]; p != nil && p.miss.number != 0 && p.miss.unmet == 0 {
			missedSince = m.Misses.windowSince(p.miss.since).From
		}
		since = earlier(since, missedSince)
	}
	return m.Misses.bestEffortSince(since, now)
}

// describeEnded says what has become of the journals of the peers that have left the view since a
// time. If this member passes its journal on, it also names all those whose journals are in it.
func (m *Machine) describeEnded(since time.Time, isPassingOn bool, now time.Time) (named []*pb.Member) {
	for id, p := range m.peers {
		if (!p.InView() && p.absentSince().After(since)) || (isPassingOn && p.journalIsHere) {
			named = append(named, &pb.Member{
				Id: uint64(id), LogPassed: p.journalIsHere, LogLost: !p.journalIsHere, AbsentMs: p.absentMs(now),
			})
		}
	}
	return named
}

// MustRememberGone reports whether a peer may still ask what has become of those that are gone.
func (m *Machine) MustRememberGone(now time.Time) bool {
	return m.r.View.Lends && roster.Any(m.peers, func(p *peer) bool { return p.awaitsJournal(now) })
}

// HasPassedOn reports whether a leaving member may stop: nobody needs its journal, or all peers on
// the ring have taken it.
func (m *Machine) HasPassedOn(now time.Time) bool {
	wouldMiss := func(p *peer) bool { return m.wouldMissJournal(p, now) }
	isNeeded := m.keepsJournalForUnreached() || roster.Any(m.peers, wouldMiss)
	return !isNeeded || !roster.Any(m.peers, func(p *peer) bool { return p.IsOnRing() && !p.tookOurJournal })
}

// LosesJournal reports whether a leaving member has writes that an absent peer needs, and that no
// other peer has taken.
func (m *Machine) LosesJournal(now time.Time) bool {
	isNeeded := roster.Any(m.peers, func(p *peer) bool { return !p.InView() && p.awaitsJournal(now) })
	isTaken := roster.Any(m.peers, func(p *peer) bool { return p.IsOnRing() && p.tookOurJournal })
	return isNeeded && !isTaken && m.local.HasWritten()
}
