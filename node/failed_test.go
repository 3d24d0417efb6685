package node_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestWritersWithoutTimeDoNotMakeALostMemberCountAsSilent(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		third := stoppable(s.listen())
		nodes := s.start(3, broadcasting, func(i int, cfg *node.Config) {
			if i == 2 {
				cfg.Listener = third
			}
		})
		t.Cleanup(third.resume)
		var state atomic.Int64
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: func(context.Context, string) (node.Value, error) {
			return node.Value{Data: []byte{'0' + byte(state.Load())}}, nil
		}})
		key := ownedBy(nodes[2], "scores", 1)[0]
		for _, n := range nodes[:2] {
			seeFailed(n, nodes[2])
		}
		remove := func(within, answersAfter time.Duration) {
			t.Helper()
			third.stop()
			time.AfterFunc(answersAfter, third.resume)
			ctx, cancel := context.WithTimeout(t.Context(), within)
			defer cancel()
			if err := groups[0].Remove(ctx, key); err != nil && ctx.Err() == nil {
				t.Fatal(err)
			}
		}
		for range 3 {
			remove(10*time.Millisecond, 100*time.Millisecond)
			time.Sleep(time.Second)
		}
		mustGet(t, groups[2], key, "0")
		state.Store(1)
		remove(time.Minute, 100*time.Millisecond)
		mustGet(t, groups[2], key, "1")
	})
}

func TestALostMemberIsNotConnectedToForLong(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		third := &countingListener{Listener: s.listen()}
		nodes := s.start(3, broadcasting, func(i int, cfg *node.Config) {
			if i == 2 {
				cfg.Listener = third
			}
		})
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedBy(nodes[0], "scores", 1)[0]
		remove := func() {
			t.Helper()
			if err := groups[0].Remove(t.Context(), key); err != nil {
				t.Fatal(err)
			}
		}
		remove() // all have connected to all then
		seeFailed(nodes[0], nodes[2])
		seeGone(nodes[1], nodes[2])
		remove()
		time.Sleep(time.Second) // the connections from before are closed
		if third.open.Load() == 0 {
			t.Fatal("no connection to the failed member is open: the test shows nothing")
		}
		time.Sleep(31 * time.Second)
		if n := third.open.Load(); n > 0 {
			t.Errorf("%d connections to a member are open that was lost long ago", n)
		}
	})
}

// countingListener counts its open connections.
type countingListener struct {
	net.Listener
	open atomic.Int64
}

func (l *countingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.open.Add(1)
	return &countedConn{Conn: c, open: &l.open}, nil
}

type countedConn struct {
	net.Conn
	open   *atomic.Int64
	closed atomic.Bool
}

func (c *countedConn) Close() error {
	if c.closed.CompareAndSwap(false, true) {
		c.open.Add(-1)
	}
	return c.Conn.Close()
}
