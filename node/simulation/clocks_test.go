package simulation_test

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
)

// Both sides of a partition invalidate the same keys. The earlier invalidation has the higher
// version, because the clock of its side is ahead, and that side has loaded the keys in between.
func TestLaterInvalidationOfTheSlowerSideLeavesNoStaleValue(t *testing.T) {
	kinds := map[string]func(context.Context, *node.Group, []string) error{
		"Remove":       func(ctx context.Context, g *node.Group, keys []string) error { return g.Remove(ctx, keys...) },
		"RemovePrefix": func(ctx context.Context, g *node.Group, _ []string) error { return g.RemovePrefix(ctx, "key/") },
		"Purge":        func(ctx context.Context, g *node.Group, _ []string) error { return g.Purge(ctx) },
	}
	for firstName, first := range kinds {
		for secondName, second := range kinds {
			if firstName != secondName && !testenv.IsLong() {
				continue
			}
			t.Run(firstName+" and "+secondName, func(t *testing.T) {
				playOnce(t, 3, false, node.GroupConfig{}, func(s *script) {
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
	playOnce(t, 3, false, node.GroupConfig{}, func(s *script) {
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
	playOnce(t, 2, false, node.GroupConfig{OriginLag: lag}, func(s *script) {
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
	playOnce(t, 1, false, cfg, func(s *script) {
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

// isolate cuts a member off from all others.
func (s *script) isolate(member int) (heal func()) {
	apart := []netip.Addr{ipOf(member)}
	return s.begin(cutWhere(&trouble{what: "a cut"}, func(p simnet.Path) bool { return crosses(p, apart) }))
}
