package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/delegate"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/inner"
	"github.com/p2pcache/p2pcache/node/internal/invalidation"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/loadlease"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/propagation"
	"github.com/p2pcache/p2pcache/node/internal/redact"
	"github.com/p2pcache/p2pcache/node/internal/snapshot"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// Group is a named cache, whose keys are distributed over the members that have created a group of
// that name. Create one with [Node.NewGroup]. It is safe for concurrent use.
type Group struct {
	name    string
	node    *Node
	cfg     GroupConfig // as created; store has the current MaxBytes, and expiry the current Times
	options inner.Options
	made    time.Time
	space   hashring.Namespace // hashes the group's keys
	members *peers.GroupRing   // the members that have the group

	// The components of the read path: see get.go.
	store    visibility.Store
	zones    visibility.Zones
	expiry   expiry.Policy
	keyState keystate.Table
	near     *nearcache.Coordinator
	loads    load.Runner
	delegate delegate.Dispatcher
	own      *load.Own           // nil without options.Own
	leases   *loadlease.Registry // nil without options.Lessee

	multiGets sync.Pool   // of *multiGet, to reuse their memory
	splitting atomic.Bool // a GetMany is being fetched in parts: see splitBatches

	wholeUntil atomic.Int64 // no range requests are sent before this Unix time in ns: see wholeFor

	// The components of the write path: see write.go.
	claim       *authority.Claim
	order       order.Sequencer
	local       order.Store
	propagation propagation.Fanout
	handoff     handoff.Rebalancer
	retries     invalidation.Retries

	snapshot snapshot.Keeper
	moved    task.Moment // when the placement last changed, or all entries were dropped

	lastPurge atomic.Uint64 // the ID of the last purge of another member that was logged

	lastView struct { // the last view that noteView has processed
		mu   sync.Mutex // guards view
		view *peers.View
	}

	refusals meter.Refusals
	keys     redact.Keys

	meter meter.Counters
	rates meter.Rates
	sizes meter.Sizes

	downloads *meter.Downloads // nil without Gateway.CountsDownloads

	// ctx ends when the group or its node closes. Loads and multi-key invalidations continue until
	// its parent, tasksCtx, ends. Calling g.stop cancels ctx, and g.cancel cancels both.
	ctx, tasksCtx context.Context
	stop, cancel  context.CancelFunc

	tasks    task.Scope // the group's loads, which also count as tasks of the node
	changing sync.Mutex // held by Resize and SetTimes, so that all parts get the same settings
	closing  sync.Once
	closeErr error

	withInside
	withGroupHooks //nolint:unused // read through hook.Of
}

// Name returns the group's name.
func (g *Group) Name() string { return g.name }

// Close removes the group from this node, and frees its memory and its name. Once the writes in
// progress have finished, its methods fail with [ErrClosed], and its keys move to the next members
// that have the group. Entries are not handed off. Pending invalidations are abandoned: see
// [Group.Remove].
//
// Close then waits for the loads that still have callers, and cancels the others. The error reports
// how many loads ignored the cancellation of their context. Close may be called repeatedly and
// concurrently, but not from the group's Loader.
func (g *Group) Close() error {
	g.closing.Do(func() { g.closeErr = g.close() })
	return g.closeErr
}

func (g *Group) close() error {
	n := g.node
	if g.options.Local {
		g.stop()
		n.topKeys.Forget(g.name)
		n.groups.byName.CompareAndDelete(g.name, g)
		return g.awaitLoads()
	}
	g.near.Close() // first: it may block for one lease period, and writes continue meanwhile
	ctx, cancel := context.WithTimeout(n.ctx, closeGrace)
	defer cancel()
	g.claim.Resign(ctx)

	// Writes stop reaching this group once other members own its keys. By then its store must be
	// empty, and its loads must be closed to new callers.
	g.stop()
	g.local.Purge(0)

	g.claim.Close()
	n.snapshots.Remove(&g.snapshot)
	g.members.Close()
	n.topKeys.Forget(g.name)
	n.handoff.Remove(&g.handoff)
	n.groups.byName.CompareAndDelete(g.name, g) // peers take over its keys; the name is free
	return g.awaitLoads()
}

// awaitLoads waits for the running loads as the last step of Close, and reports those that hang.
func (g *Group) awaitLoads() error {
	g.node.memory.count(g)
	g.leases.Close()
	if g.options.Own != nil {
		g.options.Own.Close()
	}
	if g.loads.Origin != nil {
		g.loads.Origin.Close()
	}
	running := g.tasks.Close(g.loadTimeout() + closeGrace)
	g.cancel()
	g.retries.Wait(context.Background()) // returns promptly: g.cancel has aborted the retries
	if running > 0 {
		return fmt.Errorf("node: close group %q: %d loads did not return after cancellation", g.name, running)
	}
	return nil
}

// closed returns ErrClosed if the group or its node was closed. When the node closes, a load may
// see the end of its context before g.ctx ends, because both are children of tasksCtx.
func (g *Group) closed() error {
	if g.ctx.Err() != nil || g.tasksCtx.Err() != nil {
		return ErrClosed
	}
	return nil
}

// loadError converts a load's error for the callers of Get. It returns ErrClosed if the group or
// node was closed, ErrOverloaded if the load or a nested load got no slot, else an *OriginError.
func (g *Group) loadError(err error) error {
	switch {
	case g.closed() != nil:
		return ErrClosed
	case errors.Is(err, ErrOverloaded):
		return ErrOverloaded
	}
	return &OriginError{Err: opaque(err, g.cfg.Errors)}
}

func (g *Group) checkKey(key string) error {
	if g.options.Local {
		return errLocal
	}
	if len(key) <= g.cfg.MaxKeyBytes {
		return nil
	}
	g.refusals.LongKey(key, g.cfg.MaxKeyBytes)
	return origin.CheckSize("key", len(key), g.cfg.MaxKeyBytes)
}

func (g *Group) checkWrite(key string, data []byte) error {
	if err := g.checkKey(key); err != nil || len(data) <= g.cfg.MaxValueBytes {
		return err
	}
	g.refusals.LongValue(key, g.cfg.MaxValueBytes)
	return origin.CheckSize("value", len(data), g.cfg.MaxValueBytes)
}

func (g *Group) loadTimeout() time.Duration { return g.expiry.Times().LoadTimeout }

// loadsAtOnce returns how many loads one GetMany starts at a time.
func (g *Group) loadsAtOnce() int { return origin.AtOnce(g.cfg.MaxLoads) }
