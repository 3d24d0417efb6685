package node

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node/internal/message"
)

// HandleMessages implements hook.Node.
func (n nodeHooks) HandleMessages(address string, receive func(message []byte) error) (stop func()) {
	n.mailboxes.Store(address, &receive)
	return func() { n.mailboxes.CompareAndDelete(address, &receive) }
}

// SendMessage implements hook.Node.
func (n nodeHooks) SendMessage(ctx context.Context, member, address string, data []byte) error {
	if err := n.send(ctx, member, message.Mail{Address: address, Data: data}); err != nil {
		return fmt.Errorf("cannot send a message to member %q: %w", member, err)
	}
	return nil
}

var errNoMember = errors.New("it is not in this member's cluster")

func (n *Node) send(ctx context.Context, member string, m message.Mail) error {
	if len(m.Data) > message.MaxMailBytes {
		return ErrTooLarge
	}
	if member == n.name {
		return n.deliver(m)
	}
	peer := n.peers.View().FindAny(member)
	if peer == nil {
		return errNoMember
	}
	err := m.Send(ctx, peer)
	if err != nil && strings.HasSuffix(err.Error(), ": "+hook.ErrNoMailbox.Error()) { // a reply has only the text
		return hook.ErrNoMailbox
	}
	return err
}

func (n *Node) deliver(m message.Mail) error {
	receive, ok := n.mailboxes.Load(m.Address)
	if !ok {
		return hook.ErrNoMailbox
	}
	return (*receive.(*func([]byte) error))(m.Data)
}
