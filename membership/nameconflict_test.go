package membership_test

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership"
)

// holder returns the member with c's name from c's snapshot, and whether that is another one.
func holder(c *membership.Cluster) (membership.Member, bool) {
	m, _ := member(c, c.Self().Name)
	return m, c.Snapshot().NameTaken
}

func TestNameConflictIsReportedToNewerMember(t *testing.T) {
	t.Parallel()
	all := startJoinedAs(t, steady, "a", "b", "c")
	var versions []uint64
	for _, c := range all {
		versions = append(versions, c.Snapshot().Version)
	}
	cfg, log := logged(config("c"))
	second := start(t, cfg)
	err := second.Join(deadline(t), all[0].Self().GossipAddr)
	var taken *membership.NameTakenError
	if !errors.As(err, &taken) || taken.Name != "c" || taken.Holder != all[2].Self().GossipAddr {
		t.Fatalf("Join: %v, want an error that tells of the name's holder %s", err, all[2].Self().GossipAddr)
	}
	eventually(t, "the newer's snapshot has the name's holder in its place", func() bool {
		m, taken := holder(second)
		return taken && m == all[2].Self() && has(second, "a") && has(second, "b")
	})
	eventually(t, "the newer logs an error", func() bool {
		return log.has(`"level":"error"`, "member name is already in use", all[2].Self().GossipAddr)
	})
	eventually(t, "the cluster counts a conflict", func() bool { return all[0].Stats().Conflicts > 0 })
	if err := errors.Join(second.Drain(deadline(t)), second.Leave(deadline(t))); err != nil {
		t.Errorf("Drain and Leave of the newer: %v", err)
	}
	agree(t, all...)
	for i, c := range all {
		if got := c.Snapshot(); got.Version != versions[i] || got.NameTaken {
			t.Errorf("%s was disturbed: version %d became %+v", c.Self().Name, versions[i], got)
		}
	}
}

func TestANameIsFreeOnceItsHolderIsGone(t *testing.T) {
	t.Parallel()
	all := startJoined(t, "a", "b", "c")
	second := start(t, config("c"))
	if err := second.Join(deadline(t), all[0].Self().GossipAddr); err == nil {
		t.Fatal("Join by a name that is taken succeeded")
	}
	closeCluster(t, all[2])
	agree(t, all[0], all[1], second)
	if _, taken := holder(second); taken {
		t.Error("the name is still taken")
	}
}

func TestNameConflictOfTwoMembersKeepsOlder(t *testing.T) {
	t.Parallel()
	for name, joins := range map[string]func(older, newer *membership.Cluster) (*membership.Cluster, string){
		"the newer joins": func(older, newer *membership.Cluster) (*membership.Cluster, string) {
			return newer, older.Self().GossipAddr
		},
		"the older joins": func(older, newer *membership.Cluster) (*membership.Cluster, string) {
			return older, newer.Self().GossipAddr
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			older, newer := start(t, config("a")), start(t, config("a"))
			if older.Self().Boot > newer.Self().Boot { // both started in the same millisecond
				older, newer = newer, older
			}
			c, seed := joins(older, newer)
			_ = c.Join(deadline(t), seed)
			eventually(t, "the newer has yielded", func() bool {
				m, taken := holder(newer)
				return taken && m == older.Self()
			})
			if m, taken := holder(older); taken || m != older.Self() {
				t.Errorf("the older sees %+v, taken: %v", m, taken)
			}
		})
	}
}

// Each side of the partition keeps its own member of that name, and the newer one learns that it
// came second. Neither is settled, because some members do not know it.
func TestNameConflictAcrossPartitionKeepsOlder(t *testing.T) {
	t.Parallel()
	simulate(t, 0, func(s *simulation) {
		for i := range 5 {
			s.start(i, 0)
		}
		s.agree(5*time.Second, s.numbers()...)
		small := func(a netip.Addr) bool { return a == ipOf(3) || a == ipOf(4) || a == ipOf(9) }
		s.net.Cut(func(from, to netip.Addr) bool { return small(from) != small(to) })
		time.Sleep(10 * time.Second)
		older := s.members[2]
		s.listenAt(2, 9)
		s.join(2, 3)
		newer := s.members[2]
		s.net.Cut(nil)
		eventually(t, "both have heard of it", func() bool {
			m, taken := holder(newer)
			return taken && m == older.Self() && !newer.Standing().Settled && !older.Standing().Settled
		})
		if m, taken := holder(older); taken || m != older.Self() {
			t.Errorf("the older sees %+v, taken: %v", m, taken)
		}
		closeCluster(t, newer)
		s.members[2] = older
		s.agree(10*time.Second, s.numbers()...)
	})
}

