package integration_test

import (
	"errors"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/uptime"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestValuesAndTheirCopiesExpireDuringASuspend(t *testing.T) {
	for _, members := range []int{1, 2} {
		simulate(t, func(t *testing.T, s simulation) {
			groups := nodetest.Group(t, s.start(members), "locks", node.GroupConfig{TTL: time.Hour, HotTTL: time.Hour})
			keys := testKeys(8)
			mustSetAll(t, groups[0], keys, "held")
			want := func(want error) {
				t.Helper()
				for _, g := range groups {
					for _, key := range keys {
						if _, err := g.Get(t.Context(), key); !errors.Is(err, want) {
							t.Fatalf("with %d members, %s: got %v, want %v", members, key, err, want)
						}
					}
				}
			}
			want(nil)
			uptime.SimulateSuspend(time.Minute)
			want(nil)
			uptime.SimulateSuspend(time.Hour)
			want(node.ErrNotFound)
		})
	}
}
