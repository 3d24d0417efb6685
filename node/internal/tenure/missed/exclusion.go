package missed

import (
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// With a quorum, a partition is an absence of the members that have no lease: see package quorum.
// They learn of it only when it is over. By then they have left out the others, so they note at the
// lapse of the lease whose journals they may need.
//
// The survivor of a crash that has ended the quorum cannot tell that from a partition whose other
// side has written, and then crashed. So it drops its entries. With UncleanRecovery, it assumes the
// former unless a peer says otherwise, and drops only what an origin can load again.
//
// A peer that was excluded before the lapse can write only in a quorum with one that was not, whose
// journal is needed. That no longer holds once too many of those have shut down: new processes may
// have taken their places beside the excluded peer. Then its own journal is needed too.

// evidence says why this member believes that writes have missed it, until it is Current again.
type evidence struct {
	lostQuorum bool // Excluded was called
	wasTold    bool // a peer has said that it took over this member's keys
}

// recoversUncleanly reports whether missing journals spare the entries that have no origin.
func (m *Machine) recoversUncleanly() bool {
	e := m.absence.evidence
	return m.UncleanRecovery && e.lostQuorum && !e.wasTold
}

// LeaseLapsed notes that writes may miss this member from now on. mayWrite reports whether a peer
// could complete any at this moment.
//
// A new lease voids all exclusions until they are repeated. If it lapses before that, this member
// must not need the journal of every peer that has ever crashed. So a journal stays unneeded if its
// peer has been absent since before the previous lapse, as it would in one long absence.
func (m *Machine) LeaseLapsed(mayWrite func(roster.ID) bool, now time.Time) {
	previous := m.lapsedAt
	m.lapsedAt = now
	if m.absence.witness != "" { // it has made up for the journals that were needed so far
		clear(m.absence.needed)
	}
	m.absence.voucher = ""
	m.absence.witness = ""
	for id, p := range m.peers {
		isStillAbsent := p.ifExcluded == notNeeded && !p.InView() && p.LastSeen.Before(previous)
		hasEnded := p.Ask == nil && p.IsGone() // before this member heard of it
		switch {
		case !mayWrite(id) || isStillAbsent || hasEnded:
			p.ifExcluded = notNeeded
		case p.InView() && m.hasStrays(id):
			p.ifExcluded = strayOwner
		default:
			p.ifExcluded = inSecondJournal
		}
		p.mayRejoin = p.ifExcluded == notNeeded && p.isSilent(now)
	}
}

// isSilent reports whether an absent peer may be running. One without a name is known only by its
// lease: the members that have had it in their views would name it, unless they have found it gone.
func (p *peer) isSilent(now time.Time) bool {
	return p.Name != "" && p.awaitsJournal(now) && !p.givenUp
}

// needJournalsOfExcluded adds the peers that were excluded before the lapse, if fewer than a quorum
// of the members that had a lease then remain. hasLeft reports a graceful shutdown.
func (m *Machine) needJournalsOfExcluded(hasLeft func(*peer) bool) {
	remaining := 1
	for _, p := range m.peers {
		wasIncluded := p.ifExcluded == inSecondJournal || p.ifExcluded == strayOwner
		if wasIncluded && !hasLeft(p) {
			remaining++
		}
	}
	if remaining >= m.absence.quorumSize {
		return
	}
	for _, p := range m.peers {
		if p.mayRejoin {
			m.needJournal(p, newcomer)
			m.noteIfGone(p)
		}
	}
}

// noteUnseenShutdowns counts the remaining members again at the end of the round, whose answers may
// have passed on the journals of those that left while this member was cut off. Such shutdowns do
// not matter if a peer vouches for that time.
func (m *Machine) noteUnseenShutdowns() {
	if m.IsExcluded() && !m.absence.isVouchedFor() {
		m.needJournalsOfExcluded(func(p *peer) bool { return m.contacts.hasLeft(p.ID) || p.journalCame })
	}
}

// MayHaveWritten notes that a peer has had a lease while this member had none.
func (m *Machine) MayHaveWritten(id roster.ID) {
	if p := m.peers[id]; p.ifExcluded == notNeeded {
		p.ifExcluded = newcomer
	}
}

// HeardOfAbsent notes that a new peer is one that another has left out. Its journal is needed only
// if an answer says that it has disappeared during an absence: see HearOfEnded.
func (m *Machine) HeardOfAbsent(id roster.ID) {
	m.NeedsNoJournal(id)
	m.peers[id].ifExcluded = notNeeded
}

// Excluded notes that others may have excluded this member since its lease lapsed at a time. size
// is that of the quorum which had granted the lease. The caller must begin a round.
func (m *Machine) Excluded(size int, lapsed, now time.Time) {
	if m.Gaps.isNew() || !m.local.HoldsValues() {
		return
	}
	a := &m.absence
	if !m.IsExcluded() {
		m.beginAbsence(lapsed, now, "this member had no quorum, and other members may have taken over its keys")
	}
	a.excluded = true
	a.quorumSize = size
	a.replaced = true
	a.evidence.lostQuorum = true
	if a.pausedAt.IsZero() || lapsed.Before(a.pausedAt) {
		a.pausedAt = lapsed
	}
	for _, p := range m.peers {
		if p.ifExcluded != notNeeded {
			m.needJournal(p, p.ifExcluded)
		}
		m.noteIfGone(p)
	}
	m.needJournalsOfExcluded(func(p *peer) bool { return m.contacts.hasLeft(p.ID) })
}

// IsExcluded reports whether this member has yet to catch up after a call of Excluded.
func (m *Machine) IsExcluded() bool { return m.absence.excluded }

// HasCaughtUp reports whether a peer has acknowledged the writes that it has missed because it was
// outside the view or left out. Later misses do not count: those writes have failed, and more may
// fail all the time.
func (ms *Misses) HasCaughtUp(id roster.ID) bool {
	p := ms.peers[id]
	return p.caughtUp || !p.miss.isNoted()
}

// SeemedGone reports whether a peer was unreached, or has refused connections, while it missed
// writes.
func (ms *Misses) SeemedGone(id roster.ID) bool { return ms.peers[id].miss.wasGone }
