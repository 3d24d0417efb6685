package membership_test

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
)

// startNamed starts a member at address i. Members of two clusters may have the same name.
func (s *simulation) startNamed(i int, name string, seeds ...int) {
	s.t.Helper()
	cfg := s.config(i, i)
	cfg.Name, cfg.Key = name, []byte("the same for all")
	cfg.Connect = func(context.Context, membership.Member) error { return nil }
	s.startAs(i, cfg)
	if len(seeds) > 0 {
		s.join(i, seeds...)
	}
}

// startProduction starts a at address 0, and b and c, which have a as their seed.
func (s *simulation) startProduction() {
	s.t.Helper()
	s.startNamed(0, "a")
	s.startNamed(1, "b", 0)
	s.startNamed(2, "c", 0)
	s.agreeOnRing(0, 1, 2)
}

// agreeOnRing waits until those members know exactly each other, and have entered the ring.
func (s *simulation) agreeOnRing(numbers ...int) {
	s.t.Helper()
	time.Sleep(2 * time.Second)
	s.agree(15*time.Second, numbers...)
}

// stayApart checks for half a minute that no member of one cluster hears of one of the other.
func (s *simulation) stayApart(one, other []int) {
	s.t.Helper()
	for range 300 {
		time.Sleep(100 * time.Millisecond)
		s.checkUnknown(one, other)
		s.checkUnknown(other, one)
	}
	if !s.agreed(one...) || !s.agreed(other...) {
		s.t.Error("a cluster does not consist of its live members")
	}
}

func (s *simulation) checkUnknown(members, strangers []int) {
	s.t.Helper()
	for _, i := range members {
		for _, j := range strangers {
			if slices.Contains(s.members[i].Snapshot().Members, s.members[j].Self()) {
				s.t.Fatalf("%d knows %d of the other cluster", i, j)
			}
		}
	}
}

// Production has lost c at address 2. Each function starts another cluster that uses the address,
// and returns its members.
var reuses = map[string]func(*simulation) []int{
	"another name": func(s *simulation) []int {
		s.startNamed(10, "x")
		s.startNamed(2, "y", 10)
		return []int{2, 10}
	},
	"the same names": func(s *simulation) []int {
		s.startNamed(10, "a")
		s.startNamed(2, "c", 10)
		return []int{2, 10}
	},
	"the same names, and the seed starts later": func(s *simulation) []int {
		s.startNamed(2, "c", 10)
		time.Sleep(20 * time.Second)
		s.startNamed(10, "a")
		return []int{2, 10}
	},
	"the same names, and Join comes a moment after Start": func(s *simulation) []int {
		s.startNamed(10, "a")
		s.startNamed(2, "c")
		time.Sleep(500 * time.Millisecond)
		s.join(2, 10)
		return []int{2, 10}
	},
	"the same name, for a first member that others have joined": func(s *simulation) []int {
		s.startNamed(2, "c")
		s.startNamed(10, "a", 2)
		return []int{2, 10}
	},
	"the same name, for a member that is its own seed": func(s *simulation) []int {
		s.startNamed(2, "c", 2)
		return []int{2}
	},
	"another name, for a first member that is alone": func(s *simulation) []int {
		s.startNamed(2, "a")
		return []int{2}
	},
}

func TestClustersDoNotMergeThroughAReusedAddress(t *testing.T) {
	t.Parallel()
	// The failed member is still alive to the others, suspected, dead, or forgotten by memberlist.
	for _, after := range testenv.First(2, []time.Duration{0, 3 * time.Second, 700 * time.Millisecond, 20 * time.Second}) {
		for name, reuse := range reuses {
			t.Run(fmt.Sprint(name, " after ", after), func(t *testing.T) {
				t.Parallel()
				simulate(t, 0, func(s *simulation) {
					s.startProduction()
					s.kill(2)
					time.Sleep(after)
					s.stayApart([]int{0, 1}, reuse(s))
				})
			})
		}
	}
}

func TestClustersDoNotMergeThroughATunnel(t *testing.T) {
	t.Parallel()
	simulate(t, 0, func(s *simulation) {
		s.net.Shape(func(p simnet.Path) simnet.Link { return simnet.Link{Cut: p.Port == 0, Delay: time.Millisecond} })
		s.startProduction()
		time.Sleep(5 * time.Second)
		if s.members[0].Tunnels() == 0 {
			s.t.Fatal("there is no tunnel")
		}
		s.kill(2)
		s.stayApart([]int{0, 1}, reuses["the same names"](s))
	})
}

func TestClustersDoNotMergeOnDuplicateAdvertise(t *testing.T) {
	t.Parallel()
	simulate(t, 0, func(s *simulation) {
		s.startProduction()
		cfg := s.config(10, 10)
		cfg.Advertise, cfg.HTTPAddr, cfg.Key = ipOf(2).String(), s.members[2].Self().HTTPAddr, []byte("the same for all")
		cfg.Connect = func(context.Context, membership.Member) error { return nil }
		s.startAs(10, cfg)
		s.stayApart([]int{0, 1, 2}, []int{10})
	})
}

