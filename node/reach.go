package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/gap"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/transport"
)

// Members connect to each other to find out whether they can reach the addresses that they
// advertise: see package membership. A member that others cannot reach is off the ring, and must
// not harm the others. It still reads and writes through the members on the ring. But it stores
// nothing, because writes may not reach it. What it held before, it hands over and then drops. If a
// group has no origin, it keeps what nobody has taken: that may be the only copy.

const (
	// identityGroup is the group of a request that asks which member is at an address. The key is
	// the name that the sender expects. Users cannot make a group of this name.
	identityGroup = "\x00member"

	// dropAfter bounds the time in which a member off the ring hands over what it holds. The others
	// send it writes for longer than that: for peers.FailedFor.
	dropAfter = peers.FailedFor / 2

	// dropPoll is how often the member checks whether it has handed over everything.
	dropPoll = 100 * time.Millisecond
)

// connect connects to a member's HTTP address. It returns nil if that very member answers.
//
// Both sides learn the other's version of the moment. A member must know it before it is on the
// ring. Otherwise, if its machine's clock is behind, it would issue versions for new values that
// are older than those of earlier writes, and others would have it forget these values.
func (n *Node) connect(ctx context.Context, m membership.Member) error {
	client, done := n.peers.ClientOf(m)
	defer done()
	resp, err := client.Do(ctx, transport.Request{
		Op: transport.Get, Group: identityGroup, Key: m.Name, Peer: true, CachedOnly: true, Sent: n.clock.Now(),
	})
	peers.ObserveReply(&n.clock, &resp)
	switch {
	case err != nil:
		return err
	case resp.Code == transport.OK && string(resp.Value) == m.Name:
		return nil
	case resp.Code == transport.OK:
		return fmt.Errorf("the member %q answers there", resp.Value)
	case resp.Code == transport.UnknownGroup:
		return errors.New("another member answers there")
	}
	return errorOf(resp)
}

// identify answers another member that asks which member is at this address.
func (n *Node) identify() transport.Response {
	if n.cluster != nil {
		n.cluster.Connected()
	}
	return transport.Response{Value: []byte(n.name), Version: n.clock.Now(), Hit: true}
}

// onReachChange is called when this node has left the ring, or is back on it.
func (n *Node) onReachChange(offRing bool) {
	if !offRing {
		if !n.droppedOffRing.Swap(false) { // writes may have missed what it still holds
			n.gap.Suspect(gap.AfterOutage)
		}
		return
	}
	n.droppedOffRing.Store(false)
	n.gap.Suspect(dropAfter) // the others may have written its keys before it met them
	n.tasks.Go(n.dropOffRing)
}

// onJoin is called when this node has met others that were on the ring before it. If it was used
// alone until then, they may have written what it holds.
func (n *Node) onJoin() {
	if slices.ContainsFunc(n.groups.all(), func(g *Group) bool { return g.store.Len() > 0 }) {
		n.gap.SuspectUntilJoined()
	}
}

// dropOffRing drops what this node holds once it is handed over, unless the node is back on the
// ring by then.
func (n *Node) dropOffRing() {
	tick := time.NewTicker(dropPoll)
	defer tick.Stop()
	for began := time.Now(); !n.handoff.IsDone() && time.Since(began) < dropAfter; {
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}
	}
	if !n.peers.View().OffRing {
		return
	}
	keeps := false
	for _, g := range n.groups.all() {
		if g.cfg.Load == nil { // entries that others have taken are demoted, and expire soon
			keeps = true
			continue
		}
		g.local.Purge(0)
	}
	if !keeps {
		n.droppedOffRing.Store(true)
		return
	}
	// Writes miss the node for as long as it is off the ring.
	for n.peers.View().OffRing {
		n.gap.Suspect(dropAfter)
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}
	}
}
