package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/transport"
)

// The owner of a key orders its writes: see package order. Before a write, it revokes the key's
// copies: see package nearcache. Afterwards it tells the replicas: see package broadcast. Package
// tenure makes sure that a key has one owner at a time. Package removal finishes removals whose
// callers have left.

// writePatience is how long a Set or Remove waits for an owner that takes it.
const writePatience = 10 * time.Second

// Set stores a value at the key's owner and the owner's replicas. Every other member forgets what
// it holds of the key. If v.TTL is 0, the value gets the group's TTL; a negative one is an error.
//
// The owner takes the writes of a key in one order. If Set returns nil, it has taken effect once.
// After an *UnreachableError, it has taken effect once or never. If the owner does not answer, Set
// waits for the next one, for ten seconds at most. That includes the wait for a pending removal of
// the key: see Remove.
func (g *Group) Set(ctx context.Context, key string, v Value) error {
	if err := g.checkWrite(key, v.Data); err != nil {
		return err
	}
	if v.TTL < 0 {
		return fmt.Errorf("set: the TTL is %v: want no negative duration", v.TTL)
	}
	_, err := g.write(ctx, key, &transport.Change{Op: uint8(order.Set), Data: v.Data, TTL: g.expiry.Life(v.TTL)}, writePatience)
	return g.writeError(err)
}

// Remove makes every member forget the keys. A Get that begins after Remove has returned nil
// returns neither a value from before the call, nor one from a load that began before it. Each key
// is a write of its own, which waits and fails like Set.
//
// In a group with an origin, ctx only limits how long the caller waits. After an *UnreachableError,
// the removal goes on for up to a minute, or longer with slow gossip, also if the key's owner dies.
// Later writes of the key through this node wait for it. A later write through another node may be
// removed by it, so locks need a group without an origin. If too many removals are pending, all
// keys with their common prefix are removed instead. If a removal cannot be finished, it is logged,
// and counted in GroupStats.AbandonedRemovals.
func (g *Group) Remove(ctx context.Context, keys ...string) error {
	for _, key := range keys {
		if err := g.checkKey(key); err != nil {
			return err
		}
	}
	before := g.beforeRemoval(ctx, keys, false)
	return cmp.Or(before, g.removeKeys(ctx, keys))
}

func (g *Group) beforeRemoval(ctx context.Context, keys []string, isPrefix bool) error {
	if g.options.BeforeRemoval == nil {
		return nil
	}
	return g.options.BeforeRemoval(ctx, slices.Clone(keys), isPrefix) // or keys would escape
}

func (g *Group) removeKeys(ctx context.Context, keys []string) error {
	if len(keys) == 1 { // saves half of the allocations
		return g.writeError(g.remove(ctx, keys[0]))
	}
	if err := g.closed(); err != nil {
		return err
	}
	all, errs := make([]order.One, len(keys)), make([]error, len(keys))
	for i, key := range keys {
		all[i] = order.One{Key: key, Change: &transport.Change{Op: uint8(order.Remove)}}
	}
	for some := range slices.Chunk(all, removalsAtOnce) {
		g.writeAll(ctx, some, writePatience)
	}
	for i := range all {
		errs[i] = all[i].Err
	}
	return g.writeError(order.Merge(errs...))
}

// removalsAtOnce bounds the removals of one call that are under way. Each key that this node owns
// takes a goroutine.
const removalsAtOnce = 1024

// writeAll makes many writes, and sends those for each owner together.
func (g *Group) writeAll(ctx context.Context, all []order.One, patience time.Duration) {
	started := time.Now()
	g.removals.WriteAll(cmp.Or(ctx, context.Background()), all, started, patience)
	took := time.Since(started)
	for _, one := range all {
		if one.Change != nil && g.downloads == nil { // else the key is that of a part
			g.countWrite(took, one.Err)
		}
	}
}

