package integration_test

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// bridgeIP is the address of each host on a bridge of its own, which has its default route.
var bridgeIP = netip.MustParseAddr("172.18.0.3")

// allInterfaces is the network of a host whose listeners bind all its addresses.
type allInterfaces struct {
	membership.Network
	ip netip.Addr
}

func (n allInterfaces) Listen(addr netip.AddrPort) (membership.PacketConn, net.Listener, error) {
	packets, streams, err := n.Network.Listen(netip.AddrPortFrom(n.ip, addr.Port()))
	return packets, wildcardListener{streams, int(addr.Port())}, err
}

type wildcardListener struct {
	net.Listener
	port int
}

func (l wildcardListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4zero, Port: l.port} }

// bridged starts a member that must choose between hostIP and bridgeIP. Its seed is seedName.
func (s simulation) bridged(host int) *node.Node {
	ip := hostIP(host)
	cfg := s.configOn(host, allInterfaces{s.net.Host(ip), ip}, withSeedName)
	cfg.Name, cfg.Gossip = "", ":7946"
	machineOf(&cfg).Addrs = func() ([]net.Addr, error) {
		mask := net.CIDRMask(24, 32)
		return []net.Addr{&net.IPNet{IP: ip.AsSlice(), Mask: mask}, &net.IPNet{IP: bridgeIP.AsSlice(), Mask: mask}}, nil
	}
	machineOf(&cfg).Route = func(to netip.Addr) netip.Addr {
		if netip.PrefixFrom(ip, 24).Contains(to) {
			return ip
		}
		return bridgeIP
	}
	n := newNode(s.t, cfg)
	n.Join(s.t.Context(), cfg.Seeds...)
	return n
}

func TestAStartWaitsBrieflyForTheNameOfItsSeeds(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		time.AfterFunc(time.Second, func() { publish(t, 1) })
		if got := s.bridged(1).Self().HTTPAddr; got != "10.0.0.1:9999" {
			t.Errorf("it advertises %s", got)
		}
	})
}

func TestAnAddressThatWasChosenTooEarlyIsLost(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		began := time.Now()
		early := s.bridged(1)
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("the start has taken %v", took)
		}
		publish(t, 1, 2, 3)
		second, third := s.bridged(2), s.bridged(3)
		wantReadiness(t, false, 20*time.Second, early)
		select {
		case <-early.AddressLost():
		default:
			t.Fatal("the address is not lost")
		}
		wantUnready(t, early, "172.18.0.3:9999", "10.0.0.1", "restart")
		wantReadiness(t, true, 0, second, third)
		nodetest.WaitAgreed(t, second, third)
	})
}

// Two clusters with one name and secret may merge if an address of one is reused by the other. The
// members whose names are taken then stay clients of the winner.
func TestMemberThatAnotherClusterCannotAdmitIsNotReady(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		publish(t, 1, 2, 3)
		ours := c.cluster(3, withSeedName)
		theirs := []*resident{
			c.start(7, withSeeds(7), func(cfg *node.Config) { cfg.Name = "m1" }),
			c.start(8, withSeeds(7), func(cfg *node.Config) { cfg.Name = "m2" }),
		}
		c.wantCluster(10*time.Second, theirs...)
		crash(ours[2])
		publish(t, 1, 2)
		c.start(3, withSeeds(7))
		time.Sleep(time.Minute)
		mustSet(t, theirs[0].sessions, "theirs", "v")
		_, err := ours[0].sessions.Get(t.Context(), "theirs")
		if hasMerged := err == nil; hasMerged == (ours[0].Ready() == nil) {
			t.Errorf("the clusters have merged: %v; Ready returns %v", hasMerged, ours[0].Ready())
		}
	})
}
