package membership_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
)

// reaching is a simulation whose members connect to each other.
type reaching struct {
	*simulation
	// refuse reports whether the HTTP address of a member cannot be reached from another one. If
	// nil, all can be reached.
	refuse atomic.Pointer[func(from int, to netip.Addr) bool]
	logs   map[int]*logBuffer
}

func simulateReach(t *testing.T, f func(*reaching)) {
	simulate(t, 0, func(s *simulation) { f(&reaching{simulation: s, logs: map[int]*logBuffer{}}) })
}

func (r *reaching) refuses(f func(from int, to netip.Addr) bool) { r.refuse.Store(&f) }

// startWith starts a member that checks its reach. edit can change its Config.
func (r *reaching) startWith(i int, edit func(*membership.Config), seeds ...int) {
	r.t.Helper()
	cfg, logs := logged(r.config(i, i))
	r.logs[i] = logs
	cfg.Connect = func(_ context.Context, m membership.Member) error {
		time.Sleep(2 * time.Millisecond)
		to := netip.MustParseAddrPort(m.HTTPAddr).Addr()
		if refuse := r.refuse.Load(); refuse != nil && (*refuse)(i, to) || to == nowhere {
			return errors.New("connection refused")
		}
		return nil
	}
	edit(&cfg)
	r.startAs(i, cfg)
	r.join(i, seeds...)
}

func (r *reaching) start(i int, seeds ...int) {
	r.t.Helper()
	r.startWith(i, func(*membership.Config) {}, seeds...)
}

// nowhere is an address without a host.
var nowhere = netip.MustParseAddr("10.9.9.9")

// ring returns the numbers of the members on the ring of member i.
func (r *reaching) ring(i int) []int {
	var ring []int
	for _, m := range r.members[i].Snapshot().Members {
		for n, c := range r.members {
			if !m.Draining && c.Self().Name == m.Name {
				ring = append(ring, n)
			}
		}
	}
	slices.Sort(ring)
	return ring
}

// ringIs waits until the members with those numbers have a ring of exactly them.
func (r *reaching) ringIs(limit time.Duration, numbers ...int) time.Duration {
	r.t.Helper()
	began := time.Now()
	agree := func(i int) bool { return slices.Equal(r.ring(i), numbers) }
	for ; !allOf(numbers, agree); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > limit {
			for _, i := range r.numbers() {
				r.t.Logf("%d has the ring %v", i, r.ring(i))
			}
			r.t.Fatalf("the ring is not %v after %v", numbers, limit)
		}
	}
	return time.Since(began)
}

func allOf(numbers []int, is func(int) bool) bool {
	return !slices.ContainsFunc(numbers, func(i int) bool { return !is(i) })
}

func TestMembersThatReachEachOtherAreOnTheRing(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		for i := range 5 {
			r.start(i, 0)
			if got := r.members[i].Standing(); !got.Settled {
				r.t.Errorf("Join of %d returned, and its standing is %+v", i, got)
			}
		}
		r.t.Logf("one ring after %v", r.ringIs(200*time.Millisecond, 0, 1, 2, 3, 4))
		r.agree(time.Second, r.numbers()...)
	})
}

// astray makes a member advertise an address without a host.
func astray(cfg *membership.Config) {
	cfg.Advertise = nowhere.String()
	cfg.HTTPAddr = netip.AddrPortFrom(nowhere, 80).String()
}

func TestAMemberAtAWrongAddressHarmsNobody(t *testing.T) {
	t.Parallel()
	for name, order := range testenv.Only(map[string][]int{"first": {9, 0, 1, 2}, "second": {0, 9, 1, 2}, "last": {0, 1, 2, 9}}, "first") {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulateReach(t, func(r *reaching) {
				for _, i := range order {
					if i == 9 {
						r.startWith(i, astray, order[0])
					} else {
						r.start(i, order[0])
					}
				}
				r.ringIs(time.Second, 0, 1, 2)
				for range 600 {
					time.Sleep(100 * time.Millisecond)
					r.ringIs(0, 0, 1, 2)
					for i := range 3 {
						if got := r.members[i].Standing(); !got.Settled {
							r.t.Fatalf("the standing of %d is %+v", i, got)
						}
					}
				}
				if got := r.ring(9); !slices.Equal(got, []int{0, 1, 2}) {
					r.t.Errorf("the member at a wrong address has the ring %v", got)
				}
				if !r.logs[9].has("other members cannot reach this member at 10.9.9.9:80") {
					r.t.Errorf("it does not say so: %s", r.logs[9].lines())
				}
				if !r.logs[0].has("cannot reach a member at 10.9.9.9", "m9") {
					r.t.Errorf("nobody else says so: %s", r.logs[0].lines())
				}
			})
		})
	}
}

// The other member can neither ask it to connect, nor be asked.
func TestAMemberServesAloneBesideOneAtAWrongAddress(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		r.start(0)
		r.startWith(9, astray, 0)
		r.ringIs(time.Second, 0)
		for range 600 {
			time.Sleep(100 * time.Millisecond)
			r.ringIs(0, 0)
			if got := r.members[0].Standing(); !got.Settled {
				r.t.Fatalf("its standing is %+v", got)
			}
		}
		if got := r.ring(9); !slices.Equal(got, []int{0}) {
			r.t.Errorf("the member at a wrong address has the ring %v", got)
		}
	})
}

