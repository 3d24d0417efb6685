package node

import (
	"context"
	"errors"
	"syscall"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/legacy"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// This file has the requests that concern no key: the identity of the member at an address, and the
// confirmations of package tenure.

// connect connects to a member's HTTP address. It returns nil if that very member answers.
//
// Each side learns the other's current version. A member must know it before it is on the ring.
// Otherwise, if its machine's clock is behind, it would issue versions for new values that are
// older than those of earlier writes, and the others would invalidate these values.
func (n *Node) connect(ctx context.Context, m membership.Member) error {
	client, done := n.peers.ClientOf(m)
	defer done()
	err := message.Identify(ctx, client, m.Name, &n.clock)
	if err != nil {
		n.peers.SuspectLink(m.Name)
		n.contact.suspected.Store(true)
	}
	return err
}

// identify answers another member that asks which member is at this address.
func (n *Node) identify() transport.Response {
	if n.cluster != nil {
		n.cluster.Connected()
		n.contact.identified.Note()
	}
	return message.IdentityReply(n.name, n.clock.Now())
}

// askToConfirm implements tenure.Member.Ask. Each side learns the other's current version, so a new
// owner issues higher versions than the previous one. It also learns the other's clock, which its
// writes need.
func (n *Node) askToConfirm(ctx context.Context, p *peers.Peer, question []byte) ([]byte, error) {
	m := message.Confirmation{From: n.name, Data: question, Version: n.clock.Now(), Clock: n.order.Clock()}
	answer, err := m.Send(ctx, p)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return nil, tenure.ErrGone
	case errors.Is(err, message.ErrOldRelease):
		return nil, legacy.AskRing(ctx, n.peers.View(), n.cluster, p)
	case err != nil:
		return nil, err
	}
	p.NoteSpeaks(peers.Current)
	n.order.NoteClock(order.Member{Name: p.Name, Boot: p.Boot()}, answer.Clock)
	return answer.Data, nil
}

// confirm answers askToConfirm.
func (n *Node) confirm(ctx context.Context, m message.Confirmation) message.Answer {
	if p := n.peers.View().Find(m.From); p != nil {
		n.order.NoteClock(order.Member{Name: p.Name, Boot: p.Boot()}, m.Clock)
	}
	answer, err := n.tenure.Answer(ctx, m.Data)
	return message.Answer{Data: answer, Version: n.clock.NowWrite(), Clock: n.order.Clock(), Err: err}
}
