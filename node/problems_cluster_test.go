package node_test

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
)

func hostIP(host int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, byte(host)}) }

func seedAt(host int) string { return netip.AddrPortFrom(hostIP(host), 7946).String() }

// memberOn starts a member on a host of its own. It has joined nobody.
func (s simulation) memberOn(host int, edits ...func(*node.Config)) *node.Node {
	s.t.Helper()
	network := s.net.Host(hostIP(host))
	_, listener, err := network.Listen(netip.AddrPortFrom(hostIP(host), 9999))
	if err != nil {
		s.t.Fatal(err)
	}
	cfg := node.Config{Name: fmt.Sprint("m", host), Listener: listener, Gossip: seedAt(host), Secret: []byte("shared secret")}
	cfg.Machine().Gossip = network
	cfg.Machine().Dial = func(ctx context.Context, _, addr string) (net.Conn, error) {
		return network.Dial(ctx, netip.MustParseAddrPort(addr))
	}
	for _, edit := range edits {
		edit(&cfg)
	}
	n, err := node.New(cfg)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { n.Close() })
	return n
}

// wantClusterProblem checks that a member has exactly one problem, whose message and remedy have
// the words of want.
func wantClusterProblem(t *testing.T, n *node.Node, want node.Problem) {
	t.Helper()
	got := n.Stats().Problems
	if len(got) != 1 || got[0].Kind != want.Kind || got[0].Critical != want.Critical ||
		!strings.Contains(got[0].Message, want.Message) || !strings.Contains(got[0].Remedy, want.Remedy) {
		t.Errorf("got the problems %+v, want one like %+v", got, want)
	}
}

// wantNoClusterProblems checks that members have no problem throughout some time.
func wantNoClusterProblems(t *testing.T, d time.Duration, nodes ...*node.Node) {
	t.Helper()
	for end := time.Now().Add(d); !time.Now().After(end); time.Sleep(d/200 + time.Millisecond) {
		for _, n := range nodes {
			if got := n.Stats().Problems; len(got) > 0 {
				t.Fatalf("%s has the problems %+v", n.Self().Name, got)
			}
		}
	}
}

func TestProblemsSayWhyNoSeedAcceptsAMember(t *testing.T) {
	for name, test := range map[string]struct {
		edit            func(*node.Config)
		seeds           []string
		message, remedy string
	}{
		"nobody there": {func(*node.Config) {}, []string{seedAt(7)}, seedAt(7), "seed is running"},
		"an HTTP port": {func(*node.Config) {}, []string{"10.0.0.1:9999"}, "serves HTTP", "gossip port"},
		"another secret": {
			func(c *node.Config) { c.Secret = []byte("another secret") },
			[]string{seedAt(7), seedAt(2), seedAt(1)}, "secrets probably differ", "same secret",
		},
		"no secret": {
			func(c *node.Config) { c.Secret, c.Insecure = nil, true }, []string{seedAt(1)}, "secrets probably differ", "same secret",
		},
		"another cluster": {
			func(c *node.Config) { c.Cluster = "another" }, []string{seedAt(1)}, "cluster names probably differ", "same cluster name",
		},
		"a name in use": {func(c *node.Config) { c.Name = "m1" }, []string{seedAt(1)}, "already in use", "unique name"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				seed := s.memberOn(1)
				time.Sleep(time.Second)
				n := s.memberOn(2, test.edit)
				err := n.Join(t.Context(), test.seeds...)
				if err == nil || !strings.Contains(err.Error(), test.message) || strings.Count(err.Error(), "join") != 1 {
					t.Errorf("Join: %v", err)
				}
				want := node.Problem{Kind: node.ProblemNotJoined, Critical: true, Message: test.message, Remedy: test.remedy}
				wantClusterProblem(t, n, want)
				time.Sleep(5 * time.Second)
				wantClusterProblem(t, n, want)
				if n.Stats().Incomplete == "" {
					t.Error("a rolling restart would go on to stop the next member")
				}
				for _, p := range seed.Stats().Problems {
					if p.Kind != node.ProblemGossipRejected {
						t.Errorf("the seed has the problem %+v", p)
					}
				}
			})
		})
	}
}

func TestProblemsBlameNoSettingForAProxyWithoutABackend(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		proxy := s.listenAt("127.0.0.1:7946")
		defer proxy.Close()
		go func() {
			for conn, err := proxy.Accept(); err == nil; conn, err = proxy.Accept() {
				conn.Close()
			}
		}()
		n := s.node("a")
		n.Join(t.Context(), proxy.Addr().String())
		wantClusterProblem(t, n, node.Problem{Kind: node.ProblemNotJoined, Critical: true, Remedy: "seed is running"})
	})
}

func TestProblemsOfASilentSeedEndWhenTheMemberIsJoined(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		s.net.Cut(func(_, to netip.Addr) bool { return to == hostIP(7) })
		n := s.memberOn(1)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		n.Join(ctx, seedAt(7))
		time.Sleep(time.Millisecond)
		wantClusterProblem(t, n, node.Problem{Kind: node.ProblemNotJoined, Critical: true, Message: seedAt(7)})
		s.memberOn(2).Join(t.Context(), seedAt(1))
		wantNoClusterProblems(t, 5*time.Second, n)
	})
}

func TestProblemsOfGossipEndWithAStaticList(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		n := s.memberOn(1)
		n.Join(t.Context(), seedAt(7))
		if err := n.SetPeers(n.Self().HTTPAddr); err != nil {
			t.Fatal(err)
		}
		wantNoClusterProblems(t, 0, n)
	})
}

