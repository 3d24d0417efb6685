// Package simnet provides simulated networks for testing package [membership] under latency, packet
// loss and network partitions.
//
// [New] creates an in-memory [Network]. Give each member its own [Network.Host] as
// [membership.Config.Network], and then inject faults with [Network.Cut] or [Network.Shape]. The
// network opens no sockets, so it also works with [testing/synctest].
//
// [Lossy] adds packet loss to any other network, such as a real [membership.IPNetwork].
package simnet

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/p2pcache/p2pcache/membership"
)

// Network is an in-memory network that connects any number of hosts. It is safe for concurrent use.
type Network struct {
	config  Config
	traffic struct{ packets, packetBytes, streams, streamBytes atomic.Int64 }

	mu    sync.Mutex // guards the fields below
	ports map[netip.AddrPort]*port
	cut   func(from, to netip.Addr) bool
	shape func(Path) Link
}

// Config sets the latency and packet loss of a [Network]. The zero value has neither.
type Config struct {
	Delay time.Duration // latency of each packet, and of opening a stream
	Loss  float64       // share of packets that are lost, 0 to 1
}

// New returns a network without hosts.
func New(c Config) *Network {
	return &Network{config: c, ports: make(map[netip.AddrPort]*port)}
}

// Host returns the network interface of the host with the given IP address.
func (n *Network) Host(ip netip.Addr) membership.Network { return host{n, ip} }

// Cut partitions the network: it blocks all traffic from one host to another if cut returns true
// for them. Cut(nil) heals the partition.
func (n *Network) Cut(cut func(from, to netip.Addr) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut = cut
}

// Shape sets the latency and packet loss per path, overriding the [Config]. Shape(nil) restores the
// Config. shape is called for each packet, from any goroutine.
func (n *Network) Shape(shape func(Path) Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.shape = shape
}

// Path is a one-way route between two hosts, either for packets or for the streams of one port.
type Path struct {
	From, To netip.Addr
	Port     uint16 // for streams, the port of the host that listens; 0 for packets
}

// Link describes the conditions on a [Path].
type Link struct {
	Cut   bool          // blocks the path; stream data is delivered once it is restored
	Loss  float64       // fraction of packets that are lost, 0 to 1; streams retransmit them
	Delay time.Duration // latency of packets and of stream data
}

// link returns the quality of a path.
func (n *Network) link(p Path) Link {
	n.mu.Lock()
	defer n.mu.Unlock()
	link := Link{Delay: n.config.Delay}
	switch {
	case n.shape != nil:
		link = n.shape(p)
	case p.Port == 0:
		link.Loss = n.config.Loss
	}
	link.Cut = link.Cut || (n.cut != nil && n.cut(p.From, p.To))
	return link
}

// streamDelay returns how long data takes in a stream, including retransmissions.
func (l Link) streamDelay() time.Duration {
	delay := l.Delay
	for isLost(l.Loss) {
		delay += retransmit
	}
	return delay
}

// isLost decides at random whether a packet is lost.
func isLost(loss float64) bool { return loss > 0 && rand.Float64() < loss }

// Traffic counts what was sent over a network.
type Traffic struct{ Packets, PacketBytes, Streams, StreamBytes int64 }

// Traffic returns what was sent so far, including lost packets.
func (n *Network) Traffic() Traffic {
	t := &n.traffic
	return Traffic{t.packets.Load(), t.packetBytes.Load(), t.streams.Load(), t.streamBytes.Load()}
}

// host is the Network of one host.
type host struct {
	net *Network
	ip  netip.Addr
}

func (h host) Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	if err := h.handshake(ctx, addr); err != nil {
		return nil, fmt.Errorf("dial %v: %w", addr, err)
	}
	p := h.net.at(addr)
	if p == nil {
		return nil, fmt.Errorf("dial %v: %w", addr, syscall.ECONNREFUSED)
	}
	near, far := connect(h.net, netip.AddrPortFrom(h.ip, 0), addr)
	h.net.traffic.streams.Add(1)
	select {
	case p.streams <- far:
		return near, nil
	case <-p.closed:
		return nil, fmt.Errorf("dial %v: %w", addr, syscall.ECONNREFUSED)
	case <-ctx.Done():
		return nil, fmt.Errorf("dial %v: %w", addr, context.Cause(ctx))
	}
}

