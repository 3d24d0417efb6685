package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func listedOfKind(n *node.Node, kind node.ProblemKind) []node.Problem {
	return slices.DeleteFunc(n.Stats().Problems, func(p node.Problem) bool { return p.Kind != kind })
}

// wantListed checks that a node has exactly one problem of want's kind. want.Message is a part of
// its message.
func wantListed(t testing.TB, n *node.Node, want node.Problem) {
	t.Helper()
	got := listedOfKind(n, want.Kind)
	if len(got) != 1 {
		t.Fatalf("the problems are %+v, want %+v", got, want)
	}
	if p := got[0]; p.Critical != want.Critical || p.Subject != want.Subject || !strings.Contains(p.Message, want.Message) || p.Remedy == "" {
		t.Errorf("the problem is %+v, want %+v with a remedy", p, want)
	}
}

func wantNotListed(t testing.TB, n *node.Node, kind node.ProblemKind) {
	t.Helper()
	if got := listedOfKind(n, kind); len(got) > 0 {
		t.Errorf("the problems are %+v, want none", got)
	}
}

func TestProblemsListAFailingOriginWhileItFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, node.Config{})
		g := nodetest.Group(t, []*node.Node{n}, "scores", node.GroupConfig{Load: func(_ context.Context, key string) (node.Value, error) {
			if strings.HasPrefix(key, "failing") {
				return node.Value{}, errors.New("GET https://app:hunter2@db/a?sig=hunter2 failed:\n" + strings.Repeat("long ", 1e4))
			}
			return node.Value{}, node.ErrNotFound
		}})[0]
		serial := 0
		get := func(prefix string, times int) {
			for range times {
				serial++
				g.Get(t.Context(), fmt.Sprint(prefix, serial))
			}
		}
		down := node.Problem{
			Kind: node.ProblemOriginFailing, Critical: true, Subject: "scores", Message: "last error: GET https://xxxxx@db/a?xxxxx failed: long",
		}
		for range 5 { // single failures among many loads
			get("failing", 1)
			wantNotListed(t, n, down.Kind)
			get("absent", 15)
		}
		get("failing", 3)
		wantListed(t, n, down)
		get("absent", 10)
		wantNotListed(t, n, down.Kind)

		for range 3 { // a fourth of the loads
			get("failing", 1)
			get("absent", 3)
		}
		wantListed(t, n, node.Problem{Kind: down.Kind, Subject: "scores", Message: "3 of the last 12 loads"})
		time.Sleep(10 * time.Second)
		wantNotListed(t, n, down.Kind)

		get("failing", 3)
		time.Sleep(time.Minute)
		wantListed(t, n, down)
		time.Sleep(time.Hour) // without loads
		wantListed(t, n, node.Problem{Kind: down.Kind, Subject: "scores", Message: "3 of the last 3 loads failed, 61 min ago; last error: GET"})
		get("absent", 1)
		wantNotListed(t, n, down.Kind)

		get("failing", 1)
		time.Sleep(2 * time.Second)
		wantListed(t, n, node.Problem{Kind: down.Kind, Subject: "scores", Message: "the last load failed; last error: GET"})
	})
}

func TestProblemsOfManyFailingGroupsAreBounded(t *testing.T) {
	n := newNode(t, node.Config{})
	fail := func(ctx context.Context, _ string) (node.Value, error) { return loadAsNamed(ctx, "failing") }
	for i := range 50 {
		g := newGroup(t, n, fmt.Sprint("g", i), node.GroupConfig{Load: fail})
		for _, key := range testKeys(3) {
			g.Get(t.Context(), key)
		}
	}
	got := n.Stats().Problems
	if len(got) != 20 || !strings.HasSuffix(got[19].Message, "last error: boom (and 30 more of this kind)") {
		t.Errorf("the problems are %+v", got)
	}
}

func TestProblemsWarnOfOriginFailingOnOneMember(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		broken := nodetest.Group(t, nodes[:1], "scores", node.GroupConfig{Load: func(context.Context, string) (node.Value, error) {
			return node.Value{}, errors.New("access denied")
		}})[0]
		nodetest.Group(t, nodes[1:], "scores", node.GroupConfig{Load: loadAsNamed})
		time.Sleep(5 * time.Second)
		for _, key := range ownedBy(nodes[0], "scores", 8) {
			broken.Get(t.Context(), key)
			time.Sleep(time.Second)
		}
		wantListed(t, nodes[0], node.Problem{
			Kind: node.ProblemOriginFailing, Subject: "scores", Message: "on this member only, so other members load on its behalf; last error: access denied",
		})
		wantNotListed(t, nodes[1], node.ProblemOriginFailing)
	})
}

