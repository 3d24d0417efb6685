package tenure

import (
	"cmp"
	"context"

	"github.com/p2pcache/p2pcache/node/internal/slow"
)

// unnamed stands for a member that only the answer of another one has mentioned.
const unnamed = "(unknown)"

// awaitForWrite is await for a write. It tells package slow of the members that keep it waiting.
func (n *Node) awaitForWrite(ctx context.Context, done func(*state) bool, delays func(*state, *member) bool) bool {
	wait := n.cfg.Slow.Begin()
	defer wait.End()
	return n.await(ctx, func(s *state) bool {
		if done(s) {
			return true
		}
		if wait.Lap() {
			for _, m := range s.members {
				if delays(s, m) {
					wait.Blame(cmp.Or(m.Name, unnamed), m.whyAwaited())
				}
			}
		}
		return false
	})
}

// delaysOrder reports whether a member is a reason why mayOrder is false.
func (s *state) delaysOrder(m *member, round, hash uint64) bool {
	if s.confirmed < max(s.needed, round) {
		return m.confirmation.isAwaited() || m.fence.inRound
	}
	return m.contests() && s.isContested(hash) && s.claims.Owner(hash) == s.claims.Index(m.Name)
}

// delaysLogs reports whether a member keeps this one joining or behind.
func (*state) delaysLogs(m *member) bool { return m.confirmation.lacks == agreement }

func (m *member) whyAwaited() slow.Reason {
	switch m.confirmation.lacks {
	case agreement:
		return slow.Unconfirmed
	case earlierWrites:
		return slow.StillWriting
	default:
		return slow.Lender
	}
}