func TestClustersMergeThroughASeed(t *testing.T) {
	t.Parallel()
	simulate(t, 0, func(s *simulation) {
		s.startProduction()
		s.kill(2)
		s.stayApart([]int{0, 1}, reuses["another name"](s))
		s.join(10, 1)
		s.agreeOnRing(0, 1, 2, 10)
	})
}

// In each case, no live member has the restarted one as its seed, and no seed of its own answers.
func TestARestartedMemberThatCannotJoinIsFound(t *testing.T) {
	t.Parallel()
	for name, way := range map[string]struct {
		stop      func(*simulation, int) // stops member 1
		restarted int
		seeds     []int
	}{
		"the first member":           {(*simulation).kill, 0, nil},
		"one whose seed has failed":  {(*simulation).kill, 2, []int{1}},
		"one whose seed has left":    {(*simulation).leave, 2, []int{1}},
		"one that is a seed as well": {(*simulation).kill, 2, []int{1, 2}},
	} {
		for _, after := range []time.Duration{0, time.Minute} {
			t.Run(fmt.Sprint(name, " after ", after), func(t *testing.T) {
				t.Parallel()
				simulate(t, 0, func(s *simulation) {
					for i, seeds := range [][]int{nil, {0}, {1}, {4}, {1}} {
						s.startNamed(i, fmt.Sprint("m", i), seeds...)
					}
					s.agreeOnRing(s.numbers()...)
					way.stop(s, 1)
					s.agreeOnRing(s.numbers()...)
					s.kill(way.restarted)
					time.Sleep(after)
					s.startNamed(way.restarted, fmt.Sprint("m", way.restarted), way.seeds...)
					// If the new process answers their probes, the others find it only by a
					// push-pull. Each picks its partner at random, so that may take many intervals.
					s.agree(24*membership.LAN().PushPullInterval, s.numbers()...)
				})
			})
		}
	}
}

func TestPartitionHealsAfterOneSideRestarts(t *testing.T) {
	t.Parallel()
	simulate(t, 0, func(s *simulation) {
		for i := range 5 {
			s.start(i, 0)
		}
		s.kill(0) // the seed
		s.agreeOnRing(1, 2, 3, 4)
		s.net.Cut(func(from, to netip.Addr) bool { return from.Less(ipOf(3)) != to.Less(ipOf(3)) })
		time.Sleep(10 * time.Second)
		for _, restart := range [][2]int{{3, 4}, {4, 3}, {1, 2}} { // 2 remembers the other side
			s.kill(restart[0])
			s.start(restart[0], restart[1])
			s.agreeOnRing(restart[:]...)
		}
		s.net.Cut(nil)
		s.agreeOnRing(1, 2, 3, 4)
	})
}

// The bytes of an envelope must stay as they are, or members of two releases would split.
func TestAnEnvelopeNamesItsReceiver(t *testing.T) {
	t.Parallel()
	const rest = "\x00\x00\x00\x01" + "\x00\x00\x00\x00\x00\x00\x00\x02" // the random half; a cluster
	for envelope, want := range map[string]bool{
		"\xf6" + "\x93\x2e\x6e\x58" + rest: true, // the hash of m0
		"\xf6" + "\x00\x00\x00\x00" + rest: false,
	} {
		simulate(t, 0, func(s *simulation) {
			s.listen(0)
			time.Sleep(2 * time.Second)
			sender, _, err := s.net.Host(ipOf(9)).Listen(netip.MustParseAddrPort(addrOf(9)))
			if err != nil {
				s.t.Fatal(err)
			}
			defer sender.Close()
			packet := append([]byte(envelope), announcement(s.t, "m9", validMeta(s.t))...)
			if _, err := sender.WriteToUDPAddrPort(packet, netip.MustParseAddrPort(addrOf(0))); err != nil {
				s.t.Fatal(err)
			}
			time.Sleep(100 * time.Millisecond)
			if got := has(s.members[0], "m9"); got != want {
				s.t.Errorf("envelope %q is admitted: %v, want %v", envelope, got, want)
			}
		})
	}
}

// The announcements may arrive in any order.
func TestEnvelopesTargetLatestRunOfMember(t *testing.T) {
	previous := membership.Member{Name: "a", GossipAddr: "10.0.0.1:7946", Boot: 1, Process: 100}
	present := previous
	present.Boot, present.Process = 2, 200
	for _, order := range [][]membership.Member{{previous, present}, {present, previous}} {
		if got := membership.Addressee(order...); got != present.Process {
			t.Errorf("after %+v, envelopes are for process %d", order, got)
		}
	}
}
