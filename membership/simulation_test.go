package membership_test

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
)

// simulation is a cluster in memory with simulated time, which passes as fast as the processor
// allows.
type simulation struct {
	t       testing.TB
	net     *simnet.Network
	members map[int]*membership.Cluster // by number, which is that of the name
}

// simulate runs f with simulated time, and a network with a delay of 1 ms that loses the given
// share of packets.
func simulate(t *testing.T, loss float64, f func(*simulation)) {
	synctest.Test(t, func(t *testing.T) {
		s := &simulation{t, simnet.New(simnet.Config{Delay: time.Millisecond, Loss: loss}), map[int]*membership.Cluster{}}
		defer func() {
			for _, c := range s.members {
				closeCluster(t, c)
			}
			time.Sleep(longestProbe) // simulated time stops when this function returns
		}()
		f(s)
	})
}

func ipOf(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}) }

func addrOf(i int) string { return netip.AddrPortFrom(ipOf(i), 7946).String() }

// start starts member i, which joins through the members with the numbers in seeds.
func (s *simulation) start(i int, seeds ...int) {
	s.t.Helper()
	s.listen(i)
	s.join(i, seeds...)
}

// listen starts a member that joins nobody.
func (s *simulation) listen(i int) {
	s.t.Helper()
	s.listenAt(i, i)
}

// listenAt starts a member with different numbers for its name and address.
func (s *simulation) listenAt(name, addr int) {
	s.t.Helper()
	s.startAs(name, s.config(name, addr))
}

func (s *simulation) config(name, addr int) membership.Config {
	ip := ipOf(addr)
	return membership.Config{
		Name: fmt.Sprint("m", name), HTTPAddr: netip.AddrPortFrom(ip, 80).String(), Bind: addrOf(addr), Network: s.net.Host(ip),
	}
}

func (s *simulation) startAs(name int, cfg membership.Config) {
	s.t.Helper()
	c, err := membership.Start(cfg)
	if err != nil {
		s.t.Fatal(err)
	}
	s.members[name] = c
}

func (s *simulation) join(i int, seeds ...int) {
	var addrs []string
	for _, seed := range seeds {
		addrs = append(addrs, addrOf(seed))
	}
	_ = s.members[i].Join(s.t.Context(), addrs...) // it keeps trying
}

func (s *simulation) kill(i int) {
	closeCluster(s.t, s.members[i])
	delete(s.members, i)
}

func (s *simulation) leave(i int) {
	if err := s.members[i].Leave(s.t.Context()); err != nil {
		s.t.Error(err)
	}
	delete(s.members, i)
}

// numbers returns the sorted numbers of the members.
func (s *simulation) numbers() []int { return slices.Sorted(maps.Keys(s.members)) }

// agreed reports whether the snapshots of those members contain exactly them.
func (s *simulation) agreed(numbers ...int) bool {
	var want []membership.Member
	for _, i := range numbers {
		want = append(want, s.members[i].Self())
	}
	slices.SortFunc(want, func(a, b membership.Member) int {
		if a.Name < b.Name {
			return -1
		}
		return 1
	})
	return !slices.ContainsFunc(numbers, func(i int) bool { return !slices.Equal(s.members[i].Snapshot().Members, want) })
}

// agree waits until agreed returns true, and returns how long that took.
func (s *simulation) agree(limit time.Duration, numbers ...int) time.Duration {
	s.t.Helper()
	began := time.Now()
	for !s.agreed(numbers...) {
		if time.Since(began) > limit {
			for _, i := range numbers {
				s.t.Logf("%d sees %d members", i, len(s.members[i].Snapshot().Members))
			}
			s.t.Fatalf("%d members do not agree after %v", len(numbers), limit)
		}
		time.Sleep(10 * time.Millisecond)
	}
	return time.Since(began)
}

func TestAKillAndAJoinAreSeenSoon(t *testing.T) {
	t.Parallel()
	simulate(t, 0, func(s *simulation) {
		for i := range 20 {
			s.start(i, 0)
		}
		s.agree(5*time.Second, s.numbers()...)
		s.start(20, 7)
		t.Logf("join: %v", s.agree(time.Second, s.numbers()...))
		s.kill(11)
		t.Logf("kill: %v", s.agree(4*time.Second, s.numbers()...))
		s.leave(3)
		t.Logf("leave: %v", s.agree(time.Second, s.numbers()...))
	})
}

func TestThirtyJoinBackToBack(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	simulate(t, 0.01, func(s *simulation) {
		began := time.Now()
		for i := range 30 {
			s.start(i, rand.N(max(i, 1)))
		}
		s.agree(5*time.Second, s.numbers()...)
		t.Logf("%v", time.Since(began))
	})
}

func TestAPartitionHeals(t *testing.T) {
	t.Parallel()
	for _, lasts := range []time.Duration{10 * time.Second, time.Minute} {
		t.Run(lasts.String(), func(t *testing.T) {
			t.Parallel()
			simulate(t, 0, func(s *simulation) {
				for i := range 5 {
					s.start(i, 0)
				}
				s.agree(5*time.Second, s.numbers()...)
				s.net.Cut(func(from, to netip.Addr) bool { return from.Less(ipOf(3)) != to.Less(ipOf(3)) })
				time.Sleep(lasts)
				if !s.agreed(0, 1, 2) || !s.agreed(3, 4) {
					t.Error("the sides do not see themselves alone")
				}
				s.net.Cut(nil)
				t.Logf("healed after %v", s.agree(15*time.Second, s.numbers()...))
			})
		})
	}
}

