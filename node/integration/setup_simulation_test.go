package integration_test

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/transport"
)

// simulation is a network in memory, within a synctest bubble. Time passes there only while all
// goroutines are blocked. So nothing takes long because the machine is busy, and tests can rely on
// counts. A goroutine that never blocks stops the time.
type simulation struct {
	t     testing.TB
	net   *simnet.Network
	jumps *sync.Map // the address of a node to how far its clock has jumped, as an *atomic.Int64
}

// latency is that of the simulated network. It makes a message arrive only after all members have
// done what they can without it. Otherwise one member could finish a whole exchange while another
// waits for the CPU, and the order of events would depend on the machine's load.
const latency = time.Microsecond

// moment is enough simulated time for a chain of messages, and less than any timer of a member.
const moment = 200 * latency

// settle lets the messages arrive that are on their way, and those that they cause.
func settle() {
	time.Sleep(moment)
	synctest.Wait()
}

// simulate runs a test in a simulation.
func simulate(t *testing.T, test func(*testing.T, simulation)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(8 * node.GossipLAN().ProbeInterval) }) // see Node.Close
		test(t, simulation{t, simnet.New(simnet.Config{Delay: latency}), new(sync.Map)})
	})
}

// start starts a cluster of n nodes.
func (s simulation) start(n int, edit ...func(int, *node.Config)) []*node.Node {
	s.t.Helper()
	isStatic := false
	noteMode := func(_ int, cfg *node.Config) { isStatic = cfg.Cluster == staticCluster }
	nodes := nodetest.Start(s.t, n, append(edit, s.over, noteMode)...)
	if isStatic {
		setPeers(s.t, nodes)
	}
	return nodes
}

// withStaticList has simulation.start give the nodes a static member list. It supplies their seeds.
func withStaticList(_ int, cfg *node.Config) { cfg.Cluster = staticCluster }

const staticCluster = "static"

// setPeers gives all nodes a static list of each other.
func setPeers(t testing.TB, nodes []*node.Node) {
	t.Helper()
	var urls []string
	for _, n := range nodes {
		urls = append(urls, "http://"+n.Self().HTTPAddr)
	}
	for _, n := range nodes {
		if err := n.SetPeers(urls...); err != nil {
			t.Fatal(err)
		}
	}
}

// loaded starts nodes with a group that has loaded some keys from an origin. It also returns the
// group's configuration, for further nodes.
func (s simulation) loaded(n int, o *origin, keys []string) ([]*node.Node, []*node.Group, node.GroupConfig) {
	s.t.Helper()
	nodes, cfg := s.start(n), node.GroupConfig{Load: o.load, HotTTL: -1}
	groups := nodetest.Group(s.t, nodes, "scores", cfg)
	mustEcho(s.t, groups[0], keys)
	return nodes, groups, cfg
}

// restart starts a node, and lets it join a cluster. If name is empty, it gets a new name.
func (s simulation) restart(name, seed string) *node.Node {
	s.t.Helper()
	n := s.node(name)
	mustJoin(s.t, n, seed)
	return n
}

// node starts a node that knows no other one. If name is empty, it gets a new name.
func (s simulation) node(name string) *node.Node {
	s.t.Helper()
	cfg := node.Config{Name: name, Gossip: "127.0.0.1:0"}
	s.over(0, &cfg)
	return newNode(s.t, cfg)
}

// usedAlone starts a node that knows no other one, and sets keys there. Then the cluster sets them
// to "new".
func (s simulation) usedAlone(name string, cluster *node.Group, keys []string) (*node.Node, *node.Group) {
	s.t.Helper()
	n := s.node(name)
	alone := newGroup(s.t, n, cluster.Name(), node.GroupConfig{})
	mustSetAll(s.t, alone, keys, "alone")
	time.Sleep(time.Second)
	mustSetAll(s.t, cluster, keys, "new")
	return n, alone
}

// client returns a client that connects over the simulated network.
func (s simulation) client(cfg node.ClientConfig) *node.Client {
	s.t.Helper()
	clientMachineOf(&cfg).Dial = s.dial
	return newClient(s.t, cfg)
}

// over makes a node listen, gossip and connect on the simulated network.
func (s simulation) over(_ int, cfg *node.Config) {
	if cfg.Listener == nil {
		cfg.Listener = s.listen()
	}
	cfg.Listen = ""
	machineOf(cfg).Gossip, machineOf(cfg).Dial = s.net.Host(loopback), s.dial
	jumped := new(atomic.Int64)
	s.jumps.Store(cfg.Listener.Addr().String(), jumped)
	machineOf(cfg).Stood = func() time.Duration { return -time.Duration(jumped.Load()) }
}

