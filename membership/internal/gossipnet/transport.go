// Package gossipnet carries the gossip of a member: packets over UDP, and streams over TCP. If UDP
// does not work between two members, it sends the packets over TCP as well: see tunnel.go. It
// bounds the streams of strangers, and their memory: see streams.go. It says for whom each packet
// and stream is meant: see envelope.go. It makes probes wait longer in a slow cluster: see
// probe.go.
package gossipnet

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/membership/internal/filter"
	"github.com/p2pcache/p2pcache/membership/internal/lag"
)

const (
	// MaxPacketBytes is the largest packet that is accepted. Members send up to sentPacketBytes.
	// The limit bounds what strangers can make memberlist queue, and the cost of recognising their
	// packets.
	MaxPacketBytes = 2 << 10

	// dialTimeout limits a connection attempt. One lost SYN is tolerated, but other attempts are
	// not held up for long.
	dialTimeout = 2 * time.Second

	// Limits of the pause after a failed accept or read, for example because there are no file
	// descriptors left.
	minErrorPause = 5 * time.Millisecond
	maxErrorPause = time.Second
)

// StreamTimeout limits each read and write of a stream, such as a push-pull.
const StreamTimeout = 5 * time.Second

// PacketConn sends and receives packets. A *net.UDPConn is one.
type PacketConn interface {
	ReadFromUDPAddrPort(b []byte) (n int, from netip.AddrPort, err error)
	WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error)
	io.Closer
}

// Sockets are what a Transport sends and receives with. The listener's Addr is a *net.TCPAddr.
type Sockets struct {
	Packets  PacketConn
	Listener net.Listener
	Dial     func(context.Context, netip.AddrPort) (net.Conn, error)
}

// Config is what a Transport needs of its member. The functions may be called concurrently.
type Config struct {
	Filter    *filter.Filter
	Lag       *lag.Meter
	OnRefused func(from netip.Addr, why error) // called for each packet and stream that Filter refuses

	// OnDrop is called, with a lock, for each stream that is closed because there are too many.
	// needsFiles says that the process would allow more if it could open more files.
	OnDrop func(peer net.Addr, needsFiles bool)

	// EnvelopeFor returns the envelope for a member, and false if it gets none. name may be empty.
	EnvelopeFor func(name string, to netip.AddrPort, isStream bool) (Envelope, bool)

	// Admit reports whether an envelope is for this member. Filter has accepted its content.
	Admit func(from netip.Addr, e Envelope) bool

	// Identify returns the ID of this process, and false if cluster is not the ID of its cluster.
	Identify func(cluster uint64) (process uint64, ok bool)

	IsMember    func(netip.AddrPort) bool             // a member gossips there
	CanTunnel   func(netip.AddrPort) bool             // that member accepts tunnels
	OnDial      func(to netip.AddrPort, err error)    // called after each attempt to open a tunnel
	OnUDPChange func(to netip.AddrPort, blocked bool) // called if UDP stops or begins to work
}

