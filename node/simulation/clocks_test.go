package simulation_test

import (
	"context"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
)

// invalidations are the ways to invalidate some keys of a script.
var invalidations = map[string]func(context.Context, *node.Group, []string) error{
	"Remove":       func(ctx context.Context, g *node.Group, keys []string) error { return g.Remove(ctx, keys...) },
	"RemovePrefix": func(ctx context.Context, g *node.Group, _ []string) error { return g.RemovePrefix(ctx, "key/") },
	"Purge":        func(ctx context.Context, g *node.Group, _ []string) error { return g.Purge(ctx) },
}

// Both sides of a partition invalidate the same keys. The earlier invalidation has the higher
// version, because the clock of its side is ahead, and that side has loaded the keys in between.
func TestLaterInvalidationOfTheSlowerSideLeavesNoStaleValue(t *testing.T) {
	testenv.Long(t)
	for firstName, first := range invalidations {
		for secondName, second := range invalidations {
			if firstName != secondName && !testenv.IsLong() {
				continue
			}
			t.Run(firstName+" and "+secondName, func(t *testing.T) {
				play(t, 3, node.GroupConfig{}, func(s *script) {
					const fast, slow = 0, 2
					keys := s.keys[:30]
					heal := s.isolate(slow)
					time.Sleep(long)
					s.must(first(s.t.Context(), s.group(fast, "loaded"), keys))
					s.state.Store(1)
					s.want(fast, "loaded", keys, "1")

					time.Sleep(time.Second)
					s.state.Store(2)
					s.must(second(s.t.Context(), s.group(slow, "loaded"), keys))
					heal()
					s.agree(time.Minute)
					time.Sleep(settling)
					for member := range s.members {
						s.want(member, "loaded", keys, "2")
					}
				})
			})
		}
	}
}

// Once the fast member has left, the versions of its side fall back towards their own clocks. The
// versions that it has handed off stay ahead.
func TestSkewOfAMemberThatHasLeftLeavesNoStaleValue(t *testing.T) {
	testenv.Long(t)
	play(t, 3, node.GroupConfig{}, func(s *script) {
		const fast, receiver, slow = 0, 1, 2
		keys := s.keys[:30]
		heal := s.isolate(slow)
		time.Sleep(5 * time.Minute) // the slow member falls back to its own clock
		s.must(s.group(fast, "loaded").Remove(s.t.Context(), keys...))
		s.state.Store(1)
		s.want(fast, "loaded", keys, "1")

		time.Sleep(time.Second)
		s.state.Store(2)
		s.must(s.group(slow, "loaded").Remove(s.t.Context(), keys...))
		s.leave(s.members[fast])
		time.Sleep(long)
		heal()
		s.agree(time.Minute)
		time.Sleep(settling)
		s.want(receiver, "loaded", keys, "2")
	})
}

// The fast side loads the keys after the slow side's invalidation, but its replica of the origin
// does not have that write yet.
func TestSkewAndOriginLagLeaveNoStaleValue(t *testing.T) {
	const lag = 2 * time.Second
	play(t, 2, node.GroupConfig{OriginLag: lag}, func(s *script) {
		const fast, slow = 0, 1
		keys := s.keys[:30]
		heal := s.isolate(slow)
		time.Sleep(5 * time.Minute) // the slow member falls back to its own clock
		s.must(s.group(fast, "loaded").Remove(s.t.Context(), keys...))
		time.Sleep(2 * lag)

		s.must(s.group(slow, "loaded").Remove(s.t.Context(), keys...))
		time.Sleep(lag / 2)
		s.want(fast, "loaded", keys, "1")
		s.state.Store(2)
		heal()
		s.agree(time.Minute)
		time.Sleep(settling)
		s.want(fast, "loaded", keys, "2")
	})
}

