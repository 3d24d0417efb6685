package propagation_test

import (
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/peerstest"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// hearsOfStrays has another member say that it may have strays of this member's keys.
func (m *member) hearsOfStrays(of rune) {
	m.tenures[of].AnnounceStrays('a')
	pass(time.Second)
}

func (m *member) mustTell(key string, want bool) {
	m.t.Helper()
	if got := m.MustPropagate(peerstest.Space.Hash(key)); got != want {
		m.t.Errorf("MustPropagate returns %v", got)
	}
}

func TestAudienceIsEmptyWithOneReplica(t *testing.T) {
	asMember(t, 1, func(t *testing.T, m *member) {
		key := peerstest.KeyOf(everyone, "a")
		m.mustTell(key, false)
		m.tells(m.set(key))
		m.hasSent("")
	})
}

func TestAudienceHasOnlyTheReplicas(t *testing.T) {
	asMember(t, 3, func(t *testing.T, m *member) {
		key := peerstest.KeyOf(everyone, "adb")
		m.mustTell(key, true)
		m.tells(m.set(key))
		m.hasSent("b:set d:set")
	})
}

func TestAudienceHasAMemberUntilItsStraysAreGone(t *testing.T) {
	asMember(t, 1, func(t *testing.T, m *member) {
		key := peerstest.KeyOf(everyone, "a")
		m.hearsOfStrays('c')
		m.mustTell(key, true)
		m.tells(m.set(key))
		m.hasSent("c:remove")
		m.tenures['c'].CheckStrays(no)
		pass(time.Second)
		m.mustTell(key, false)
	})
}

func TestAudienceHasALeavingMember(t *testing.T) {
	asMember(t, 1, func(t *testing.T, m *member) {
		key := peerstest.KeyOf(everyone, "a")
		m.peers['d'].Draining = true
		m.sees(everyone)
		m.mustTell(key, true)
		m.tells(m.set(key))
		m.hasSent("d:remove")
	})
}

func TestAudienceHasFailedMemberBrieflyForItsKeys(t *testing.T) {
	asMember(t, 1, func(t *testing.T, m *member) {
		m.sees("abcd")
		m.tells(m.set(peerstest.KeyOf(everyone, "a")))
		m.hasSent("")
		key := peerstest.KeyOf(everyone, "eab")
		m.mustTell(key, true)
		m.tells(m.set(key))
		m.hasSent("e:set")
		pass(peers.FailedFor)
		m.tells(m.set(key))
		m.hasSent("b:remove") // for the second log
	})
}

func TestAudienceAddsSecondJournalForAbsentMember(t *testing.T) {
	asMember(t, 1, func(t *testing.T, m *member) {
		m.sees("abcd")
		pass(peers.FailedFor + settled)
		key := peerstest.KeyOf(everyone, "eac")
		m.mustTell(key, true)
		m.tells(m.set(key))
		m.hasSent("c:remove")
	})
}

func TestAudienceIsEveryoneOnAStaticList(t *testing.T) {
	asMember(t, 2, func(t *testing.T, m *member) {
		key := peerstest.KeyOf(everyone, "ac")
		m.seesStaticList()
		m.tells(m.set(key))
		m.hasSent("b:remove c:set d:remove e:remove")
	})
}

func TestForwardFromAMemberThatHadAStrayReachesTheHolders(t *testing.T) {
	asMember(t, 2, func(t *testing.T, m *member) {
		key := peerstest.KeyOf(everyone, "bd")
		m.serves(m.remove(key))
		m.hasSent("")
		m.loads(key)
		m.serves(m.remove(key))
		m.hasSent("b:remove d:remove")
	})
}

func TestForwardFromAReplicaReachesMembersWithStrays(t *testing.T) {
	asMember(t, 2, func(t *testing.T, m *member) {
		m.hearsOfStrays('c')
		m.serves(m.set(peerstest.KeyOf(everyone, "ba")))
		m.hasSent("c:remove")
		m.serves(m.remove(peerstest.KeyOf(everyone, "bd")))
		m.hasSent("")
	})
}

func TestForwardDuringAHandoffReachesTheHolders(t *testing.T) {
	asMember(t, 1, func(t *testing.T, m *member) {
		key := peerstest.KeyOf(everyone, "b")
		m.loads(key)
		m.Handoff.Add(m.Rebalancer)
		m.Handoff.Start(handoff.Config{
			Context: t.Context(), Tasks: new(task.Scope),
			Tenure: m.Tenure,
		})
		m.Handoff.ViewChanged()
		pass(time.Second)
		if m.hasSent("b:set"); m.holds(key) {
			t.Fatal("the entry is still held")
		}
		m.serves(m.remove(key))
		m.hasSent("b:remove")
	})
}

func TestForwardInABroadcastReachesRecentJoiners(t *testing.T) {
	asMember(t, 1, func(t *testing.T, m *member) {
		key := peerstest.KeyOf(everyone, "b")
		m.peers['d'].Boot++
		m.seesStaticList()
		m.serves(m.remove(key))
		m.hasSent("d:remove")
		pass(settled)
		m.serves(m.remove(key))
		m.hasSent("")
	})
}
