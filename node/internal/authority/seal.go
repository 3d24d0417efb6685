package authority

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/membership/view"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Running is a write in progress. This member seals no later view before End.
type Running struct {
	claim  *Claim
	cohort *cohort
	id     uint64 // the identity under which it began
}

// begin counts a running write, without any check.
//
// A write is counted first, and then reads the view. A new view is published first, and then its
// seal reads the count. So either the write sees that view, or the seal waits for the write.
func (c *Claim) begin() Running {
	for {
		r := Running{claim: c, cohort: c.Node.writes.Load()}
		r.cohort.running.Add(1)
		c.running.Add(1)
		if r.cohort == c.Node.writes.Load() { // no seal waits for an earlier cohort again
			r.id = c.Node.ID()
			return r
		}
		r.End()
	}
}

// TryBegin begins a write of the keys with hash, if this member acts on them. It does not block.
func (c *Claim) TryBegin(hash uint64) (Running, bool) {
	r := c.begin()
	if !c.Acts(hash) || r.id != c.Node.ID() {
		r.End()
		return Running{}, false
	}
	return r, true
}

// ID returns the identity under which the write began.
func (r Running) ID() uint64 { return r.id }

// IsLeased reports whether the member has a lease, under the identity with which the write began.
// It is true for the zero value.
func (r Running) IsLeased() bool {
	return r.claim == nil || (r.claim.Node.Serves() && r.claim.Node.ID() == r.id)
}

// End ends the write. Call it once. For the zero value, it does nothing.
func (r Running) End() {
	if r.claim == nil {
		return
	}
	r.claim.running.Add(-1)
	if n := r.claim.Node; r.cohort.running.Add(-1) == 0 && n.writes.Load() != r.cohort {
		task.Signal(n.drained)
	}
}

// MayComplete reports whether a write of the keys with hash may be acknowledged, once all members
// of the view that need it have it. It does not block. It is true for the zero value.
func (r Running) MayComplete(hash uint64) bool {
	if r.claim == nil {
		return true
	}
	serves := r.claim.Node.Serves() // first: it may have a lease again, under another identity
	v := r.claim.Members.View()
	hasSealed := v.IsOpen && v.IsLeaving() // after the write, and before it gave up its lease
	return v.ID == r.id && (serves || hasSealed) && !v.HasLeasedOutsider(hash)
}

// AwaitComplete waits for MayComplete. Call it after End, because a view is cleared only once it is
// sealed. It returns false if ctx ends, or the member loses its quorum or its identity.
func (r Running) AwaitComplete(ctx context.Context, hash uint64) (ok bool) {
	if r.MayComplete(hash) {
		return true
	}
	n := r.claim.Node
	n.await(ctx, func() bool {
		ok = r.MayComplete(hash)
		return ok || n.ID() != r.id || n.LacksQuorum()
	})
	return ok
}

// NoteWrite must be called when this member orders a write: see view.Node.NoteWrite.
func (n *Node) NoteWrite() {
	if !n.hasWritten.Load() && !n.hasWritten.Swap(true) {
		n.input(func(now view.Time) { n.machine.NoteWrite(now) })
	}
}

// NoteRestore must be called before Claim.HoldAnyKey for a snapshot: see view.Node.NoteRestore.
func (n *Node) NoteRestore(saved view.Moment) {
	n.input(func(now view.Time) { n.machine.NoteRestore(now, saved) })
}

// LastWrite returns what the next process of this member passes to Start. It may be called after
// the member is closed.
func (n *Node) LastWrite() view.Moment {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.machine.LastWrite(n.clock(time.Now()))
}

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
