package simulation_test

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
)

// waitsForPaused reports whether a Get in a replicated group must fail rather than miss a state,
// because the paused members are still on all rings. Rings are observed only once a second, so this
// holds only if no member has returned since the state was written.
func (s *simulation) waitsForPaused(st *state, c call) bool {
	from, now := s.unsettledSince(st.told), s.now()
	isOtherTrouble := func(t *trouble) bool { return !t.pauses() || t.until != ongoing }
	if least(c.key.group.variants, replicasOf) < 2 || s.any(from, now, isOtherTrouble) || s.paused(c.at, from, now) {
		return false
	}
	running := s.running()
	for _, m := range running {
		s.observeRing(m)
		hasLeft := func(other *member) bool { return !m.observed.hasHad(other, from) }
		if slices.ContainsFunc(running, hasLeft) {
			return false
		}
	}
	return true
}

// The holders are still on the ring.
func TestPausedHoldersExcuseMissOnlyWithoutReplicas(t *testing.T) {
	testenv.Long(t)
	for replicas, want := range map[int]excuse{1: "pause", 2: none} {
		askModel(t, node.GroupConfig{Replicas: replicas}, 0, func(e *excuseExample) {
			holders := []netip.Addr{e.ring[0].process.ip, e.ring[1].process.ip}
			end := e.begin(&trouble{what: "the holders pause", members: holders, apart: true, pause: &pause{}})
			time.Sleep(time.Second)
			e.wantLost(e.ring[2], want)
			end()
			e.wantLost(e.ring[2], "pause")
		})
	}
}
