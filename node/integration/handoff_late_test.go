package integration_test

import (
	"context"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// heldHandoff holds back the first large write of a member, and all later data of that connection.
type heldHandoff struct {
	armed atomic.Bool

	mu   sync.Mutex // guards following
	conn net.Conn   // nil unless data is held back
	data []byte
}

func (h *heldHandoff) release() {
	h.mu.Lock()
	conn, data := h.conn, h.data
	h.conn = nil
	h.mu.Unlock()
	_, _ = conn.Write(data)
	time.Sleep(time.Second)
	conn.Close()
}

type holdingConn struct {
	net.Conn
	held *heldHandoff
}

func (c holdingConn) Write(b []byte) (int, error) {
	h := c.held
	h.mu.Lock()
	if len(b) > 2000 && h.armed.CompareAndSwap(true, false) {
		h.conn = c.Conn
	}
	isHeld := h.conn == c.Conn
	if isHeld {
		h.data = append(h.data, b...)
	}
	h.mu.Unlock()
	if isHeld {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// Close only ends the reads of a connection that is held, because its end is delayed too.
func (c holdingConn) Close() error {
	c.held.mu.Lock()
	defer c.held.mu.Unlock()
	if c.held.conn == c.Conn {
		return c.SetReadDeadline(time.Now())
	}
	return c.Conn.Close()
}

func TestLateHandoffDoesNotUndoForgottenRemove(t *testing.T) {
	for name, c := range map[string]struct {
		delay    time.Duration
		maxBytes int64
	}{
		"for its age":        {delay: 70 * time.Second, maxBytes: 64 << 20},
		"for lack of memory": {delay: 5 * time.Second, maxBytes: 512 << 10},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				var held heldHandoff
				senderConfig := node.Config{Name: "sender", Gossip: "127.0.0.1:0"}
				s.over(0, &senderConfig)
				machineOf(&senderConfig).Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
					conn, err := s.dial(ctx, network, addr)
					if err != nil {
						return nil, err
					}
					return holdingConn{conn, &held}, nil
				}
				cfg := node.GroupConfig{MaxBytes: c.maxBytes, HotTTL: -1}
				sender := newNode(t, senderConfig)
				time.Sleep(time.Second)
				joiner := s.node("joiner")
				keys := testKeys(400)
				mustSetAll(t, newGroup(t, sender, "scores", cfg), keys, "old")
				join(t, joiner, sender)
				time.Sleep(10 * time.Second)

				held.armed.Store(true)
				g := newGroup(t, joiner, "scores", cfg)
				time.Sleep(10 * time.Second)
				if held.armed.Load() {
					t.Fatal("no handoff was held back")
				}
				mustRemove(t, g, keys...)
				time.Sleep(c.delay)
				for i := range 3000 {
					mustRemove(t, g, "other:"+strconv.Itoa(i))
				}
				held.release()
				for _, key := range keys {
					mustMiss(t, g, key)
				}
			})
		})
	}
}

func TestTheFirstSetReachesAReplicaWhoseClockIsUnknown(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		cfg := node.GroupConfig{Replicas: 2}
		owner, replica := newGroup(t, nodes[0], "scores", cfg), newGroup(t, nodes[1], "scores", cfg)
		mustSet(t, owner, ownedBy(nodes[0], "scores", 1)[0], "v")
		if n := held([]*node.Group{replica}); n != 1 {
			t.Errorf("the replica holds %d entries, want 1", n)
		}
	})
}

// The writes during one round trip exceed the tombstones of the group.
func TestALeaveUnderHeavyWritesLosesNoEntry(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		cfg := node.GroupConfig{MaxBytes: 512 << 10, HotTTL: -1}
		staying := newGroup(t, nodes[0], "scores", cfg)
		newGroup(t, nodes[1], "scores", cfg)
		time.Sleep(10 * time.Second)
		keys, busy := ownedBy(nodes[1], "scores", 500), ownedBy(nodes[0], "scores", 2000)
		mustSetAll(t, staying, keys, "v")
		s.delayRequestsTo(nodes[0], 100*time.Millisecond)
		var next atomic.Int64
		stop := every(200*time.Microsecond, func() {
			_ = staying.Remove(t.Context(), busy[int(next.Add(1))%len(busy)])
		})
		mustLeave(t, nodes[1])
		stop()
		mustGetAll(t, staying, keys, "v")
	})
}
