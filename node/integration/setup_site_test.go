package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func hostIP(host int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, byte(host)}) }

func seedAt(host int) string { return netip.AddrPortFrom(hostIP(host), 7946).String() }

// memberOn starts a member on a host of its own. It has joined nobody.
func (s simulation) memberOn(host int, edits ...func(*node.Config)) *node.Node {
	s.t.Helper()
	return newNode(s.t, s.configOn(host, s.net.Host(hostIP(host)), edits...))
}

func (s simulation) configOn(host int, network membership.Network, edits ...func(*node.Config)) node.Config {
	s.t.Helper()
	_, listener, err := network.Listen(netip.AddrPortFrom(hostIP(host), 9999))
	if err != nil {
		s.t.Fatal(err)
	}
	cfg := node.Config{Name: fmt.Sprint("m", host), Listener: listener, Gossip: seedAt(host), Secret: []byte("shared secret")}
	machineOf(&cfg).Gossip = network
	machineOf(&cfg).Dial = func(ctx context.Context, _, addr string) (net.Conn, error) {
		return network.Dial(ctx, netip.MustParseAddrPort(addr))
	}
	for _, edit := range edits {
		edit(&cfg)
	}
	return cfg
}

// site is a set of hosts, each with at most one member. All members have the group "rows", whose
// origin has the same number for all keys, and the group "sessions", which has no origin.
type site struct {
	simulation
	t     *testing.T
	keys  []string
	edits []func(*node.Config) // for the members that start next

	number        atomic.Int64
	loads         atomic.Int64
	running, peak atomic.Int64 // loads at a time
}

const siteMaxLoads = 4

// onSite runs a test on a site whose packets take a millisecond.
func onSite(t *testing.T, test func(*testing.T, *site)) {
	t.Helper()
	simulate(t, func(t *testing.T, s simulation) {
		s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: time.Millisecond} })
		test(t, &site{simulation: s, t: t, keys: testKeys(30)})
	})
}

// resident is a member on a site.
type resident struct {
	*node.Node
	host           int
	rows, sessions *node.Group
	firewall       *firewall
	paused         atomic.Int64 // how far its clock has jumped
}

func withSeeds(hosts ...int) func(*node.Config) {
	return func(cfg *node.Config) {
		cfg.Seeds = nil
		for _, host := range hosts {
			cfg.Seeds = append(cfg.Seeds, seedAt(host))
		}
	}
}

func withSeedName(cfg *node.Config) { cfg.Seeds = []string{seedName + ":7946"} }

func withMinMembers(count int) func(*node.Config) {
	return func(cfg *node.Config) { cfg.MinMembers = count }
}

func withUncleanRecovery(cfg *node.Config) { cfg.UncleanRecovery = true }

func withoutGossip(cfg *node.Config) { cfg.Gossip, cfg.Seeds = "", nil }

// start starts a member as a program does.
func (c *site) start(host int, edits ...func(*node.Config)) *resident {
	r := &resident{host: host, firewall: &firewall{Network: c.net.Host(hostIP(host))}}
	cfg := c.configOn(host, r.firewall, slices.Concat(c.edits, edits)...)
	cfg.Logger = zerolog.Nop()
	machineOf(&cfg).Stood = func() time.Duration { return -time.Duration(r.paused.Load()) }
	n, err := node.Start(c.t.Context(), cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { n.Close() })
	r.Node = n
	r.rows = newGroup(c.t, n, "rows", node.GroupConfig{Load: c.load, Replicas: 2, MaxLoads: siteMaxLoads})
	r.sessions = newGroup(c.t, n, "sessions", node.GroupConfig{Replicas: 2})
	return r
}

// cluster starts members on the hosts from 1 to size, which are all seeds unless an edit changes
// that. Without gossip, they get a static list. It returns once they hold all rows and sessions.
func (c *site) cluster(size int, edits ...func(*node.Config)) (all []*resident) {
	c.t.Helper()
	var hosts []int
	for host := 1; host <= size; host++ {
		hosts = append(hosts, host)
	}
	c.edits = append([]func(*node.Config){withSeeds(hosts...)}, edits...)
	for _, host := range hosts {
		all = append(all, c.start(host))
	}
	if all[0].Self().GossipAddr == "" {
		setPeers(c.t, nodesOf(all))
	}
	nodetest.WaitAgreed(c.t, nodesOf(all)...)
	c.wantRows(all...)
	mustSetAll(c.t, all[0].sessions, c.keys, "old")
	time.Sleep(time.Second)
	return all
}

func nodesOf(all []*resident) (nodes []*node.Node) {
	for _, r := range all {
		nodes = append(nodes, r.Node)
	}
	return nodes
}

func (c *site) load(context.Context, string) (node.Value, error) {
	c.loads.Add(1)
	c.peak.Store(max(c.peak.Load(), c.running.Add(1)))
	defer c.running.Add(-1)
	number := c.number.Load()
	time.Sleep(5 * time.Millisecond)
	return node.Value{Data: []byte(strconv.FormatInt(number, 10))}, nil
}

// isolate cuts the hosts of some members off from all others, and ends an earlier partition.
func (c *site) isolate(some ...*resident) {
	has := func(ip netip.Addr) bool {
		return slices.ContainsFunc(some, func(r *resident) bool { return hostIP(r.host) == ip })
	}
	c.net.Cut(func(from, to netip.Addr) bool { return has(from) != has(to) })
}

