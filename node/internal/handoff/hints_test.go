package handoff_test

import (
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/peerstest"
	"github.com/p2pcache/p2pcache/transport"
)

// withHint runs a test with a member whose key b has just refused. The list is static, so no sweep
// adds hints.
func withHint(t *testing.T, test func(t *testing.T, m *member, b *peerstest.Peer, key string)) {
	asMember(t, func(t *testing.T, m *member) {
		b, key := m.peers['b'], peerstest.KeyOf("ab", "b")
		m.static = true
		m.loads(key)
		b.Answers(refusal, 0)
		m.sees("ab")
		test(t, m, b, key)
	})
}

func TestHintBackoffDoublesUpToLimit(t *testing.T) {
	withHint(t, func(t *testing.T, _ *member, b *peerstest.Peer, _ string) {
		pass(50 * time.Second)
		var pauses []int
		got := b.Requests()
		for i := 1; i < len(got); i++ {
			pauses = append(pauses, int(got[i].At.Sub(got[i-1].At)/time.Second))
		}
		if want := []int{1, 2, 4, 8, 15, 15}; !slices.Equal(pauses, want) {
			t.Errorf("pauses of %v s, want %v", pauses, want)
		}
	})
}

func TestAnEntryIsDemotedOnlyOnceItsHolderHasTakenIt(t *testing.T) {
	withHint(t, func(t *testing.T, m *member, b *peerstest.Peer, key string) {
		if pass(2 * hotTTL); !m.holds(key) {
			t.Fatal("an entry has gone that nobody has taken")
		}
		b.Requests()
		b.Answers(transport.Response{}, 0)
		if pass(2 * hotTTL); m.holds(key) {
			t.Error("the entry is still held")
		}
		m.hasSent('b', key)
	})
}

func TestPeerRecoveryEndsBackoff(t *testing.T) {
	withHint(t, func(t *testing.T, m *member, b *peerstest.Peer, key string) {
		pass(16 * time.Second) // a pause of 15 s has just begun
		b.Requests()
		b.Answers(transport.Response{}, 0)
		m.PeerAnswers()
		pass(2 * time.Second)
		m.hasSent('b', key)
	})
}

func TestUselessHintIsDropped(t *testing.T) {
	for name, change := range map[string]func(m *member, key string){
		"the key was removed": func(m *member, key string) { m.rebalancer.Store.Raw.Remove(key) },
		"the member has gone": func(m *member, _ string) { m.sees("a") },
	} {
		t.Run(name, func(t *testing.T) {
			withHint(t, func(t *testing.T, m *member, _ *peerstest.Peer, key string) {
				m.hasSent('b', key)
				change(m, key)
				if pass(time.Minute); m.rebalancer.Hints() != 0 {
					t.Error("the hint is still there")
				}
				m.hasSent('b')
			})
		})
	}
}

func TestAnEntryWaitsUntilItIsKnownToBeCurrent(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		m.static = true
		key := peerstest.KeyOf("ab", "b")
		m.loads(key)
		m.hides(true)
		m.sees("ab")
		pass(time.Minute)
		m.hasSent('b')
		m.hides(false)
		pass(time.Minute)
		m.hasSent('b', key)
	})
}

func TestHintOverflowIsSentLater(t *testing.T) {
	testenv.Long(t)
	asMember(t, func(t *testing.T, m *member) {
		m.static = true
		keys := peerstest.KeysOf("ab", "b", handoff.MaxHints+10)
		m.loads(keys...)
		m.hides(true)
		m.sees("ab")
		if pass(10 * time.Second); m.rebalancer.Hints() != handoff.MaxHints {
			t.Errorf("%d hints, want %d", m.rebalancer.Hints(), handoff.MaxHints)
		}
		m.hides(false)
		pass(time.Minute)
		if got := slices.Compact(m.peers['b'].Keys()); len(got) != len(keys) {
			t.Errorf("b has got %d of %d keys", len(got), len(keys))
		}
	})
}
