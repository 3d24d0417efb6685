// Package machine is what a node has of the machine that it runs on. A simulation gives it another.
package machine

import (
	"context"
	"net"
	"time"

	"github.com/p2pcache/p2pcache/membership"
)

// Machine is where a node runs. A zero field means the real network or clock.
type Machine struct {
	// Gossip is the network that the node gossips over.
	Gossip membership.Network

	// Dial connects to other members over HTTP.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)

	// Addrs returns the machine's addresses.
	Addrs func() ([]net.Addr, error)

	// ClockError is how far the machine's clock is ahead.
	ClockError time.Duration

	// Running returns at once if the machine runs, and else once it goes on. The node calls it
	// before it looks how much time has passed.
	Running func()

	// Stood returns for how long the machine's clock has stood still in all, as that of a virtual
	// machine does in a pause. The node cannot see that time pass.
	Stood func() time.Duration

	// SeemsOld has the node gossip that it is of an earlier release, so that all broadcast.
	SeemsOld bool
}

// Use has the node that a *node.Config describes run on m. Package node sets it.
var Use func(config any, m Machine)
