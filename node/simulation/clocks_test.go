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

// isolate cuts a member off from all others.
func (s *script) isolate(member int) (heal func()) {
	apart := []netip.Addr{ipOf(member)}
	return s.begin(cutWhere(&trouble{what: "a cut"}, func(p simnet.Path) bool { return crosses(p, apart) }))
}
