package membership_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership"
)

// container is the network of a member whose port is published at another address. As with Docker,
// its packets do not come from that address.
type container struct {
	membership.Network
	published netip.AddrPort
	tcpOnly   *atomic.Bool
}

func (c container) Listen(bound netip.AddrPort) (membership.PacketConn, net.Listener, error) {
	in, listener, err := c.Network.Listen(c.published)
	if err != nil {
		return nil, nil, err
	}
	out, _, err := c.Network.Listen(netip.AddrPortFrom(c.published.Addr(), 0))
	return containerConn{in, out, c.tcpOnly}, containerListener{listener, bound}, err
}

type containerListener struct {
	net.Listener
	bound netip.AddrPort
}

func (l containerListener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.bound) }

type containerConn struct {
	in, out membership.PacketConn
	tcpOnly *atomic.Bool
}

func (c containerConn) ReadFromUDPAddrPort(b []byte) (int, netip.AddrPort, error) {
	for {
		if n, from, err := c.in.ReadFromUDPAddrPort(b); err != nil || !c.tcpOnly.Load() {
			return n, from, err
		}
	}
}

func (c containerConn) WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error) {
	return c.out.WriteToUDPAddrPort(b, to)
}

func (c containerConn) Close() error { return errors.Join(c.in.Close(), c.out.Close()) }

// containers starts members in containers, which all bind the same address.
type containers struct {
	*reaching
	hostOf    func(member int) netip.Addr
	knowsPort bool
	tcpOnly   atomic.Bool
}

func (c *containers) published(i int) netip.AddrPort {
	return netip.AddrPortFrom(c.hostOf(i), uint16(20_000+i))
}

func (c *containers) start(i int) {
	c.startWith(i, func(cfg *membership.Config) {
		host := c.hostOf(i)
		cfg.Network = container{c.net.Host(host), c.published(i), &c.tcpOnly}
		cfg.Bind = "172.17.0.2:7946"
		cfg.Advertise = host.String()
		cfg.HTTPAddr = netip.AddrPortFrom(host, uint16(8000+i)).String()
		if c.knowsPort {
			cfg.AdvertisePort = c.published(i).Port()
		}
	})
}

func (c *containers) join(ctx context.Context, i int, seeds ...int) error {
	var addrs []string
	for _, seed := range seeds {
		addrs = append(addrs, c.published(seed).String())
	}
	return c.members[i].Join(ctx, addrs...)
}

// onEachLayout runs f with all containers on one host, and with a host for each.
func onEachLayout(t *testing.T, f func(*containers)) {
	t.Parallel()
	for name, hostOf := range map[string]func(int) netip.Addr{"one host": func(int) netip.Addr { return ipOf(1) }, "many hosts": ipOf} {
		t.Run(name, func(t *testing.T) {
			simulateReach(t, func(r *reaching) { f(&containers{reaching: r, hostOf: hostOf}) })
		})
	}
}

// startCluster starts three members. Each has itself and those before it as seeds.
func (c *containers) startCluster() {
	c.knowsPort = true
	for i := range 3 {
		c.start(i)
		if err := c.join(c.t.Context(), i, c.numbers()...); err != nil {
			c.t.Errorf("Join of %d: %v", i, err)
		}
	}
	c.ringIs(3*time.Second, 0, 1, 2)
}

func TestMappedPortsClusterFindsRestartedMember(t *testing.T) {
	onEachLayout(t, func(c *containers) {
		c.startCluster()
		if got := c.members[1].Self().GossipAddr; got != c.published(1).String() {
			c.t.Errorf("member 1 advertises %s", got)
		}
		c.kill(0)
		c.ringIs(5*time.Second, 1, 2)
		c.start(0)
		c.ringIs(10*time.Second, 0, 1, 2)
	})
}

func TestMappedPortsUseTunnelsOnlyWhileUDPIsNotMapped(t *testing.T) {
	onEachLayout(t, func(c *containers) {
		c.tcpOnly.Store(true)
		c.startCluster()
		for range 15 {
			time.Sleep(time.Second)
			c.ringIs(0, 0, 1, 2)
		}
		c.tcpOnly.Store(false)
		time.Sleep(25 * time.Second)
		for i, m := range c.members {
			if n := m.Tunnels(); n != 0 {
				c.t.Errorf("%d still has %d tunnels when UDP gets through", i, n)
			}
		}
	})
}

func TestUnadvertisedMappedPortsFailJoin(t *testing.T) {
	onEachLayout(t, func(c *containers) {
		c.start(0)
		c.start(1)
		if err := c.join(c.t.Context(), 1, 1, 0); err == nil || !strings.Contains(err.Error(), "set its AdvertisePort") {
			c.t.Errorf("Join returns %v, want the remedy", err)
		}
	})
}

func TestUnadvertisedMappedPortsAreLoggedWithLateSeed(t *testing.T) {
	onEachLayout(t, func(c *containers) {
		c.start(1)
		if err := c.join(c.t.Context(), 1, 1, 0); err == nil {
			c.t.Error("Join succeeds, and only the member itself has answered")
		}
		c.start(0)
		time.Sleep(10 * time.Second)
		if !c.logs[1].has("cannot form a cluster", "set its AdvertisePort") {
			c.t.Errorf("the log has no remedy: %s", c.logs[1].lines())
		}
	})
}

func TestUnadvertisedMappedPortIsLoggedInCluster(t *testing.T) {
	onEachLayout(t, func(c *containers) {
		c.startCluster()
		c.knowsPort = false
		c.start(3)
		if err := c.join(c.t.Context(), 3, 0); err != nil {
			c.t.Errorf("Join returns %v, though the member can use the others", err)
		}
		time.Sleep(10 * time.Second)
		c.ringIs(0, 0, 1, 2)
		if !c.logs[3].has("other members cannot reach this member", "set its AdvertisePort") {
			c.t.Errorf("the log has no remedy: %s", c.logs[3].lines())
		}
	})
}

// The seed's address is that of a load balancer, and both members advertise the right one.
func TestJoinThroughUnadvertisedAddressSucceeds(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		r.refuses(func(int, netip.Addr) bool { return true }) // so that no ring forms yet
		r.start(0)
		r.startWith(1, func(cfg *membership.Config) { cfg.Network = balanced{cfg.Network} })
		if err := r.members[1].Join(r.t.Context(), nowhere.String()); err != nil {
			r.t.Error(err)
		}
	})
}

// balanced is a network in which streams to nowhere lead to member 0.
type balanced struct{ membership.Network }

func (b balanced) Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	if addr.Addr() == nowhere {
		addr = netip.MustParseAddrPort(addrOf(0))
	}
	return b.Network.Dial(ctx, addr)
}
