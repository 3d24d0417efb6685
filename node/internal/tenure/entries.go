package tenure

import (
	"context"
	"time"
)

// This file tells other packages when entries may move between members. gaps.go has the rules.

// HoldsSince must be called before the member stores values of an earlier process. Members that it
// meets for the first time then send it their logs for that much longer.
func (n *Node) HoldsSince(ago time.Duration) {
	n.started.Store(0)
	n.change(func(s *state, now time.Time) { s.holdSince(now.Add(-ago)) })
}

// IsCatchingUp reports whether the member and another one have yet to exchange logs or gaps.
func (n *Node) IsCatchingUp() bool { return n.catchesUp.Load() }

// MayHandOver reports whether others may get a value with a version. Unlike Trusts, it waits for
// the logs, and is also true for a member that others cannot reach.
func (n *Node) MayHandOver(ctx context.Context, version uint64) (may bool) {
	n.CheckPause(time.Now())
	if n.Trusts(version) && !n.expects.Load() {
		return true
	}
	n.await(ctx, func(s *state) bool {
		hasLogs := !s.phase.isBehind() && !n.expects.Load()
		may = hasLogs && (version >= n.doubted || s.phase != doubting && n.dropping == 0)
		return hasLogs
	})
	return may
}

// MayGiveTo reports whether another member may be sent entries: it has inherited their gaps.
func (n *Node) MayGiveTo(id ID) bool {
	if !n.catchesUp.Load() {
		return true
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.state.mayGiveTo(n.state.members[id])
}

// MayTakeFrom reports whether the entries of another member may be stored: this one has inherited
// their gaps. It waits for that for up to patience, or until ctx ends.
func (n *Node) MayTakeFrom(ctx context.Context, id ID, patience time.Duration) bool {
	if !n.catchesUp.Load() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return n.await(ctx, func(s *state) bool {
		m := s.members[id]
		return !s.isCatchingUp(m) || s.mayTakeFrom(m)
	})
}
