package authority

import (
	"sync/atomic"

	"github.com/p2pcache/p2pcache/membership/view"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// cohort counts the running writes that began between two seals.
type cohort struct{ running atomic.Int64 }

// DelaySeal keeps this member from sealing the view that is being published until the function wait
// has returned. It must be called from Config.Drop or peers.Config.OnChange.
func (n *Node) DelaySeal(wait func()) {
	c := n.writes.Load() // those are called with n.mu held, so sealViews does not replace it
	c.running.Add(1)
	end := func() {
		c.running.Add(-1)
		task.Signal(n.drained)
	}
	run := func() {
		defer end()
		wait()
	}
	if !n.cfg.Tasks.Go(run) {
		end()
	}
}

// sealViews seals each new view, until the member is closed.
func (n *Node) sealViews() {
	for {
		select {
		case <-n.cfg.Context.Done():
			return
		case <-n.toSeal:
		}
		n.mu.Lock()
		self, former, tag := n.machine.Self(), n.cleanID, n.machine.History().Last().Tag
		earlier := n.writes.Swap(new(cohort))
		n.mu.Unlock()
		if !n.awaitWrites(earlier) {
			return
		}
		if self != former { // only now, because a write of the former identity could still store
			n.cfg.Reset(peers.IDOf(former))
			n.cfg.Recheck.Reveal()
		}
		n.input(func(now view.Time) {
			n.cleanID = self
			n.machine.Seal(now, tag, n.cfg.Clock.NowWrite())
		})
	}
}

// awaitWrites waits for the writes of a cohort. It returns false if the member is closed first.
func (n *Node) awaitWrites(earlier *cohort) bool {
	for earlier.running.Load() > 0 {
		select {
		case <-n.drained:
		case <-n.cfg.Context.Done():
			return false
		}
	}
	return true
}
