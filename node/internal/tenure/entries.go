package tenure

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/missed"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// This file tells other packages when entries may move between members. Type missed.Gaps and
// package strays have the rules.

// HoldsSince must be called before the member stores values of an earlier process. Members that it
// meets for the first time then send it their journals for that much longer.
func (n *Node) HoldsSince(ago time.Duration) {
	n.started.Store(0)
	n.change(func(s *state, now time.Time) { s.missed.Gaps.HoldSince(now.Add(-ago)) })
}

// IsCatchingUp reports whether the member and another one have yet to exchange journals or gaps.
func (n *Node) IsCatchingUp() bool { return n.catchesUp.Load() }

// MaySave reports whether a value with a version may be saved in a snapshot. Unlike Trusts, it
// waits for the journals, and is also true for a member that others cannot reach.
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

// MayHandOff is MaySave for a value that others get. That also needs the quorum.
func (n *Node) MayHandOff(ctx context.Context, version uint64, hasOrigin bool) (may bool) {
	q := &n.Quorum
	if n.mayPassOnAtOnce(version) && (!q.IsRequired() || q.ServesFor() > 0) {
		return true
	}
	n.await(ctx, func(*state) bool {
		isCurrent, isKnown := n.mayPassOnLocked(version)
		isAllowed, isDecided := q.mayHandOffLocked(hasOrigin)
		may = isCurrent && isAllowed
		return isKnown && isDecided
	})
	return may
}

func (n *Node) mayPassOnAtOnce(version uint64) bool {
	n.CheckPause(time.Now())
	return n.Trusts(version) && !n.expects.Load()
}

// mayPassOnLocked reports whether a value has missed no write in a journal. If isKnown is false,
// the caller should wait.
func (n *Node) mayPassOnLocked(version uint64) (may, isKnown bool) {
	s := n.state
	hasJournals := !s.missed.State().IsBehind() && !n.expects.Load()
	doubtsOlder := s.missed.State() == missed.Doubting || n.dropping > 0
	may = hasJournals && (version >= n.doubted || !doubtsOlder)
	return may, hasJournals || s.isLeavingWithoutQuorum()
}

// MayGiveTo reports whether another member may be sent entries: it has inherited their gaps.
func (n *Node) MayGiveTo(id ID) bool {
	if !n.catchesUp.Load() {
		return true
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.missed.Gaps.MayGiveTo(id)
}

// MayTakeFrom reports whether the entries of another member may be stored: this one has inherited
// their gaps. It waits for that for up to patience, or until ctx ends.
func (n *Node) MayTakeFrom(ctx context.Context, id ID, patience time.Duration) bool {
	if !n.catchesUp.Load() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return n.await(ctx, func(s *state) bool { return s.missed.Gaps.MayTakeFrom(id) })
}

// Audience returns the present Audience.
func (n *Node) Audience() *Audience { return n.audience.Load() }

// Newcomers returns the present Newcomers.
func (n *Node) Newcomers() *Newcomers { return n.newcomers.Load() }

// AnnounceStrays must be called before the keys of this member's entries move to a member that is
// in its view already.
func (n *Node) AnnounceStrays(holder ID) { n.announceStrays(holder, false) }

// AnnounceMisplaced must be called before this member stores an entry of a key that another member
// holds in its place.
func (n *Node) AnnounceMisplaced(holder ID) { n.announceStrays(holder, true) }

func (n *Node) announceStrays(holder ID, isMisplaced bool) {
	n.mu.Lock()
	isNews := n.state.strays.Mark(holder, isMisplaced)
	n.mu.Unlock()
	if isNews {
		n.update(func(s *state, now time.Time) { s.strays.Announce(holder, now) })
	}
}

// Unheard returns for how long a member has not answered an announcement, or 0.
func (n *Node) Unheard(holder ID) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	if since := n.state.strays.UnheardSince(holder); !since.IsZero() {
		return n.now().Sub(since)
	}
	return 0
}

// AwaitHeard waits until a member has answered an announcement, or ctx ends. It waits only within
// half a term of the announcement, so a silent member delays few callers.
func (n *Node) AwaitHeard(ctx context.Context, holder ID) {
	ctx, cancel := context.WithTimeout(ctx, n.Term()/2-n.Unheard(holder))
	defer cancel()
	n.await(ctx, func(s *state) bool { return s.strays.UnheardSince(holder).IsZero() || s.roster.Peers[holder].Failed })
}

// CheckStrays calls hasStrays, which must not count backups. If that returns false, others stop
// sending their writes.
func (n *Node) CheckStrays(hasStrays func() bool) {
	n.mu.Lock()
	marks := n.state.strays.BeginSweep()
	n.mu.Unlock()
	if !hasStrays() {
		n.update(func(s *state, _ time.Time) { s.strays.FoundNone(marks) })
	}
}

// MayHaveStrays reports whether another member may have strays of this member's keys. A member in
// the view may not have said so yet.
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
