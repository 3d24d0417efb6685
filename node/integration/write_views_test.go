package integration_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"reflect"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestSetDelayedPastRemovalSkipsLaterJoiner(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, cfg := s.start(4), node.GroupConfig{Replicas: 4}
		groups := nodetest.Group(t, nodes, "scores", cfg)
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
		settle() // only the Set's first message is slow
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

// silence drops all packets from and to a pod, which still runs.
func (f *fleet) silence(p *pod) {
	ip := netip.MustParseAddrPort(p.Self().HTTPAddr).Addr()
	f.net.Cut(func(from, to netip.Addr) bool { return (from == ip) != (to == ip) })
}

func nodesOfPods(pods []*pod) (nodes []*node.Node) {
	for _, p := range pods {
		nodes = append(nodes, p.Node)
	}
	return nodes
}

// wantNotOld fails if a Get returns the value "old". It may fail otherwise.
func wantNotOld(t *testing.T, g *node.Group, keys ...string) {
	t.Helper()
	for _, key := range keys {
		if v, err := g.Get(t.Context(), key); err == nil && v.String() == "old" {
			t.Errorf("%s has its old value", key)
		}
	}
}

func TestWriteWaitsForExclusionOfSilentHolder(t *testing.T) {
	for name, silent := range map[string]int{"owner": 0, "replica": 1} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				f := newFleet(s, 3, time.Millisecond, map[string]node.GroupConfig{"scores": {Replicas: 2}})
				pods := f.pods()
				key, writer := ownedInOrder(nodesOfPods(pods), "scores"), pods[2].group("scores")
				mustSet(t, writer, key, "old")
				f.silence(pods[silent])
				began := time.Now()
				err := writer.Set(t.Context(), key, node.Value{Data: []byte("new")})
				if _, isUnknown := errors.AsType[*node.UnreachableError](err); isUnknown && silent == 0 {
					err = writer.Set(t.Context(), key, node.Value{Data: []byte("new")}) // the owner may have got the first
				}
				if took := time.Since(began); err != nil || took > 8*time.Second {
					t.Fatalf("got %v after %v", err, took)
				}
				if authorityOf(pods[silent].Node).Serves() {
					t.Error("the silent member still has a lease")
				}
				wantNotOld(t, pods[silent].group("scores"), key)
				f.net.Cut(nil)
				f.awaitComplete()
				for _, p := range pods {
					mustGet(t, p.group("scores"), key, "new")
				}
			})
		})
	}
}

// counters increments some keys all the time, and knows the range of each.
type counters struct {
	keys         []string
	sure, unsure []atomic.Int64
}

func (c *counters) increment(ctx context.Context, g *node.Group) {
	i := rand.N(len(c.keys))
	if _, err := g.Update(ctx, c.keys[i], count(1)); err == nil {
		c.sure[i].Add(1)
	} else {
		c.unsure[i].Add(1)
	}
}

func (c *counters) check(t *testing.T, g *node.Group) {
	t.Helper()
	for i, key := range c.keys {
		v, err := g.Get(t.Context(), key)
		got, _ := strconv.ParseInt(v.String(), 10, 64)
		if sure, unsure := c.sure[i].Load(), c.unsure[i].Load(); got < sure || got > sure+unsure {
			t.Errorf("%s is %d after %d increments and %d that failed: %v", key, got, sure, unsure, err)
		}
	}
}

// The crash comes at a random step of the other change.
func TestOneCrashLosesNoAcknowledgedIncrement(t *testing.T) {
	for _, name := range []string{"alone", "during a join", "of a joiner", "during a leave", "of a leaver"} {
		t.Run(name, func(t *testing.T) {
			for range testenv.Size(1, 8) {
				simulate(t, func(t *testing.T, s simulation) { crashWhileCounting(t, s, name) })
			}
		})
	}
}

