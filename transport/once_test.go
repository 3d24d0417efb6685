package transport_test

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"

	"github.com/p2pcache/p2pcache/transport"
)

// cutter makes the connections of a client, and can end them all.
type cutter struct {
	mu    sync.Mutex // guards conns
	conns []net.Conn
}

func (c *cutter) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err == nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.conns = append(c.conns, conn)
	}
	return conn, err
}

func (c *cutter) cut() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.conns {
		conn.Close()
	}
}

func TestOnceKeepsAWriteFromBeingSentAgain(t *testing.T) {
	for name, test := range map[string]struct {
		plain, once bool
		size        int
		arrivals    int
	}{
		"frames":            {false, false, 1, 2},
		"frames/once":       {false, true, 1, 1},
		"frames/once/large": {false, true, 1 << 20, 1},
		"plain":             {true, false, 1, 2},
		"plain/once":        {true, true, 1, 1},
	} {
		t.Run(name, func(t *testing.T) {
			var conns cutter
			var first sync.Once
			h := &handler{serve: func(_ context.Context, r transport.Request) transport.Response {
				if r.Op == transport.Set {
					first.Do(conns.cut) // the reply is lost
				}
				return transport.Response{}
			}}
			c := transport.NewClient(transport.ClientConfig{Addr: serve(t, transport.ServerConfig{Handler: h}), Plain: test.plain, Dial: conns.dial})
			c.WaitFor(patience)
			defer c.Close()
			must(t, c, transport.Request{Group: "g", Key: "k"}) // only a connection that was used before is suspect

			_, err := c.Do(within(t), transport.Request{Op: transport.Set, Group: "g", Key: "k", Value: make([]byte, test.size), Once: test.once})
			if (err != nil) != test.once || errors.Is(err, transport.ErrNotSent) {
				t.Errorf("Do: %v; want an error only with Once, and never ErrNotSent", err)
			}
			if _, n := h.last(); n-1 != test.arrivals {
				t.Errorf("the Set arrived %d times, want %d", n-1, test.arrivals)
			}
		})
	}
}

func TestARequestWithoutAConnectionWasNotSent(t *testing.T) {
	errNoRoute := errors.New("no route")
	for _, plain := range []bool{false, true} {
		c := transport.NewClient(transport.ClientConfig{Addr: "127.0.0.1:1", Plain: plain, Dial: func(context.Context, string, string) (net.Conn, error) {
			return nil, errNoRoute
		}})
		_, err := c.Do(within(t), transport.Request{Op: transport.Remove, Group: "g", Key: "k", Once: true})
		if !errors.Is(err, transport.ErrNotSent) || !errors.Is(err, errNoRoute) {
			t.Errorf("plain %v: %v; want ErrNotSent and its cause", plain, err)
		}
		c.Close()
	}
}
