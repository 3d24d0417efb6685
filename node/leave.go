package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/task"
)

// One part in finalShare of the time to leave is kept for the end, when the node tells the others
// and waits for requests, even if entries are left to be handed over.
const finalShare = 10

// Leave takes the node out of the cluster so that the others hardly notice. The node announces that
// it leaves, hands over its entries to their next owners, leaves, waits for requests to end, and
// closes.
//
// Config.DrainTimeout and ctx bound all of this together. If the time runs out, the rest is left
// undone, and Leave returns an error. The node is closed in any case. Further calls wait for the
// first one until their own ctx ends.
func (n *Node) Leave(ctx context.Context) error {
	ctx, first := cmp.Or(ctx, context.Background()), false
	n.leaving.Do(func() { first, n.left = true, make(chan struct{}) })
	if first {
		n.leaveErr = n.leave(ctx)
		close(n.left)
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
	n.handoff.Stop()
	var errs []error
	if n.cluster != nil {
		errs = append(errs, n.cluster.Drain(ctx))
	}
	n.peers.DrainSelf()
	n.tenure.AwaitRunning(ctx)
	errs = append(errs, n.handOffAll(ctx))
	n.lend.Leave(ctx)
	n.tenure.Leave(ctx)
	if n.cluster != nil {
		errs = append(errs, n.cluster.Leave(ctx))
	}
	if n.cfg.BeforeClose != nil {
		n.cfg.BeforeClose(ctx)
	}
	errs = append(errs, n.server.Shutdown(ctx))
	closed := n.ctx.Err() != nil // Close was called before Leave was done
	errs = append(errs, n.Close())
	err := errors.Join(errs...)
	switch {
	case closed:
		err = ErrClosed
	case ctx.Err() != nil:
		err = ctx.Err()
	case err == nil:
		return nil
	}
	return fmt.Errorf("node: leave: %w", err)
}

// handOffAll hands over everything that this node holds, and drops it. It keeps some of ctx's time
// for what follows.
func (n *Node) handOffAll(ctx context.Context) error {
	n.handoff.StopAccepting()
	if len(n.peers.View().Others) == 0 {
		return nil
	}
	defer n.seal()
	end, _ := ctx.Deadline()
	ctx, cancel := context.WithDeadline(ctx, end.Add(-time.Until(end)/finalShare))
	defer cancel()
	n.findNewHolders(ctx)
	return n.handoff.Leave(ctx)
}

// findHoldersWithin bounds findNewHolders, so that a silent member leaves time to hand over.
const findHoldersWithin = time.Second

// findNewHolders asks the members that lacked a group whether they have made it since. They may be
// the only ones that can take its entries.
func (n *Node) findNewHolders(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, findHoldersWithin)
	defer cancel()
	groups := n.groups.all()
	task.Each(len(groups), func(i int) { groups[i].members.CheckLacking(ctx) })
}
