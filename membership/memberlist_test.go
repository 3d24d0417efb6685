package membership_test

import (
	"context"
	"flag"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership"
)

var slowMembers = flag.Int("slow-members", testenv.Size(12, 30), "number of members for TestSlowMembersAgreeAgain")

const (
	// usualStep is how long a machine takes to handle a packet. An idle member then keeps it busy
	// for about a seventh of the time, so a machine that is ten times slower cannot keep up.
	usualStep = 10 * time.Millisecond

	connectionSteps = 3    // to accept a connection, or to answer a check of the HTTP address
	bytesPerStep    = 4096 // of a stream
	socketBuffer    = 256  // packets that wait for a machine; further ones are lost
)

// machine is the processor of one member. It handles what arrives one by one, and queues the rest.
// So a member that is sent more answers later. Sending costs nothing, so only the member limits it.
type machine struct {
	membership.Network
	fleet *fleet
	jobs  chan job

	stoppedUntil atomic.Int64 // in ns since 1970; timers go on, but nothing comes in or goes out
}

type job struct {
	steps int
	done  chan struct{}
}

func (m *machine) run() {
	for {
		select {
		case <-m.fleet.off:
			return
		case j := <-m.jobs:
			time.Sleep(time.Duration(j.steps) * time.Duration(m.fleet.step.Load()))
			m.awaitRunning()
			close(j.done)
		}
	}
}

// work returns when the machine has done some steps, or ctx has ended. It does them in any case.
func (m *machine) work(ctx context.Context, steps int) error {
	j := job{steps, make(chan struct{})}
	m.jobs <- j
	select {
	case <-j.done:
	case <-m.fleet.off:
	case <-ctx.Done():
	}
	return ctx.Err()
}

func (m *machine) stop(d time.Duration) { m.stoppedUntil.Store(time.Now().Add(d).UnixNano()) }

func (m *machine) awaitRunning() { time.Sleep(time.Until(time.Unix(0, m.stoppedUntil.Load()))) }

// connect is Config.Connect.
func (m *machine) connect(ctx context.Context, to membership.Member) error {
	m.awaitRunning()
	defer m.awaitRunning()
	m.fleet.checks.Add(1)
	return m.fleet.machines[netip.MustParseAddrPort(to.HTTPAddr).Addr()].work(ctx, connectionSteps)
}

func (m *machine) Dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	m.awaitRunning()
	conn, err := m.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &machineConn{Conn: conn, m: m, unpaid: bytesPerStep}, nil
}

func (m *machine) Listen(addr netip.AddrPort) (membership.PacketConn, net.Listener, error) {
	conn, listener, err := m.Network.Listen(addr)
	if err != nil {
		return nil, nil, err
	}
	socket := machineSocket{conn, m, make(chan received, socketBuffer)}
	go socket.fill()
	return socket, machineListener{listener, m}, nil
}

type machineSocket struct {
	membership.PacketConn
	m      *machine
	buffer chan received
}

type received struct {
	data []byte
	from netip.AddrPort
}

func (s machineSocket) fill() {
	defer close(s.buffer)
	for b := make([]byte, membership.MaxPacket); ; {
		n, from, err := s.PacketConn.ReadFromUDPAddrPort(b)
		if err != nil {
			return
		}
		select {
		case s.buffer <- received{slices.Clone(b[:n]), from}:
		default:
		}
	}
}

func (s machineSocket) ReadFromUDPAddrPort(b []byte) (int, netip.AddrPort, error) {
	p, ok := <-s.buffer
	if !ok {
		return 0, netip.AddrPort{}, net.ErrClosed
	}
	return copy(b, p.data), p.from, s.m.work(context.Background(), 1)
}

func (s machineSocket) WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error) {
	s.m.awaitRunning()
	return s.PacketConn.WriteToUDPAddrPort(b, to)
}

type machineListener struct {
	net.Listener
	m *machine
}

func (l machineListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &machineConn{Conn: conn, m: l.m, unpaid: connectionSteps * bytesPerStep}, nil
}

type machineConn struct {
	net.Conn
	m      *machine
	unpaid int // bytes for which the machine has not worked yet
}

func (c *machineConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.unpaid += n; c.unpaid >= bytesPerStep {
		_ = c.m.work(context.Background(), c.unpaid/bytesPerStep)
		c.unpaid %= bytesPerStep
	}
	c.m.awaitRunning()
	return n, err
}

// fleet is a simulation in which each member has a machine.
type fleet struct {
	*reaching
	machines map[netip.Addr]*machine
	off      chan struct{} // closed at the end of the test

	step   atomic.Int64 // how long each step takes, in ns
	checks atomic.Int64 // calls of Config.Connect
}

// simulateFleet runs f with a cluster that has come to rest. Its machines take no time for a step.
func simulateFleet(t *testing.T, members int, f func(*fleet)) {
	simulateReach(t, func(r *reaching) {
		c := &fleet{reaching: r, machines: make(map[netip.Addr]*machine), off: make(chan struct{})}
		var running sync.WaitGroup
		defer running.Wait()
		defer close(c.off)
		for i := range members {
			m := &machine{Network: r.net.Host(ipOf(i)), fleet: c, jobs: make(chan job, 1<<14)}
			c.machines[ipOf(i)] = m
			running.Go(m.run)
		}
		for i := range members {
			cfg, m := r.config(i, i), c.machines[ipOf(i)]
			cfg.Network, cfg.Connect = m, m.connect
			r.startAs(i, cfg)
			r.join(i, 0)
		}
		r.agree(10*time.Second, r.numbers()...)
		time.Sleep(10 * time.Second)
		f(c)
	})
}

