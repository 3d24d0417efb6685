// Package recheck signals that stored entries have become hidden or visible.
//
// A verdict of package visibility says how long it stays valid. Code that may invalidate a verdict
// sooner must call Announce. Code that makes hidden entries visible must call Reveal.
package recheck

import "sync/atomic"

// Signal counts changes in the visibility of entries. Its methods may be called concurrently.
type Signal struct {
	Parent *Signal // the node's Signal, if this is a group's; Announced includes its count

	announced atomic.Uint64
	revealed  atomic.Uint64 // used only in the node's Signal
}

// Announce invalidates all earlier verdicts. Call it once a new visibility check would see the
// change, and before reporting the change to any member or caller. It does nothing if s is nil.
func (s *Signal) Announce() {
	if s != nil {
		s.announced.Add(1)
	}
}

// Announced returns a counter that grows with each Announce. Read it before computing a verdict.
func (s *Signal) Announced() uint64 {
	if s.Parent == nil {
		return s.announced.Load()
	}
	return s.announced.Load() + s.Parent.announced.Load()
}

// Reveal must be called after the stale hidden entries have been removed, and before the remaining
// ones become visible. A concurrent lookup may have read a stale entry, so it must retry when it
// sees Revealed change. Reveal does nothing if s is nil.
func (s *Signal) Reveal() {
	if s != nil {
		s.root().revealed.Add(1)
	}
}

// Revealed returns a counter that grows with each Reveal. Read it before a lookup, and before
// reading the time that the lookup uses for expiry, because a removal skips expired entries.
func (s *Signal) Revealed() uint64 { return s.root().revealed.Load() }

func (s *Signal) root() *Signal {
	if s.Parent != nil {
		return s.Parent
	}
	return s
}
