package node_test

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// simulation is a network in memory, within a synctest bubble. Time passes there only while all
// goroutines are blocked. So nothing takes long because the machine is busy, and tests can rely on
// counts. A goroutine that never blocks stops the time.
type simulation struct {
	t     testing.TB
	net   *simnet.Network
	jumps *sync.Map // the address of a node to how far its clock has jumped, as an *atomic.Int64
}

// simulate runs a test in a simulation.
func simulate(t *testing.T, test func(*testing.T, simulation)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, simulation{t, simnet.New(simnet.Config{}), new(sync.Map)}) })
}

// start starts a cluster of n nodes.
func (s simulation) start(n int, edit ...func(int, *node.Config)) []*node.Node {
	s.t.Helper()
	return nodetest.Start(s.t, n, append(edit, s.over)...)
}

// broadcasting has nodes take each other for members of an earlier release. They lend nothing, and
// tell each other of all writes.
func broadcasting(_ int, cfg *node.Config) { cfg.Machine().SeemsOld = true }

// loaded starts nodes with a group that has loaded some keys from an origin. It also returns the
// group's configuration, for further nodes.
func (s simulation) loaded(n int, o *origin, keys []string) ([]*node.Node, []*node.Group, node.GroupConfig) {
	s.t.Helper()
	nodes, cfg := s.start(n), node.GroupConfig{Load: o.load, HotTTL: -1}
	groups := nodetest.Group(s.t, nodes, "scores", cfg)
	for _, key := range keys {
		mustGet(s.t, groups[0], key, key)
	}
	return nodes, groups, cfg
}

// restart starts a node, and lets it join a cluster. If name is empty, it gets a new name.
func (s simulation) restart(name, seed string) *node.Node {
	s.t.Helper()
	n := s.node(name)
	if err := n.Join(s.t.Context(), seed); err != nil {
		s.t.Fatal(err)
	}
	return n
}

// node starts a node that knows no other one. If name is empty, it gets a new name.
func (s simulation) node(name string) *node.Node {
	s.t.Helper()
	cfg := node.Config{Name: name, Gossip: "127.0.0.1:0"}
	s.over(0, &cfg)
	n, err := node.New(cfg)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { n.Close() })
	return n
}

// usedAlone starts a node that knows no other one, and sets keys there. Then the cluster sets them
// to "new".
func (s simulation) usedAlone(name string, cluster *node.Group, keys []string) (*node.Node, *node.Group) {
	s.t.Helper()
	n := s.node(name)
	alone := nodetest.Group(s.t, []*node.Node{n}, cluster.Name(), node.GroupConfig{})[0]
	for _, key := range keys {
		mustSet(s.t, alone, key, "alone")
	}
	time.Sleep(time.Second)
	for _, key := range keys {
		mustSet(s.t, cluster, key, "new")
	}
	return n, alone
}

// client returns a client that connects over the simulated network.
func (s simulation) client(cfg node.ClientConfig) *node.Client {
	s.t.Helper()
	cfg.Machine().Dial = s.dial
	c, err := node.NewClient(cfg)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(c.Close)
	return c
}

// over makes a node listen, gossip and connect on the simulated network.
func (s simulation) over(_ int, cfg *node.Config) {
	if cfg.Listener == nil {
		cfg.Listener = s.listen()
	}
	cfg.Listen = ""
	cfg.Machine().Gossip, cfg.Machine().Dial = s.net.Host(loopback), s.dial
	jumped := new(atomic.Int64)
	s.jumps.Store(cfg.Listener.Addr().String(), jumped)
	cfg.Machine().Stood = func() time.Duration { return -time.Duration(jumped.Load()) }
}

// wake makes a node find that it was paused for d until now.
func (s simulation) wake(n *node.Node, d time.Duration) {
	jumped, _ := s.jumps.Load(n.Self().HTTPAddr)
	jumped.(*atomic.Int64).Add(int64(d))
	n.Tenure().CheckPause(time.Now())
}

func (s simulation) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	return s.net.Host(loopback).Dial(ctx, to)
}

func (s simulation) listen() net.Listener {
	s.t.Helper()
	_, l, err := s.net.Host(loopback).Listen(netip.AddrPortFrom(loopback, 0))
	if err != nil {
		s.t.Fatal(err)
	}
	return l
}

var loopback = netip.MustParseAddr("127.0.0.1")

// Gossip reaches the members at different times, so their views may differ. The following functions
// give one node another view. From then on, gossip no longer changes that node's view.

// snapshots numbers the snapshots that tests make. They are newer than all that come from gossip.
var snapshots atomic.Uint64

// seeEdited gives a node the snapshot that gossip has told it, after edit has changed a copy.
func seeEdited(n *node.Node, edit func(*membership.Snapshot)) {
	snapshot := n.Cluster().Snapshot()
	snapshot.Version = 1<<32 + snapshots.Add(1)
	snapshot.Members, snapshot.Left = slices.Clone(snapshot.Members), slices.Clone(snapshot.Left)
	edit(&snapshot)
	n.Peers().Apply(snapshot)
}

// seeAll gives a node the view that gossip has told it so far.
func seeAll(n *node.Node) { seeEdited(n, func(*membership.Snapshot) {}) }

// seeRing makes a node see only some members on the ring. It sees the others as draining.
func seeRing(n *node.Node, ring ...*node.Node) {
	drain := func(members []membership.Member) []membership.Member {
		for i, m := range members {
			members[i].Draining = !isAmong(m, ring)
		}
		return members
	}
	if !n.Peers().View().Static {
		seeEdited(n, func(s *membership.Snapshot) { drain(s.Members) })
		return
	}
	var members []membership.Member
	for _, m := range n.Members() {
		members = append(members, membership.Member{Name: m.Name, HTTPAddr: m.HTTPAddr, Weight: m.Weight})
	}
	n.Peers().SetStatic(n.Self().Name, drain(members))
}

// seeHeavy makes a node see some members with the largest weight, so that they own nearly all keys.
// Use it only for reads: the order of writes assumes that the weight of a process never changes.
func seeHeavy(n *node.Node, heavy ...*node.Node) {
	seeEdited(n, func(s *membership.Snapshot) {
		for i, m := range s.Members {
			if isAmong(m, heavy) {
				s.Members[i].Weight = node.MaxWeight
			}
		}
	})
}

func isAmong(m membership.Member, nodes []*node.Node) bool {
	return slices.ContainsFunc(nodes, func(n *node.Node) bool { return n.Self().Name == m.Name })
}

// seeFailed makes a node take a member for failed.
func seeFailed(n, member *node.Node) {
	seeEdited(n, func(s *membership.Snapshot) { takeOut(s, member) })
}

// seeGone makes a node believe that a member has left. So the node tells it of no writes.
func seeGone(n, member *node.Node) {
	seeEdited(n, func(s *membership.Snapshot) { s.Left = append(s.Left, takeOut(s, member)) })
}

func takeOut(s *membership.Snapshot, member *node.Node) membership.Member {
	i := slices.IndexFunc(s.Members, func(m membership.Member) bool { return m.Name == member.Self().Name })
	m := s.Members[i]
	s.Members = slices.Delete(s.Members, i, i+1)
	return m
}

// endWarming waits until nodes that have just met load keys without asking previous owners.
func endWarming() { time.Sleep(peers.WarmFor + handoff.TimeFor(node.DefaultMaxBytes) + time.Second) }
