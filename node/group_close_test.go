package node_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestAGroupThatWaitsForALoadToCloseServesNothingOld(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		keys := ownedBy(nodes[0], "scores", 2)
		quick, slow := keys[0], keys[1]
		var state atomic.Int64
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: func(ctx context.Context, key string) (node.Value, error) {
			v, takes := node.Value{Data: []byte(strconv.FormatInt(state.Load(), 10))}, time.Second
			if key == slow {
				takes *= 5
			}
			return v, sleep(ctx, takes)
		}})
		for _, key := range keys {
			go wantGet(t, groups[0], key, "0")
		}
		time.Sleep(time.Second / 2)
		go groups[0].Close()
		time.Sleep(time.Second)
		state.Store(1)
		began := time.Now()
		if err := groups[1].Remove(t.Context(), keys...); err != nil || time.Since(began) > 100*time.Millisecond {
			t.Errorf("Remove returned %v after %v", err, time.Since(began))
		}
		if _, held := groups[0].Held(quick); held {
			t.Error("it has stored a load")
		}
		for what, err := range map[string]error{
			"Get of a loaded key":   second(groups[0].Get(t.Context(), quick)),
			"Get of a running load": second(groups[0].Get(t.Context(), slow)),
			"GetMany":               second(groups[0].GetMany(t.Context(), keys)),
			"Set":                   groups[0].Set(t.Context(), quick, node.Value{}),
		} {
			if !errors.Is(err, node.ErrClosed) {
				t.Errorf("%s: %v, want ErrClosed", what, err)
			}
		}
		mustGet(t, groups[2], slow, "1")
	})
}

func TestCloseDoesNotWaitForTheScanAfterARemovalByPrefix(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		g := outdated(t, s.start(1), 1, "key")[0]
		err := g.RemovePrefix(t.Context(), "k")
		began := time.Now()
		if err = errors.Join(err, g.Close()); err != nil || time.Since(began) > 0 {
			t.Errorf("Close returned %v after %v", err, time.Since(began))
		}
	})
}

func TestCloseDoesNotWaitForTheWritesOfOtherGroups(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(2)
		busy := nodetest.Group(t, nodes, "busy", node.GroupConfig{Replicas: 2})[0]
		idle := nodetest.Group(t, nodes, "idle", node.GroupConfig{})[0]
		key := ownedBy(nodes[0], "busy", 1)[0]
		mustSet(t, busy, key, "v")
		stoppers[1].stop()
		defer stoppers[1].resume()
		go busy.Remove(t.Context(), key)
		time.Sleep(10 * time.Millisecond)
		began := time.Now()
		if err := idle.Close(); err != nil || time.Since(began) > 0 {
			t.Errorf("Close returned %v after %v", err, time.Since(began))
		}
	})
}

func TestAGroupThatIsMadeAgainInheritsNoCounts(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		cfg := node.GroupConfig{Load: echo().load}
		groups := nodetest.Group(t, nodes, "scores", cfg)
		key := ownedBy(nodes[1], "scores", 1)[0]
		mustBorrow(t, groups[0], key, key)
		groups[0].Close()
		time.Sleep(time.Minute) // heartbeats go on for a while
		if n := requests(nodetest.Group(t, nodes[:1], "scores", cfg)[0]); n > 0 {
			t.Errorf("it counts %d requests", n)
		}
	})
}

// away is a cluster whose last member is cut off. It holds keys that the others have taken over.
type away struct {
	simulation
	nodes  []*node.Node
	groups []*node.Group
	keys   []string
}

func (s simulation) cutOffLast(members int, cfg node.GroupConfig) away {
	s.t.Helper()
	ip := func(i int) netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 0, byte(1 + i)}) }
	nodes := nodetest.Start(s.t, members, s.over, func(i int, cfg *node.Config) {
		host := s.net.Host(ip(i))
		_, l, err := host.Listen(netip.AddrPortFrom(ip(i), 0))
		if err != nil {
			s.t.Fatal(err)
		}
		cfg.Listener.Close()
		cfg.Listener, cfg.Gossip, cfg.Machine().Gossip = l, ip(i).String()+":0", host
		cfg.Machine().Dial = func(ctx context.Context, _, addr string) (net.Conn, error) {
			return host.Dial(ctx, netip.MustParseAddrPort(addr))
		}
	})
	a := away{s, nodes, nodetest.Group(s.t, nodes, "scores", cfg), ownedBy(nodes[members-1], "scores", 200)}
	for _, key := range a.keys {
		mustSet(s.t, a.groups[0], key, "v")
	}
	time.Sleep(5 * time.Second) // so that no log sends these writes
	s.net.Cut(func(from, to netip.Addr) bool { return (from == ip(members-1)) != (to == ip(members-1)) })
	time.Sleep(40 * time.Second)
	return a
}

