package tenure

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// This file decides when entries may move between members. The rules are in missed.Gaps and in
// package strays.

// HoldsSince must be called before the member restores values that an earlier process saved up to
// ago in the past. Members that it then meets for the first time send their journals that far back.
func (n *Node) HoldsSince(ago time.Duration) {
	n.started.Store(0)
	n.change(func(s *state, now time.Time) { s.missed.Gaps.HoldSince(now.Add(-ago)) })
}

// IsCatchingUp reports whether the member and another one have yet to exchange journals or gaps.
func (n *Node) IsCatchingUp() bool { return n.catchesUp.Load() }

// MaySave reports whether a value with the given version may be saved in a snapshot. Unlike Trusts,
// it waits for pending journals, and can be true on a member that others cannot reach.
func (n *Node) MaySave(ctx context.Context, version uint64) (may bool) {
	if n.mayPassOnAtOnce(version) {
		return true
	}
	n.await(ctx, func(*state) (isKnown bool) {
		may, isKnown = n.mayPassOnLocked(version)
		return isKnown
	})
	return may
}

// MayHandOff is like MaySave, but for a value sent to a peer, which also requires a quorum.
func (n *Node) MayHandOff(ctx context.Context, version uint64, hasOrigin bool) (may bool) {
	q := &n.Quorum
	if n.mayPassOnAtOnce(version) && (!q.IsRequired() || q.ServesFor() > 0) {
		return true
	}
	n.await(ctx, func(s *state) bool {
		isCurrent, isKnown := n.mayPassOnLocked(version)
		isAllowed, isDecided := q.mayHandOffLocked(hasOrigin)
		mustReload := hasOrigin && s.missed.Gaps.MayLoseGap()
		may = isCurrent && isAllowed && !mustReload
		return isKnown && isDecided
	})
	return may
}

// MayRecover reports whether MayHandOff or Proves refuses entries for a reason that may pass: the
// member awaits journals, or lacks its quorum although gossip shows enough members.
func (n *Node) MayRecover() bool {
	q := &n.Quorum
	hasJournals := n.Trusts(0) && n.unproven.Load() == nil
	if hasJournals && (!q.IsRequired() || q.ServesFor() > 0) {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	v := &n.state.roster.View
	return !v.Unreached && 1+len(v.Others) >= q.Size()
}

func (n *Node) mayPassOnAtOnce(version uint64) bool {
	n.CheckPause(time.Now())
	return n.Trusts(version) && !n.expects.Load()
}

// mayPassOnLocked reports whether a value with the given version has been checked against all
// needed journals. If isKnown is false, journals are pending and the caller should wait.
func (n *Node) mayPassOnLocked(version uint64) (may, isKnown bool) {
	s := n.state
	hasJournals := !s.missed.State().IsBehind() && !n.expects.Load()
	may = hasJournals && version >= n.doubtedLocked()
	return may, hasJournals || s.isLeavingWithoutQuorum()
}

// MayGiveTo reports whether member id has inherited this member's gaps, and may be sent entries.
func (n *Node) MayGiveTo(id ID) bool {
	if !n.catchesUp.Load() {
		return true
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.missed.Gaps.MayGiveTo(id)
}

// MayTakeFrom reports whether entries from member id may be stored, which requires this member to
// have inherited id's gaps. It blocks until then, for at most patience or until ctx ends. Just
// after a journal has stopped the entries of id, it waits for up to half a term in any case.
func (n *Node) MayTakeFrom(ctx context.Context, id ID, patience time.Duration) bool {
	if !n.catchesUp.Load() {
		return true
	}
	n.mu.Lock()
	patience = max(patience, n.state.missed.Gaps.InheritsUntil(id).Sub(n.now()))
	n.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return n.await(ctx, func(s *state) bool { return s.missed.Gaps.MayTakeFrom(id) })
}

// Audience returns the members that currently may have entries for keys that they do not hold.
func (n *Node) Audience() *Audience { return n.audience.Load() }

// Newcomers returns the members that have joined recently, and are still on probation.
func (n *Node) Newcomers() *Newcomers { return n.newcomers.Load() }

// AnnounceStrays asks holder to send this member its writes. Call it before keys with entries here
// move to holder, if holder is already in the view.
func (n *Node) AnnounceStrays(holder ID) { n.announceStrays(holder, false) }

// AnnounceMisplaced is like AnnounceStrays, but must be called before this member stores an entry
// for a key that already belongs to holder.
func (n *Node) AnnounceMisplaced(holder ID) { n.announceStrays(holder, true) }

func (n *Node) announceStrays(holder ID, isMisplaced bool) {
	n.mu.Lock()
	isNews := n.state.strays.Mark(holder, isMisplaced)
	n.mu.Unlock()
	if isNews {
		n.update(func(s *state, now time.Time) { s.strays.Announce(holder, now) })
	}
}

// Unheard returns how long an announcement of strays to holder has been unanswered, or 0.
func (n *Node) Unheard(holder ID) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	if since := n.state.strays.UnheardSince(holder); !since.IsZero() {
		return max(n.now().Sub(since), 1)
	}
	return 0
}

// Now returns the time by the clock of Unheard, which stands still while the machine is suspended.
func (n *Node) Now() time.Time { return n.now() }

// AwaitHeard waits until holder answers an announcement of strays, a question to it fails, or ctx
// ends. It stops half a term after the announcement, so an unresponsive member delays few callers.
func (n *Node) AwaitHeard(ctx context.Context, holder ID) {
	ctx, cancel := context.WithTimeout(ctx, n.Term()/2-n.Unheard(holder))
	defer cancel()
	n.await(ctx, func(s *state) bool { return s.strays.UnheardSince(holder).IsZero() || s.roster.Peers[holder].Failed })
}

// CheckStrays calls hasStrays, which must not count backups. If hasStrays returns false, this
// member withdraws its announcements of strays, so peers stop sending it writes for them.
func (n *Node) CheckStrays(hasStrays func() bool) {
	n.mu.Lock()
	marks := n.state.strays.BeginSweep()
	n.mu.Unlock()
	if !hasStrays() {
		n.update(func(s *state, _ time.Time) { s.strays.FoundNone(marks) })
	}
}

// MayHaveStrays reports whether member id may have strays of this member's keys. It is also true if
// id is unknown, or has sent no message since it entered the view.
func (n *Node) MayHaveStrays(id ID) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.state.roster.Peers[id]
	return p == nil || n.state.mayHaveStrays(p)
}

// AnyMayHaveStrays reports whether MayHaveStrays is true for any known member. It takes no lock.
func (n *Node) AnyMayHaveStrays() bool { return n.anyStrays.Load() }

func (s *state) mayHaveStrays(p *roster.Peer) bool {
	if p.Presence == roster.Unheard {
		return true
	}
	wasOutOfTouch := p.InView() && (p.LeftOut || s.missed.Misses.IsReplaced(p.ID))
	return wasOutOfTouch || (!p.IsGone() && s.strays.HasClaimed(p.ID))
}
