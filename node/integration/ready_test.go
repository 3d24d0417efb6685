package integration_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// wantReadiness checks that members are ready, or are not, throughout some time.
func wantReadiness(t *testing.T, want bool, d time.Duration, nodes ...*node.Node) {
	t.Helper()
	for began := time.Now(); time.Since(began) <= d; time.Sleep(10 * time.Millisecond) {
		for _, n := range nodes {
			if err := n.Ready(); (err == nil) != want {
				t.Fatalf("after %v, Ready of %s returns %v", time.Since(began), n.Self().Name, err)
			}
		}
	}
}

// membersOn starts members on the hosts from 1 to count, which join the first.
func (s simulation) membersOn(count int, edits ...func(*node.Config)) (nodes []*node.Node) {
	s.t.Helper()
	for host := 1; host <= count; host++ {
		n := s.memberOn(host, edits...)
		mustJoin(s.t, n, seedAt(1))
		nodes = append(nodes, n)
	}
	time.Sleep(time.Second)
	return nodes
}

// requestFault breaks the requests between some hosts, and leaves their gossip alone.
type requestFault struct {
	breaks func(from, to netip.Addr) bool
	isOn   atomic.Bool
}

func (f *requestFault) install(cfg *node.Config) {
	from, dial := netip.MustParseAddrPort(cfg.Gossip).Addr(), machineOf(cfg).Dial
	machineOf(cfg).Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil || !f.breaks(from, netip.MustParseAddrPort(addr).Addr()) {
			return conn, err
		}
		return faultyConn{conn, &f.isOn}, nil
	}
}

// faultyConn loses what is written to it during a fault.
type faultyConn struct {
	net.Conn
	loses *atomic.Bool
}

func (c faultyConn) Write(b []byte) (int, error) {
	if c.loses.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func TestNewMemberIsReadyUnlessItsSeedsShowAMistake(t *testing.T) {
	own, rejecting, refusing, silent := seedAt(1), seedAt(2), seedAt(3), seedAt(4)
	const invalid, unknown = "10.0.0.5:port", seedName + ":7946"
	for name, test := range map[string]struct {
		seeds         []string
		atOnce, at20s bool
	}{
		"no seeds":           {nil, true, true},
		"empty items":        {[]string{"", " ,"}, true, true},
		"only itself":        {[]string{own}, true, true},
		"own and silent":     {[]string{refusing, own, silent}, false, true},
		"own and invalid":    {[]string{own, refusing, invalid}, false, true},
		"own and unknown":    {[]string{own, unknown}, false, true},
		"own and rejecting":  {[]string{own, rejecting}, false, false},
		"another's refusing": {[]string{refusing}, false, true},
		"another's silent":   {[]string{silent}, false, true},
		"only unknown":       {[]string{unknown}, false, false},
		"only invalid":       {[]string{invalid}, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				s.net.Cut(func(_, to netip.Addr) bool { return to == hostIP(4) })
				s.memberOn(2, func(c *node.Config) { c.Secret = []byte("another secret") })
				n := s.memberOn(1)
				time.Sleep(3 * time.Second) // it has founded a cluster, for lack of seeds
				go n.Join(t.Context(), test.seeds...)
				settle()
				wantReadiness(t, test.atOnce, 10*time.Second, n)
				time.Sleep(5 * time.Second)
				wantReadiness(t, test.at20s, 40*time.Second, n)
			})
		})
	}
}

func TestMemberWithoutSeedsIsReadyBeforeItsFounding(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		wantReadiness(t, true, 3*time.Second, c.start(1).Node, c.start(2, withSeeds(2)).Node)
	})
}

func TestReadyClusterIgnoresASeedThatRejectsIt(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		all := c.cluster(2, withSeeds(1, 2, 3))
		wrong := c.start(3, func(c *node.Config) { c.Secret = []byte("another secret") })
		wantReadiness(t, true, 20*time.Second, nodesOf(all)...)
		wantReadiness(t, false, 0, wrong.Node)
		c.isolate(wrong) // a brief silence does not undo the rejection
		wantReadiness(t, false, 15*time.Second, wrong.Node)
	})
}

