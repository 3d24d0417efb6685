package simulation_test

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node/internal/machine"
)

// The ports that every member listens on.
const (
	gossipPort = 7946
	httpPort   = 9999
)

// dialTimeout is that of a node on a real network.
const dialTimeout = time.Second

// process is a member as its operating system sees it: what it has open, and whether it runs.
type process struct {
	host       membership.Network
	ip         netip.Addr
	clockError time.Duration

	refusing *atomic.Pointer[func(simnet.Path) bool] // that of the simulation; nil: no firewall

	// hold reports whether a connection's data is held back from a write of some size on.
	hold atomic.Pointer[func(c *lateConn, size int) bool]

	writes, packets atomic.Int64 // what it has sent by TCP and by UDP

	lag atomic.Int64 // how long it takes for each packet and each read, as a Duration

	mu     sync.Mutex
	stood  time.Duration          // guarded by mu; for how long its clock has stood still in earlier pauses
	frozen time.Time              // guarded by mu; since when its clock stands still; zero: it runs
	dead   bool                   // guarded by mu
	open   map[io.Closer]struct{} // guarded by mu
	paused chan struct{}          // guarded by mu; closed when the process goes on; nil: it runs
}

func newProcess(n *simnet.Network, ip netip.Addr, clockError time.Duration) *process {
	return &process{host: n.Host(ip), ip: ip, clockError: clockError, open: make(map[io.Closer]struct{})}
}

// machine is what the process has its node run on.
func (p *process) machine() machine.Machine {
	return machine.Machine{
		Gossip: p, Dial: p.dialHTTP, ClockError: p.clockError, Running: p.running, Stood: p.stoodStill,
		Addrs: func() ([]net.Addr, error) {
			return []net.Addr{&net.IPNet{IP: p.ip.AsSlice(), Mask: net.CIDRMask(24, 32)}}, nil
		},
	}

}

// freeze stops the clock of a paused process until it goes on, as in a suspended machine. Its wall
// clock runs on.
func (p *process) freeze() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.paused != nil && p.frozen.IsZero() {
		p.frozen = time.Now()
	}
}

func (p *process) stoodStill() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.frozen.IsZero() {
		return p.stood
	}
	return p.stood + time.Since(p.frozen)
}

// reset ends the connections of a process. What it has not read is lost.
func (p *process) reset() {
	p.mu.Lock()
	open := slices.Collect(maps.Keys(p.open))
	p.mu.Unlock()
	for _, c := range open {
		if s, ok := c.(*stream); ok {
			s.lost.Store(true)
			_ = s.Close()
		}
	}
}

// pause stops the process, as SIGSTOP does: it reads nothing, sends no packets and sees no clock.
// The goroutines that wait for none of these go on. A real process would stop them too.
func (p *process) pause() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.paused == nil && !p.dead {
		p.paused = make(chan struct{})
	}
}

// resume has a paused process go on.
func (p *process) resume() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.paused != nil {
		close(p.paused)
		p.paused = nil
	}
	if !p.frozen.IsZero() {
		p.stood, p.frozen = p.stood+time.Since(p.frozen), time.Time{}
	}
}

// receive waits until the process has had the time to receive something.
func (p *process) receive() {
	if lag := p.lag.Load(); lag > 0 {
		time.Sleep(time.Duration(lag))
	}
	p.running()
}

// running waits until the process is not paused.
func (p *process) running() {
	p.mu.Lock()
	paused := p.paused
	p.mu.Unlock()
	if paused != nil {
		<-paused
	}
}

// kill ends the process, as kill -9 does.
func (p *process) kill() {
	p.resume()
	p.lag.Store(0)
	p.mu.Lock()
	open := p.open
	p.dead, p.open = true, nil
	p.mu.Unlock()
	for c := range open {
		_ = c.Close()
	}
}

func (p *process) isDead() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.dead
}

// leftOpen lists the connections and listeners that the process has.
func (p *process) leftOpen() (left []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.open {
		switch c := c.(type) {
		case *stream:
			left = append(left, fmt.Sprintf("a connection from %v to %v", c.LocalAddr(), c.RemoteAddr()))
		case net.Listener:
			left = append(left, fmt.Sprintf("a listener at %v", c.Addr()))
		}
	}
	return left
}

// add has c closed with the process, at once if that is dead.
func (p *process) add(c io.Closer) error {
	p.mu.Lock()
	dead := p.dead
	if !dead {
		p.open[c] = struct{}{}
	}
	p.mu.Unlock()
	if dead {
		_ = c.Close()
		return fmt.Errorf("%v: %w", p.ip, net.ErrClosed)
	}
	return nil
}

func (p *process) remove(c io.Closer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.open, c)
}

// Listen implements membership.Network.
func (p *process) Listen(addr netip.AddrPort) (membership.PacketConn, net.Listener, error) {
	conn, l, err := p.host.Listen(addr)
	if err != nil {
		return nil, nil, err
	}
	return packetConn{conn, p}, &listener{l, p}, p.add(l)
}

// Dial implements membership.Network.
func (p *process) Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	p.running()
	if p.isRefused(addr) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	conn, err := p.host.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	if addr.Port() == httpPort {
		conn = &lateConn{Conn: conn, process: p, to: addr.Addr()}
	}
	return p.own(conn)
}

// isRefused reports whether a firewall refuses a connection to an address.
func (p *process) isRefused(addr netip.AddrPort) bool {
	if p.refusing == nil {
		return false
	}
	refuses := p.refusing.Load()
	return refuses != nil && (*refuses)(simnet.Path{From: p.ip, To: addr.Addr(), Port: addr.Port()})
}

func (p *process) dialHTTP(ctx context.Context, _, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	return p.Dial(ctx, netip.AddrPortFrom(to.Addr().Unmap(), to.Port()))
}

func (p *process) own(c net.Conn) (net.Conn, error) {
	s := &stream{Conn: c, process: p}
	return s, p.add(s)
}

// listener is one of a process.
type listener struct {
	net.Listener
	process *process
}

func (l *listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.process.running()
	return l.process.own(conn)
}

func (l *listener) Close() error {
	l.process.remove(l.Listener)
	return l.Listener.Close()
}

// stream is one of a process. Writing does not wait for a pause to end: a node may hold a mutex
// meanwhile, and simulated time stands still while anybody waits for a mutex.
type stream struct {
	net.Conn
	process *process
	lost    atomic.Bool
}

func (s *stream) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if s.process.receive(); s.lost.Load() {
		return 0, syscall.ECONNRESET
	}
	return n, err
}

func (s *stream) Write(b []byte) (int, error) {
	s.process.writes.Add(1)
	return s.Conn.Write(b)
}

func (s *stream) Close() error {
	s.process.remove(s)
	return s.Conn.Close()
}

func (s *stream) CloseWrite() error {
	return s.Conn.(interface{ CloseWrite() error }).CloseWrite()
}

// packetConn is one of a process.
type packetConn struct {
	membership.PacketConn
	process *process
}

func (c packetConn) ReadFromUDPAddrPort(b []byte) (int, netip.AddrPort, error) {
	n, from, err := c.PacketConn.ReadFromUDPAddrPort(b)
	c.process.receive()
	return n, from, err
}

func (c packetConn) WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error) {
	c.process.running()
	c.process.packets.Add(1)
	return c.PacketConn.WriteToUDPAddrPort(b, to)
}
