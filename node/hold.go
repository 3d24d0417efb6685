package node

import (
	"cmp"
	"context"
)

// holdsClients reports whether requests of clients must wait: see Config.HoldClients.
func (n *Node) holdsClients() bool {
	if n.cfg.HoldClients == nil {
		return false
	}
	select {
	case <-n.cfg.HoldClients:
		return false
	default:
		return true
	}
}

// awaitServing returns nil as soon as the node may serve a request from the network. Members never
// wait: nodes that join each other at the same time would wait for each other.
func (n *Node) awaitServing(ctx context.Context, peer bool) error {
	if peer || !n.holdsClients() {
		return n.errIfClosed()
	}
	select {
	case <-n.cfg.HoldClients:
	case <-n.ctx.Done():
	case <-ctx.Done():
	}
	return cmp.Or(n.errIfClosed(), ctx.Err()) // a client that has given up must not have its write made
}

func (n *Node) errIfClosed() error {
	if n.ctx.Err() != nil {
		return ErrClosed
	}
	return nil
}
