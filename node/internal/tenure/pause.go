package tenure

import "time"

// CheckPause hides what the member holds if the process was paused until a moment ago. Call it with
// the time of a request before that is served, and before anything is fetched. Hits in the process
// skip this check, which takes longer than a hit. For them, Run finds the pause a moment later.
func (n *Node) CheckPause(now time.Time) {
	if n.pausedFor(n.clockAt(now)) > 0 {
		n.update(func(*state, time.Time) {})
	}
}

// pausedFor returns how long the process was paused before a time, or 0. It uses the wall clock,
// because the monotonic clock stops while a machine sleeps.
func (n *Node) pausedFor(now time.Time) time.Duration {
	last := n.lastTick.Load()
	if jumped := time.Duration(now.UnixNano() - last); last != 0 && jumped > n.cfg.Timing.Pause {
		return jumped
	}
	return 0
}

// WasJustPaused reports whether the process was paused until a moment ago.
func (n *Node) WasJustPaused() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.now().Sub(n.state.missed.ReturnedAt()) < n.Term()
}

// paused notes that the process did not run from a time until now.
func (s *state) paused(from, now time.Time) {
	isLong := s.missed.Paused(from, now)
	s.roster.Ticked = now
	s.ownership.Paused()
	s.quorum.EndLease(now)
	s.ownership.TakeOverAll("the process was paused", now)
	// Peers that were left out may have come back during the pause, and have left out this member
	// in turn. Most of them are dead, so a full wait would mostly be in vain.
	for id, p := range s.roster.Peers {
		if isLong && p.Ask != nil && s.missed.Misses.MayReturn(id, now) {
			s.ownership.AwaitBriefly(id, now)
		}
	}
	s.advance(now)
}
