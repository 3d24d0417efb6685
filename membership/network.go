package membership

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"syscall"

	"github.com/p2pcache/p2pcache/membership/internal/gossipnet"
)

// Network is the transport for gossip. [IPNetwork] is the default. For tests, package
// [github.com/p2pcache/p2pcache/membership/simnet] provides an in-memory network and a lossy one.
type Network interface {
	// Listen receives packets and streams at one address. If addr has port 0, it picks a free one.
	// The listener's Addr must be a *net.TCPAddr with the address in use.
	Listen(addr netip.AddrPort) (PacketConn, net.Listener, error)

	// Dial opens a stream.
	Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error)
}

// PacketConn sends and receives packets. [*net.UDPConn] implements it.
type PacketConn interface {
	ReadFromUDPAddrPort(b []byte) (n int, from netip.AddrPort, err error)
	WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error)
	io.Closer
}

// IPNetwork is a [Network] that uses UDP for packets and TCP for streams.
type IPNetwork struct{}

const (
	// receiveBufferBytes is the size of the kernel's receive buffer to ask for. It holds the
	// packets that arrive when many members join at once. The kernel may grant less.
	receiveBufferBytes = 2 << 20

	// portAttempts is how many free TCP ports to try until one is free for UDP as well.
	portAttempts = 16
)

// Listen listens on the same port for UDP and TCP.
func (IPNetwork) Listen(addr netip.AddrPort) (PacketConn, net.Listener, error) {
	tcp, udp := "tcp", "udp"
	// With "tcp", 0.0.0.0 would include IPv6.
	if addr.Addr().Is4() {
		tcp, udp = "tcp4", "udp4"
	}
	for attempt := 1; ; attempt++ {
		listener, err := net.ListenTCP(tcp, net.TCPAddrFromAddrPort(addr))
		if err != nil {
			return nil, nil, err
		}
		picked := netip.AddrPortFrom(addr.Addr(), portOf(listener))
		conn, err := net.ListenUDP(udp, net.UDPAddrFromAddrPort(picked))
		if err == nil {
			_ = conn.SetReadBuffer(receiveBufferBytes)
			return conn, listener, nil
		}
		_ = listener.Close()
		if addr.Port() != 0 || attempt == portAttempts || !errors.Is(err, syscall.EADDRINUSE) {
			return nil, nil, err
		}
	}
}

// Dial opens a TCP connection.
func (IPNetwork) Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", addr.String())
}

// portOf returns the port of a Network's listener.
func portOf(l net.Listener) uint16 { return uint16(l.Addr().(*net.TCPAddr).Port) }

// listen returns a transport that is bound to at.bind.
func (c Config) listen(at endpoint) (*gossipnet.Transport, error) {
	conn, listener, err := c.Network.Listen(at.bind)
	if err != nil {
		return nil, err
	}
	sockets := gossipnet.Sockets{Packets: conn, Listener: listener, Dial: c.Network.Dial}
	port := portOf(listener)
	bound := netip.AddrPortFrom(at.bind.Addr(), port)
	advertised := netip.AddrPortFrom(at.advertise, cmp.Or(c.AdvertisePort, port))
	return gossipnet.New(sockets, bound, advertised), nil
}
