package integration_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
)

// fleet is a simulated cluster whose members start and stop as an orchestrator's pods do: many at
// once, and each on a host of its own.
type fleet struct {
	t       *testing.T
	net     *simnet.Network
	groups  map[string]node.GroupConfig // of each pod
	quorum  int                         // MinMembers of the pods that start next
	unclean bool                        // their UncleanRecovery
	edit    func(*node.Config)          // changes their other settings, unless it is nil
	dialed  atomic.Int64                // open connections, without those of gossip

	mu      sync.Mutex // guards following
	started int
	serving []*pod // have joined, and have not begun to stop
}

// pod is a member of a fleet.
type pod struct {
	*node.Node
	calls   sync.WaitGroup // of fleet.call
	crashed *atomic.Bool
}

// mortalListener sends no replies once its pod has crashed. Close alone would answer the requests
// that it interrupts.
type mortalListener struct {
	net.Listener
	crashed *atomic.Bool
}

type mortalConn struct {
	net.Conn
	crashed *atomic.Bool
}

func (l mortalListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return mortalConn{conn, l.crashed}, err
}

func (c mortalConn) Write(b []byte) (int, error) {
	if c.crashed.Load() {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

// newFleet starts some pods. Each packet takes the time delay.
func newFleet(s simulation, size int, delay time.Duration, groups map[string]node.GroupConfig) *fleet {
	s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: delay} })
	f := &fleet{t: s.t.(*testing.T), net: s.net, groups: groups}
	f.add(1)
	f.add(size - 1)
	f.awaitComplete()
	return f
}

func podName(number int) string { return fmt.Sprintf("checkout-7d9f8b6c54-%05d", number) }

// start starts a pod that knows no other one.
func (f *fleet) start() *pod {
	p := f.startWithoutGroups()
	f.createGroups(p)
	return p
}

func (f *fleet) startWithoutGroups(seeds ...string) *pod {
	f.mu.Lock()
	number := f.started
	f.started++
	f.mu.Unlock()
	ip := netip.AddrFrom4([4]byte{10, 0, byte(number / 250), byte(1 + number%250)})
	host := f.net.Host(ip)
	_, listener, err := host.Listen(netip.AddrPortFrom(ip, 9999))
	if err != nil {
		f.t.Fatal(err)
	}
	crashed := new(atomic.Bool)
	cfg := node.Config{Name: podName(number), Listener: mortalListener{listener, crashed}, Gossip: ip.String() + ":7946", Insecure: true}
	cfg.MinMembers = f.quorum
	cfg.UncleanRecovery = f.unclean
	if f.edit != nil {
		f.edit(&cfg)
	}
	machineOf(&cfg).Gossip = host
	machineOf(&cfg).Dial = func(ctx context.Context, _, addr string) (net.Conn, error) {
		conn, err := host.Dial(ctx, netip.MustParseAddrPort(addr))
		if err != nil {
			return nil, err
		}
		f.dialed.Add(1)
		return &countedConn{Conn: conn, open: &f.dialed}, nil
	}
	cfg.Seeds, cfg.Logger = seeds, zerolog.Nop()
	n, err := node.Start(f.t.Context(), cfg)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { n.Close() })
	return &pod{Node: n, crashed: crashed}
}

func (f *fleet) createGroups(p *pod) {
	for name, cfg := range f.groups {
		if _, err := p.NewGroup(name, cfg); err != nil {
			f.t.Fatal(err)
		}
	}
}

// add starts pods, and has them join at once.
func (f *fleet) add(count int) []*pod {
	var added []*pod
	for range count {
		added = append(added, f.start())
	}
	inParallel(added, f.join)
	return added
}

// join has a pod join through the oldest one that serves.
func (f *fleet) join(p *pod) {
	if seeds := f.pods(); len(seeds) > 0 {
		if err := p.Join(f.t.Context(), seeds[0].Self().GossipAddr); err != nil {
			f.t.Error(err)
		}
	}
	f.admit(p)
}

// admit lets calls go through a pod.
func (f *fleet) admit(p *pod) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.serving = append(f.serving, p)
}

// leave has pods leave at once, and returns how long the last one has taken.
func (f *fleet) leave(pods ...*pod) time.Duration {
	f.withdraw(pods)
	began := time.Now()
	inParallel(pods, func(p *pod) {
		if err := p.Leave(f.t.Context()); err != nil {
			f.t.Errorf("%s: %v", p.Self().Name, err)
		}
	})
	return time.Since(began)
}

// crash ends pods without a handoff.
func (f *fleet) crash(pods ...*pod) {
	f.withdraw(pods)
	inParallel(pods, func(p *pod) {
		p.crashed.Store(true)
		p.Close()
	})
}

// withdraw sends no more calls to pods, and waits for those that run.
func (f *fleet) withdraw(pods []*pod) {
	f.mu.Lock()
	f.serving = slices.DeleteFunc(f.serving, func(p *pod) bool { return slices.Contains(pods, p) })
	f.mu.Unlock()
	for _, p := range pods {
		p.calls.Wait()
	}
}

// pods returns the pods that serve, the oldest first.
func (f *fleet) pods() []*pod {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.serving)
}

// call calls do with a group of a random pod, as a load balancer would.
func (f *fleet) call(group string, do func(*node.Group)) {
	f.mu.Lock()
	p := f.serving[rand.N(len(f.serving))]
	p.calls.Add(1)
	f.mu.Unlock()
	defer p.calls.Done()
	do(p.group(group))
}

func (p *pod) group(name string) *node.Group {
	g, _ := p.Group(name)
	return g
}

// awaitComplete waits until the pods agree on the ring, and have handed over everything.
func (f *fleet) awaitComplete() {
	f.t.Helper()
	pods := f.pods()
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(100 * time.Millisecond) {
		ring := pods[0].Stats().RingHash
		late := slices.IndexFunc(pods, func(p *pod) bool {
			s := p.Stats()
			return s.Members != len(pods) || s.Incomplete != "" || s.RingHash != ring
		})
		if late < 0 {
			return
		}
		if s := pods[late].Stats(); time.Now().After(end) {
			f.t.Fatalf("%s knows %d of %d members, and %s", pods[late].Self().Name, s.Members, len(pods), s.Incomplete)
		}
	}
}

// requests returns how many requests pods have sent to the present members.
func (f *fleet) requests(pods ...*pod) (sum uint64) {
	for _, p := range pods {
		for name := range f.groups {
			sum += requests(p.group(name))
		}
	}
	return sum
}

// every starts do at regular times, whether or not earlier calls have returned, until stop.
func every(interval time.Duration, do func()) (stop func()) {
	var running sync.WaitGroup
	stopped := make(chan struct{})
	running.Go(func() {
		for tick := time.Tick(interval); ; {
			select {
			case <-tick:
				running.Go(do)
			case <-stopped:
				return
			}
		}
	})
	return func() {
		close(stopped)
		running.Wait()
	}
}

func inParallel[T any](all []T, do func(T)) {
	var running sync.WaitGroup
	for _, one := range all {
		running.Go(func() { do(one) })
	}
	running.Wait()
}

func anyOf[T any](all []T) T { return all[rand.N(len(all))] }

// slowest is the longest time of some calls.
type slowest struct {
	mu   sync.Mutex // guards took
	took time.Duration
}

// noteSince notes a call that has begun at a time, and ends now.
func (s *slowest) noteSince(began time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.took = max(s.took, time.Since(began))
}