func TestProblemsFollowFromWhatAddStatsAppends(t *testing.T) {
	now := time.Now()
	certificate := func(c node.CertificateStats) func(*node.Stats) {
		c.File, c.Subject = "origin.pem", "db"
		valid := node.CertificateStats{File: "valid.pem", NotAfter: now.Add(time.Hour)}
		return func(s *node.Stats) { s.Certificates = append(s.Certificates, c, valid, c) }
	}
	unencrypted := func(refused bool) func(*node.Stats) {
		return func(s *node.Stats) {
			s.Encryption.Unencrypted = []node.UnencryptedLink{{Member: "b", Cause: "why; upgrade it", Refused: refused}}
		}
	}
	smallZone := func(s *node.Stats) {
		for _, name := range []string{"a", "b", "c", "d", "e"} {
			g := node.GroupStats{Name: name}
			hook.Edit(&g).SmallZones = []hook.SmallZone{{Zone: "east", Load: 2}}
			s.Groups = append(s.Groups, g)
		}
	}
	for want, add := range map[node.Problem]func(*node.Stats){
		{Kind: node.ProblemCertificate, Subject: "origin.pem", Message: `"db" in origin.pem expires at`}: certificate(
			node.CertificateStats{NotAfter: now.Add(time.Hour), Expiring: true}),
		{Kind: node.ProblemCertificate, Critical: true, Subject: "origin.pem", Message: "expired at"}: certificate(
			node.CertificateStats{NotAfter: now.Add(-time.Hour), Expiring: true}),
		{Kind: node.ProblemCertificate, Critical: true, Subject: "origin.pem", Message: "not valid until"}: certificate(
			node.CertificateStats{NotBefore: now.Add(time.Hour), NotAfter: now.Add(2 * time.Hour)}),
		{Kind: node.ProblemLinkCut, Subject: "b", Message: "member b directly; relaying requests through c"}: func(s *node.Stats) {
			hook.Edit(s).CutLinks = []hook.CutLink{{Member: "b", Via: "c"}}
		},
		{Kind: node.ProblemUnencrypted, Subject: "b", Message: "member b is not encrypted: why"}: unencrypted(false),
		{Kind: node.ProblemUnencrypted, Critical: true, Subject: "b", Message: "refusing"}:       unencrypted(true),
		{Kind: node.ProblemZoneTooSmall, Subject: "east", Message: "a, b, c and 2 more"}:         smallZone,
	} {
		n := newNode(t, node.Config{})
		remove := node.AddStats(n, add)
		wantListed(t, n, want)
		remove()
		wantNotListed(t, n, want.Kind)
	}
}

func TestProblemsAreBoundedAndPrintableWhateverIsAdded(t *testing.T) {
	n := newNode(t, node.Config{})
	odd := "\x1b[2J\n\xff" + strings.Repeat("é", 1000)
	added := []node.Problem{{}, {Kind: node.ProblemKind(odd), Subject: odd, Message: odd, Remedy: odd}}
	for i := range 1000 {
		added = append(added, node.Problem{Kind: node.ProblemKind(fmt.Sprint("z", i))})
	}
	added = append(added, node.Problem{Kind: "zz", Critical: true})
	before := slices.Clone(added)
	node.AddStats(n, func(s *node.Stats) { s.Problems = added })
	got := n.Stats().Problems
	if len(got) != 200 || !got[0].Critical || !slices.Equal(added, before) {
		t.Fatalf("%d problems begin with %+v, or the caller's slice has changed", len(got), got[0])
	}
	for _, p := range got {
		text := string(p.Kind) + p.Subject + p.Message + p.Remedy
		if p.Kind == "" || len(text) > 3000 || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
			t.Errorf("got %+q", text)
		}
	}
}

func TestProblemsListPendingInvalidations(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stopper := s.fixedPeers(2) // neither is a majority
		n, g := nodes[0], outdated(t, nodes, 1)[0]
		key := ownedBy(nodes[1], "rows", 1)[0]
		stopper.stop()
		if err := g.Remove(cancelledAfter(time.Second), key); err == nil {
			t.Fatal("Remove has succeeded without the key's owner")
		}
		want := node.Problem{Kind: node.ProblemInvalidationsFailing, Subject: "rows", Message: "1 pending"}
		wantListed(t, n, want)
		time.Sleep(2 * time.Minute)
		wantListed(t, n, want)
		stopper.resume()
		time.Sleep(20 * time.Second)
		wantNotListed(t, n, want.Kind)
	})
}

// wantClusterProblem checks that a member has exactly one problem, whose message and remedy have
// the words of want. The lack of a quorum may be a second one, if it follows from the first.
func wantClusterProblem(t *testing.T, n *node.Node, want node.Problem) {
	t.Helper()
	got := slices.DeleteFunc(n.Stats().Problems, func(p node.Problem) bool {
		return p.Kind == node.ProblemNoQuorum && p.Kind != want.Kind
	})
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

func TestProblemsOfUnresponsiveSeedEndOnJoin(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		s.net.Cut(func(_, to netip.Addr) bool { return to == hostIP(7) })
		n := s.memberOn(1)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		n.Join(ctx, seedAt(7))
		time.Sleep(time.Millisecond)
		wantClusterProblem(t, n, node.Problem{Kind: node.ProblemNotJoined, Critical: true, Message: seedAt(7)})
		s.net.Cut(nil)
		s.memberOn(7).Join(t.Context(), seedAt(1))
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
			wantNoClusterProblems(t, 2*time.Second, nodes...)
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

func TestProblemsOfAFirstMemberNameItsSilentSeed(t *testing.T) {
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
			dial := machineOf(c).Dial
			machineOf(c).Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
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
			machineOf(c).Addrs = func() ([]net.Addr, error) {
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
		time.Sleep(4 * time.Second) // until then, the others may be about to come
		want := node.Problem{Kind: node.ProblemNoQuorum, Critical: true, Message: "1 of the required 2", Remedy: "start the missing"}
		wantClusterProblem(t, n, want)

		other := s.memberOn(2)
		other.Join(t.Context(), seedAt(1))
		time.Sleep(5 * time.Second)
		wantNoClusterProblems(t, 0, n)

		// Gossip still lists the other member for a while, but it grants no lease.
		s.delayRequestsTo(other, time.Minute)
		waitFor(t, "the quorum is lost", func() bool { return n.Stats().NoQuorum })
		isWanted := func(p node.Problem) bool {
			return p.Kind == want.Kind && strings.Contains(p.Message, "waiting for m2") && strings.Contains(p.Remedy, "members forget")
		}
		if got := n.Stats().Problems; !slices.ContainsFunc(got, isWanted) { // it may also count as unreachable
			t.Errorf("got the problems %+v, want one that waits for m2", got)
		}
	})
}

func TestProblemsOfSeedNameRejectedHost(t *testing.T) {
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
