package integration_test

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestWriteIsForwardedToRecentJoiners(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3, broadcasting)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedInOrder(nodes, "scores")
		mustSet(t, groups[0], key, "old")
		for range 50 {
			mustGet(t, groups[2], key, "old")
		}
		if _, held := hook.Of(groups[2]).Held(key); !held {
			t.Fatal("it has no copy: the test shows nothing")
		}
		seeGone(nodes[0], nodes[2])
		mustSet(t, groups[0], key, "new")
		mustGet(t, groups[2], key, "new")
	})
}

func TestWriteReachesSuspectedMember(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		_, groups, key := removeAt(t, s, func(first, second, third *node.Node) {
			seeFailed(first, third)
			seeFailed(second, third)
		})
		mustGet(t, groups[2], key, "1")
	})
}

func TestWriteInvalidatesEarlierMisses(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3, broadcasting)
		var there atomic.Bool
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{NegativeTTL: time.Hour, Load: func(context.Context, string) (node.Value, error) {
			if !there.Load() {
				return node.Value{}, node.ErrNotFound
			}
			return node.Value{Data: []byte("there")}, nil
		}})
		key := ownedBy(nodes[2], "scores", 1)[0]
		if _, err := groups[2].Get(t.Context(), key); !errors.Is(err, node.ErrNotFound) {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
		there.Store(true)
		invalidateLocally(groups[1], key) // the owner misses this write
		mustGet(t, groups[1], key, "there")
	})
}

func TestPurgeReachesMissedMemberByGossip(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		o := numbered()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		key := ownedBy(nodes[2], "scores", 1)[0]
		mustGet(t, groups[2], key, "1")
		for _, n := range nodes[:2] {
			seeGone(n, nodes[2])
		}
		mustPurge(t, groups[0])
		waitFor(t, "the third one hears of the purge", func() bool {
			v, err := groups[2].Get(t.Context(), key)
			return err == nil && v.String() == "2"
		})
	})
}

func TestSetDelayedPastRemovalSkipsLaterJoiner(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, cfg := s.start(4), node.GroupConfig{Replicas: 4}
		groups := nodetest.Group(t, nodes, "scores", cfg)
		time.Sleep(time.Minute) // members forward no writes any more
		mustLeave(t, nodes[3])
		nodetest.WaitAgreed(t, nodes[:3]...)
		key := ownedBy(nodes[0], "scores", 1)[0]
		mustSet(t, groups[0], key, "first")
		remover := 1 // it must not be the second holder, whose connection to the owner is slow
		if nodes[0].Owners("scores", key, 2)[1].Name == nodes[1].Self().Name {
			remover = 2
		}
		time.Sleep(time.Millisecond) // no other message is on its way
		s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: 400 * time.Millisecond} })
		var set sync.WaitGroup
		set.Go(func() { mustSet(t, groups[0], key, "removed") })
		synctest.Wait() // only the Set's first message is slow
		s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{} })
		if err := groups[remover].RemovePrefix(t.Context(), key); err != nil {
			t.Fatal(err)
		}
		back := s.node(nodes[3].Self().Name)
		g := newGroup(t, back, "scores", cfg)
		mustJoin(t, back, nodes[2].Self().GossipAddr)
		set.Wait()
		mustMiss(t, g, key)
	})
}

// The member is lost. Writes that time out early must not mark it as unresponsive.
func TestWriteWithShortDeadlineDoesNotBlameMember(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		third := stoppable(s.listen())
		nodes := s.start(3, func(i int, cfg *node.Config) {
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

func TestWriteKeepsNoConnectionToALostMemberForLong(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		third := &countingListener{Listener: s.listen()}
		nodes := s.start(3, func(i int, cfg *node.Config) {
			if i == 2 {
				cfg.Listener = third
			}
		})
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedInOrder([]*node.Node{nodes[2], nodes[0], nodes[1]}, "scores")
		remove := func() {
			t.Helper()
			mustRemove(t, groups[0], key)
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
