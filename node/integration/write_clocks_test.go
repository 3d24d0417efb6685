package integration_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/transport"
)

// crossing is a write of a key whose second owner holds an older value. That value has a newer
// version than the write, because the second owner's clock is ahead. The first owner gets it after
// the write, and before the second owner gets the write.
type crossing struct {
	set      bool // true: a Set; false: a Remove
	replicas int
	given    bool // the old value is handed over to the first owner

	serves string // what the first owner returns between the two
}

func TestWriteIsFinalThoughAClockIsAhead(t *testing.T) {
	for name, c := range map[string]crossing{
		"Remove, and a hand-over":               {false, 1, true, "old"},
		"Remove with replicas":                  {false, 2, true, "old"},
		"Set, and a hand-over":                  {true, 1, true, "old"},
		"Set with replicas":                     {true, 2, false, "new"},
		"Set with replicas, and with hand-over": {true, 2, true, "old"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) { c.test(t, s) })
		})
	}
}

func (c crossing) test(t *testing.T, s simulation) {
	var second atomic.Value // the write to the second owner, until it is sent
	var between func()
	nodes := nodetest.Start(t, 3, s.over, func(_ int, cfg *node.Config) {
		machineOf(cfg).Gossip = s.net.Host(loopback)
		machineOf(cfg).Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := s.dial(ctx, network, addr)
			return watched{conn, func(sent []byte) {
				if told, _ := second.Load().(write); told.to == addr && bytes.Contains(sent, []byte(told.key)) && second.CompareAndSwap(told, write{}) {
					between()
				}
			}}, err
		}
	})
	setPeers(t, nodes)
	pauseFor(aWhile)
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
	clockOf(nodes[1]).Observe(uint64(time.Now().Add(clockAhead).UnixNano()))
	mustGet(t, groups[1], key, "old")

	between = func() {
		if c.given {
			s.giveOld(nodes[0], key)
		}
		wantGet(t, groups[0], key, c.serves)
	}
	second.Store(write{nodes[1].Self().HTTPAddr, key})
	if c.set {
		mustSet(t, groups[2], key, "new")
	} else {
		origin.Store("new")
		mustRemove(t, groups[2], key)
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

func TestPurgeArrivingLateKeepsNewerSets(t *testing.T) {
	for name, ahead := range map[string]time.Duration{"": 0, "though a clock is ahead": time.Minute} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				// If a clock is ahead, only the replies to a broadcast tell the third node in time.
				nodes := s.start(3, func(i int, cfg *node.Config) {
					if ahead > 0 {
						broadcasting(i, cfg)
					}
				})
				groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
				key := ownedBy(nodes[2], "scores", 1)[0]
				mustSet(t, groups[2], key, "old")
				synctest.Wait()                                   // the members confirm the new group
				s.delayRequestsTo(nodes[2], 100*time.Millisecond) // so that their logs come late too
				for _, n := range nodes[:2] {
					seeGone(n, nodes[2])
				}
				clockOf(nodes[0]).Observe(uint64(time.Now().Add(ahead).UnixNano()))
				mustPurge(t, groups[0])
				time.Sleep(time.Microsecond)
				mustSet(t, groups[2], key, "new")
				time.Sleep(2 * time.Second) // the third node learns of the purge by gossip
				mustGet(t, groups[2], key, "new")
			})
		})
	}
}

func TestPurgeIsFinalThoughAClockIsAhead(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		synctest.Wait() // the members confirm the new group, which tells them each other's clocks
		ahead := uint64(time.Now().Add(clockAhead).UnixNano())
		clockOf(nodes[2]).Observe(ahead)
		key := ownedBy(nodes[2], "scores", 1)[0]
		mustSet(t, groups[2], key, "old")
		if clockOf(nodes[0]).Now() > ahead {
			t.Fatal("the first node has seen the clock that is ahead: the test shows nothing")
		}
		mustPurge(t, groups[0])
		for _, g := range groups {
			if v, err := g.Get(t.Context(), key); !errors.Is(err, node.ErrNotFound) {
				t.Errorf("Get = %q, %v after a purge", v, err)
			}
		}
	})
}

// TestSetVersionIsNewestDespiteSlowOwnerClock sets keys that were removed. They now belong to a
// member that has just joined, has seen no write yet, and has a clock that is behind.
func TestSetVersionIsNewestDespiteSlowOwnerClock(t *testing.T) {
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
					mustRemove(t, groups[0], key)
				}
				behind := s.behind(10 * time.Minute)
				groups = append(groups, nodetest.Group(t, []*node.Node{behind}, "scores", node.GroupConfig{Replicas: test.replicas})...)
				mustJoin(t, behind, nodes[0].Self().GossipAddr)
				mustSetAll(t, groups[test.writer], keys, "new")
				for _, g := range groups {
					mustGetAll(t, g, keys, "new")
				}
				mustRemove(t, groups[test.writer], keys...)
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
func TestWriteVersionsAreKnownOnEnteringRing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		behind := s.behind(10 * time.Minute)
		written := clockOf(nodes[0]).NowWrite()
		mustJoin(t, behind, nodes[0].Self().GossipAddr)
		if v := clockOf(behind).NowWrite(); v <= written {
			t.Errorf("its next write would be %v older than one from before it joined", time.Duration(written-v))
		}
	})
}

// Here the clock of a writer is behind. The owner takes the writes for late, but the writer still
// waits for the reply.
func TestWriteThatSeemsLateIsMade(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		behind := s.behind(40 * time.Millisecond)
		nodes = append(nodes, behind)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		mustJoin(t, behind, nodes[0].Self().GossipAddr)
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

// behind starts a node whose machine's clock is behind by a time, and that knows no other node.
func (s simulation) behind(by time.Duration) *node.Node {
	s.t.Helper()
	cfg := node.Config{Name: "behind", Gossip: "127.0.0.1:0"}
	machineOf(&cfg).ClockError = -by
	s.over(0, &cfg)
	return newNode(s.t, cfg)
}

func TestInvalidationInPartitionBeatsFastClockSet(t *testing.T) {
	for name, invalidate := range map[string]func(*node.Group) error{
		"Remove":       func(g *node.Group) error { return g.Remove(context.Background(), "key") },
		"RemovePrefix": func(g *node.Group) error { return g.RemovePrefix(context.Background(), "k") },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				f := newFleet(s, 1, time.Millisecond, map[string]node.GroupConfig{"scores": {Load: echo().load}})
				f.edit = func(cfg *node.Config) { machineOf(cfg).ClockError = 5 * time.Second }
				slow, fast := f.pods()[0].group("scores"), f.add(1)[0].group("scores")
				f.awaitComplete()
				s.net.Cut(func(from, to netip.Addr) bool { return from != to })
				time.Sleep(15 * time.Second)
				mustSet(t, fast, "key", "old")
				time.Sleep(time.Second)
				if err := invalidate(slow); err != nil {
					t.Fatal(err)
				}
				time.Sleep(10 * time.Second)
				mustSet(t, fast, "key2", "later")
				s.net.Cut(nil)
				time.Sleep(15 * time.Second)
				for _, g := range []*node.Group{slow, fast} {
					mustEcho(t, g, []string{"key"})
					mustGet(t, g, "key2", "later")
				}
			})
		})
	}
}
