package membership_test

import (
	"context"
	"io"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership"
)

// busyNetwork has its first stream closed without an answer, as by a seed at its limit of streams.
type busyNetwork struct {
	membership.Network
	hasDialed atomic.Bool
}

type droppedConn struct{ net.Conn }

func (n *busyNetwork) Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	conn, err := n.Network.Dial(ctx, addr)
	if err != nil || n.hasDialed.Swap(true) {
		return conn, err
	}
	return droppedConn{conn}, nil
}

func (droppedConn) Write(b []byte) (int, error) { return len(b), nil }

func (droppedConn) Read([]byte) (int, error) { return 0, io.EOF }

func TestBusySeedIsNoRejection(t *testing.T) {
	t.Parallel()
	simulate(t, 0, func(s *simulation) {
		s.listen(0)
		cfg := s.config(1, 1)
		cfg.Network = &busyNetwork{Network: cfg.Network}
		s.startAs(1, cfg)
		if err := s.members[1].Join(s.t.Context(), addrOf(0)); err != nil {
			s.t.Fatal(err)
		}
		s.agree(time.Second, 0, 1)
	})
}