func TestAddressConflictHarmsNoMember(t *testing.T) {
	t.Parallel()
	for name, called := range map[string]string{"under its own name": "m9", "under the same name": "m0"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testCopied(t, called)
		})
	}
}

func testCopied(t *testing.T, name string) {
	simulateReach(t, func(r *reaching) {
		for i := range 3 {
			r.startWith(i, meets0, 0)
		}
		r.ringIs(time.Second, 0, 1, 2)
		for range 5 {
			r.startWith(9, func(cfg *membership.Config) { copied(cfg); cfg.Name = name }, 1)
			for range 100 {
				for _, i := range []int{0, 1, 2, 9} {
					if got := owners(r.members[i]); !slices.Equal(got, []string{"m0", "m1", "m2"}) {
						r.t.Fatalf("%d has the ring %v", i, got)
					}
				}
				time.Sleep(100 * time.Millisecond)
			}
			if !r.logs[9].has(`"level":"error"`, "10.0.0.0:80", "advertised") {
				r.t.Errorf("the member at another's address does not say so: %s", r.logs[9].lines())
			}
			r.kill(9)
		}
	})
}

// A member finds out who has its address by connecting there. That one may be cut off at first.
func TestAddressConflictFindsHolderOnceItAnswers(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		for i := range 3 {
			r.startWith(i, meets0, 0)
		}
		r.ringIs(time.Second, 0, 1, 2)
		var back atomic.Bool
		r.startWith(9, func(cfg *membership.Config) {
			copied(cfg)
			cfg.Connect = func(_ context.Context, m membership.Member) error {
				if m.Name == "m0" && !back.Load() {
					return errors.New("no route to host")
				}
				return nil
			}
		}, 1)
		time.Sleep(2 * time.Second)
		if got := owners(r.members[9]); slices.Contains(got, "m0") {
			r.t.Fatalf("it has the ring %v though m0 has not answered", got)
		}
		back.Store(true)
		eventually(r.t, "it knows that m0 has its address", func() bool { return slices.Contains(owners(r.members[9]), "m0") })
	})
}

// Members that know only the other one must not take it for the one that they look for.
func TestAddressConflictDoesNotStopRejoin(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		r.startWith(1, meets0)
		r.startWith(9, copied, 1)
		eventually(r.t, "1 knows the member at another's address", func() bool { return len(r.members[1].Snapshot().Members) == 2 })
		if !membership.IsLookedFor(r.members[1], netip.MustParseAddrPort(addrOf(0))) {
			r.t.Error("1 takes the address for that of a member")
		}
	})
}

// The member advertises the address of its only seed.
func TestJoinWorksIfSeedAddressIsAlsoAdvertised(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		r.startWith(0, meets0, 0)
		r.startWith(1, meets0, 0)
		r.ringIs(time.Second, 0, 1)
		r.startWith(9, copied, 0)
		if got := owners(r.members[9]); !slices.Equal(got, []string{"m0", "m1"}) {
			r.t.Errorf("it has the ring %v", got)
		}
	})
}

// Nobody answers the first check of its address, so the member takes that seed for itself.
func TestRejoinFindsLateSeedAtAdvertisedAddress(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		r.startWith(9, copied, 0)
		time.Sleep(time.Minute)
		r.startWith(0, meets0, 0)
		r.startWith(1, meets0, 0)
		time.Sleep(15 * time.Second)
		if got := owners(r.members[9]); !slices.Equal(got, []string{"m0", "m1"}) {
			r.t.Errorf("it has the ring %v", got)
		}
	})
}

func TestJoinFailsIfOnlyPeerHasAdvertisedAddress(t *testing.T) {
	t.Parallel()
	simulateReach(t, func(r *reaching) {
		r.startWith(0, meets0, 0)
		r.startWith(9, copied)
		if err := r.members[9].Join(r.t.Context(), addrOf(0)); err == nil || !strings.Contains(err.Error(), `belongs to member "m0"`) {
			r.t.Errorf("Join returns %v", err)
		}
	})
}

// copied makes a member advertise the addresses of member 0, as if its settings were copied.
func copied(cfg *membership.Config) {
	cfg.Advertise = ipOf(0).String()
	cfg.HTTPAddr = ipOf(0).String() + ":80"
	meets0(cfg)
}

// meets0 makes connections of a member succeed, except those to member 9, at whose address member 0
// answers.
func meets0(cfg *membership.Config) {
	cfg.Connect = func(_ context.Context, m membership.Member) error {
		if m.Name == "m9" {
			return errors.New("m0 answers there")
		}
		return nil
	}
}

// owners returns the names of the members on c's ring.
func owners(c *membership.Cluster) []string {
	var names []string
	for _, m := range c.Snapshot().Members {
		if !m.Draining {
			names = append(names, m.Name)
		}
	}
	return names
}