// Members remember those that have failed, and so find the other side of the partition, even if
// most of the failed ones are dead.
func TestAPartitionHealsWithoutASeedWhenManyHaveDied(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	simulate(t, 0, func(s *simulation) {
		for i := range 5 {
			s.start(i, 0)
		}
		s.kill(0) // the seed
		for batch := range 3 {
			for i := range 10 {
				s.start(100+10*batch+i, 1)
			}
			s.agree(10*time.Second, s.numbers()...)
			for i := range 10 {
				s.kill(100 + 10*batch + i)
			}
			s.agree(time.Minute, 1, 2, 3, 4)
		}
		s.net.Cut(func(from, to netip.Addr) bool { return from.Less(ipOf(3)) != to.Less(ipOf(3)) })
		time.Sleep(time.Minute)
		s.net.Cut(nil)
		t.Logf("healed after %v", s.agree(15*time.Second, s.numbers()...))
	})
}

func TestAllStartAtOnce(t *testing.T) {
	t.Parallel()
	for range 4 {
		simulate(t, 0, func(s *simulation) {
			var wg sync.WaitGroup
			everyone := rand.Perm(10)
			for _, i := range everyone {
				s.listen(i)
			}
			for _, i := range everyone {
				wg.Go(func() { s.join(i, everyone...) })
			}
			wg.Wait()
			t.Logf("%v", s.agree(15*time.Second, s.numbers()...))
		})
	}
}

// Whatever happens to members, in whatever order and however quickly, their snapshots become equal
// in the end.
func TestMembersAgreeOnWhatHappened(t *testing.T) {
	t.Parallel()
	for seed := range uint64(testenv.Size(1, 6)) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			simulate(t, 0.02, func(s *simulation) { churn(s, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

// churn does random things to up to a dozen members. The first one stays.
func churn(s *simulation, rnd *rand.Rand) {
	s.start(0)
	for range 60 {
		i := 1 + rnd.IntN(11)
		c, up := s.members[i]
		switch action := rnd.IntN(4); {
		case !up:
			s.start(i, s.numbers()[rnd.IntN(len(s.members))], 0)
		case action == 0:
			s.kill(i)
		case action == 1:
			s.leave(i)
		case action == 2:
			if err := c.Drain(s.t.Context()); err != nil {
				s.t.Error(err)
			}
		default:
			s.kill(i)
			s.start(i, 0) // before the others notice
		}
		time.Sleep(time.Duration(rnd.Int64N(int64(2 * time.Second))))
	}
	s.agree(30*time.Second, s.numbers()...)
}

var restarts = flag.Int("restarts", 50, "how often members start again in each way")

// ways are the ways in which a member restarts a moment after it was killed.
var ways = map[string]struct {
	// place returns the numbers of its name and address at the i-th restart.
	place func(i int) (name, addr int)
	late  int // how many percent of restarts may take more than 2 s
}{
	"in place": {place: func(int) (int, int) { return 4, 4 }},

	// The others accept it once they have found out that the previous run is dead. One in 200
	// restarts takes so long. The limit is higher, to exclude failures by chance.
	"same name at a new place": {place: func(i int) (int, int) { return 4, 5 + i }, late: 8},

	"new name at the place": {place: func(i int) (int, int) { return 5 + i, 4 }},
}

func TestRestartedMembersRejoinQuickly(t *testing.T) {
	t.Parallel()
	for name, way := range ways {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, 0, func(s *simulation) {
				for i := range 4 {
					s.start(i, 0)
				}
				slowest, late := time.Duration(0), 0
				for i := range *restarts {
					name, addr := way.place(i)
					began := time.Now()
					s.listenAt(name, addr)
					s.join(name, 0)
					s.agree(3*time.Second, s.numbers()...)
					took := time.Since(began)
					if slowest = max(slowest, took); took > 2*time.Second {
						late++
					}
					s.kill(name)
					if addr == 4 && name != 4 {
						// Otherwise, most gossip would go to dead members: see gossipToDeadProbes.
						time.Sleep(3 * time.Second)
					}
				}
				t.Logf("the slowest of %d took %v", *restarts, slowest)
				if 100*late > way.late**restarts {
					t.Errorf("%d of %d took more than 2s", late, *restarts)
				}
			})
		})
	}
}

// This test uses UDP and TCP, so file descriptors could be left open.
func TestRestartedMembersLeakNothing(t *testing.T) {
	for name, way := range ways {
		t.Run(name, func(t *testing.T) {
			ignore, before := goleak.IgnoreCurrent(), descriptors(t)
			all := []*membership.Cluster{start(t, config("a")), start(t, config("b")), start(t, config("c"))}
			join(t, all[1], all[0])
			join(t, all[2], all[0])
			addrs := map[int]string{}
			for i := range min(testenv.Size(2, 5), *restarts) {
				name, addr := way.place(i)
				cfg := config(fmt.Sprint("m", name))
				if addrs[addr] != "" {
					cfg.Bind = addrs[addr]
				}
				c := start(t, cfg)
				addrs[addr] = c.Self().GossipAddr
				join(t, c, all[0])
				agree(t, append(all, c)...)
				closeCluster(t, c)
			}
			for _, c := range all {
				closeCluster(t, c)
			}
			expectNoLeaks(t, ignore, before)
		})
	}
}