// heal ends the partition, and returns the group of the last member once that has caught up.
func (a away) heal() *node.Group {
	a.net.Cut(nil)
	join(a.t, a.nodes[len(a.nodes)-1], a.nodes[0])
	time.Sleep(30 * time.Second)
	return a.groups[len(a.groups)-1]
}

func countHeld(g *node.Group, keys []string) (n int) {
	for _, key := range keys {
		if _, held := g.Held(key); held {
			n++
		}
	}
	return n
}

func TestJournalClosedGroupCostsAMemberItsValuesOnlyIfThatHasMissedWrites(t *testing.T) {
	for name, c := range map[string]struct{ writes, again bool }{
		"no writes": {false, true}, "writes": {true, false}, "writes, and made again": {true, true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				a := s.cutOffLast(2, node.GroupConfig{})
				want := len(a.keys)
				if c.writes {
					want = 0
					mustSet(t, a.groups[0], a.keys[0], "new")
				}
				if a.groups[0].Close(); c.again {
					nodetest.Group(t, a.nodes[:1], "scores", node.GroupConfig{})
				}
				if n := countHeld(a.heal(), a.keys); n != want {
					t.Errorf("it holds %d values, want %d", n, want)
				}
			})
		})
	}
}

func TestJournalMemberThatHasMissedMoreThanAJournalHoldsKeepsOtherKeys(t *testing.T) {
	for name, replaced := range map[string]bool{"from the same members": false, "from their successors": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				cfg := node.GroupConfig{MaxBytes: 256 << 10}
				a := s.cutOffLast(3, cfg)
				if err := errors.Join(a.groups[0].Remove(t.Context(), a.keys[:100]...), a.groups[0].Remove(t.Context(), testKeys(1500)...)); err != nil {
					t.Fatal(err)
				}
				for i := 0; replaced && i < 2; i++ {
					next := s.restart("next"+strconv.Itoa(i), a.nodes[1].Self().GossipAddr)
					nodetest.Group(t, []*node.Node{next}, "scores", cfg)
					time.Sleep(10 * time.Second)
					if err := a.nodes[i].Leave(t.Context()); err != nil {
						t.Fatal(err)
					}
					a.nodes[i] = next
				}
				g, found := a.heal(), 0
				for i, key := range a.keys {
					if i < 100 {
						mustMiss(t, g, key)
					} else if _, err := g.Get(t.Context(), key); err == nil {
						found++
					}
				}
				if found < 98 {
					t.Errorf("%d of 100 values are left that nobody has written", found)
				}
			})
		})
	}
}

func TestJournalJoinerWithAFullJournalReplacesOnlyWhatItHasWritten(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		cfg := node.GroupConfig{MaxBytes: 1 << 20}
		first, joiner := s.node("first"), s.node("joiner")
		g, busy := nodetest.Group(t, []*node.Node{first}, "scores", cfg)[0], nodetest.Group(t, []*node.Node{joiner}, "scores", cfg)[0]
		keys := testKeys(200)
		for _, key := range keys {
			mustSet(t, g, key, "v")
		}
		time.Sleep(time.Second)
		if err := errors.Join(busy.Remove(t.Context(), keys[0]), busy.RemovePrefix(t.Context(), keys[199])); err != nil {
			t.Fatal(err)
		}
		for i := range 2500 {
			mustSet(t, busy, "other"+strconv.Itoa(i), "v")
		}
		join(t, joiner, first)
		time.Sleep(10 * time.Second)
		mustMiss(t, g, keys[0])
		mustMiss(t, g, keys[199])
		for _, key := range keys[1:199] {
			mustGet(t, g, key, "v")
		}
	})
}