// Transport carries memberlist's packets and streams, at one port of one IP.
//
// It replaces memberlist's own transport. That one resolves DNS names that strangers put into
// addresses, accepts any number of streams, does not close its own streams on shutdown, and reads
// each packet into a new buffer of 64 KiB.
type Transport struct {
	cfg            Config
	sockets        Sockets
	bound          netip.AddrPort
	advertised     netip.AddrPort
	packets        chan *memberlist.Packet
	incoming       chan net.Conn
	streams        *streamSet
	tunnels        tunnels
	nonMemberLimit *rate.Limiter // for packets to addresses without a member

	oversized atomic.Uint64 // packets that were too large

	ctx    context.Context // ends at Shutdown
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

var _ memberlist.NodeAwareTransport = (*Transport)(nil)

// New returns a Transport that owns the sockets. They are bound to an address, and others reach
// them at the advertised one. The caller must call Shutdown.
func New(sockets Sockets, bound, advertised netip.AddrPort) *Transport {
	t := &Transport{
		sockets:        sockets,
		bound:          bound,
		advertised:     advertised,
		packets:        make(chan *memberlist.Packet),
		incoming:       make(chan net.Conn),
		streams:        newStreamSet(),
		nonMemberLimit: filter.NewLimiter(),
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.tunnels.transport, t.tunnels.open = t, make(map[netip.AddrPort]*tunnel)
	return t
}

// Start begins to receive.
func (t *Transport) Start(cfg Config) {
	t.cfg, t.streams.onDrop = cfg, cfg.OnDrop
	t.wg.Go(t.acceptLoop)
	t.wg.Go(t.receiveLoop)
}

// Bound returns the address of the sockets.
func (t *Transport) Bound() netip.AddrPort { return t.bound }

// Advertised returns the address that is told to others.
func (t *Transport) Advertised() netip.AddrPort { return t.advertised }

// Dropped returns how many packets were too large, and how many streams too many.
func (t *Transport) Dropped() uint64 { return t.oversized.Load() + t.streams.dropped.Load() }

func (t *Transport) receiveLoop() {
	buf := make([]byte, MaxPacketBytes+1)
	for pause := minErrorPause; t.ctx.Err() == nil; {
		n, from, err := t.sockets.Packets.ReadFromUDPAddrPort(buf)
		if err != nil {
			pause = t.backOff(pause)
			continue
		}
		pause = minErrorPause
		if n == 0 || n > MaxPacketBytes {
			t.oversized.Add(1)
			continue
		}
		packet, err := t.checkPacket(from.Addr(), buf[:n])
		if err != nil {
			if !errors.Is(err, ErrOtherCluster) {
				t.cfg.OnRefused(from.Addr(), err)
			}
			continue
		}
		t.tunnels.receivedByUDP(netip.AddrPortFrom(from.Addr().Unmap(), from.Port()), packet)
		t.deliverPacket(from, bytes.Clone(packet))
	}
}

// deliverPacket passes a packet to memberlist, which keeps b. At Shutdown, it drops the packet.
func (t *Transport) deliverPacket(from netip.AddrPort, b []byte) {
	select {
	case t.packets <- &memberlist.Packet{Buf: b, From: net.UDPAddrFromAddrPort(from), Timestamp: time.Now()}:
	case <-t.ctx.Done():
	}
}

// checkPacket returns a packet without its envelope. The error is that of the filter, or
// ErrOtherCluster.
func (t *Transport) checkPacket(from netip.Addr, b []byte) ([]byte, error) {
	e, packet := unwrapPacket(b)
	if err := t.cfg.Filter.Packet(packet); err != nil {
		return nil, err
	}
	if e != nil && !t.cfg.Admit(from.Unmap(), *e) {
		return nil, ErrOtherCluster
	}
	return packet, nil
}

func (t *Transport) acceptLoop() {
	for pause := minErrorPause; t.ctx.Err() == nil; {
		conn, err := t.sockets.Listener.Accept()
		if err != nil {
			pause = t.backOff(pause)
			continue
		}
		pause = minErrorPause
		st := &stream{Conn: conn, set: t.streams, check: t.checkStream, incoming: true}
		if t.streams.add(st) {
			t.wg.Go(func() { t.deliver(st) })
		}
	}
}

// deliver passes a stream that another member opened to memberlist, if the filter accepts it.
func (t *Transport) deliver(st *stream) {
	_ = st.SetDeadline(time.Now().Add(StreamTimeout))
	if err := st.checkHead(); err != nil {
		_ = st.Close()
		return
	}
	select {
	case t.incoming <- st:
	case <-t.ctx.Done(): // Shutdown closes it
	}
}

// checkStream passes a stream through the filter and counts refusals.
func (t *Transport) checkStream(st *stream) (io.Reader, error) {
	r, err := t.filterStream(st)
	switch {
	case errors.Is(err, filter.ErrTunnel):
		err = t.receiveTunnelled(st)
	case errors.Is(err, filter.ErrHTTP):
		err = ErrSpeaksHTTP
	}
	if isRefusal(err) {
		t.cfg.OnRefused(ipOf(st.RemoteAddr()), err)
	}
	return r, err
}

// isRefusal reports whether the error of a stream must be passed to Config.OnRefused.
func isRefusal(err error) bool {
	_, isOfNetwork := errors.AsType[net.Error](err)
	switch {
	case err == nil, isOfNetwork, errors.Is(err, net.ErrClosed):
		return false
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF): // the sender may have shut down
		return false
	case errors.Is(err, ErrSpeaksHTTP), errors.Is(err, ErrOtherCluster): // Join and Admit report these
		return false
	}
	return !errors.Is(err, filter.ErrProbe)
}

// ErrSpeaksHTTP says that an HTTP server listens at the address of a seed.
var ErrSpeaksHTTP = errors.New("the port serves HTTP, not gossip")

// ipOf returns the IP of a connection's address, or the zero Addr.
func ipOf(addr net.Addr) netip.Addr {
	if tcp, ok := addr.(*net.TCPAddr); ok {
		return tcp.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}

// backOff waits for pause, or until Shutdown. It returns the next pause.
func (t *Transport) backOff(pause time.Duration) time.Duration {
	select {
	case <-time.After(pause):
	case <-t.ctx.Done():
	}
	return min(2*pause, maxErrorPause)
}

// FinalAdvertiseAddr returns the address to advertise. It ignores memberlist's configuration.
func (t *Transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.advertised.Addr().AsSlice(), int(t.advertised.Port()), nil
}

// PacketCh returns the channel of received packets.
func (t *Transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// StreamCh returns the channel of streams that other members have opened.
func (t *Transport) StreamCh() <-chan net.Conn { return t.incoming }

// WriteTo is WriteToAddress without the name of a member.
func (t *Transport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.WriteToAddress(b, memberlist.Address{Addr: addr})
}

// WriteToAddress sends a packet. Without a key, anybody can make this member send packets anywhere,
// so those to addresses without a member are limited.
func (t *Transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	if err := t.ctx.Err(); err != nil {
		// Not a *net.OpError: memberlist would take that for a failure of the other member.
		return time.Time{}, err
	}
	to, err := netip.ParseAddrPort(a.Addr)
	if err != nil {
		return time.Time{}, fmt.Errorf("failed to send a gossip packet: %w", err)
	}
	to = netip.AddrPortFrom(to.Addr().Unmap(), to.Port())
	if !t.cfg.Filter.HasKeys() && !t.cfg.IsMember(to) && !t.nonMemberLimit.Allow() {
		return time.Now(), nil // dropped, as packets may be
	}
	if e, ok := t.cfg.EnvelopeFor(a.Name, to, false); ok {
		b = e.wrapPacket(b)
	}
	t.tunnels.send(to, b)
	_, err = t.sockets.Packets.WriteToUDPAddrPort(b, to)
	return time.Now(), err
}

// DialTimeout is DialAddressTimeout without the name of a member.
func (t *Transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// DialAddressTimeout opens a stream. It is closed at Shutdown.
func (t *Transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	to, err := netip.ParseAddrPort(a.Addr)
	if err != nil {
		return nil, fmt.Errorf("failed to open a gossip connection: %w", err)
	}
	to = netip.AddrPortFrom(to.Addr().Unmap(), to.Port())
	conn, err := t.openStream(to, timeout)
	if err != nil {
		return nil, err
	}
	if e, ok := t.cfg.EnvelopeFor(a.Name, to, true); ok {
		return withHead(conn, e.streamHead())
	}
	return conn, nil
}

// openStream opens a stream whose answer goes through the filter.
func (t *Transport) openStream(to netip.AddrPort, timeout time.Duration) (net.Conn, error) {
	conn, err := t.dialStream(to, timeout)
	if err != nil {
		return nil, err
	}
	st := &stream{Conn: conn, set: t.streams, check: t.checkStream}
	if !t.streams.add(st) {
		return nil, net.ErrClosed
	}
	return st, nil
}

// withHead writes the first bytes of a stream, and returns the stream.
func withHead(conn net.Conn, head []byte) (net.Conn, error) {
	_ = conn.SetWriteDeadline(time.Now().Add(StreamTimeout))
	if _, err := conn.Write(head); err != nil {
		return nil, err // Write has closed the stream
	}
	return conn, nil
}

func (t *Transport) dialStream(to netip.AddrPort, timeout time.Duration) (net.Conn, error) {
	if isProbe(timeout) {
		return t.dialProbe(to, timeout)
	}
	ctx, cancel := context.WithTimeout(t.ctx, dialTimeout)
	defer cancel()
	return t.sockets.Dial(ctx, to)
}

// Shutdown closes all sockets and waits for the goroutines of t. It may be called repeatedly.
func (t *Transport) Shutdown() error {
	t.cancel()
	_ = t.sockets.Listener.Close()
	_ = t.sockets.Packets.Close()
	t.streams.close()
	t.wg.Wait()
	return nil
}