// suspend lets time pass while the monotonic clock of a node stands still.
func (s simulation) suspend(n *node.Node, d time.Duration) {
	for range d / time.Second {
		time.Sleep(time.Second)
		jumped, _ := s.jumps.Load(n.Self().HTTPAddr)
		jumped.(*atomic.Int64).Add(-int64(time.Second))
	}
}

// wake makes a node find that it was paused for d until now.
func (s simulation) wake(n *node.Node, d time.Duration) {
	jumped, _ := s.jumps.Load(n.Self().HTTPAddr)
	jumped.(*atomic.Int64).Add(int64(d))
}

func (s simulation) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	return s.net.Host(loopback).Dial(ctx, to)
}

func (s simulation) listen() net.Listener { return s.listenAt("127.0.0.1:0") }

func (s simulation) listenAt(addr string) net.Listener {
	s.t.Helper()
	_, l, err := s.net.Host(loopback).Listen(netip.MustParseAddrPort(addr))
	if err != nil {
		s.t.Fatal(err)
	}
	return l
}

var loopback = netip.MustParseAddr("127.0.0.1")

// endWarming waits until nodes that have just met load keys without asking previous owners.
func endWarming() { time.Sleep(2 * time.Second) }

// startStoppable starts a cluster whose members can be kept from reading requests. They still
// gossip.
func (s simulation) startStoppable(n int) (nodes []*node.Node, stoppers []*stopper) {
	s.t.Helper()
	nodes = s.start(n, func(_ int, cfg *node.Config) {
		l := stoppable(s.listen())
		cfg.Listener, stoppers = l, append(stoppers, l)
	})
	for _, l := range stoppers {
		s.t.Cleanup(l.resume) // runs before Close, which waits for open requests
	}
	return nodes, stoppers
}

// delayRequestsTo delays the requests to a node, and their replies.
func (s simulation) delayRequestsTo(n *node.Node, d time.Duration) {
	port := netip.MustParseAddrPort(n.Self().HTTPAddr).Port()
	s.net.Shape(func(p simnet.Path) simnet.Link {
		if p.Port == port {
			return simnet.Link{Delay: d}
		}
		return simnet.Link{}
	})
}

// fixedPeers starts n nodes that know each other without gossip. The stopper is that of the last
// one.
func (s simulation) fixedPeers(n int) ([]*node.Node, *stopper) {
	s.t.Helper()
	nodes, stoppers := s.stoppablePeers(n)
	return nodes, stoppers[n-1]
}

func (s simulation) stoppablePeers(n int) ([]*node.Node, []*stopper) {
	s.t.Helper()
	var nodes []*node.Node
	var stoppers []*stopper
	for range n {
		l := stoppable(s.listen())
		cfg := node.Config{Listener: l}
		s.over(0, &cfg)
		started := newNode(s.t, cfg)
		s.t.Cleanup(l.resume) // runs before Close, which waits for open requests
		nodes, stoppers = append(nodes, started), append(stoppers, l)
	}
	setPeers(s.t, nodes)
	nodetest.WaitAgreed(s.t, nodes...)
	return nodes, stoppers
}

// stopper is a listener whose connections can be stopped. They stay open then, and nothing is read
// from them, as if the process had got SIGSTOP.
type stopper struct {
	net.Listener
	mu   sync.Mutex
	gate chan struct{} // guarded by mu; closed while the connections are read
}

func stoppable(l net.Listener) *stopper {
	s := &stopper{Listener: l, gate: make(chan struct{})}
	close(s.gate)
	return s
}

func (s *stopper) Accept() (net.Conn, error) {
	c, err := s.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &stoppedConn{c, s}, nil
}

func (s *stopper) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-s.gate:
		s.gate = make(chan struct{})
	default: // it is stopped already
	}
}

func (s *stopper) resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-s.gate:
	default:
		close(s.gate)
	}
}

func (s *stopper) wait() {
	s.mu.Lock()
	gate := s.gate
	s.mu.Unlock()
	<-gate
}

type stoppedConn struct {
	net.Conn
	s *stopper
}

func (c *stoppedConn) Read(b []byte) (int, error) {
	c.s.wait()
	n, err := c.Conn.Read(b)
	c.s.wait() // the stop may have come while Read waited
	return n, err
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
