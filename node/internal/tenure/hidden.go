package tenure

import (
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/missed"
	"github.com/p2pcache/p2pcache/node/internal/tenure/quorum"
)

// Hidden describes entries that a member holds, but does not serve.
type Hidden struct {
	WaitsFor  []string      // members whose journals, answers or exclusion are awaited; sorted
	DropsIn   time.Duration // time left to wait for missing journals; 0 unless Doubting
	HasOrigin bool          // all hidden entries can be reloaded from an origin
}

// noteHiddenLocked records when the member began to hide entries. Time without a quorum or off the
// ring does not count, because those states are reported separately.
func (n *Node) noteHiddenLocked(now time.Time) {
	s := n.state
	switch {
	case n.floor.Load() == 0 || s.quorum.State() == quorum.Lost || s.roster.View.Unreached:
		n.hiddenSince = time.Time{}
	case n.hiddenSince.IsZero():
		n.hiddenSince = now
	}
}

// Hidden describes the hidden entries. ok is true only if there are some, and the member either
// lacks a journal or has hidden them for longer than the slowest normal join (awaitTerms).
func (n *Node) Hidden() (h Hidden, ok bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	s, now := n.state, n.now()
	isDoubting := s.missed.State() == missed.Doubting
	isLasting := isDoubting || now.Sub(n.hiddenSince) > awaitTerms*s.roster.Term
	if n.hiddenSince.IsZero() || !isLasting || !s.local.HoldsEntries() {
		return Hidden{}, false
	}
	h.HasOrigin = !localNode{n}.anyGroup(func(c *Claim) bool { return !c.cfg.HasOrigin && c.cfg.Cache.Len() > 0 })
	if isDoubting {
		h.WaitsFor, h.DropsIn = s.missed.Doubt(now)
	} else {
		h.WaitsFor = append(s.quorum.Bypassed(), s.missed.Expected(now)...)
		for d := range s.ownership.Delays() {
			h.WaitsFor = append(h.WaitsFor, d.Peer.Label())
		}
	}
	slices.Sort(h.WaitsFor)
	h.WaitsFor = slices.Compact(h.WaitsFor)
	return h, true
}
