package node

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// A writer sends a write to the members that it knows. This file takes care of those that it does
// not know, or that cannot take the write:
//
//   - A member that has just joined is not known to all others. So each member that gets a write
//     for the first time forwards it, before it replies, to the members that it met lately. See
//     forward.
//   - A member that joins and is not known to all stores nothing, or revalidates what it stores.
//     See package gap.
//   - A member that seems to be dead may still serve its own callers. So it is sent writes as well.
//     See notifyFailed.
//   - A member that a write has missed all the same is told of it by the next member that gets an
//     outdated value from it. See acceptOrRepair.
//   - A member that has left need not get the write. See hasLeft.

// Recent joiners.

// forward sends a peer's write, which this node has made with a version, to the recent joiners. If
// a joiner held a loaded value with a newer version, forward makes the write again with a version
// above that, as Group.write does. It returns the version that the write has in the end.
func (g *Group) forward(ctx context.Context, r transport.Request, version uint64) (uint64, error) {
	r.At, r.Sent, r.CachedOnly = time.Time{}, 0, false // they are about the peer's request
	v := g.node.peers.View()
	joiners := v.RecentJoiners()
	if r.Op == transport.Purge || r.Op == transport.RemovePrefix { // its writer sends it twice anyway
		newest, err := g.broadcast(ctx, joiners, r)
		return max(newest, version), err
	}
	r.Version = version
	newest, err := g.sendToJoiners(ctx, v, joiners, r)
	if newest <= version {
		return version, err
	}
	r.Version = newest
	_, err = g.sendOrInvalidate(ctx, nil, r)
	_, missed := g.sendToJoiners(ctx, v, joiners, r)
	return newest, unreachable(err, missed)
}

// sendToJoiners sends a change of a key to recent joiners. Holders of the key get the value of a
// Set too. If they only forgot the old value, they would have none until the writer sends it, or
// for ever if the writer does not know them yet.
func (g *Group) sendToJoiners(ctx context.Context, v *peers.View, joiners []*peers.Peer, change transport.Request) (newest uint64, err error) {
	holders := v.Holders(g.space.Hash(change.Key), g.cfg.Replicas)
	return sendEach(joiners, func(p *peers.Peer) (uint64, error) {
		if slices.Contains(holders, p) {
			return g.sendOrInvalidate(ctx, p, change)
		}
		return g.send(ctx, p, g.invalidation(change.Key, change.Version))
	})
}

// sendOrInvalidate makes a change of a key at a member. If the member refuses the value of a Set,
// it forgets what is older.
func (g *Group) sendOrInvalidate(ctx context.Context, p *peers.Peer, change transport.Request) (uint64, error) {
	version, err := g.send(ctx, p, change)
	for _, refusal := range []error{errSuperseded, ErrUnknownGroup, ErrTooLarge} {
		if errors.Is(err, refusal) {
			return g.send(ctx, p, g.removalFor(&change))
		}
	}
	return version, err
}

// Members that failed.

// notifyFailed sends a write to the members that failed lately: see peers.Failed. A member that
// held the key before it failed gets the value of a Set too. If this node is the one that is cut
// off, that member may still own the key, and would have no value if it only forgot the old one.
func (g *Group) notifyFailed(ctx context.Context, r transport.Request) {
	failed := g.node.peers.View().RecentlyFailed()
	if len(failed) > 0 {
		r.Value = bytes.Clone(r.Value) // it may be sent after the Set has returned
	}
	task.Each(len(failed), func(i int) {
		failed[i].Notify(ctx, func(ctx context.Context) error {
			change, v := r, g.node.peers.View()
			if r.Op == transport.Set && !v.HeldBefore(g.space.Hash(r.Key), failed[i].Name, g.cfg.Replicas) {
				change = g.invalidation(r.Key, r.Version)
			}
			_, err := g.sendOrInvalidate(ctx, failed[i].Peer, change)
			return err
		})
	})
}

// Members that a write has missed.

// acceptOrRepair reports whether the version that a peer holds of a key can be the current one. If
// not, a write has missed the peer, and acceptOrRepair makes up for it, in the background.
func (g *Group) acceptOrRepair(p *peers.Peer, hash uint64, key string, version uint64) bool {
	if g.flights.Accepts(hash, key, version) {
		return true
	}
	minVersion := g.flights.MinVersion(hash, key)
	p.Repair(func(ctx context.Context) {
		// After an error, the next member that asks the peer repairs it.
		_, _ = g.sendOrInvalidate(ctx, p, g.missedWrite(ctx, hash, key, minVersion))
	})
	return false
}

// missedWrite returns the request that makes up for a write with a version that has missed a peer.
// In a group without an origin, that is a Set if any member holds the new value: the peer may own
// the key, and the value may not have been handed over to it yet.
func (g *Group) missedWrite(ctx context.Context, hash uint64, key string, version uint64) transport.Request {
	if g.cfg.Load == nil {
		if a, ok := g.newestCopy(ctx, hash, key); ok {
			return transport.Request{
				Op: transport.Set, Group: g.name, Key: key, Value: a.Data, TTL: a.TTL, Flags: a.Flags, Version: a.Version, Peer: true,
			}
		}
	}
	return g.invalidation(key, version)
}

