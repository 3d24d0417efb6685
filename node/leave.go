package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/snapshot"
)

// 1/finalShare of the drain timeout is reserved for notifying the other members and finishing open
// requests, even if the handoff is incomplete.
const finalShare = 10

// Leave first waits for pending invalidations, for up to 1/invalidationShare of the drain timeout.
// At that stage the node still learns which members die, and it has not yet saved a value that is
// to be invalidated.
const invalidationShare = 3

// Without a quorum, no invalidation can succeed. Leave waits for them only once, for
// 1/noQuorumShare of the drain timeout, in case the quorum is about to return.
const noQuorumShare = 10

// Leave shuts the node down gracefully. The node announces its departure, hands off its entries to
// their next owners, leaves the cluster, waits for open requests, and closes. With
// [Config.SnapshotDir], it saves the entries that no member accepted. It waits for pending
// invalidations, but only briefly without a quorum: see [Group.Remove].
//
// [Config.DrainTimeout] and ctx limit the total time. If time runs out, Leave skips the remaining
// work and returns an error. It fails with [ErrEntriesLost] if entries without an origin are lost,
// unless there is neither a member that stays nor a SnapshotDir. The node is closed either way.
// Additional calls wait for the first one, or until their own ctx ends.
func (n *Node) Leave(ctx context.Context) error {
	ctx, first := cmp.Or(ctx, context.Background()), false
	n.leaving.Do(func() {
		first = true
		n.isLeaving.Store(true)
		n.left = make(chan struct{})
	})
	if first {
		n.leaveErr = n.leave(ctx)
		close(n.left)
		return n.leaveErr // even if ctx has ended, because it may report lost entries
	}
	select {
	case <-n.left:
		return n.leaveErr
	case <-ctx.Done():
		return fmt.Errorf("node: leave: %w", ctx.Err())
	}
}

func (n *Node) leave(ctx context.Context) error {
	if n.ctx.Err() != nil {
		return n.Close()
	}
	ctx, cancel := context.WithTimeout(ctx, n.cfg.DrainTimeout)
	defer cancel()
	end, _ := ctx.Deadline()
	early, cancelEarly := context.WithTimeout(ctx, time.Until(end)/invalidationShare)
	defer cancelEarly()
	n.findSuccessor(early)
	lacksQuorum := n.authority.LacksQuorum()
	if lacksQuorum {
		brief, cancelBrief := context.WithTimeout(early, time.Until(end)/noQuorumShare)
		n.awaitInvalidations(brief)
		cancelBrief()
	} else {
		n.awaitInvalidations(early)
	}
	for _, g := range n.groups.all() {
		g.leases.Leave(early)
	}
	saver := n.snapshots.BeginLeave()
	handoffErr := n.handOffAll(ctx, saver)
	errs := []error{handoffErr}
	n.leaveView(ctx)
	if n.cluster != nil {
		errs = append(errs, n.cluster.Leave(ctx))
	}
	if n.cfg.BeforeClose != nil {
		n.cfg.BeforeClose(ctx)
	}
	close(n.shuttingDown)
	errs = append(errs, n.server.Shutdown(ctx))
	if !lacksQuorum {
		n.awaitInvalidations(ctx)
	}
	closed := n.ctx.Err() != nil // Close was called before Leave was done
	errs = append(errs, n.Close())
	saveErr := saver.Commit()
	n.cfg.logs.Flush()
	err := errors.Join(errs...)
	switch {
	case closed:
		err = ErrClosed
	case ctx.Err() != nil && errors.Is(handoffErr, ctx.Err()):
		err = handoffErr // it says what was lost
	case ctx.Err() != nil:
		err = errors.Join(handoffErr, ctx.Err())
	}
	if err == nil && saveErr == nil {
		return nil
	}
	return fmt.Errorf("node: leave: %w", errors.Join(err, saveErr))
}

// findSuccessorWithin bounds findSuccessor, in case a seed is silent.
const findSuccessorWithin = time.Second