func (g *Group) remove(ctx context.Context, key string) error {
	_, err := g.write(ctx, key, &transport.Change{Op: uint8(order.Remove)}, writePatience)
	return err
}

func (g *Group) write(ctx context.Context, key string, c *transport.Change, patience time.Duration) (order.Item, error) {
	if err := g.closed(); err != nil {
		return order.Item{}, err
	}
	started := time.Now()
	item, err := g.removals.Write(cmp.Or(ctx, context.Background()), key, c, started, patience)
	if g.downloads == nil { // else the key is that of a part
		g.countWrite(time.Since(started), err)
	}
	return item, err
}

// countWrite counts a write that has ended with err.
func (g *Group) countWrite(took time.Duration, err error) {
	_, unknown := errors.AsType[*order.UnreachableError](err)
	g.meter.Write(took, unknown)
}

// writeError turns an error of packages order and broadcast into one of this package.
func (g *Group) writeError(err error) error {
	if refused, ok := errors.AsType[*order.Refusal](err); ok {
		return errorOf(transport.Response{Code: refused.Code, Text: refused.Text})
	}
	if missed, ok := errors.AsType[*order.UnreachableError](err); ok {
		// ErrClosed alone would say that the write was not made.
		return &UnreachableError{Members: missed.Members, Err: cmp.Or(g.closed(), missed.Err)}
	}
	return err
}

// RemovePrefix makes every member forget all keys that begin with a prefix. It is as final as
// Remove, and takes effect once for each key. Writes of these keys wait meanwhile. An
// *UnreachableError names the members that the removal did not reach. In a group with an
// origin, it goes on after ctx has ended, like Remove.
//
// Members remember each prefix for a minute, and have room for about 60,000 short ones. Beyond
// that, RemovePrefix waits for room.
//
// A member of commit dce5e7b cannot remove a prefix. If the group has an origin, that member
// forgets all its keys instead. Otherwise it keeps them, and RemovePrefix fails with
// errors.ErrUnsupported.
func (g *Group) RemovePrefix(ctx context.Context, prefix string) error {
	if err := cmp.Or(g.checkKey(prefix), g.closed()); err != nil {
		return err
	}
	before := g.beforeRemoval(ctx, []string{prefix}, true)
	started := time.Now()
	err := g.removals.RemoveAll(cmp.Or(ctx, context.Background()), prefix)
	g.countWrite(time.Since(started), err)
	return cmp.Or(before, g.writeError(err))
}

// Purge makes every member forget every key of the group, like RemovePrefix for all keys.
func (g *Group) Purge(ctx context.Context) error { return g.RemovePrefix(ctx, "") }

// spreadPurge gossips the version of a purge, as the group's epoch. So a member that the purge did
// not reach learns of it later, even if it was away.
func (n *Node) spreadPurge(group string, version uint64) {
	if n.cluster == nil {
		return
	}
	if err := n.cluster.RaiseEpoch(group, version); err != nil && n.ctx.Err() == nil {
		n.log.Warn().Err(err).Str("group", group).Msg("a member that is away will not hear of this purge")
	}
}

// catchUp makes the purge with the version of an epoch, unless this node has made it. A group that
// is made later catches up by itself.
func (n *Node) catchUp(group string, epoch uint64) {
	if g, ok := n.groups.find(group); ok && n.clock.Observe(epoch) && epoch > g.keyState.LastPurge() {
		g.local.Purge(epoch)
	}
}

// wrote forgets what a key was before this node wrote it through its owner. The owner may be unable
// to reach this node. Even a lease may seem to hold then, if this node's clock has stood still.
func (g *Group) wrote(hash uint64, key string, version uint64, borrowed bool) {
	if !borrowed {
		g.keyState.DropCopy(hash, key)
	}
	mayHold := g.store.MayHaveStrays() || g.members.View().IsTold(hash, g.cfg.Replicas)
	if mayHold && version > g.keyState.MinVersion(hash, key) {
		g.local.Remove(hash, key, version)
	}
}
