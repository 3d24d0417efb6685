// Package ownership decides whether a member may order the writes of a key that it owns by its
// ring. It is a state machine without a lock, a clock or a network, which package tenure drives.
// "Ownership transfer" in docs/internals/architecture.md has its diagram.
//
// A member keeps ordering the keys that it has owned all along. For others, it needs confirmations:
//
//   - If a peer leaves its ring, the keys of that peer wait for that peer alone.
//   - If it joins, creates a group or was paused, it asks all peers. That is a round.
//
// A peer confirms if it claims none of the asker's keys, sends its writes to the asker, and has
// finished its earlier writes and revocations: see verdict.go. Two members that have each other on
// their rings never claim the same key, whatever else the rings have. So rings need not be equal.
//
// A peer that does not confirm in time is left out: see wait.go. If its process has crashed, its
// keys wait only until the leases that it has granted have expired. That wait is a fence.
package ownership

import (
	"iter"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// State says which keys of this member wait for confirmations. If several apply, the last counts.
type State uint8

// The values of State.
const (
	Settled          State = iota // none
	TakingOverKeys                // those of peers that have left the ring
	TakingOverGroups              // those of new groups
	TakingOverAll                 // all
)

// String returns the name of the constant.
func (s State) String() string {
	return [...]string{"settled", "takingOverKeys", "takingOverGroups", "takingOverAll"}[s]
}

// Machine is the state of one member.
type Machine struct {
	Writes Cohorts // that this member has begun and not ended

	r     *roster.Roster
	peers map[roster.ID]*peer // has the same keys as r.Peers

	// Rounds are numbered from 1, and ended <= begun.
	begun, ended uint64
	needed       uint64 // no write is ordered before this round has ended; at most begun
	again        bool   // a group waits for round begun+1
	cause        string // of the round needed, for the log

	claims *hashring.Ring // caches the ring of isContested; nil if it must be built again
}

// New returns the state of a member that knows no other one.
func New(r *roster.Roster) *Machine {
	m := &Machine{r: r, peers: make(map[roster.ID]*peer)}
	m.Writes.current.Store(new(Cohort))
	return m
}

// State returns the present state, and the reason for it.
func (m *Machine) State() (_ State, why string) {
	switch {
	case m.ended < m.needed:
		return TakingOverAll, m.cause
	case m.InRound() || m.again:
		return TakingOverGroups, "a group was created, closed or emptied"
	case roster.Any(m.peers, (*peer).contests):
		return TakingOverKeys, "a member has left the hash ring"
	}
	return Settled, "all responsive members have confirmed"
}

// InRound reports whether a round is under way.
func (m *Machine) InRound() bool { return m.ended < m.begun }

// HasEnded reports whether a round is over.
func (m *Machine) HasEnded(round uint64) bool { return m.ended >= round }

// TakeOverAll begins a round that all keys wait for. Answers to earlier questions do not count.
func (m *Machine) TakeOverAll(why string, now time.Time) {
	m.beginRound(now)
	m.needed = m.begun
	m.cause = why
}

// AddGroup returns the round that the keys of a new group wait for. A round that is under way goes
// on, so that many new groups do not keep it from ending.
func (m *Machine) AddGroup() (round uint64) {
	m.again = true
	return m.begun + 1
}

// BeginNextRound begins the round of AddGroup, if the one before has ended.
func (m *Machine) BeginNextRound(now time.Time) {
	if m.again && !m.InRound() {
		m.beginRound(now)
	}
}

func (m *Machine) beginRound(now time.Time) {
	m.begun++
	m.again = false
	for _, p := range m.peers {
		if p.InView() || !p.LeftOut {
			m.Await(p.ID, now)
		}
	}
}

// EndRound ends the round if nobody delays it any more, and reports whether it did.
func (m *Machine) EndRound() bool {
	if !m.InRound() || roster.Any(m.peers, (*peer).delaysRound) {
		return false
	}
	m.ended = m.begun
	return true
}

// AllAgree reports whether no peer is AwaitingAgreement. All that are not left out have then sent
// their journals, and send their writes to this member.
func (m *Machine) AllAgree() bool {
	return !roster.Any(m.peers, func(p *peer) bool { return p.wait == AwaitingAgreement })
}

// MayOrder reports whether this member may order a write of the keys with hash, which it owns by
// its ring. round is the result of AddGroup for their group.
func (m *Machine) MayOrder(round, hash uint64) bool {
	return m.HasEnded(max(m.needed, round)) && !m.isContested(hash)
}

// MayLoad is MayOrder for a miss. That waits only for peers that answer, and for at most a term, so
// that Gets succeed during faults.
func (m *Machine) MayLoad(round, hash uint64) bool {
	inRound := !m.HasEnded(max(m.needed, round))
	return m.MayOrder(round, hash) || !roster.Any(m.peers, func(p *peer) bool {
		isAnswering := p.InView() && !p.Failed && p.silent+p.objecting < m.r.Term
		if p.Ask == nil { // only an answer has named it: it is dead, unless gossip brings it soon
			isAnswering = p.silent < m.r.Term/4
		}
		return p.isAwaited() && isAnswering && (inRound || p.departed)
	})
}

// isContested reports whether the keys with hash have belonged to a peer that contests. This is so
// if they are not this member's on a ring of itself and all such peers.
func (m *Machine) isContested(hash uint64) bool {
	self := &m.r.View.Self
	if m.claims == nil {
		var members []hashring.Member
		for _, p := range m.peers {
			if p.contests() && p.Name != self.Name {
				members = append(members, hashring.Member{Name: p.Name, Weight: p.Weight})
			}
		}
		if len(members) > 0 {
			members = append(members, hashring.Member{Name: self.Name, Weight: self.Weight})
		}
		m.claims = hashring.New(members...)
	}
	return m.claims.Len() > 0 && m.claims.Owner(hash) != m.claims.Index(self.Name)
}

// Delay is a peer that this member waits for.
type Delay struct {
	Peer  *roster.Peer
	Wait  Wait
	Since time.Time
}

// Delays returns all peers that this member waits for.
func (m *Machine) Delays() iter.Seq[Delay] {
	return m.delays(func(p *peer) bool { return p.isAwaited() || p.isFenced() })
}

// DelaysOf returns the peers because of which MayOrder is false.
func (m *Machine) DelaysOf(round, hash uint64) iter.Seq[Delay] {
	if !m.HasEnded(max(m.needed, round)) {
		return m.delays((*peer).delaysRound)
	}
	return m.delays(func(p *peer) bool {
		return p.contests() && m.isContested(hash) && m.claims.Owner(hash) == m.claims.Index(p.Name)
	})
}

// Disagreeing returns the peers because of which AllAgree is false.
func (m *Machine) Disagreeing() iter.Seq[Delay] {
	return m.delays(func(p *peer) bool { return p.wait == AwaitingAgreement })
}

func (m *Machine) delays(counts func(*peer) bool) iter.Seq[Delay] {
	return func(yield func(Delay) bool) {
		for _, p := range m.peers {
			wait := p.wait
			if wait == NotAwaited {
				wait = AwaitingLeases
			}
			if counts(p) && !yield(Delay{p.Peer, wait, p.since}) {
				return
			}
		}
	}
}

// MayBeUnaware reports whether a peer has yet to agree in a round.
func (m *Machine) MayBeUnaware(id roster.ID, round uint64) bool {
	return m.begun < round || (m.ended < round && m.peers[id].wait == AwaitingAgreement)
}

// DelaysAll reports whether all keys wait for the agreement of a peer, and whether that answers
// with objections.
func (m *Machine) DelaysAll(id roster.ID) (delays, objects bool) {
	p := m.peers[id]
	delays = m.ended < m.needed && p.wait == AwaitingAgreement
	return delays, delays && p.objects && !p.Failed
}