// findSuccessor tries the seeds once more if this node is alone. A seed that has just restarted may
// consider itself the first member, and be ready before this node has looked for it again. A
// rolling restart would then stop this node, and lose all entries.
func (n *Node) findSuccessor(ctx context.Context) {
	seeds, isAlone := n.lastSeeds.Load(), len(n.peers.View().Others) == 0
	gossips := n.Self().GossipAddr != "" // false after SetPeers
	hasEntries := slices.ContainsFunc(n.groups.all(), func(g *Group) bool { return g.store.Raw.Len() > 0 })
	if seeds == nil || !isAlone || !hasEntries || !gossips {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, findSuccessorWithin)
	defer cancel()
	_ = n.Join(ctx, *seeds...) // usually it fails, because the whole cluster stops
}

// awaitInvalidations waits for the invalidations that are pending now, or until ctx ends.
func (n *Node) awaitInvalidations(ctx context.Context) {
	for _, g := range n.groups.all() {
		g.retries.Wait(ctx)
	}
}

// handOffAll hands off or saves everything that this node holds. It reserves some of ctx's time for
// the later steps. If there is a saver, it gets at least half of the rest.
func (n *Node) handOffAll(ctx context.Context, saver *snapshot.Saver) error {
	ctx, cancel := withoutShare(ctx, finalShare)
	defer cancel()
	handing := ctx
	if saver != nil {
		defer saver.Save(ctx)
		handing, cancel = withoutShare(ctx, 2)
		defer cancel()
	}
	end, _ := handing.Deadline()
	n.handoff.BeginLeave(end)
	n.authority.BeginLeave()
	if n.cluster != nil { // for the others' lists of members
		n.tasks.Go(func() { _ = n.cluster.Drain(n.ctx) })
	}
	defer n.resign(ctx)
	if len(n.peers.View().Others) > 0 {
		return n.handoff.Leave(handing, saver != nil)
	}
	if saver == nil {
		n.handoff.LeaveAlone()
	}
	return nil
}

// resign ends the writes of this node, which is still an owner if it is the last member or cut off.
func (n *Node) resign(ctx context.Context) {
	for _, g := range n.groups.all() {
		g.claim.Resign(ctx)
	}
}

// leaveView returns this node's near-cache leases, and gives up its vote. It leaves half of ctx's
// time for the steps that follow.
func (n *Node) leaveView(ctx context.Context) {
	ctx, cancel := withoutShare(ctx, 2)
	defer cancel()
	n.near.Leave(ctx)
	hasLeft := !n.handoff.OwesReplicas() && n.authority.AwaitLeft(ctx)
	if !hasLeft && n.ctx.Err() == nil {
		n.log.Warn().Msg("shutting down before the other members have agreed to that; they treat it as a crash")
	}
	n.stopStoring()
}

// withoutShare returns a context that ends earlier than ctx, by 1/share of its remaining time.
func withoutShare(ctx context.Context, share time.Duration) (context.Context, context.CancelFunc) {
	end, _ := ctx.Deadline()
	return context.WithDeadline(ctx, end.Add(-time.Until(end)/share))
}

const problemDrainTimeout ProblemKind = "drain-timeout-short"

// drainProblems warns if a handoff would take over three quarters of its time. The rest is for the
// other steps of Leave, and for growth until an operator has reacted.
func (n *Node) drainProblems() []Problem {
	handoffTime := n.handoff.DrainTime()
	needed, limit := handoffTime, fmt.Sprint(n.cfg.DrainTimeout)
	if n.cfg.SnapshotDir != "" { // see handOffAll; nobody restores the rest after a scale-in
		needed *= 2
		limit += ", of which half is reserved for the snapshot"
	}
	if needed <= n.cfg.DrainTimeout/4*3 || n.handoff.IsLeaving() {
		return nil
	}
	return []Problem{{
		Kind: problemDrainTimeout,
		Message: fmt.Sprintf("a shutdown may drop entries: their handoff would take about %v at 1 Gbit/s, and the drain timeout is %s",
			roundUp(handoffTime), limit),
		Remedy: fmt.Sprintf("raise %s to at least %v, and the supervisor's grace period above that; or add members",
			n.cfg.nameOf("DrainTimeout"), roundUp(2*needed)),
	}}
}

func roundUp(d time.Duration) time.Duration { return d.Truncate(time.Second) + time.Second }
