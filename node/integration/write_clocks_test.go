package integration_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/inspect"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// crossing is a write of a key that has just moved. Its former owner has loaded a value whose
// version is a minute in the future, because its clock is ahead.
type crossing struct {
	set      bool // true: a Set; false: a Remove
	replicas int
	given    bool          // the old value is handed off to the new owner
	met      time.Duration // between the move and the write
}

func TestWriteIsFinalThoughAClockIsAhead(t *testing.T) {
	for name, c := range map[string]crossing{
		"Remove, and a hand-over":               {false, 1, true, aWhile},
		"Remove before the hand-over":           {false, 1, false, aWhile},
		"Remove with replicas":                  {false, 2, true, aWhile},
		"Remove where members have just met":    {false, 1, true, 0},
		"Set, and a hand-over":                  {true, 1, true, aWhile},
		"Set with replicas":                     {true, 2, false, aWhile},
		"Set with replicas, and with hand-over": {true, 2, true, aWhile},
		"Set where members have just met":       {true, 1, true, 0},
	} {
		t.Run(name, func(t *testing.T) { simulate(t, c.test) })
	}
}

func (c crossing) test(t *testing.T, s simulation) {
	nodes := s.start(3, func(i int, cfg *node.Config) {
		if i == 1 {
			machineOf(cfg).ClockError = clockAhead
		}
	})
	var db rows
	cfg := node.GroupConfig{Replicas: c.replicas, HotTTL: -1, Load: db.load}
	key := ownedInOrder(nodes, "scores")
	groups := nodetest.Group(t, nodes[1:], "scores", cfg)
	pauseFor(aWhile)
	mustGet(t, groups[0], key, "old")
	if !c.given {
		handoffOf(nodes[1]).Stop()
	}
	s.delayRequestsTo(nodes[0], 10*time.Millisecond) // so that the write can cross the handoff
	owner := newGroup(t, nodes[0], "scores", cfg)
	pauseFor(c.met)
	db.change()
	if c.set {
		mustSet(t, groups[1], key, "new")
	} else {
		mustRemove(t, groups[1], key)
	}
	for _, g := range append(groups, owner) {
		mustGet(t, g, key, "new")
	}
	nodes[0].Close() // the key returns
	for _, g := range groups {
		mustGet(t, g, key, "new")
	}
}

func TestPurgeArrivingLateKeepsNewerSets(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		keys, inside := ownedBy(nodes[1], "scores", 2), inspect.Of(groups[1])
		mustSetAll(t, groups[0], keys, "old")
		purge := message.Propagation{Action: message.Purge, View: inside.View().Tag}
		purge.Version = clockOf(nodes[1]).NowWrite()
		mustSet(t, groups[0], keys[0], "new")
		for range 2 { // it is repeated after a change of the view
			if ack := inside.Propagation.Serve(t.Context(), purge); ack.Err != nil {
				t.Fatal(ack.Err)
			}
			mustGet(t, groups[0], keys[0], "new")
			mustMiss(t, groups[0], keys[1])
		}
	})
}

func TestPurgeIsFinalThoughAClockIsAhead(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		settle() // the members confirm the new group, which tells them each other's clocks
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

func TestWriteVersionsAreKnownOnEnteringRing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		behind := s.behind(10 * time.Minute)
		written := clockOf(nodes[0]).NowWrite()
		mustJoin(t, behind, nodes[0].Self().GossipAddr)
		nodetest.WaitAgreed(t, append(nodes, behind)...)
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
	for name, invalidate := range map[string]func(*node.Group, string) error{
		"Remove":       func(g *node.Group, key string) error { return g.Remove(context.Background(), key) },
		"RemovePrefix": func(g *node.Group, _ string) error { return g.RemovePrefix(context.Background(), "k") },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				f := newFleet(s, 2, time.Millisecond, map[string]node.GroupConfig{"scores": {Load: echo().load}})
				f.edit = func(cfg *node.Config) { machineOf(cfg).ClockError = clockAhead }
				slow, fast := f.pods()[0].group("scores"), f.add(1)[0]
				f.awaitComplete()
				key := ownedBy(fast.Node, "scores", 1)[0]
				mustSet(t, fast.group("scores"), key, "old")
				f.silence(fast)
				time.Sleep(15 * time.Second)
				if err := invalidate(slow, key); err != nil {
					t.Fatal(err)
				}
				s.net.Cut(nil)
				f.awaitComplete()
				for _, p := range f.pods() {
					mustEcho(t, p.group("scores"), []string{key})
				}
			})
		})
	}
}
