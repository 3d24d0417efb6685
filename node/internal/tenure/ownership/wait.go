package ownership

import (
	"cmp"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// LeaseOf returns for how long others may serve the copies of a member with a term after its last
// message. It is short because writes wait for that long after the member has crashed.
func LeaseOf(term time.Duration) time.Duration { return term / 2 }

// Wait says what this member still needs of one peer.
type Wait uint8

// The values of Wait.
const (
	NotAwaited        Wait = iota // it has confirmed, or is left out
	AwaitingAgreement             // it has not answered, or it objects
	AwaitingWrites                // it agrees, but its earlier writes still run
	AwaitingLeases                // it has crashed, and its fence has not expired
)

// String returns the name of the constant.
func (w Wait) String() string {
	return [...]string{"notAwaited", "awaitingAgreement", "awaitingWrites", "awaitingLeases"}[w]
}

// peer is the wait for another process.
type peer struct {
	*roster.Peer

	wait     Wait      // never AwaitingLeases, because a round may await a peer during its fence
	since    time.Time // when the wait or the fence began
	number   uint64    // an answer counts only if its question had this number
	departed bool      // it has left the ring, so its keys wait for it; false if NotAwaited
	objects  bool      // its last answer was no confirmation, even if that was in an earlier wait
	isBusy   bool      // that answer said that its earlier writes still run

	// These grow only while this member runs and waits, so its own pause leaves nobody out.
	silent, objecting time.Duration

	fence   fence
	barrier barrier
}

// fence is the wait for the leases that a crashed peer has granted. The zero value is no wait.
type fence struct {
	until   time.Time
	inRound bool // the round waits, and not only the peer's keys
}

func (p *peer) isAwaited() bool   { return p.wait != NotAwaited }
func (p *peer) isFenced() bool    { return !p.fence.until.IsZero() }
func (p *peer) delaysRound() bool { return p.isAwaited() || p.fence.inRound }

// contests reports whether the keys that the peer has owned may not be taken over yet.
func (p *peer) contests() bool { return p.departed || p.isFenced() }

func (p *peer) restartTimeouts() {
	p.silent = 0
	p.objecting = 0
}

// Add adds a peer, which is not awaited.
func (m *Machine) Add(p *roster.Peer) { m.peers[p.ID] = &peer{Peer: p} }

// Forget removes a peer.
func (m *Machine) Forget(id roster.ID) { delete(m.peers, id) }

// IsAwaited reports whether this member waits for the confirmation of a process.
func (m *Machine) IsAwaited(id roster.ID) bool {
	p := m.peers[id]
	return p != nil && p.isAwaited()
}

// IsFenced reports whether this member waits for the leases of a process.
func (m *Machine) IsFenced(id roster.ID) bool {
	p := m.peers[id]
	return p != nil && p.isFenced()
}

// IsBusy reports whether a peer has last answered that it confirms once its running writes end.
func (m *Machine) IsBusy(id roster.ID) bool { return m.peers[id].isBusy }

// Await begins to wait for a new confirmation of a peer.
func (m *Machine) Await(id roster.ID, now time.Time) {
	p := m.peers[id]
	if !p.isAwaited() {
		p.since = now
	}
	p.wait = AwaitingAgreement
	p.number = m.r.NextNumber()
	p.AskAfresh(now)
}

// AwaitBriefly is Await for a peer that is left out after half a term of silence.
func (m *Machine) AwaitBriefly(id roster.ID, now time.Time) {
	m.Await(id, now)
	m.peers[id].silent = roster.SilentTerms*m.r.Term - m.r.Term/2
}

// LeftRing makes the keys of a peer that has left the ring wait for its confirmation.
func (m *Machine) LeftRing(id roster.ID, now time.Time) {
	m.Await(id, now)
	m.peers[id].departed = true
}

// Arrived notes that a peer has come into the view.
func (m *Machine) Arrived(id roster.ID) { m.peers[id].restartTimeouts() }

// ViewChanged must be called once the roster has all peers of a new view.
func (m *Machine) ViewChanged() {
	m.claims = nil
	for _, listed := range m.r.View.Others {
		if listed.OnRing {
			m.peers[listed.ID].departed = false
		}
	}
	m.chooseTerm()
}

// chooseTerm takes the longest term of the peers that may still act. A peer with a longer term
// grants longer leases, and overlooks longer pauses of its process. So it must not be left out any
// sooner than it would leave out others.
func (m *Machine) chooseTerm() {
	m.r.Term = m.r.OwnTerm
	for _, p := range m.peers {
		if p.InView() || p.isAwaited() {
			m.r.Term = max(m.r.Term, p.Term)
		}
	}
}

// Paused notes a pause of this member. The peers may have been paused too, so they get more time.
func (m *Machine) Paused() {
	for _, p := range m.peers {
		p.restartTimeouts()
	}
}

// Heard notes any message from a peer.
func (m *Machine) Heard(id roster.ID) { m.peers[id].silent = 0 }

// Ask adds this member's claim to a question, and asks for a confirmation if one is missing.
func (m *Machine) Ask(id roster.ID, q *pb.Message) {
	p := m.peers[id]
	q.HasKeys = m.r.View.Self.OnRing
	q.HasReceiver = p.IsOnRing()
	if p.isAwaited() || p.LeftOut {
		q.Round = p.number
	}
}

// Counts reports whether the answer to a question is for the present wait, and not an earlier one.
func (m *Machine) Counts(id roster.ID, q *pb.Message) bool { return q.Round == m.peers[id].number }

// Answered notes the verdict in an answer that Counts.
func (m *Machine) Answered(id roster.ID, verdict pb.Verdict) {
	p := m.peers[id]
	p.objects = verdict != pb.Verdict_CONFIRMS
	p.isBusy = verdict == pb.Verdict_BUSY
	switch {
	case verdict == pb.Verdict_CONFIRMS:
		p.LeftOut = false
		p.objecting = 0
		m.endWait(p)
	case !p.isAwaited():
	case verdict == pb.Verdict_OBJECTS:
		p.wait = AwaitingAgreement
	default:
		p.wait = AwaitingWrites
	}
}

// LeaveOut stops waiting for the confirmation of a peer.
func (m *Machine) LeaveOut(id roster.ID) {
	p := m.peers[id]
	p.LeftOut = true
	m.endWait(p)
}

func (m *Machine) endWait(p *peer) {
	if p.departed {
		m.claims = nil
	}
	p.wait = NotAwaited
	p.departed = false
}

// Fence begins to wait for the leases of a peer whose process is gone, if it may have granted any.
// A peer that is left out for its silence needs no fence, because that takes longer than a lease.
func (m *Machine) Fence(id roster.ID, now time.Time) {
	p := m.peers[id]
	if m.r.HasLeft(id) || (!p.OnRing && !p.isAwaited()) {
		return
	}
	remaining := LeaseOf(cmp.Or(p.Term, m.r.OwnTerm))
	if p.Refusing != nil { // gossip takes longer than a lease to notice a crash
		remaining -= p.Refusing()
	}
	p.fence = fence{until: now.Add(remaining), inRound: m.InRound()}
	p.since = now
	m.claims = nil
}

// Unfence ends the fence of a peer.
func (m *Machine) Unfence(id roster.ID) {
	m.peers[id].fence = fence{}
	m.claims = nil
}

// UntilFenceExpires returns the time until the next fence expires, but at most longest.
func (m *Machine) UntilFenceExpires(longest time.Duration, now time.Time) time.Duration {
	for _, p := range m.peers {
		if p.isFenced() {
			longest = min(longest, p.fence.until.Sub(now))
		}
	}
	return longest
}

// Tick notes that this member has run for a time. It returns the peers that the caller must leave
// out, because they have been silent or have not confirmed for too long.
func (m *Machine) Tick(ran time.Duration, now time.Time) (silent, objecting []*roster.Peer) {
	m.chooseTerm()
	for _, p := range m.peers {
		if p.isFenced() && !now.Before(p.fence.until) {
			m.Unfence(p.ID)
		}
		if !p.isAwaited() || p.Progress == roster.Reading {
			continue
		}
		// A peer is not silent if a rate limit has kept this member from asking it.
		if p.Progress == roster.Asking || p.Failed || p.Ask == nil {
			p.silent += ran
		}
		if p.objects {
			p.objecting += ran
		}
		switch {
		case p.silent >= roster.SilentTerms*m.r.Term:
			silent = append(silent, p.Peer)
		case p.objecting >= roster.ObjectingTerms*m.r.Term:
			objecting = append(objecting, p.Peer)
		}
	}
	return silent, objecting
}