// The others remember the member's HTTP address, so they admit it. Their gossip does not find it.
func TestRestartedMemberIsNotReadyWithASeedThatDoesNotResolve(t *testing.T) {
	onSite(t, func(t *testing.T, c *site) {
		all := c.cluster(3)
		if err := all[2].Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		again := c.start(3, withSeedName, func(cfg *node.Config) { cfg.Gossip = "10.0.0.3:7000" })
		wantReadiness(t, false, 30*time.Second, again.Node)
		mustSetAll(t, again.sessions, c.keys, "new") // so it is a member
		publish(t, 1, 2)
		c.within(40*time.Second, "the member is ready", func() bool { return again.Ready() == nil })
	})
}

func TestReadyHoldsThroughJoinsCrashesAndShutdowns(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: time.Millisecond} })
		var nodes []*node.Node
		for host := 1; host <= 5; host++ {
			n, joined := s.memberOn(host), make(chan error, 1)
			go func() { joined <- errors.Join(n.Join(t.Context(), seedAt(1)), n.Ready()) }()
			wantReadiness(t, true, time.Second, nodes...)
			if err := <-joined; err != nil {
				t.Fatal(err)
			}
			nodes = append(nodes, n)
		}
		go nodes[0].Leave(t.Context())
		settle()
		wantReadiness(t, false, 0, nodes[0])
		wantReadiness(t, true, 2*time.Second, nodes[1:]...)
		if err := nodes[0].Ready(); !errors.Is(err, node.ErrClosed) {
			t.Errorf("after Leave: %v", err)
		}
		nodes[1].Close()
		wantReadiness(t, true, 4*time.Second, nodes[2:]...)
		s.net.Cut(func(from, to netip.Addr) bool { return from != to })
		wantReadiness(t, true, 15*time.Second, nodes[2:]...) // each seems to be the last survivor
	})
}

func TestReadyNeedsAQuorum(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.membersOn(1, func(c *node.Config) { c.MinMembers = 2 })
		if err := nodes[0].Ready(); !errors.Is(err, node.ErrNoQuorum) {
			t.Errorf("alone: %v", err)
		}
		second := s.memberOn(2, func(c *node.Config) { c.MinMembers = 2 })
		second.Join(t.Context(), seedAt(1))
		time.Sleep(time.Second)
		wantReadiness(t, true, 3*time.Second, nodes[0], second)
		second.Close()
		time.Sleep(5 * time.Second)
		wantReadiness(t, false, 3*time.Second, nodes[0])
	})
}

func TestReadyFailsOnlyOnTheMemberThatIsCutOff(t *testing.T) {
	for name, breaks := range testenv.Only(map[string]func(from, to netip.Addr) bool{
		"both ways": func(from, to netip.Addr) bool { return from == hostIP(3) || to == hostIP(3) },
		"outbound":  func(from, _ netip.Addr) bool { return from == hostIP(3) },
	}, "outbound") {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				fault := &requestFault{breaks: breaks}
				nodes := s.membersOn(3, fault.install)
				lone := nodes[2]
				g := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: new(origin).load})[2]
				fault.isOn.Store(true)
				wantReadiness(t, true, 20*time.Second, nodes[:2]...)
				wantReadiness(t, false, 5*time.Second, lone)
				wantListed(t, lone, node.Problem{Kind: node.ProblemUnreachable, Critical: true})
				began := time.Now()
				for _, err := range []error{g.Set(t.Context(), "a", node.Value{}), g.Remove(t.Context(), "a", "b"), g.Purge(t.Context())} {
					if _, ok := errors.AsType[*node.UnreachableError](err); !ok || time.Since(began) > 0 {
						t.Errorf("after %v, a write returns %v", time.Since(began), err)
					}
				}
				if g.Stats().PendingRemovals == 0 {
					t.Error("the invalidations are not retried")
				}
				fault.isOn.Store(false)
				time.Sleep(15 * time.Second)
				wantReadiness(t, true, 0, nodes...)
			})
		})
	}
}