// Members that leave.
//
// A member drops everything that it holds before the others hear that it has left. So a write need
// not reach it any more.

// errLeft means that a member has left, and serves nothing that it held.
var errLeft = errors.New("it has left")

// leftTimeout is how long a writer waits for a member to leave that has announced it and does not
// answer.
const leftTimeout = time.Second

// hasLeft reports whether a peer that a write did not reach has left. If the peer has announced
// that it leaves, hasLeft waits for that for a moment.
func (n *Node) hasLeft(ctx context.Context, p *peers.Peer) bool {
	ctx, cancel := context.WithTimeout(ctx, leftTimeout)
	defer cancel()
	return n.peers.HasLeft(ctx, p)
}

// retryWithNewOwners makes a change of a key again whose holders in v have all left. It waits until
// the view has changed.
func (g *Group) retryWithNewOwners(ctx context.Context, change transport.Request, v *peers.View) error {
	moment, cancel := context.WithTimeout(ctx, leftTimeout)
	defer cancel()
	for changed := g.node.peers.Changes(); g.node.peers.View() == v; changed = g.node.peers.Changes() {
		select {
		case <-changed:
		case <-g.node.ctx.Done():
			return ErrClosed
		case <-moment.Done():
			return &UnreachableError{Err: errors.New("nobody keeps the key: all who held it have left")}
		}
	}
	return g.write(ctx, change)
}

// placeSet makes sure that a value is kept that was just Set here. If this node is leaving, it may
// have handed over its entries already, so placeSet sends the value to its next owners. If this
// node does not hold the key, the value is handed over in the background. errLeft means that nobody
// keeps the value.
func (g *Group) placeSet(ctx context.Context, hash uint64, key string) error {
	n, v := g.node, g.node.peers.View()
	switch {
	case n.sealed.Load() || n.handoff.IsLeaving() && len(v.Others) > 0:
		if !n.handoff.Replicate(ctx, &g.handoff, hash, key) {
			return errLeft
		}
	case !v.Holds(hash, g.cfg.Replicas):
		n.handoff.Misplaced(&g.handoff, hash, key)
	}
	return nil
}

// seal drops everything that the node holds, and makes it store nothing from now on.
func (n *Node) seal() {
	n.sealed.Store(true)
	for _, g := range n.groups.all() {
		g.purgeLocally(0)
	}
}

// Joining.

const (
	// joinedTimeout is how long a write waits until the others know this node, or this node knows
	// them. Usually both take milliseconds.
	joinedTimeout = time.Second

	// ringTimeout is how long a Get waits for the ring that this node has just met. Package
	// membership holds the ring back for a bit less than that.
	ringTimeout = 1250 * time.Millisecond

	// meetTimeout is how long a Get waits until the members that this node has just met know it.
	meetTimeout = 250 * time.Millisecond
)

// errNotJoined means that the only holder of a key is this node, which stores nothing while it is
// joining.
var errNotJoined = errors.New("nobody keeps the key: this member is not known to the others yet")

// storesNothing reports whether this node must store nothing, because writes may not reach it.
func (n *Node) storesNothing() bool { return n.sealed.Load() || n.isJoining() }

// retryWhenJoined makes a change of a key again whose only holder in v is this node, which stores
// nothing while it is joining. It waits until the view has changed or all members know this node.
// For a moment after this node has met the first other member, the view does not show that member.
func (g *Group) retryWhenJoined(ctx context.Context, change transport.Request, v *peers.View) error {
	moment, cancel := context.WithTimeout(ctx, joinedTimeout)
	defer cancel()
	for {
		changed, known := g.node.peers.Changes(), g.node.cluster.Settled()
		if v.OffRing {
			known = nil // all know this node, but cannot reach it: only another view helps
		}
		if g.node.peers.View() != v || !g.node.isJoining() {
			return g.write(ctx, change)
		}
		select {
		case <-changed:
		case <-known:
		case <-moment.Done():
			return &UnreachableError{Err: errNotJoined}
		}
	}
}

// awaitJoined waits for a moment until the others know this node. It stores nothing of what it
// begins to load before that. Usually it has just met the first other member, and the
// acknowledgements are on their way. The moment counts from when the others were asked for them.
func (n *Node) awaitJoined(ctx context.Context) {
	if !n.isJoining() {
		return
	}
	opened := n.cluster.Standing().Opened
	n.awaitRing(ctx, opened.Add(ringTimeout))
	moment, cancel := context.WithDeadline(ctx, opened.Add(meetTimeout))
	defer cancel()
	select {
	case <-n.cluster.Settled():
	case <-moment.Done():
	}
}

// awaitRing waits until the view shows the ring that this node has met, if it has met one. Until
// then, this node would load keys that others own.
func (n *Node) awaitRing(ctx context.Context, limit time.Time) {
	ctx, cancel := context.WithDeadline(ctx, limit)
	defer cancel()
	for changed := n.peers.Changes(); len(n.peers.View().Others) == 0 && !n.cluster.IsAlone(); changed = n.peers.Changes() {
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
