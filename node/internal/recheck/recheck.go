// Package recheck announces that the visibility of entries changes, although they stay in the
// store.
//
// A verdict of package visibility says for how long it holds. Whatever may end it sooner must call
// Announce. Whatever stops hiding entries must call Reveal.
package recheck

import "sync/atomic"

// Signal counts such changes. Its methods may be called concurrently.
type Signal struct {
	Parent *Signal // of the node, if this one is of a group; its announcements count here too

	announced atomic.Uint64
	revealed  atomic.Uint64 // only that of the node counts
}

// Announce ends all earlier verdicts. Call it once a new check would see the change, and before any
// other member or caller is told that the change was made. It does nothing if s is nil.
func (s *Signal) Announce() {
	if s != nil {
		s.announced.Add(1)
	}
}

// Announced returns a number that grows with each announcement. Take it before the check.
func (s *Signal) Announced() uint64 {
	if s.Parent == nil {
		return s.announced.Load()
	}
	return s.announced.Load() + s.Parent.announced.Load()
}

// Reveal must be called after the stale ones among some hidden entries were removed, and before the
// others become visible. A lookup may have found a stale one, and must be repeated then. It does
// nothing if s is nil.
func (s *Signal) Reveal() {
	if s != nil {
		s.root().revealed.Add(1)
	}
}

// Revealed returns a number that grows with each Reveal. Take it before the lookup, and before the
// time by which that judges expiry: a removal skips an entry that has expired.
func (s *Signal) Revealed() uint64 { return s.root().revealed.Load() }

func (s *Signal) root() *Signal {
	if s.Parent != nil {
		return s.Parent
	}
	return s
}