// vanish ends members with their hosts, so that no FIN and no refusal arrives.
func (c *site) vanish(some ...*resident) {
	c.isolate(some...)
	crash(some...)
}

// crash ends the processes of members. Their hosts stay up.
func crash(some ...*resident) { inParallel(some, func(r *resident) { r.Close() }) }

// within fails unless a condition holds before a time has passed.
func (c *site) within(limit time.Duration, what string, holds func() bool) {
	c.t.Helper()
	began := time.Now()
	waitFor(c.t, what, holds)
	if took := time.Since(began); took > limit {
		c.t.Errorf("it took %v until %s, want at most %v", took, what, limit)
	}
}

// wantCluster checks that exactly these members soon serve in one open view.
func (c *site) wantCluster(limit time.Duration, all ...*resident) {
	c.t.Helper()
	isOutside := func(r *resident) bool {
		v := r.view()
		return !v.HasLease || !v.IsOpen || len(v.Members) != len(all) || !slices.Equal(v.Members, all[0].view().Members)
	}
	for end := time.Now().Add(limit); slices.ContainsFunc(all, isOutside); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			for _, r := range all {
				c.t.Logf("%s has %+v and %+v", r.Self().Name, r.view(), r.Stats().Problems)
			}
			c.t.Fatalf("the members are not one cluster after %v", limit)
		}
	}
}

func (r *resident) view() hook.View { return hook.Of(r.Node).View() }

// wantRows checks that members return the origin's number for all keys. It returns the loads.
func (c *site) wantRows(some ...*resident) (loads int) {
	c.t.Helper()
	before := c.loads.Load()
	for _, r := range some {
		mustGetAll(c.t, r.rows, c.keys, strconv.FormatInt(c.number.Load(), 10))
	}
	return int(c.loads.Load() - before)
}

// wantRowLoads checks that wantRows takes so many loads.
func (c *site) wantRowLoads(want int, some ...*resident) {
	c.t.Helper()
	if got := c.wantRows(some...); got != want {
		c.t.Errorf("%d loads of %d rows, want %d", got, len(c.keys), want)
	}
}

func (c *site) wantSessions(value string, some ...*resident) {
	c.t.Helper()
	for _, r := range some {
		mustGetAll(c.t, r.sessions, c.keys, value)
	}
}

func (c *site) wantNoSessions(r *resident) {
	c.t.Helper()
	if found, err := r.sessions.GetMany(c.t.Context(), c.keys); len(found) > 0 || err != nil {
		c.t.Errorf("%s finds %d sessions, and returns %v; want none", r.Self().Name, len(found), err)
	}
}

// wantAllKept checks that the members still have what cluster has stored.
func (c *site) wantAllKept(some ...*resident) {
	c.t.Helper()
	c.wantRowLoads(0, some...)
	c.wantSessions("old", some...)
}

// wantNoQuorum checks that members read through, and that all their other calls fail at once.
func (c *site) wantNoQuorum(some ...*resident) {
	t := c.t
	t.Helper()
	c.wantRowLoads(2*len(some)*len(c.keys), slices.Concat(some, some)...)
	for _, r := range some {
		ctx, began := t.Context(), time.Now()
		for what, err := range map[string]error{
			"Remove":       r.rows.Remove(ctx, "other"),
			"RemovePrefix": r.rows.RemovePrefix(ctx, "other"),
			"Set":          r.sessions.Set(ctx, c.keys[0], node.Value{}),
			"Update":       second(r.sessions.Update(ctx, c.keys[0], count(1))),
			"Get":          second(r.sessions.Get(ctx, c.keys[0])),
			"GetMany":      second(r.sessions.GetMany(ctx, c.keys)),
		} {
			wantNoQuorum(t, what, err)
		}
		if took := time.Since(began); took > 100*time.Millisecond {
			t.Errorf("the calls took %v, want them to fail at once", took)
		}
		if s := r.Stats(); !s.NoQuorum || !strings.Contains(s.Incomplete, "no quorum") {
			t.Errorf("NoQuorum is %v and Incomplete is %q, want both to report it", s.NoQuorum, s.Incomplete)
		}
	}
}

func wantNoQuorum(t *testing.T, what string, err error) {
	t.Helper()
	_, isUnreachable := errors.AsType[*node.UnreachableError](err)
	if !errors.Is(err, node.ErrNoQuorum) || !isUnreachable {
		t.Errorf("%s: got %v, want ErrNoQuorum in an UnreachableError", what, err)
	}
}

// firewall can reject the connections that one host opens, like iptables -j REJECT.
type firewall struct {
	membership.Network
	isRejecting atomic.Bool

	mu    sync.Mutex // guards conns
	conns []net.Conn
}

func (f *firewall) Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	if f.isRejecting.Load() {
		time.Sleep(time.Millisecond)
		return nil, syscall.ECONNREFUSED
	}
	conn, err := f.Network.Dial(ctx, addr)
	if err == nil {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.conns = append(f.conns, conn)
	}
	return conn, err
}

// reject refuses new connections, and resets the open ones.
func (f *firewall) reject() {
	f.isRejecting.Store(true)
	f.reset()
}

// reset ends the open connections, so that their reads fail without a FIN.
func (f *firewall) reset() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, conn := range f.conns {
		conn.Close()
	}
}
