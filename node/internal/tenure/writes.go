package tenure

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/tenure/ownership"
	"github.com/p2pcache/p2pcache/node/internal/tenure/quorum"
)

// Running is a write in progress. This member confirms no new owner of its keys until End.
type Running struct {
	node   *Node
	cohort *ownership.Cohort
	claim  *Claim // nil if Resign does not wait for it
	lease  uint64 // the number of the quorum lease under which it began
}

func (n *Node) count(c *Claim) Running {
	r := Running{n, n.state.ownership.Writes.Current(), c, n.Quorum.lease.Load()}
	r.cohort.Running.Add(1)
	if c != nil {
		c.running.Add(1)
	}
	return r
}

func (r Running) isOfCurrentCohort() bool { return r.node.state.ownership.Writes.Current() == r.cohort }

// MayComplete is the lock-free fast path of AwaitQuorum. If it returns false, call AwaitQuorum.
func (r Running) MayComplete() bool { return r.node == nil || r.node.Quorum.mayAct(r.lease) }

var errExcluded = fmt.Errorf("%w: quorum was lost during the write", message.ErrNoQuorum)

// AwaitQuorum returns nil once no member that missed the write can serve the older value. Call it
// after the write was sent to the peers. It fails with a *message.UnreachableError.
func (r Running) AwaitQuorum(ctx context.Context) error {
	if r.MayComplete() {
		return nil
	}
	q := &r.node.Quorum
	if err := q.Await(ctx); err != nil {
		return err
	}
	if q.lease.Load() != r.lease { // others may have taken over the key meanwhile
		return &message.UnreachableError{Err: errExcluded}
	}
	return nil
}

// End ends the write. Call it once. For the zero value, it does nothing.
func (r Running) End() {
	if r.node == nil {
		return
	}
	endsCohort := r.cohort.Running.Add(-1) == 0 && !r.isOfCurrentCohort()
	endsGroup := r.claim != nil && r.claim.running.Add(-1) == 0 && r.claim.resigned.Load()
	if endsCohort || endsGroup { // wake awaitCohort and Resign
		r.node.mu.Lock()
		defer r.node.mu.Unlock()
		r.node.broadcastLocked()
	}
}

// Errors of Begin.
var (
	ErrChanged     = errors.New("the hash ring changed before the write began, so the key may have a new owner")
	ErrUnconfirmed = errors.New("not all members have confirmed the key's new owner")
)

// TryBegin is the fast path of Begin, without a wait, a lock or an allocation. It returns false
// unless the member may order the writes of all its keys, and also while an event is being handled.
//
// A write increments the running counts, and then checks that it may run. An event, a new cohort
// and Resign first make that check fail, and then read the counts. So none of them misses a write.
func (c *Claim) TryBegin(serial uint64) (Running, bool) {
	n := c.node
	n.CheckPause(time.Now())
	if serial == 0 || !c.opened.Load() {
		return Running{}, false
	}
	r := n.count(c)
	if n.admits.Load() == serial && !c.resigned.Load() && r.isOfCurrentCohort() {
		return r, true
	}
	r.End()
	return Running{}, false
}

// Begin blocks until the member may order a write of the keys with hash, which it owns in the View
// numbered serial. It fails with ErrChanged if the View changes or the group resigns, and with
// message.ErrNoQuorum if the quorum is lost. If ctx ends first, the error says what was awaited.
func (c *Claim) Begin(ctx context.Context, serial, hash uint64) (Running, error) {
	r, ok := c.TryBegin(serial)
	if ok {
		return r, nil
	}
	err := ErrUnconfirmed
	c.node.awaitForWrite(ctx, func(s *state) bool {
		switch {
		case s.roster.View.Serial != serial || c.round == 0:
			err = ErrChanged
		case s.mayOrder(c.round, hash):
			r = c.node.count(c)
			err = nil
		case !s.quorum.BypassesNobody():
			err = c.node.Quorum.errLocked()
			return s.quorum.State() == quorum.Lost
		default:
			err = ErrUnconfirmed
			return false
		}
		return true
	}, func() iter.Seq[ownership.Delay] { return c.node.state.ownership.DelaysOf(c.round, hash) })
	return r, err
}

var slowReasons = [...]slow.Reason{
	ownership.AwaitingAgreement: slow.Unconfirmed,
	ownership.AwaitingWrites:    slow.StillWriting,
	ownership.AwaitingLeases:    slow.Lender,
}

// awaitForWrite is like await, but reports the peers that delay the write to package slow.
func (n *Node) awaitForWrite(ctx context.Context, done func(*state) bool, delays func() iter.Seq[ownership.Delay]) bool {
	wait := n.cfg.Slow.Begin()
	defer wait.End()
	return n.await(ctx, func(s *state) bool {
		if done(s) {
			return true
		}
		if wait.Lap() {
			for d := range delays() {
				wait.Blame(d.Peer.Label(), slowReasons[d.Wait])
			}
			for _, name := range s.quorum.Bypassed() {
				wait.Blame(name, slow.Unconfirmed)
			}
		}
		return false
	})
}

// Begin registers an operation, such as a purge, as a running write, without waiting for ownership.
// This member confirms no new owner until the caller calls End.
func (n *Node) Begin() Running {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.count(nil)
}

// AwaitRunning waits for the writes that are running now. It returns false if ctx ends first.
func (n *Node) AwaitRunning(ctx context.Context) bool {
	n.mu.Lock()
	cohort := n.state.ownership.Writes.Next()
	n.mu.Unlock()
	return n.awaitCohort(ctx, cohort)
}

func (n *Node) awaitCohort(ctx context.Context, cohort uint64) bool {
	return n.await(ctx, func(s *state) bool { return !s.ownership.Writes.HasBefore(cohort) })
}
