package limits_test

import (
	"net"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/transport/internal/limits"
)

// fakeConn is a connection from the host 192.0.2.N.
type fakeConn struct {
	net.Conn
	host     byte
	isClosed bool
}

func (c *fakeConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, c.host)} }

func (c *fakeConn) Close() error {
	c.isClosed = true
	return nil
}

func TestAFloodFromOneHostClosesOnlyItsOwnConnections(t *testing.T) {
	const most, client, stranger = 10, 1, 2
	conns := limits.NewConns(most, zerolog.Nop())
	open := make(map[*fakeConn]bool)
	dial := func(host byte) *fakeConn {
		conn := &fakeConn{host: host}
		open[conn] = true
		conns.Add(conn)
		for c := range open {
			if c.isClosed {
				conns.Remove(c)
				delete(open, c)
			}
		}
		return conn
	}
	early := dial(client)
	for range most {
		dial(stranger)
	}
	if early.isClosed {
		t.Error("the flood has closed a connection from before it")
	}
	late := dial(client)
	for range 100 * most {
		dial(stranger)
	}
	if late.isClosed || len(open) != most {
		t.Errorf("%d connections are open; a client's was closed before its request: %v", len(open), late.isClosed)
	}
}
