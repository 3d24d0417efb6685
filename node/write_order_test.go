package node_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/transport"
)

// TestASetIsNewerThanAllBeforeItThoughTheOwnersClockIsBehind sets keys that were removed. They now
// belong to a member that has just joined, has seen no write yet, and has a clock that is behind.
func TestASetIsNewerThanAllBeforeItThoughTheOwnersClockIsBehind(t *testing.T) {
	for _, test := range []struct {
		through  string
		writer   int
		replicas int
	}{{"another member", 0, 2}, {"the owner", 3, 1}, {"the owner, with replicas", 3, 2}} {
		t.Run(test.through, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				nodes := s.start(3)
				keys := testKeys(30)
				groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: test.replicas})
				for _, key := range keys {
					if err := groups[0].Remove(t.Context(), key); err != nil {
						t.Fatal(err)
					}
				}
				behind := s.behind(10 * time.Minute)
				groups = append(groups, nodetest.Group(t, []*node.Node{behind}, "scores", node.GroupConfig{Replicas: test.replicas})...)
				if err := behind.Join(t.Context(), nodes[0].Self().GossipAddr); err != nil {
					t.Fatal(err)
				}
				for _, key := range keys {
					mustSet(t, groups[test.writer], key, "new")
				}
				for _, g := range groups {
					for _, key := range keys {
						mustGet(t, g, key, "new")
					}
				}
				if err := groups[test.writer].Remove(t.Context(), keys...); err != nil {
					t.Fatal(err)
				}
				for _, g := range groups {
					if v, err := g.Get(t.Context(), keys[0]); !errors.Is(err, node.ErrNotFound) {
						t.Errorf("got %q, %v after Remove", v.Data, err)
					}
				}
			})
		})
	}
}

// A member that nobody can reach may know of earlier writes. If it then gets a value with an older
// version, it has the value's owner forget that.
func TestAMemberKnowsTheOthersVersionsWhenItIsOnTheRing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		behind := s.behind(10 * time.Minute)
		written := nodes[0].Clock().NowWrite()
		if err := behind.Join(t.Context(), nodes[0].Self().GossipAddr); err != nil {
			t.Fatal(err)
		}
		if v := behind.Clock().NowWrite(); v <= written {
			t.Errorf("its next write would be %v older than one from before it joined", time.Duration(written-v))
		}
	})
}

// TestAWriteThatComesLateDoesNotOvertakeLaterOnes sends writes that the network has delayed until
// after another write.
func TestAWriteThatComesLateDoesNotOvertakeLaterOnes(t *testing.T) {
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
func TestAWriteThatComesLateDoesNotOvertakeOneThatTheOwnerHasMissed(t *testing.T) {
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

// Here the clock of a writer is behind. The owner takes the writes for late, but the writer still
// waits for the reply.
func TestAWriteThatSeemsLateIsMade(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		behind := s.behind(40 * time.Millisecond)
		nodes = append(nodes, behind)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		if err := behind.Join(t.Context(), nodes[0].Self().GossipAddr); err != nil {
			t.Fatal(err)
		}
		for _, key := range testKeys(30) {
			mustSet(t, groups[0], key, "old")
			mustSet(t, groups[2], key, "new")
			for _, g := range groups {
				mustGet(t, g, key, "new")
			}
			if err := groups[0].Remove(t.Context(), key); err != nil {
				t.Error(err)
			}
			mustSet(t, groups[2], key, "newer")
			for _, g := range groups {
				mustGet(t, g, key, "newer")
			}
		}
	})
}

func TestAMemberOffTheRingTakesNoSetOfOthers(t *testing.T) {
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
func TestAWriteThatWasGivenUpDuringAPauseIsNotMade(t *testing.T) {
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

// send sends a member a write, as another member does. It returns the code of the reply.
func (s simulation) send(addr string, r transport.Request) transport.Code {
	s.t.Helper()
	c := transport.NewClient(transport.ClientConfig{Addr: addr, Dial: s.dial})
	defer c.Close()
	r.Group, r.Peer = "scores", true
	if r.Op == transport.Set {
		r.Value = []byte("sent")
	}
	resp, err := c.Do(s.t.Context(), r)
	if err != nil {
		s.t.Fatal(err)
	}
	return resp.Code
}

// behind starts a node whose machine's clock is behind by a time, and that knows no other node.
func (s simulation) behind(by time.Duration) *node.Node {
	s.t.Helper()
	cfg := node.Config{Name: "behind", Gossip: "127.0.0.1:0"}
	cfg.Machine().ClockError = -by
	s.over(0, &cfg)
	n, err := node.New(cfg)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { n.Close() })
	return n
}