func TestReadyKeepsOneOfTwoDisconnectedMembers(t *testing.T) {
	for _, fromTheStart := range []bool{false, true} {
		simulate(t, func(t *testing.T, s simulation) {
			fault := &requestFault{breaks: func(_, _ netip.Addr) bool { return true }}
			fault.isOn.Store(fromTheStart)
			first := s.membersOn(1, fault.install)[0]
			second := s.memberOn(2, fault.install)
			second.Join(t.Context(), seedAt(1))
			time.Sleep(time.Second)
			fault.isOn.Store(true)
			lastReady := time.Now()
			for range 200 {
				if first.Ready() == nil || second.Ready() == nil {
					lastReady = time.Now()
				}
				// If both leave the ring, the older one is ready once gossip has told it so.
				if time.Since(lastReady) > 300*time.Millisecond {
					t.Fatalf("no member is ready: %v; %v", first.Ready(), second.Ready())
				}
				time.Sleep(100 * time.Millisecond)
			}
		})
	}
}

// wantUnready checks the cause and the remedy that Ready names.
func wantUnready(t *testing.T, n *node.Node, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if err := n.Ready(); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("Ready returns %v, want %q", err, text)
		}
	}
}

func TestAJoinerThatOthersCannotReachIsNeverReady(t *testing.T) {
	for _, forwards := range []bool{false, true} {
		simulate(t, func(t *testing.T, s simulation) {
			fault := &requestFault{breaks: func(from, to netip.Addr) bool { return to == hostIP(3) || (from == hostIP(3) && !forwards) }}
			fault.isOn.Store(true)
			others := s.membersOn(2, fault.install)
			joiner := s.memberOn(3, fault.install)
			joiner.Join(t.Context(), seedAt(1))
			wantReadiness(t, false, 30*time.Second, joiner)
			wantUnready(t, joiner, "cannot reach this member at 10.0.0.3:9999", "firewall")
			wantReadiness(t, true, 0, others...)
			fault.isOn.Store(false)
			waitFor(t, "it is ready", func() bool { return joiner.Ready() == nil })
		})
	}
}

func TestAListedMemberThatOthersCannotReachIsNeverReady(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		fault := &requestFault{breaks: func(_, to netip.Addr) bool { return to == hostIP(3) }}
		fault.isOn.Store(true)
		var nodes []*node.Node
		for host := 1; host <= 3; host++ {
			nodes = append(nodes, s.memberOn(host, fault.install, withoutGossip))
		}
		setPeers(t, nodes)
		time.Sleep(time.Second)
		wantReadiness(t, false, 30*time.Second, nodes[2])
		wantUnready(t, nodes[2], "cannot reach it at 10.0.0.3:9999", "firewall")
		wantReadiness(t, true, 0, nodes[:2]...)
		fault.isOn.Store(false)
		waitFor(t, "it is ready", func() bool { return nodes[2].Ready() == nil })
	})
}

func TestProblemsKeepAnInvalidSeedOfAMemberThatHasJoined(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		s.memberOn(1)
		n := s.memberOn(2)
		const invalid = `"10.0.0.5:port"`
		for range 2 {
			if err := n.Join(t.Context(), "10.0.0.5:port, "+seedAt(1)); err == nil || !strings.Contains(err.Error(), invalid) {
				t.Errorf("Join: %v", err)
			}
		}
		time.Sleep(2 * time.Second) // until the founding
		wantReadiness(t, true, 5*time.Second, n)
		wantClusterProblem(t, n, node.Problem{Kind: "invalid-seed", Message: invalid, Remedy: "correct"})
	})
}
