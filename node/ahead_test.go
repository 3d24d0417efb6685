package node_test

import (
	"bytes"
	"context"
	"net"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/transport"
)

const (
	// clockAhead is how far the clock of one member is ahead of the others'.
	clockAhead = time.Minute

	// aWhile is longer than a member counts as a new one, to which others forward writes.
	aWhile = 10 * time.Second
)

// crossing is a write of a key whose second owner holds an older value. That value has a newer
// version than the write, because the second owner's clock is ahead. The first owner gets it after
// the write, and before the second owner gets the write.
type crossing struct {
	set      bool // true: a Set; false: a Remove
	replicas int
	given    bool // the old value is handed over to the first owner

	// serves is what the first owner returns between the two. It is empty if that varies, because
	// another member may forward the write to the second owner at that moment.
	serves string

	met time.Duration // how long ago the members have met
}

func TestAWriteIsFinalThoughAClockIsAhead(t *testing.T) {
	for name, c := range map[string]crossing{
		"Remove, and a hand-over":               {false, 1, true, "old", aWhile},
		"Remove with replicas":                  {false, 2, true, "old", aWhile},
		"Remove where members have just met":    {false, 1, true, "", 0},
		"Set, and a hand-over":                  {true, 1, true, "old", aWhile},
		"Set with replicas":                     {true, 2, false, "new", aWhile},
		"Set with replicas, and with hand-over": {true, 2, true, "old", aWhile},
		"Set where members have just met":       {true, 1, true, "", 0},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) { c.test(t, s) })
		})
	}
}

func (c crossing) test(t *testing.T, s simulation) {
	var second atomic.Value // the write to the second owner, until it is sent
	var between func()
	nodes := nodetest.Start(t, 3, s.over, broadcasting, func(_ int, cfg *node.Config) {
		cfg.Machine().Gossip = s.net.Host(loopback)
		cfg.Machine().Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := s.dial(ctx, network, addr)
			return watched{conn, func(sent []byte) {
				if told, _ := second.Load().(write); told.to == addr && bytes.Contains(sent, []byte(told.key)) && second.CompareAndSwap(told, write{}) {
					between()
				}
			}}, err
		}
	})
	pauseFor(c.met)
	var origin atomic.Value
	origin.Store("old")
	groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{
		Replicas: c.replicas, HotTTL: -1, Load: func(context.Context, string) (node.Value, error) {
			return node.Value{Data: []byte(origin.Load().(string))}, nil
		},
	})
	key := ownedInOrder(nodes, "scores")
	synctest.Wait() // the members confirm the new group
	seeRing(nodes[1], nodes[1])
	synctest.Wait() // it asks the others to confirm, which would tell them its clock
	nodes[1].Clock().Observe(uint64(time.Now().Add(clockAhead).UnixNano()))
	mustGet(t, groups[1], key, "old")

	between = func() {
		if c.given {
			s.giveOld(nodes[0], key)
		}
		if c.serves != "" {
			wantGet(t, groups[0], key, c.serves)
		}
	}
	second.Store(write{nodes[1].Self().HTTPAddr, key})
	if c.set {
		mustSet(t, groups[2], key, "new")
	} else {
		origin.Store("new")
		if err := groups[2].Remove(t.Context(), key); err != nil {
			t.Fatal(err)
		}
	}
	if second.Load() != (write{}) {
		t.Fatal("nothing came between: the test shows nothing")
	}
	seeAll(nodes[1])
	for _, g := range groups {
		mustGet(t, g, key, "new")
	}
}

// write is a request that sends a write of a key to a member.
type write struct{ to, key string }

// watched is a connection that calls sends with everything before it is sent.
type watched struct {
	net.Conn
	sends func([]byte)
}

func (w watched) Write(b []byte) (int, error) {
	w.sends(b)
	return w.Conn.Write(b)
}

// giveOld hands an old value over to a node, as the member does whose clock is ahead.
func (s simulation) giveOld(to *node.Node, key string) {
	c := transport.NewClient(transport.ClientConfig{Addr: to.Self().HTTPAddr, Dial: s.dial})
	defer c.Close()
	_, err := c.Do(s.t.Context(), transport.Request{
		Op: transport.Set, Group: "scores", Key: key, Value: []byte("old"), Version: uint64(time.Now().Add(clockAhead).UnixNano()) &^ 1, Peer: true,
	})
	if err != nil {
		s.t.Error(err)
	}
}

// ownedInOrder returns a key whose owners on the ring are these nodes, in this order.
func ownedInOrder(nodes []*node.Node, group string) string {
	for i := 0; ; i++ {
		key, inOrder := "key:"+strconv.Itoa(i), true
		for j, owner := range nodes[0].Owners(group, key, len(nodes)) {
			inOrder = inOrder && owner.Name == nodes[j].Self().Name
		}
		if inOrder {
			return key
		}
	}
}

func TestGetManyMovesTheClockPastTheVersionsThatItGets(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load})
		pauseFor(time.Minute) // until the owner no longer peeks at the other member
		ahead := uint64(time.Now().Add(clockAhead).UnixNano())
		nodes[1].Clock().Observe(ahead)
		if _, err := groups[0].GetMany(t.Context(), ownedBy(nodes[1], "scores", 2)); err != nil {
			t.Fatal(err)
		}
		if now := nodes[0].Clock().Now(); now <= ahead {
			t.Errorf("the clock is %v behind a value that it got", time.Duration(ahead-now))
		}
	})
}