// handshake waits until a packet has reached addr, and another one has come back.
func (h host) handshake(ctx context.Context, addr netip.AddrPort) error {
	for {
		there := h.net.link(Path{From: h.ip, To: addr.Addr(), Port: addr.Port()})
		back := h.net.link(Path{From: addr.Addr(), To: h.ip, Port: addr.Port()})
		pause := there.Delay
		if there.Cut || back.Cut {
			pause = retransmit
		}
		if pause > 0 {
			select {
			case <-time.After(pause):
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
		if !there.Cut && !back.Cut {
			return nil
		}
	}
}

// Listen opens a port. If addr has port 0, it picks a free one.
func (h host) Listen(addr netip.AddrPort) (membership.PacketConn, net.Listener, error) {
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()
	for free := uint16(10_000); addr.Port() == 0; free++ {
		if at := netip.AddrPortFrom(addr.Addr(), free); n.ports[at] == nil {
			addr = at
		}
	}
	if n.ports[addr] != nil {
		return nil, nil, fmt.Errorf("listen %v: %w", addr, syscall.EADDRINUSE)
	}
	p := &port{net: n, addr: addr, packets: make(chan packet, queueLength), streams: make(chan net.Conn), closed: make(chan struct{})}
	n.ports[addr] = p
	return p, p, nil
}

// at returns the port with that address, or nil.
func (n *Network) at(to netip.AddrPort) *port {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.ports[to]
}

// queueLength is how many packets can wait at a port. Further ones are dropped, as by a kernel.
const queueLength = 4096

// port is an address at which a member listens. It is both its PacketConn and its net.Listener.
type port struct {
	net     *Network
	addr    netip.AddrPort
	packets chan packet
	streams chan net.Conn
	closed  chan struct{}
}

type packet struct {
	from netip.AddrPort
	data []byte
}

func (p *port) Close() error {
	p.net.mu.Lock()
	defer p.net.mu.Unlock()
	if p.net.ports[p.addr] == p {
		delete(p.net.ports, p.addr)
		close(p.closed)
	}
	return nil
}

func (p *port) ReadFromUDPAddrPort(b []byte) (int, netip.AddrPort, error) {
	select {
	case got := <-p.packets:
		return copy(b, got.data), got.from, nil
	case <-p.closed:
		return 0, netip.AddrPort{}, net.ErrClosed
	}
}

func (p *port) WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error) {
	p.net.traffic.packets.Add(1)
	p.net.traffic.packetBytes.Add(int64(len(b)))
	sent := packet{p.addr, bytes.Clone(b)}
	switch link := p.net.link(Path{From: p.addr.Addr(), To: to.Addr()}); {
	case link.Cut || isLost(link.Loss):
	case link.Delay > 0:
		time.AfterFunc(link.Delay, func() { p.net.deliver(sent, to) })
	default:
		p.net.deliver(sent, to)
	}
	return len(b), nil
}

// deliver queues a packet at a port. It drops the packet if the port is closed or full.
func (n *Network) deliver(sent packet, to netip.AddrPort) {
	if p := n.at(to); p != nil {
		select {
		case p.packets <- sent:
		default:
		}
	}
}

func (p *port) Accept() (net.Conn, error) {
	select {
	case conn := <-p.streams:
		return conn, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *port) Addr() net.Addr { return net.TCPAddrFromAddrPort(p.addr) }

// Lossy wraps n in a network that drops the fraction loss, from 0 to 1, of the packets that it
// sends. Streams are not affected.
func Lossy(n membership.Network, loss float64) membership.Network { return lossy{n, loss} }

type lossy struct {
	membership.Network
	loss float64
}

func (l lossy) Listen(addr netip.AddrPort) (membership.PacketConn, net.Listener, error) {
	conn, listener, err := l.Network.Listen(addr)
	if err != nil {
		return nil, nil, err
	}
	return lossyConn{conn, l.loss}, listener, nil
}

type lossyConn struct {
	membership.PacketConn
	loss float64
}

func (c lossyConn) WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error) {
	if isLost(c.loss) {
		return len(b), nil
	}
	return c.PacketConn.WriteToUDPAddrPort(b, to)
}
