package integration_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"runtime"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// Close is waiting for a load.
func TestClosingGroupServesNothingStale(t *testing.T) {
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
		if _, held := hook.Of(groups[0]).Held(quick); held {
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

func TestCloseDoesNotWaitForPrefixScan(t *testing.T) {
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

func TestRecreatedGroupResetsCounters(t *testing.T) {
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
		cfg.Listener, cfg.Gossip, machineOf(cfg).Gossip = l, ip(i).String()+":0", host
		machineOf(cfg).Dial = func(ctx context.Context, _, addr string) (net.Conn, error) {
			return host.Dial(ctx, netip.MustParseAddrPort(addr))
		}
	})
	a := away{s, nodes, nodetest.Group(s.t, nodes, "scores", cfg), ownedBy(nodes[members-1], "scores", 200)}
	mustSetAll(s.t, a.groups[0], a.keys, "v")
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

// The journal of the writes that a member has missed ends with its group.
func TestClosedGroupRevivesNoValueOfAnExcludedMember(t *testing.T) {
	for name, again := range map[string]bool{"closed": false, "made again": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				a := s.cutOffLast(3, node.GroupConfig{})
				mustSet(t, a.groups[0], a.keys[0], "new")
				for _, g := range a.groups[:2] {
					g.Close()
				}
				if again {
					nodetest.Group(t, a.nodes[:2], "scores", node.GroupConfig{})
				}
				mustMiss(t, a.heal(), a.keys[0])
			})
		})
	}
}

// Unwritten values return unless a journal has overflowed, or its member has left. Written ones
// never do.
func TestExcludedMemberGetsBackOnlyUnwrittenKeys(t *testing.T) {
	for name, c := range testenv.Only(map[string]struct {
		replaced     bool
		others, want int
	}{
		"from the same members": {want: 100},
		"from their successors": {replaced: true},
		"after an overflow":     {others: 1500},
	}, "from the same members", "after an overflow") {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				cfg := node.GroupConfig{MaxBytes: 256 << 10}
				a := s.cutOffLast(3, cfg)
				if err := errors.Join(a.groups[0].Remove(t.Context(), a.keys[:100]...), a.groups[0].Remove(t.Context(), testKeys(c.others)...)); err != nil {
					t.Fatal(err)
				}
				for i := 0; c.replaced && i < 2; i++ {
					next := s.restart("next"+strconv.Itoa(i), a.nodes[1].Self().GossipAddr)
					nodetest.Group(t, []*node.Node{next}, "scores", cfg)
					time.Sleep(10 * time.Second)
					mustLeave(t, a.nodes[i])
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
				if found < c.want {
					t.Errorf("%d of 100 values are left that nobody has written", found)
				}
			})
		})
	}
}

// allocatedBy returns how many bytes f allocates, with the work that it leaves to the background.
func allocatedBy(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	synctest.Wait()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// costsOfGroups returns the bytes that each step in the life of a node allocates for each group.
func costsOfGroups(t *testing.T, count int) map[string]uint64 {
	costs, dir := map[string]uint64{}, t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var n *node.Node
		groups := make([]*node.Group, count)
		step := func(name string, f func() error) {
			costs[name] = allocatedBy(func() {
				if err := f(); err != nil {
					t.Fatalf("%s: %v", name, err)
				}
				time.Sleep(100 * time.Millisecond) // the changes of the groups are batched
			}) / uint64(count)
		}
		each := func(f func(i int) error) (err error) {
			for i := 0; i < count && err == nil; i++ {
				err = f(i)
				synctest.Wait() // or one run of the background would stand for many groups
			}
			return err
		}
		start := func() (err error) {
			if n, err = node.New(node.Config{Name: "a", SnapshotDir: dir}); err != nil {
				return err
			}
			return each(func(i int) (err error) {
				groups[i], err = n.NewGroup(strconv.Itoa(i), node.GroupConfig{MaxBytes: 1 << 20})
				return err
			})
		}
		step("start", start)
		for _, g := range groups {
			mustSet(t, g, "Tom", "630")
		}
		step("leave", func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			return n.Leave(ctx)
		})
		step("restore", start)
		defer n.Close()
		mustGet(t, groups[count-1], "Tom", "630")
		step("resize", func() error { return each(func(i int) error { return groups[i].Resize(2 << 20) }) })
		step("close", func() error { return each(func(i int) error { return groups[i].Close() }) })
	})
	return costs
}

func TestGroupCostIsIndependentOfGroupCount(t *testing.T) {
	testenv.SkipUnderRace(t, "it measures memory")
	few, many := costsOfGroups(t, 200), costsOfGroups(t, 3000)
	for step, bytes := range many {
		if bytes > few[step]+few[step]/4+1000 {
			t.Errorf("%s: %d bytes for each of 3,000 groups, but %d for each of 200", step, bytes, few[step])
		}
	}
}
