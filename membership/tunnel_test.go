package membership_test

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership"
)

// silenced is a network that loses all packets while isOn is set.
type silenced struct {
	membership.Network
	isOn *atomic.Bool
}

func (n silenced) Listen(addr netip.AddrPort) (membership.PacketConn, net.Listener, error) {
	conn, listener, err := n.Network.Listen(addr)
	return silencedConn{conn, n.isOn}, listener, err
}

type silencedConn struct {
	membership.PacketConn
	isOn *atomic.Bool
}

func (c silencedConn) WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error) {
	if c.isOn.Load() {
		return len(b), nil
	}
	return c.PacketConn.WriteToUDPAddrPort(b, to)
}

func TestTunnelsLastAsLongAsUDPIsBlocked(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		var blocked, oneWay atomic.Bool
		for i := range 5 {
			r.startWith(i, func(cfg *membership.Config) {
				cfg.Network = silenced{cfg.Network, &blocked}
				if i == 4 { // only its own packets get lost
					cfg.Network = silenced{cfg.Network, &oneWay}
				}
			}, 0)
		}
		r.ringIs(time.Second, 0, 1, 2, 3, 4)
		for _, lost := range []*atomic.Bool{&blocked, &oneWay} {
			lost.Store(true)
			for range 600 {
				time.Sleep(100 * time.Millisecond)
				r.ringIs(0, 0, 1, 2, 3, 4)
			}
			if n := r.members[0].Tunnels(); n == 0 {
				r.t.Error("there is no tunnel while UDP is blocked")
			}
			lost.Store(false)
			time.Sleep(time.Minute)
			for i := range 5 {
				if n := r.members[i].Tunnels(); n != 0 {
					r.t.Errorf("%d still has %d tunnels when UDP gets through", i, n)
				}
			}
		}
		if !r.logs[0].has("UDP works again") {
			r.t.Errorf("it does not say that UDP works again: %s", r.logs[0].lines())
		}
	})
}

// Packets that wait for a tunnel while the network is down must not arrive later. They would say
// that living members are dead.
func TestATunnelCarriesNoOldNews(t *testing.T) {
	t.Parallel()
	for range testenv.Size(2, 8) {
		simulateReach(t, func(r *reaching) {
			for i := range 5 {
				r.start(i, 0)
			}
			r.ringIs(time.Second, 0, 1, 2, 3, 4)
			sides := [][]int{{0, 1, 2}, {3, 4}}
			r.net.Cut(func(from, to netip.Addr) bool { return from.Less(ipOf(3)) != to.Less(ipOf(3)) })
			r.ringIs(9*time.Second, sides[0]...)
			r.ringIs(9*time.Second, sides[1]...)
			time.Sleep(4 * time.Second) // gossip of the deaths ends, and packets with it grow too old
			r.net.Cut(nil)
			for range 1000 {
				time.Sleep(5 * time.Millisecond)
				for _, side := range sides {
					for _, i := range side {
						if ring := r.ring(i); !containsAll(ring, side) {
							r.t.Fatalf("%d has the ring %v after the sides met again", i, ring)
						}
					}
				}
			}
			r.ringIs(0, 0, 1, 2, 3, 4)
		})
	}
}

func containsAll(all, some []int) bool {
	return allOf(some, func(i int) bool { return slices.Contains(all, i) })
}

// Packets that the kernel keeps while the network is down are just as old.
func TestALatePacketEndsItsTunnel(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		r.start(0)
		packet := []byte("\xf4\x08p2pcache\x08")
		for _, test := range []struct {
			sent, arrives time.Duration
			ends          bool
		}{{0, 0, false}, {8 * time.Second, 9 * time.Second, false}, {0, 9 * time.Second, true}} {
			conn, err := r.net.Host(ipOf(1)).Dial(r.t.Context(), netip.MustParseAddrPort(addrOf(0)))
			if err != nil {
				r.t.Fatal(err)
			}
			if _, err := conn.Write(tunnelHead(netip.MustParseAddrPort(addrOf(1)))); err != nil {
				r.t.Fatal(err)
			}
			time.Sleep(test.arrives)
			conn.SetDeadline(time.Now().Add(time.Second))
			conn.Write(tunnelled(test.sent, packet)) // the member may already have hung up
			_, err = conn.Read(make([]byte, 1))
			if ended := !errors.Is(err, os.ErrDeadlineExceeded); ended != test.ends {
				r.t.Errorf("a packet is sent at %v and arrives at %v, then reading gives %v",
					test.sent, test.arrives, err)
			}
			conn.Close()
		}
		if n := r.members[0].Stats().Strangers; n != 0 {
			r.t.Errorf("%d are taken for strangers", n)
		}
	})
}

// tunnelHead returns the beginning of a tunnel.
func tunnelHead(from netip.AddrPort) []byte {
	addr := from.String()
	return append([]byte("\xf4\x08p2pcache\xf5"+string(rune(len(addr)))), addr...)
}

// tunnelled returns a packet in a tunnel. sent is the time since the tunnel was opened.
func tunnelled(sent time.Duration, packet []byte) []byte {
	head := binary.BigEndian.AppendUint32([]byte{1}, uint32(sent.Milliseconds()))
	return append(binary.BigEndian.AppendUint16(head, uint16(len(packet))), packet...)
}

// Nobody can make a member connect to an address of their choice.
func TestATunnelIsAnsweredOnlyToMembers(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		r.start(0)
		r.start(1, 0)
		stranger := netip.MustParseAddrPort("10.9.0.1:7946")
		_, listener, err := r.net.Host(stranger.Addr()).Listen(stranger)
		if err != nil {
			r.t.Fatal(err)
		}
		defer listener.Close()
		var called atomic.Bool
		go func() {
			if conn, err := listener.Accept(); err == nil {
				called.Store(true)
				conn.Close()
			}
		}()
		for name, test := range map[string]struct {
			packet  []byte
			refused uint64
		}{
			"what a member may send": {[]byte("\xf4\x08p2pcache\x08"), 0},
			"of another label":       {[]byte("\xf4\x05other\x08"), 1},
			"nothing":                {nil, 1},
			"more than a packet":     {make([]byte, 60_000), 1},
		} {
			before := r.members[0].Stats().Strangers
			conn, err := r.net.Host(stranger.Addr()).Dial(r.t.Context(), netip.MustParseAddrPort(addrOf(0)))
			if err != nil {
				r.t.Fatal(err)
			}
			conn.SetDeadline(time.Now().Add(time.Second))
			// The member may have hung up already.
			conn.Write(append(tunnelHead(stranger), tunnelled(0, test.packet)...))
			time.Sleep(10 * time.Second)
			conn.Close()
			if got := r.members[0].Stats().Strangers - before; got != test.refused {
				r.t.Errorf("%s: %d are refused, want %d", name, got, test.refused)
			}
		}
		if called.Load() || r.members[0].Tunnels() > 0 {
			r.t.Error("a member answers a stranger through a tunnel")
		}
	})
}