func TestUnreachableHTTPAddressLeavesRingUntilFixed(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		for i := range 4 {
			r.start(i, 0)
		}
		r.ringIs(time.Second, 0, 1, 2, 3)
		r.refuses(func(_ int, to netip.Addr) bool { return to == ipOf(2) })
		r.t.Logf("off the ring after %v", r.ringIs(5*time.Second, 0, 1, 3))
		time.Sleep(time.Minute)
		r.ringIs(0, 0, 1, 3)
		r.refuse.Store(nil)
		r.t.Logf("on it again after %v", r.ringIs(10*time.Second, 0, 1, 2, 3))
		r.agree(time.Second, r.numbers()...)
	})
}

// Without a ring, each of them serves alone. At first they would stay off the ring so that it does
// not flap, and later they would pause for seconds between two attempts.
func TestUnreachedMembersFormARingWhenAllOthersAreGone(t *testing.T) {
	t.Parallel()
	for _, offFor := range testenv.First(2, []time.Duration{0, time.Minute, time.Minute + 2*time.Second}) {
		simulateReach(t, func(r *reaching) {
			for i := range 5 {
				r.start(i, 0)
			}
			r.ringIs(time.Second, r.numbers()...)
			r.refuses(func(from int, to netip.Addr) bool { return from < 3 && !to.Less(ipOf(3)) })
			r.ringIs(time.Minute, 0, 1, 2)
			time.Sleep(offFor)
			for i := range 3 {
				r.leave(i)
			}
			r.ringIs(time.Second/2, 3, 4)
		})
	}
}

// A member that is unreached hides its entries, so it could neither hand them over nor save them.
func TestFailedCheckAfterDrainIsIgnored(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		for i := range 4 {
			r.start(i, 0)
		}
		r.ringIs(time.Second, 0, 1, 2, 3)
		var refusals atomic.Int64
		r.refuses(func(_ int, to netip.Addr) bool { return to == ipOf(2) && refusals.Add(1) > 0 })
		for refusals.Load() == 0 {
			time.Sleep(10 * time.Millisecond)
		}
		if err := r.members[2].Drain(r.t.Context()); err != nil {
			r.t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if r.members[2].Self().Reach == membership.Unreached {
			r.t.Error("the draining member is unreached")
		}
	})
}

func TestAMemberThatReachesNobodyHarmsNobodyElse(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		r.refuses(func(from int, _ netip.Addr) bool { return from == 1 })
		for i := range 3 {
			r.start(i, 0)
		}
		r.ringIs(time.Second, 0, 1, 2)
		time.Sleep(time.Minute)
		r.ringIs(0, 0, 1, 2)
	})
}

// Two pairs that reach only themselves cannot form one cluster. One pair leaves the ring, and the
// other one stays.
func TestOnlyOneUnreachableHalfLeavesRing(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		for i := range 4 {
			r.start(i, 0)
		}
		r.ringIs(time.Second, 0, 1, 2, 3)
		r.refuses(func(from int, to netip.Addr) bool { return (from < 2) != to.Less(ipOf(2)) })
		time.Sleep(30 * time.Second)
		first := r.ring(0)
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			if got := r.ring(0); !slices.Equal(got, first) || len(got) == 0 {
				r.t.Fatalf("the ring was %v and is %v", first, got)
			}
		}
		r.t.Logf("the ring is %v", first)
	})
}

func TestMembersSettleWithoutUDP(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		deaf := func(cfg *membership.Config) { cfg.Network = simnet.Lossy(cfg.Network, 1) }
		for i := range 4 {
			began := time.Now()
			r.startWith(i, deaf, 0)
			r.t.Logf("%d joined after %v: %+v", i, time.Since(began), r.members[i].Standing())
		}
		r.t.Logf("one ring after %v", r.ringIs(2*time.Second, 0, 1, 2, 3))
		time.Sleep(10 * time.Second)
		r.ringIs(0, 0, 1, 2, 3)
		for i := range 4 {
			if got := r.members[i].Standing(); !got.Settled {
				r.t.Errorf("the standing of %d is %+v", i, got)
			}
			if !r.logs[i].has("UDP") {
				r.t.Errorf("%d does not name UDP: %s", i, r.logs[i].lines())
			}
		}
	})
}

func TestReachChecksAllowSimultaneousStart(t *testing.T) {
	t.Parallel()
	for round := range 2 {
		simulateReach(t, func(r *reaching) {
			everyone := rand.Perm(10)
			for _, i := range everyone {
				r.startWith(i, func(cfg *membership.Config) { cfg.Network = simnet.Lossy(cfg.Network, float64(round%2)) })
			}
			var wg sync.WaitGroup
			for _, i := range everyone {
				wg.Go(func() { r.join(i, everyone...) })
			}
			wg.Wait()
			r.t.Logf("%v", r.ringIs(5*time.Second, r.numbers()...))
			r.agree(5*time.Second, r.numbers()...)
		})
	}
}