func TestProblemsAreAbsentWhileMembersStartAndStopInTurn(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: time.Millisecond} })
		var logs logBuffer
		var nodes []*node.Node
		for host := 1; host <= 3; host++ {
			n := s.memberOn(host, func(c *node.Config) { c.Logger = zerolog.New(&logs).Level(zerolog.WarnLevel) })
			nodes = append(nodes, n)
			go n.Join(t.Context(), seedAt(1), seedAt(2), seedAt(3))
			wantNoClusterProblems(t, 200*time.Millisecond, nodes...)
			wantNoClusterProblems(t, 5*time.Second, nodes...)
		}
		for _, n := range nodes[1:] {
			if err := n.Leave(t.Context()); err != nil {
				t.Error(err)
			}
		}
		wantNoClusterProblems(t, 40*time.Second, nodes...)
		if logs.String() != "" {
			t.Errorf("the members warn: %s", logs.String())
		}
	})
}

func TestProblemsOfAFirstMemberAreNotCritical(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		seedless, single, first := s.memberOn(1), s.memberOn(2), s.memberOn(3)
		single.Join(t.Context(), seedAt(2))
		first.Join(t.Context(), seedAt(3), seedAt(7))
		time.Sleep(time.Minute)
		wantNoClusterProblems(t, 0, seedless, single)
		wantClusterProblem(t, first, node.Problem{Kind: node.ProblemNotJoined, Message: seedAt(7)})
	})
}

func TestProblemsWarnOfAMemberThatHasLostAllOthers(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		s.memberOn(1)
		n := s.memberOn(2)
		n.Join(t.Context(), seedAt(1))
		time.Sleep(time.Second) // both enter the ring
		s.net.Cut(func(from, to netip.Addr) bool { return from != to })
		time.Sleep(15 * time.Second)
		wantClusterProblem(t, n, node.Problem{Kind: node.ProblemNotJoined, Message: "lost contact", Remedy: "network"})
		s.net.Cut(func(_, _ netip.Addr) bool { return false })
		time.Sleep(15 * time.Second)
		wantNoClusterProblems(t, 0, n)
	})
}

func TestProblemsSayThatOthersCannotReachAMember(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var blocked atomic.Bool
		blocked.Store(true)
		seed := s.memberOn(1, func(c *node.Config) {
			dial := c.Machine().Dial
			c.Machine().Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
				if blocked.Load() {
					addr = "10.0.0.2:1"
				}
				return dial(ctx, network, addr)
			}
		})
		n := s.memberOn(2)
		n.Join(t.Context(), seedAt(1))
		time.Sleep(10 * time.Second)
		wantClusterProblem(t, n, node.Problem{Kind: node.ProblemUnreachable, Message: "10.0.0.2:9999", Remedy: "HTTP address"})
		wantNoClusterProblems(t, 0, seed)
		blocked.Store(false)
		time.Sleep(10 * time.Second)
		wantNoClusterProblems(t, 0, seed, n)
	})
}

func TestProblemsSayThatTheAddressIsLost(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var host atomic.Int64
		host.Store(1)
		n := s.memberOn(1, func(c *node.Config) {
			c.Machine().Addrs = func() ([]net.Addr, error) {
				return []net.Addr{&net.IPNet{IP: hostIP(int(host.Load())).AsSlice(), Mask: net.CIDRMask(24, 32)}}, nil
			}
		})
		n.Join(t.Context(), seedAt(7))
		host.Store(2)
		<-n.AddressLost()
		wantClusterProblem(t, n, node.Problem{Kind: node.ProblemAddressLost, Critical: true, Message: "10.0.0.1:9999", Remedy: "restart"})
	})
}

func TestProblemsSayWhyThereIsNoQuorum(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		n := s.memberOn(1, func(c *node.Config) { c.MinMembers = 2 })
		want := node.Problem{Kind: node.ProblemNoQuorum, Critical: true, Message: "1 of the required 2", Remedy: "start the missing"}
		wantClusterProblem(t, n, want)

		other := s.memberOn(2)
		other.Join(t.Context(), seedAt(1))
		time.Sleep(5 * time.Second)
		wantNoClusterProblems(t, 0, n)

		// Gossip still lists the other member for a while, but it grants no lease.
		s.delayRequestsTo(other, time.Minute)
		waitFor(t, "the quorum is lost", func() bool { return n.Stats().NoQuorum })
		want.Message, want.Remedy = "has 2 members, but fewer than the required 2 have granted", "responsive"
		wantClusterProblem(t, n, want)
	})
}

func TestProblemsOfASeedNameTheHostThatItKeepsRejecting(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		seed := s.memberOn(1)
		joiner := s.memberOn(2, func(cfg *node.Config) { cfg.Secret = []byte("a mistyped secret") })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if joiner.Join(ctx, seedAt(1)) == nil {
			t.Fatal("the seed has accepted a wrong secret")
		}
		wantNoClusterProblems(t, time.Second, seed) // so far, it may be a port scan

		for range 10 { // the joiner's backoff must not let the problem clear
			time.Sleep(30 * time.Second)
			wantClusterProblem(t, seed, node.Problem{
				Kind: node.ProblemGossipRejected, Message: "from 10.0.0.2: cannot decrypt", Remedy: "same secret",
			})
		}

		joiner.Close()
		time.Sleep(time.Minute)
		wantNoClusterProblems(t, time.Second, seed)
	})
}