// period is what a fleet did in some time. The rates are per member and second.
type period struct {
	packets, streams, checks float64
	tunnels                  int // most of one member at a time
	smallest                 int // fewest members in a snapshot
	unreached                int // most members that had left the ring at a time
}

func (p period) messages() float64 { return p.packets + p.streams + p.checks }

// watch lets d pass.
func (c *fleet) watch(name string, d time.Duration) period {
	p := period{smallest: len(c.members)}
	before, checks := c.net.Traffic(), c.checks.Load()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		unreached := 0
		for _, m := range c.members {
			p.tunnels, p.smallest = max(p.tunnels, m.Tunnels()), min(p.smallest, len(m.Snapshot().Members))
			if m.Self().Reach == membership.Unreached {
				unreached++
			}
		}
		p.unreached = max(p.unreached, unreached)
	}
	after := c.net.Traffic()
	rate := func(n int64) float64 { return float64(n) / d.Seconds() / float64(len(c.members)) }
	p.packets, p.streams, p.checks = rate(after.Packets-before.Packets), rate(after.Streams-before.Streams), rate(c.checks.Load()-checks)
	c.t.Logf("%s: a member sends %.1f packets, %.1f streams and %.1f checks a second; up to %d tunnels; smallest snapshot %d; %d unreached",
		name, p.packets, p.streams, p.checks, p.tunnels, p.smallest, p.unreached)
	return p
}

// agreeForGood returns how long it took until the members agreed, and did so for some seconds.
func (c *fleet) agreeForGood(limit time.Duration) time.Duration {
	c.t.Helper()
	began, all := time.Now(), c.numbers()
	var took time.Duration
	for ; time.Since(began) < took+5*time.Second; time.Sleep(50 * time.Millisecond) {
		if !c.agreed(all...) || len(c.ring(0)) < len(all) {
			took = time.Since(began)
		}
		if took > limit {
			c.t.Fatalf("%d members do not agree after %v", len(all), limit)
		}
	}
	return took
}

// All members are ten times too slow for a minute. For a larger cluster, add -slow-members 100.
func TestSlowMembersAgreeAgain(t *testing.T) {
	t.Parallel()
	simulateFleet(t, *slowMembers, func(c *fleet) {
		c.step.Store(int64(usualStep))
		idle := c.watch("idle", 10*time.Second)
		c.step.Store(int64(10 * usualStep))
		slow := c.watch("slow", time.Minute)
		c.step.Store(int64(usualStep))
		if slow.messages() > 2*idle.messages() {
			c.t.Errorf("a slow member sends %.1f times as many messages as an idle one", slow.messages()/idle.messages())
		}
		if slow.unreached > 0 {
			c.t.Errorf("%d members have left the ring", slow.unreached)
		}
		c.t.Logf("%d members agree again after %v", len(c.members), c.agreeForGood(30*time.Second))
	})
}

// A member may be taken for dead at its first stop, because nobody knows of any lag yet.
func TestRandomlyPausedMembersStayOnRing(t *testing.T) {
	t.Parallel()
	simulateFleet(t, 12, func(c *fleet) {
		var stopping sync.WaitGroup
		end := time.Now().Add(10 * time.Second)
		for _, m := range c.machines {
			stopping.Go(func() {
				for time.Sleep(rand.N(time.Second)); time.Now().Before(end); time.Sleep(rand.N(time.Second)) {
					d := min(rand.N(2*time.Second), time.Until(end))
					m.stop(d)
					time.Sleep(d)
				}
			})
		}
		defer stopping.Wait()
		if p := c.watch("stopped at random", time.Until(end)); p.unreached > 0 {
			c.t.Errorf("%d members have left the ring", p.unreached)
		}
		c.t.Logf("they agree again after %v", c.agreeForGood(1500*time.Millisecond))
	})
}

func TestMembersThatAllPauseStayOnTheRing(t *testing.T) {
	t.Parallel()
	simulateFleet(t, 12, func(c *fleet) {
		for _, pause := range []time.Duration{3 * time.Second, 8 * time.Second} {
			for _, m := range c.machines {
				m.stop(pause)
			}
			if p := c.watch("paused", pause); p.unreached > 0 {
				c.t.Errorf("%d members have left the ring", p.unreached)
			}
			c.t.Logf("they agree again after %v", c.agreeForGood(1500*time.Millisecond))
		}
	})
}

func TestHungMemberIsDetectedSoonAfterLag(t *testing.T) {
	t.Parallel()
	simulateFleet(t, 12, func(c *fleet) {
		for _, m := range c.machines {
			m.stop(8 * time.Second)
		}
		time.Sleep(8*time.Second + 5*time.Second)
		c.machines[ipOf(11)].stop(10 * time.Second)
		c.t.Logf("it is noticed after %v", c.agree(5*time.Second, c.numbers()[:11]...))
	})
}

// A member gets no answer from half of the others, which still count as alive.
func TestUnresponsiveMembersGetFewTunnelsIfUDPWorks(t *testing.T) {
	t.Parallel()
	simulateFleet(t, 20, func(c *fleet) {
		for i := 10; i < 20; i++ {
			c.machines[ipOf(i)].stop(2 * time.Second)
		}
		c.members[0].Ask()
		time.Sleep(time.Second)
		if n := c.members[0].Tunnels(); n < 1 || n > 4 {
			c.t.Errorf("a member has %d tunnels, want 1 to 4", n)
		}
	})
}
