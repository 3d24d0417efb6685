package tenure

import (
	"slices"
	"time"
)

// localNode implements the interface local for a Node. Its methods are called with Node.mu held.
type localNode struct{ n *Node }

func (l localNode) HoldsValues() bool {
	return l.anyGroup(func(c *Claim) bool { return !c.cfg.Store.IsEmpty() })
}

func (l localNode) HoldsEntries() bool {
	return l.anyGroup(func(c *Claim) bool { return c.cfg.Cache.Len() > 0 })
}

func (l localNode) HasWritten() bool {
	return l.anyGroup(func(c *Claim) bool { return !c.journal.IsEmpty() }) || !l.n.closed.IsEmpty()
}

func (l localNode) HasReplicas() bool {
	return l.anyGroup(func(c *Claim) bool { return c.cfg.Replicas > 1 })
}

// Lacking returns the peers that lack a group. It also checks the view last passed to NoteView,
// because a peer may have created the group since, before AnnounceStrays was called for it.
func (l localNode) Lacking() (names []string) {
	for c := range l.n.allClaims {
		if noted := c.view.Load(); noted != nil {
			names = slices.AppendSeq(names, noted.Lacking)
			names = slices.AppendSeq(names, c.cfg.Members.View().Lacking)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (l localNode) HasUnshared() bool    { return l.n.hasUnshared.Load() }
func (l localNode) Version() uint64      { return l.n.cfg.Clock.Now() }
func (l localNode) IsDropping() bool     { return l.n.dropping > 0 }
func (l localNode) Lags() bool           { return l.n.gossip != nil && l.n.gossip.Lags() }
func (l localNode) Suspected() time.Time { return l.n.ClockAt(l.n.gossip.Suspected()) }

func (l localNode) anyGroup(is func(*Claim) bool) bool {
	for c := range l.n.allClaims {
		if is(c) {
			return true
		}
	}
	return false
}
