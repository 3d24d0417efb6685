package membership_test

import (
	"bytes"
	"context"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
)

func TestReadyRemembersRejectionWhileSeedIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(longestProbe) })
		network := simnet.New(simnet.Config{})
		running, rejected := memberAt(network, "10.0.0.1:7946"), memberAt(network, "10.0.0.2:7946")
		running.Key, rejected.Key = bytes.Repeat([]byte{1}, 16), bytes.Repeat([]byte{2}, 16)
		seed, c := start(t, running), start(t, rejected)
		if err := c.Join(deadline(t), "10.0.0.1:7946,10.0.0.2:7946"); err == nil {
			t.Fatal("it has joined with another key")
		}

		network.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Cut: true} })
		time.Sleep(2 * time.Minute)
		if c.Ready() == nil {
			t.Error("it is ready beside a member that has rejected it")
		}

		closeCluster(t, seed)
		network.Shape(func(simnet.Path) simnet.Link { return simnet.Link{} })
		time.Sleep(2 * time.Minute)
		if err := c.Ready(); err != nil {
			t.Errorf("after the other member has stopped: %v", err)
		}
	})
}

// rejecting is a network whose firewall rejects connections until some time.
type rejecting struct {
	membership.Network
	until time.Time
}

func (n rejecting) Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	if time.Now().Before(n.until) {
		return nil, syscall.ECONNREFUSED
	}
	return n.Network.Dial(ctx, addr)
}

// They do not prove that the member is the first of its cluster.
func TestReadyIgnoresBriefRefusals(t *testing.T) {
	const seeds = "10.0.0.1:7946,10.0.0.2:7946"
	for _, isSeedUp := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			t.Cleanup(func() { time.Sleep(longestProbe) })
			network, began := simnet.New(simnet.Config{}), time.Now()
			other := memberAt(network, "10.0.0.1:7000")
			if isSeedUp {
				other = memberAt(network, "10.0.0.1:7946")
			}
			start(t, other)
			cfg := memberAt(network, "10.0.0.2:7946")
			cfg.Network = rejecting{cfg.Network, began.Add(4900 * time.Millisecond)}
			c := start(t, cfg)
			_ = c.Join(deadline(t), seeds)
			for c.Ready() != nil && time.Since(began) < time.Minute {
				time.Sleep(10 * time.Millisecond)
			}
			if took := time.Since(began); c.IsAlone() == isSeedUp || took > 7*time.Second {
				t.Errorf("seed is up: %v; ready after %v, and alone: %v", isSeedUp, took, c.IsAlone())
			}
		})
	}
}

// The proxy has no backend, and must not count as another cluster.
func TestReadyDoesNotMistakeEmptyProxyForCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(longestProbe) })
		const proxy, self = "10.0.0.1:7946", "10.0.0.2:7946"
		network, addr := simnet.New(simnet.Config{}), netip.MustParseAddrPort(proxy)
		_, l, err := network.Host(addr.Addr()).Listen(addr)
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		go func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				conn.Read(make([]byte, 1)) // it detects the protocol
				conn.Close()
			}
		}()
		c := start(t, memberAt(network, self))
		_ = c.Join(deadline(t), proxy, self)
		time.Sleep(30 * time.Second)
		if err := c.Ready(); err != nil {
			t.Errorf("after 30 s: %v", err)
		}
	})
}

// redirected is a network in which a load balancer's address leads to one member.
type redirected struct {
	membership.Network
	balancer, member netip.AddrPort
}

func (n redirected) Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	if addr == n.balancer {
		addr = n.member
	}
	return n.Network.Dial(ctx, addr)
}

func TestReadyWaitsIfALoadBalancerLeadsAMemberToItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(longestProbe) })
		const balancer, self = "10.0.0.99:7946", "10.0.0.2:7946"
		cfg := memberAt(simnet.New(simnet.Config{}), self)
		cfg.Network = redirected{cfg.Network, netip.MustParseAddrPort(balancer), netip.MustParseAddrPort(self)}
		c := start(t, cfg)
		_ = c.Join(deadline(t), balancer)
		if c.Ready() == nil {
			t.Error("it is ready, although the next attempt may reach another member")
		}
		time.Sleep(30 * time.Second)
		if err := c.Ready(); err != nil {
			t.Errorf("after 30 s: %v", err)
		}
	})
}

func TestReadyTrustsNoRefusalsInAnotherIPFamily(t *testing.T) {
	t.Parallel()
	const name, self = "partial.ready.test", "10.0.0.2:7946"
	publish(t, name, dnsName{ips: []netip.Addr{netip.MustParseAddr("fd00::1")}})
	network := simnet.New(simnet.Config{})
	start(t, memberAt(network, "[fd00::1]:7000"))
	c := start(t, memberAt(network, self))
	began := time.Now()
	_ = c.Join(deadline(t), self, name+":7946")
	if c.Ready() == nil && time.Since(began) < 30*time.Second {
		t.Error("it is ready, although the query for IPv4 addresses may have failed")
	}
}

func TestJoinOnceRemembersNoAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(longestProbe) })
		network := simnet.New(simnet.Config{})
		c := start(t, memberAt(network, "10.0.0.1:7946"))
		for _, addr := range []string{"10.0.0.2:7946", "name:7946"} {
			if c.JoinOnce(deadline(t), addr) == nil || c.Ready() != nil {
				t.Errorf("it has joined %s, or is not ready: %v", addr, c.Ready())
			}
		}
		start(t, memberAt(network, "10.0.0.2:7946"))
		time.Sleep(time.Minute)
		if !c.IsAlone() {
			t.Error("it has tried an address again")
		}
		if err := c.JoinOnce(deadline(t), "10.0.0.3:7946", "10.0.0.2:7946"); err != nil || c.IsAlone() {
			t.Errorf("it has not joined: %v", err)
		}
	})
}
