package transport_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

// tally counts the connections of a client.
type tally struct{ opened, closed atomic.Int64 }

func tallyConns(c *transport.Client, l *pipes) *tally {
	conns := new(tally)
	c.DialWith(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := l.dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		conns.opened.Add(1)
		return &talliedConn{Conn: conn, tally: conns}, nil
	})
	return conns
}

func (t *tally) open() int64 { return t.opened.Load() - t.closed.Load() }

type talliedConn struct {
	net.Conn
	tally    *tally
	isClosed atomic.Bool
}

func (c *talliedConn) Close() error {
	if !c.isClosed.Swap(true) {
		c.tally.closed.Add(1)
	}
	return c.Conn.Close()
}

func TestAnIdleConnectionIsClosed(t *testing.T) {
	for name, test := range map[string]struct {
		rare []bool // of each request
		idle time.Duration
	}{
		"rare requests":   {[]bool{true, true}, time.Second},
		"one regular one": {[]bool{true, false, true}, 5 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, transport.ServerConfig{Handler: &handler{}}, func(t *testing.T, c *transport.Client, l *pipes) {
				conns := tallyConns(c, l)
				for range 2 {
					for _, rare := range test.rare {
						must(t, c, transport.Request{Group: "g", Key: "k", Rare: rare})
					}
					time.Sleep(test.idle - time.Second/2)
					before := conns.open()
					time.Sleep(2 * time.Second)
					if after := conns.open(); before != 1 || after != 0 {
						t.Errorf("%d connections are open just before %v, and %d just after", before, test.idle, after)
					}
				}
			})
		})
	}
}

func TestAConnectionIsNotIdleWhileARequestWaits(t *testing.T) {
	h := &handler{serve: func(context.Context, transport.Request) transport.Response {
		time.Sleep(time.Minute)
		return transport.Response{}
	}}
	inBubble(t, transport.ServerConfig{Handler: h}, func(t *testing.T, c *transport.Client, _ *pipes) {
		must(t, c, transport.Request{Group: "g", Key: "k", Rare: true, Once: true})
	})
}

// The pauses are multiples of the client's own timer, so requests come at the very moment at which
// the connection is closed.
func TestARequestThatMeetsTheEndOfAnIdleConnectionArrivesOnce(t *testing.T) {
	const requests = 600
	h := &handler{}
	inBubble(t, transport.ServerConfig{Handler: h}, func(t *testing.T, c *transport.Client, l *pipes) {
		conns := tallyConns(c, l)
		for i := range requests {
			must(t, c, transport.Request{Op: transport.Remove, Group: "g", Key: "k", Rare: true, Once: true})
			time.Sleep(time.Second + time.Duration(i%3)*250*time.Millisecond)
		}
		if _, n := h.last(); n != requests || conns.opened.Load() < requests/3 {
			t.Errorf("%d of %d requests have arrived, over %d connections", n, requests, conns.opened.Load())
		}
	})
}