func crashWhileCounting(t *testing.T, s simulation, when string) {
	const keys = 60
	f := newFleet(s, 4, time.Millisecond, map[string]node.GroupConfig{"scores": {Replicas: 2}})
	pods := f.pods()
	rand.Shuffle(len(pods), reflect.Swapper(pods))
	g, victim := pods[0].group("scores"), pods[1]
	c := counters{testKeys(keys), make([]atomic.Int64, keys), make([]atomic.Int64, keys)}
	for range 3 * keys {
		c.increment(t.Context(), g)
	}
	stop := every(2*time.Millisecond, func() { c.increment(t.Context(), g) })
	var changing sync.WaitGroup
	switch when {
	case "during a join", "of a joiner":
		joiner := f.start()
		if when == "of a joiner" {
			victim = joiner
		} else {
			f.admit(joiner)
		}
		changing.Go(func() { _ = joiner.Join(t.Context(), pods[0].Self().GossipAddr) })
	case "during a leave":
		changing.Go(func() { f.leave(pods[2]) })
	case "of a leaver":
		changing.Go(func() { _ = victim.Leave(t.Context()) })
	}
	after := rand.N(60 * time.Millisecond)
	t.Logf("the crash comes after %v", after)
	time.Sleep(after)
	f.crash(victim)
	time.Sleep(100 * time.Millisecond)
	stop()
	changing.Wait()
	c.check(t, g)
	f.awaitComplete()
	c.check(t, g)
}

// sweeps are the invalidations of many keys.
var sweeps = map[string]func(context.Context, *node.Group) error{
	"Purge":        func(ctx context.Context, g *node.Group) error { return g.Purge(ctx) },
	"RemovePrefix": func(ctx context.Context, g *node.Group) error { return g.RemovePrefix(ctx, "user:") },
}

func TestPurgeIsFinalDuringViewChanges(t *testing.T) {
	changes := map[string]func(*fleet){
		"a join":          func(f *fleet) { f.add(1) },
		"a leave":         func(f *fleet) { f.leave(f.pods()[1]) },
		"a crash":         func(f *fleet) { f.crash(f.pods()[1]) },
		"a silent member": func(f *fleet) { f.silence(f.pods()[1]) },
	}
	for kind, sweep := range sweeps {
		for name, change := range changes {
			t.Run(kind+"/"+name, func(t *testing.T) {
				simulate(t, func(t *testing.T, s simulation) {
					f := newFleet(s, 3, time.Millisecond, map[string]node.GroupConfig{"scores": {Replicas: 2}})
					g, keys := f.pods()[2].group("scores"), testKeys(50)
					mustSetAll(t, g, keys, "old")
					var changing sync.WaitGroup
					changing.Go(func() { change(f) })
					time.Sleep(rand.N(30 * time.Millisecond))
					began := time.Now()
					if err := sweep(t.Context(), g); err != nil || time.Since(began) > 8*time.Second {
						t.Errorf("got %v after %v", err, time.Since(began))
					}
					wantNotOld(t, g, keys...)
					mustSetAll(t, g, keys[:10], "new")
					changing.Wait()
					f.net.Cut(nil)
					f.awaitComplete()
					for _, p := range f.pods() {
						wantNotOld(t, p.group("scores"), keys...)
						mustGetAll(t, p.group("scores"), keys[:10], "new")
					}
				})
			})
		}
	}
}

// A member that has left is a client of the cluster until it closes.
func TestPurgeWorksFromOutsideTheView(t *testing.T) {
	for kind, sweep := range sweeps {
		t.Run(kind, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				var groups []*node.Group
				swept := errors.New("BeforeClose was not called")
				nodes := s.start(3, func(i int, cfg *node.Config) {
					if i == 0 {
						cfg.BeforeClose = func(ctx context.Context) { swept = sweep(ctx, groups[0]) }
					}
				})
				groups = nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2})
				keys := testKeys(20)
				mustSetAll(t, groups[0], keys, "old")
				if err := errors.Join(nodes[0].Leave(t.Context()), swept); err != nil {
					t.Fatal(err)
				}
				wantNotOld(t, groups[1], keys...)
			})
		})
	}
}

// The holds of a purge must not last until the silent member is excluded.
func TestPurgeDelaysWritesBrieflyDespiteSilentMember(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedBy(nodes[1], "scores", 1)[0]
		stoppers[2].stop()
		var purging sync.WaitGroup
		purging.Go(func() { mustPurge(t, groups[0]) })
		settle()
		began := time.Now()
		if mustSet(t, groups[1], key, "new"); time.Since(began) > 2500*time.Millisecond {
			t.Errorf("the Set took %v", time.Since(began))
		}
		purging.Wait()
		mustGet(t, groups[1], key, "new")
	})
}
