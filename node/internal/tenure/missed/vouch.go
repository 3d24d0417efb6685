package missed

import (
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/journal"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// This file keeps the writes of a journal available after its member has gone. Where members lend,
// a write reaches only those that need it, so each write that a peer misses goes into two journals.
// Where they broadcast, each journal has all writes.

// vouch adds to an answer how far the asker can rely on this member's journal.
func (m *Machine) vouch(p *peer, answer *pb.Message, now time.Time) {
	answer.HasPassedLogs = m.coversMiss(p, now)
	answer.KeptPassedLogs = p.miss.hasPassed && now.Sub(p.miss.began) < mayReturnFor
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

// tookJournal notes that a leaving member has passed its journal on. That stays complete for the
// absent peers, even if this member is still joining, or misses other writes later.
func (m *Machine) tookJournal(answer *pb.Message, now time.Time) {
	hasOthers := roster.Any(m.peers, func(p *peer) bool { return p.journalIsHere && uint64(p.ID) != answer.From })
	for _, p := range m.peers {
		isNamed := slices.ContainsFunc(answer.Members, func(named *pb.Member) bool {
			return roster.ID(named.Id) == p.ID && named.MissedMs > 0 && named.MissedMs <= answer.CompleteMs
		})
		reachesMiss := p.miss.unmet == 0 && pb.Duration(answer.CompleteMs) > now.Sub(p.miss.began)
		isInAnswer := answer.PassesLog && (isNamed || reachesMiss)
		p.miss.hasPassed = m.coversMiss(p, now) || (isInAnswer && (p.miss.hasPassed || !hasOthers))
	}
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
	if answer.PassesLog || (isOffRing && q.CompleteMs != 0 && (!v.Unreached || !q.Unreached)) {
		w = m.windowForAbsent(q, answer, now)
		m.passContacts(w, answer, now)
	}
	if v.Lends {
		awaySince := now.Add(-pb.Duration(q.PausedMs))
		if p.miss.number != 0 {
			awaySince = earlier(awaySince, p.miss.since)
		}
		answer.Members = append(answer.Members, m.describeEnded(awaySince, !w.From.IsZero(), now)...)
		if answer.Vouches {
			answer.LeftBefore = m.leftBefore(m.Misses.windowSince(earlier(awaySince, p.miss.began)).From)
		}
	}
	if isOffRing && m.keepsJournalForUnreached() {
		return w.Join(m.windowForUnreached(now))
	}
	return w
}

// windowForAbsent returns the writes that absent peers need. Where members broadcast, the asker has
// those from its own join on. The answer says how far back the asker can vouch with the window.
func (m *Machine) windowForAbsent(q, answer *pb.Message, now time.Time) journal.Window {
	since := now
	if !m.r.View.Lends {
		since = now.Add(-pb.Duration(q.CompleteMs))
	}
	isNeeded := false
	for _, p := range m.peers {
		if m.wouldMissJournal(p, now) && p.miss.since.Before(since) {
			isNeeded, since = true, p.miss.since
		}
	}
	if !isNeeded {
		return journal.Window{}
	}
	w := m.Misses.windowSince(since)
	if m.r.View.Unreached { // it may return, so the asker must not take this for its last journal
		return w
	}
	// The window may be complete only for the peers that went away after this member had joined.
	// The asker vouches to all peers, so the exception in completeFor does not apply.
	isCovered := func(p *peer) bool {
		return m.wouldMissJournal(p, now) && m.mayVouch(p, now) && !m.completeSince.After(p.miss.began)
	}
	if roster.Any(m.peers, isCovered) {
		answer.CompleteMs = pb.Millis(now.Sub(later(w.From, m.completeSince)))
	}
	return w
}

// wouldMissJournal reports whether a peer needs this member's journal because of an absence. It
// needs even an incomplete one: without an origin, it keeps the values that no journal names.
func (m *Machine) wouldMissJournal(p *peer, now time.Time) bool {
	if m.r.View.Lends {
		return p.awaitsAfterAbsence(now)
	}
	return p.mayReturn(now)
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
		// The old gossip of a returning member may bring a process that has left back into the view.
		isRevived := p.InView() && p.Presence != roster.Present && (!p.HasAnswered || m.contacts.hasLeft(id))
		if (!p.InView() && p.absentSince().After(since)) || (p.journalIsHere && (isPassingOn || isRevived)) {
			named = append(named, &pb.Member{
				Id: uint64(id), LogPassed: p.journalIsHere, LogLost: !p.journalIsHere, AbsentMs: p.absentMs(now),
			})
		}
	}
	return named
}

// leftBefore returns the peers that have shut down gracefully before a time. A member that was
// paused for longer may still name them, and the asker would take them for newcomers.
func (m *Machine) leftBefore(at time.Time) (ids []uint64) {
	for id, p := range m.peers {
		if m.contacts.hasLeft(id) && p.journalIsHere && p.IsGone() && p.LastSeen.Before(at) {
			ids = append(ids, uint64(id))
		}
	}
	return ids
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
	isNeeded := roster.Any(m.peers, func(p *peer) bool { return p.awaitsAfterAbsence(now) })
	isTaken := roster.Any(m.peers, func(p *peer) bool { return p.IsOnRing() && p.tookOurJournal })
	return isNeeded && !isTaken && m.local.HasWritten()
}