// While a member is silent, a load that finds nothing invalidates the key. That must not pass for a
// write after which the origin has caught up with the silent member's write.
func TestAbsenceFromALaggingOriginDoesNotOutliveAPartition(t *testing.T) {
	const lag = 2 * time.Second
	cfg := node.GroupConfig{OriginLag: lag, NegativeTTL: time.Hour}
	play(t, 1, cfg, func(s *script) {
		const loader, writer = 0, 1
		s.add(launch{name: "n1", ip: ipOf(writer), clockError: time.Minute}, cfg) // as that of n0
		s.agree(time.Minute)
		time.Sleep(time.Minute)
		keys := s.ownedBy(loader)[:10]
		heal := s.isolate(writer)
		time.Sleep(10 * time.Second)
		s.state.Store(emptyOrigin)
		s.must(s.group(loader, "loaded").Remove(s.t.Context(), keys...))
		time.Sleep(2 * lag)

		s.must(s.group(writer, "loaded").Remove(s.t.Context(), keys...))
		time.Sleep(lag / 4)
		s.want(loader, "loaded", keys, "")
		s.state.Store(2)
		heal()
		s.agree(time.Minute)
		time.Sleep(settling)
		s.want(loader, "loaded", keys, "2")
	})
}

// The fast member is still sending its invalidation when the partition heals. The slow member must
// not merge it in its journal with its own, which is later but has the lower version. Whether the
// invalidation arrives before the journals is a race, so the long tier tries more histories.
func TestWriteThatArrivesAsAPartitionHealsLeavesNoStaleValue(t *testing.T) {
	for name, invalidate := range invalidations {
		for _, seconds := range testenv.First(2, []int{7, 9, 11, 13, 15, 17, 19, 21, 23, 25}) {
			t.Run(fmt.Sprintf("%s after %d s", name, seconds), func(t *testing.T) {
				play(t, 2, node.GroupConfig{}, func(s *script) {
					const fast, slow = 0, 1
					keys := s.ownedBy(fast)[:1]
					results := make(chan error, 2)
					begin := func(member int) {
						go func() { results <- invalidate(s.t.Context(), s.group(member, "loaded"), keys) }()
						time.Sleep(10 * time.Millisecond)
					}
					heal := s.isolate(slow)
					time.Sleep(time.Duration(seconds) * time.Second)
					begin(fast)
					s.want(fast, "loaded", keys, "1")
					s.state.Store(2)
					begin(slow)
					heal()
					s.must(<-results)
					s.must(<-results)
					s.agree(time.Minute)
					time.Sleep(settling)
					s.want(fast, "loaded", keys, "2")
				})
			})
		}
	}
}

// The slow member serves alone, and then joins with an address at which nobody reaches it. So it
// pushes its journal, in which the later invalidation has the lower version.
func TestPushedJournalOfASlowerMemberLeavesNoStaleValue(t *testing.T) {
	testenv.Long(t)
	for name, invalidate := range invalidations {
		t.Run(name, func(t *testing.T) {
			play(t, 1, node.GroupConfig{}, func(s *script) {
				const fast, slow = 0, 1
				keys := s.keys[:10]
				go s.start(launch{ // it returns only after the join
					name: "n1", ip: ipOf(slow), alone: 10 * time.Second, wrong: "with a wrong address",
					advertise: netip.AddrPortFrom(refusesHost, httpPort).String(),
				})
				time.Sleep(time.Second)
				s.mu.Lock()
				unreached := s.simulation.members[slow]
				s.mu.Unlock()
				load := func(context.Context, string) (node.Value, error) { return node.Value{}, node.ErrNotFound }
				alone, err := unreached.NewGroup("loaded", node.GroupConfig{Load: load})
				s.must(err)

				s.must(invalidate(s.t.Context(), s.group(fast, "loaded"), keys))
				s.want(fast, "loaded", keys, "1")
				time.Sleep(time.Second)
				s.state.Store(2)
				s.must(invalidate(s.t.Context(), alone, keys))
				time.Sleep(2 * time.Minute)
				s.want(fast, "loaded", keys, "2")
			})
		})
	}
}

// isolate cuts some members off from all others.
func (s *script) isolate(members ...int) (heal func()) {
	var apart []netip.Addr
	for _, member := range members {
		apart = append(apart, ipOf(member))
	}
	return s.begin(cutWhere(&trouble{what: "a cut"}, func(p simnet.Path) bool { return crosses(p, apart) }))
}
