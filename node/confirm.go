package node

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/legacy"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// This file carries the requests between members that are about no key: who is at an address, and
// the questions of packages tenure and snapshot. Each kind has a group of its own, which users
// cannot make.
const (
	identityGroup = "\x00member" // the key is the name that the sender expects
	tenureGroup   = "\x00tenure"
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

// askToConfirm implements tenure.Member.Ask. Each side learns the other's version of the moment, so
// a new owner issues higher versions than the one before. It also learns the other's clock, which
// its writes need.
func (n *Node) askToConfirm(ctx context.Context, p *peers.Peer, question []byte) ([]byte, error) {
	resp, err := p.Send(ctx, transport.Request{
		Op: transport.Order, Group: tenureGroup, Key: n.name, Peer: true, Rare: true, Sent: n.clock.Now(),
		Change: &transport.Change{Op: uint8(order.Confirm), Data: question, Expires: n.order.Clock()},
	})
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return nil, tenure.ErrGone
	case err != nil:
		return nil, err
	case resp.Code == transport.UnknownGroup, resp.Code == transport.BadRequest:
		return nil, legacy.AskRing(ctx, n.peers.View(), n.cluster, p)
	case resp.Code != transport.OK:
		return nil, fmt.Errorf("%s: %s", resp.Code, resp.Text)
	}
	p.NoteSpeaks(peers.Current)
	n.order.NoteClock(order.Member{Name: p.Name, Boot: p.Boot()}, resp.Clock)
	return resp.Value, nil
}

// confirm answers askToConfirm.
func (n *Node) confirm(ctx context.Context, r *transport.Request) transport.Response {
	if r.Op != transport.Order || order.Op(r.Change.Op) != order.Confirm {
		return transport.Response{Code: transport.Unsupported, Text: "no such operation"}
	}
	if p := n.peers.View().Find(r.Key); p != nil {
		n.order.NoteClock(order.Member{Name: p.Name, Boot: p.Boot()}, r.Change.Expires)
	}
	answer, err := n.tenure.Answer(ctx, r.Change.Data)
	if err != nil { // BadRequest would say that this member is of an earlier release
		return transport.Response{Code: transport.Unsupported, Text: err.Error()}
	}
	return transport.Response{Value: answer, Version: n.clock.NowWrite(), Clock: n.order.Clock()}
}

// answerAboutStop answers a request for snapshot.RequestGroup.
func (n *Node) answerAboutStop(r *transport.Request) transport.Response {
	if r.Op != transport.Order {
		return transport.Response{Code: transport.Unsupported, Text: "no such operation"}
	}
	answer, err := n.snapshots.Answer(r.Change.Data)
	if err != nil {
		return transport.Response{Code: transport.Unsupported, Text: err.Error()}
	}
	return transport.Response{Value: answer, Version: n.clock.NowWrite()}
}