// Members without Config.Connect cannot connect on request. They are on the ring, and so is each
// member that joins them.
func TestMembersWithAndWithoutChecksHaveOneRing(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		unchecked := func(cfg *membership.Config) { cfg.Connect = nil }
		r.startWith(0, unchecked)
		r.startWith(1, unchecked, 0)
		r.start(2, 0)
		r.start(3, 1)
		r.startWith(4, unchecked, 3)
		r.t.Logf("one ring after %v", r.ringIs(time.Second, 0, 1, 2, 3, 4))
		r.agree(time.Second, r.numbers()...)
		r.kill(0)
		r.kill(1)
		r.kill(4)
		r.ringIs(4*time.Second, 2, 3)
		r.startWith(0, unchecked, 2)
		r.ringIs(time.Second, 0, 2, 3)
	})
}

// A member hears of some others first, and of the rest a moment later. If the first ones lack
// Config.Connect, they cannot say whether they reach it. It must wait for the rest.
func TestReachCheckIncludesLateDiscoveredMembers(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		for i := range 6 {
			r.startWith(i, func(cfg *membership.Config) {
				if i < 3 {
					cfg.Connect = nil
				}
			}, 0)
		}
		for range 5 {
			r.startWith(9, astray, 1)
			for range 20 {
				time.Sleep(50 * time.Millisecond)
				r.ringIs(0, 0, 1, 2, 3, 4, 5)
			}
			r.kill(9)
		}
	})
}

// If many members started at once on busy machines, and each connected to all others, they would be
// too busy to answer, and none would enter the ring.
func TestMassStartOpensFewConnectionsPerMember(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		const members = 40
		var connects atomic.Int64
		for i := range members {
			cfg := r.config(i, i)
			cfg.Connect = func(context.Context, membership.Member) error {
				connects.Add(1)
				time.Sleep(5 * time.Millisecond)
				return nil
			}
			r.startAs(i, cfg)
		}
		var joining sync.WaitGroup
		for i := range members {
			joining.Go(func() { r.join(i, 0, 1, 2) })
		}
		joining.Wait()
		hasEntered := func(i int) bool { return r.members[i].Self().Reach == membership.Reached }
		for began := time.Now(); !allOf(r.numbers(), hasEntered); time.Sleep(10 * time.Millisecond) {
			if time.Since(began) > 2*time.Second {
				r.t.Fatal("not all members have entered the ring")
			}
		}
		if n := connects.Load(); n > 30*members {
			t.Errorf("%d members connected to others %d times before all were on the ring", members, n)
		}
		r.ringIs(30*time.Second, r.numbers()...) // if gossip misses a member, it takes a push-pull
	})
}

// Some samples of four members have enough that reach it.
func TestMostlyUnreachableMemberDoesNotFlap(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		for i := range 9 {
			r.start(i, 0)
		}
		r.ringIs(time.Second, r.numbers()...)
		r.refuses(func(from int, to netip.Addr) bool { return from >= 3 && to == ipOf(8) })
		r.ringIs(2*time.Minute, 0, 1, 2, 3, 4, 5, 6, 7)
		boot := r.members[8].Self().Boot
		time.Sleep(30 * time.Second)
		if r.members[8].Self().Boot != boot {
			r.t.Error("it has entered the ring again")
		}
	})
}

func TestCutLinksCauseNoFalseDeaths(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		for i := range 11 {
			r.startWith(i, func(cfg *membership.Config) { cfg.HasCutLinks = func() bool { return true } }, 0)
		}
		r.ringIs(time.Second, r.numbers()...)
		time.Sleep(time.Second)
		r.net.Cut(func(from, to netip.Addr) bool {
			return (from == ipOf(10) || to == ipOf(10)) && from != ipOf(0) && to != ipOf(0)
		})
		for began := time.Now(); r.members[10].Self().Reach != membership.Unreached; time.Sleep(10 * time.Millisecond) {
			if time.Since(began) > time.Minute {
				r.t.Fatal("it has stayed on the ring")
			}
		}
		time.Sleep(time.Second)
		if slices.Contains(r.ring(0), 10) {
			r.t.Error("it has not told the only member that it reaches that it has left the ring")
		}
		r.ringIs(time.Minute, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9)
		for i, logs := range r.logs {
			if logs.has("member died") {
				r.t.Errorf("%d has taken a member for dead", i)
			}
		}
	})
}

func TestJoinDoesNotWaitForGossip(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		r.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{} })
		connectAtOnce := func(cfg *membership.Config) {
			cfg.Profile.GossipInterval = time.Second
			cfg.Connect = func(context.Context, membership.Member) error { return nil }
		}
		for i := range 8 {
			time.Sleep(time.Millisecond) // so that boot IDs differ
			began := time.Now()
			r.startWith(i, connectAtOnce, 0)
			took := time.Since(began)
			t.Logf("Join of %d took %v", i, took)
			if took > 200*time.Millisecond {
				t.Error("that is more than a few repeated requests take")
			}
			r.ringIs(0, r.numbers()...)
		}
	})
}
