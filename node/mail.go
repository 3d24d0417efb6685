package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/p2pcache/p2pcache/node/internal/message"
)

// HandleMessages passes each message that a member sends to an address of this node to receive,
// until stop is called. It is for packages that build on a node, such as sqlcache; programs do not
// need it. Clients outside the cluster cannot send messages.
//
// receive must not block or keep the message, and must be safe for concurrent use. The sender gets
// the text of its error. A later call with the same address replaces receive.
func HandleMessages(n *Node, address string, receive func(message []byte) error) (stop func()) {
	n.mailboxes.Store(address, &receive)
	return func() { n.mailboxes.CompareAndDelete(address, &receive) }
}

// SendMessage sends up to 1 MiB to an address of a member, which may be n itself. It returns nil
// once the function of [HandleMessages] has returned nil there. It does not retry, and concurrent
// messages may arrive in any order. Programs do not need it.
func SendMessage(ctx context.Context, n *Node, member, address string, data []byte) error {
	if err := n.send(ctx, member, message.Mail{Address: address, Data: data}); err != nil {
		return fmt.Errorf("cannot send a message to member %q: %w", member, err)
	}
	return nil
}

var (
	errNoMember  = errors.New("it is not in this member's cluster")
	errNoMailbox = errors.New("nothing there receives the message")
)

func (n *Node) send(ctx context.Context, member string, m message.Mail) error {
	if len(m.Data) > message.MaxMailBytes {
		return ErrTooLarge
	}
	if member == n.name {
		return n.deliver(m)
	}
	peer := n.peers.View().Find(member)
	if peer == nil {
		return errNoMember
	}
	return m.Send(ctx, peer)
}

func (n *Node) deliver(m message.Mail) error {
	receive, ok := n.mailboxes.Load(m.Address)
	if !ok {
		return errNoMailbox
	}
	return (*receive.(*func([]byte) error))(m.Data)
}
