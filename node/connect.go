package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/transport"
)

// identityGroup is the group of a request that asks which member is at an address. The key is
// the name that the sender expects. Users cannot make a group of this name.
const identityGroup = "\x00member"

// connect connects to a member's HTTP address. It returns nil if that very member answers.
//
// Both sides learn the other's version of the moment. A member must know it before it is on the
// ring. Otherwise, if its machine's clock is behind, it would issue versions for new values that
// are older than those of earlier writes, and others would have it forget these values.
func (n *Node) connect(ctx context.Context, m membership.Member) error {
	client, done := n.peers.ClientOf(m)
	defer done()
	resp, err := client.Do(ctx, transport.Request{
		Op: transport.Get, Group: identityGroup, Key: m.Name, Peer: true, CachedOnly: true, Rare: true, Sent: n.clock.Now(),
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
