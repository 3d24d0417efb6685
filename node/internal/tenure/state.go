package tenure

import (
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/missed"
	"github.com/p2pcache/p2pcache/node/internal/tenure/ownership"
	"github.com/p2pcache/p2pcache/node/internal/tenure/quorum"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
	"github.com/p2pcache/p2pcache/node/internal/tenure/strays"
)

// state connects the state machines of one member. Its methods take the time as an argument. The
// invariants hold between events.
type state struct {
	// roster includes every other member of the view. It keeps a departed process at least as long
	// as the ownership machine awaits it. The machines below track the same processes.
	roster *roster.Roster

	// ownership lets a write of a key begin only if each peer that may have owned the key has
	// confirmed, has exited, or is left out. No round ends while this member is behind.
	ownership *ownership.Machine

	// missed records since when each peer that was passed to leaveOut has missed writes. While its
	// state is behind, all entries are hidden.
	missed *missed.Machine

	// strays includes each peer that has announced entries of keys which it does not hold. Those
	// peers also get the writes of the keys that they may have.
	strays *strays.Tracker

	// quorum tracks each peer that leaves the view or is passed to leaveOut. If a quorum is
	// configured, no write completes until that peer is excluded, is back or has shut down
	// gracefully, and entries are hidden unless the state is Serving.
	quorum *quorum.Machine

	sides sides
	local local

	// These fields queue peers for reporter to log, and are empty between events.
	leftOut  []leftOut
	excluded []string

	suspension error // see Quorum.Suspend
}

// local is the state machines' interface to their member's stores and gossip.
type local interface {
	missed.Local
	strays.Local
	HoldsEntries() bool // unlike HoldsValues, it does not count loads
	Lags() bool         // the member's timers or its peers' answers are very late
}

func newState(timing Timing, minMembers int, l local, now time.Time) *state {
	r := roster.New(timing, now)
	s := &state{roster: r, ownership: ownership.New(r), strays: strays.New(r, l), local: l}
	s.missed = missed.New(r, l, s.strays.HasStraysOf, now)
	s.quorum = quorum.New(r, minMembers, now)
	s.sides = sides{r: r, cutOff: make(map[ID]time.Time)}
	return s
}

// advance makes the transitions that are due. It is called at the end of each event.
//
// The round after a join or an absence also fetches the journals. It ends only once this member has
// caught up, so that the member orders no write while it is behind.
func (s *state) advance(now time.Time) {
	s.expireLease(now)
	s.quorum.IncludeReturned(s.missed.Misses.HasCaughtUp)
	s.quorum.Advance(s.isConfirmed(), now)
	for {
		s.ownership.BeginNextRound(now)
		if !s.missed.Advance(s.hasAllAnswers(), now) || !s.ownership.EndRound() {
			break
		}
	}
	s.quorum.Advance(s.isConfirmed(), now)
}

// tick handles timeouts and expiry. Call it at least every quarter of a term.
func (s *state) tick(now time.Time) {
	ran := min(max(now.Sub(s.roster.Ticked), 0), s.roster.OwnTerm/4)
	s.roster.Ticked = now
	silent, objecting := s.ownership.Tick(ran, now)
	for _, p := range silent {
		s.giveUpOn(p, "the member did not respond", now)
	}
	for _, p := range objecting {
		s.giveUpOn(p, "the member responded but did not confirm", now)
	}
	keepsGone := s.missed.MustRememberGone(now) || !s.quorum.BypassesNobody()
	for _, p := range s.roster.Expire(s.ownership.IsAwaited, keepsGone, now) {
		s.forget(p.ID, now)
	}
	if poll := s.quorum.Undecided(); poll != nil {
		s.decide(poll, now)
	}
	s.quorum.Grantor.Expire(now)
	s.missed.Gaps.Expire(now)
	s.missed.ExpireContacts()
	s.strays.Tick(now)
	s.advance(now)
}

// addGroup returns the round that the keys of a new group wait for.
func (s *state) addGroup(now time.Time) (round uint64) {
	round = s.ownership.AddGroup()
	s.advance(now)
	return round
}

// leaveOut stops waiting for p's confirmation. p misses the writes after the given time.
func (s *state) leaveOut(p *roster.Peer, since time.Time) {
	s.ownership.LeaveOut(p.ID)
	s.missed.LeftOut(p.ID, since)
	s.quorum.Bypass(p.ID)
}

// giveUpOn calls leaveOut after a fault, and queues a log line unless p was already left out.
func (s *state) giveUpOn(p *roster.Peer, why string, now time.Time) {
	if !p.LeftOut {
		s.leftOut = append(s.leftOut, leftOut{member: p.Label(), why: why})
	}
	s.leaveOut(p, now)
}

// isLeftOut implements Node.IsLeftOut. Writes that p has missed do not count while this member is
// unreachable, because p cannot fetch this member's journal then.
func (s *state) isLeftOut(p *roster.Peer) bool {
	return p != nil && (p.LeftOut || (s.missed.Misses.IsReplaced(p.ID) && !s.roster.View.Unreached))
}

// isSettled reports whether this member may order the writes of all its keys.
func (s *state) isSettled() bool {
	present, _ := s.ownership.State()
	return present == ownership.Settled && s.quorum.MayAct()
}

// audience returns the current Audience. It reuses the argument last if nothing has changed.
func (s *state) audience(last *Audience, now time.Time) *Audience {
	return s.strays.Audience(last, func(p *roster.Peer) strays.Standing {
		if !p.InView() {
			return strays.Standing{MayReturn: s.missed.Misses.MayReturn(p.ID, now)}
		}
		awaited, objects := s.ownership.DelaysAll(p.ID)
		return strays.Standing{Awaited: awaited, Objects: objects}
	})
}
