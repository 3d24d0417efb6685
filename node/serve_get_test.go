package node_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/transport"
)

// TestServeLetsNoLateWriteOvertakeLaterOnes sends writes that the network has delayed until
// after another write.
func TestServeLetsNoLateWriteOvertakeLaterOnes(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2, broadcasting)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		sent := uint64(time.Now().UnixNano())
		time.Sleep(time.Second)
		mustSet(t, groups[0], "Tom", "new")
		time.Sleep(time.Second)
		for _, test := range []struct {
			op   transport.Op
			key  string
			sent uint64
			want transport.Code
		}{
			{transport.Set, "Tom", sent, transport.Superseded},
			{transport.Remove, "Tom", sent, transport.Superseded},
			{transport.Set, "Ann", sent, transport.OK},
			{transport.Remove, "Bob", sent, transport.OK},
		} {
			r := transport.Request{Op: test.op, Key: test.key, Sent: test.sent}
			if code := s.send(nodes[1].Self().HTTPAddr, r); code != test.want {
				t.Errorf("%v %s: got %v, want %v", test.op, test.key, code, test.want)
			}
		}
		for _, g := range groups {
			mustGet(t, g, "Tom", "new")
		}
		r := transport.Request{Op: transport.Set, Key: "Tom", Sent: uint64(time.Now().UnixNano())}
		if code := s.send(nodes[1].Self().HTTPAddr, r); code != transport.OK {
			t.Errorf("a write that comes in time: got %v", code)
		}
	})
}

// A member takes the key's owner for dead while a write is on its way there, and removes the key.
func TestServeLetsNoLateWriteOvertakeOneThatTheOwnerHasMissed(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedBy(nodes[1], "scores", 1)[0]
		sent := nodes[0].Clock().NowWrite()
		time.Sleep(time.Second)
		groups[0].InvalidateHere(key)
		if code := s.send(nodes[1].Self().HTTPAddr, transport.Request{Op: transport.Set, Key: key, Sent: sent}); code != transport.OK {
			t.Errorf("the late write: got %v", code)
		}
		if v, err := groups[0].Get(t.Context(), key); !errors.Is(err, node.ErrNotFound) {
			t.Errorf("Get(%q) = %q, %v after it was removed", key, v, err)
		}
	})
}

func TestServeTakesNoSetOfOthersWhileOffTheRing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(1)
		nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		listener := s.listen()
		cfg := node.Config{Name: "stray", Listener: listener, Gossip: "127.0.0.1:0", Advertise: "10.9.9.9:80", Insecure: true}
		s.over(0, &cfg)
		stray, err := node.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer stray.Close()
		nodetest.Group(t, []*node.Node{stray}, "scores", node.GroupConfig{})
		if err := stray.Join(t.Context(), nodes[0].Self().GossipAddr); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		if code := s.send(listener.Addr().String(), transport.Request{Op: transport.Set, Key: "Tom"}); code != transport.Unavailable {
			t.Errorf("it answers %v", code)
		}
	})
}

// A paused node gets a write, and then its cancellation, once it goes on.
func TestServeDoesNotMakeAWriteThatWasGivenUpDuringAPause(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedBy(nodes[1], "scores", 1)[0]
		s.wake(nodes[1], time.Minute)
		c := transport.NewClient(transport.ClientConfig{Addr: nodes[1].Self().HTTPAddr, Dial: s.dial})
		defer c.Close()
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, cancel)
		sent := uint64(time.Now().Add(-time.Second).UnixNano())
		r := transport.Request{Op: transport.Set, Group: "scores", Key: key, Value: []byte("late"), Sent: sent, Peer: true}
		if _, err := c.Do(ctx, r); !errors.Is(err, context.Canceled) {
			t.Errorf("Do: %v", err)
		}
		time.Sleep(time.Second)
		if held, ok := groups[1].Held(key); ok {
			t.Errorf("it holds %+v", held)
		}
	})
}

func TestServeKeepsNoSetIfALaterWriteCameBeforeTheGroupWasMade(t *testing.T) {
	for _, later := range []transport.Op{transport.Remove, transport.Set} {
		simulate(t, func(t *testing.T, s simulation) {
			nodes := s.start(1)
			write := func(op transport.Op, key string, at time.Time) transport.Code {
				version := uint64(at.UnixNano()) | 1
				return s.send(nodes[0].Self().HTTPAddr, transport.Request{Op: op, Key: key, Version: version, Sent: version})
			}
			before := time.Now()
			time.Sleep(time.Millisecond)
			if code := write(later, "old", time.Now()); code != transport.UnknownGroup {
				t.Fatalf("a write without the group: %v", code)
			}
			g := nodetest.Group(t, nodes, "scores", node.GroupConfig{})[0]
			for key, at := range map[string]time.Time{"old": before, "new": time.Now().Add(time.Millisecond)} {
				code := write(transport.Set, key, at)
				if _, held := g.Held(key); code != transport.OK || held != (key == "new") {
					t.Errorf("after a refused %v, the %s Set: %v, held: %v", later, key, code, held)
				}
			}
		})
	}
}

func TestServeKeepsNoHandoffIfItsRemovalCameBeforeTheGroupWasMade(t *testing.T) {
	for op, removed := range map[transport.Op]string{transport.Remove: "a/old", transport.RemovePrefix: "a/", transport.Purge: ""} {
		simulate(t, func(t *testing.T, s simulation) {
			nodes := s.start(1)
			addr, at := nodes[0].Self().HTTPAddr, uint64(time.Now().UnixNano())|1
			if code := s.send(addr, transport.Request{Op: op, Key: removed, Version: at, Sent: at}); code != transport.UnknownGroup {
				t.Fatalf("%v without the group: %v", op, code)
			}
			g := nodetest.Group(t, nodes, "scores", node.GroupConfig{})[0]
			for key, version := range map[string]uint64{"a/old": at - 2, "a/new": at + 2, "b/old": at - 2} {
				code := s.send(addr, transport.Request{Op: transport.Set, Key: key, Version: version})
				want := key == "a/new" || key == "b/old" && op != transport.Purge
				if _, held := g.Held(key); held != want {
					t.Errorf("after a refused %v, the hand-over of %s: %v, held: %v", op, key, code, held)
				}
			}
		})
	}
}

// A member of an earlier release takes a second refusal of a late update for success.
func TestServeMakesAnOldMembersUpdateHoweverLateItSeems(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key, sent := ownedBy(nodes[1], "scores", 1)[0], uint64(time.Now().UnixNano())
		time.Sleep(time.Second)
		mustSet(t, groups[0], key, "first")
		late := transport.Request{Op: transport.Update, Key: key, Sent: sent, Change: &transport.Change{Op: uint8(node.Put), ID: 1, Data: []byte("late")}}
		if code := s.send(nodes[1].Self().HTTPAddr, late); code != transport.OK {
			t.Errorf("got %v", code)
		}
		for _, g := range groups {
			mustGet(t, g, key, "late")
		}
	})
}

func TestServeRefusesAnUpdateWithoutAnID(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		n := s.start(1)[0]
		nodetest.Group(t, []*node.Node{n}, "scores", node.GroupConfig{})
		c := transport.NewClient(transport.ClientConfig{Addr: n.Self().HTTPAddr, Dial: s.dial})
		defer c.Close()
		resp, err := c.Do(t.Context(), transport.Request{Op: transport.Update, Group: "scores", Key: "Tom", Change: &transport.Change{Op: uint8(node.Put)}})
		if err != nil || resp.Code != transport.BadRequest || !strings.Contains(resp.Text, "missing update id") {
			t.Errorf("got %+v, %v", resp, err)
		}
	})
}
